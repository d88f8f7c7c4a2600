"""A local cluster: `registry serve` processes on loopback, and their data folder.

Each child process gets its own process session, so ctrl-C reaches only the parent,
which stops the children in order. The children also read a pipe that only the parent
can write to. If the parent is killed, they see the end of the pipe and stop by
themselves.
"""

import fcntl
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from registry.commands.asking.all_replicas import Place, replica_at
from registry.commands.asking.replicas import authorization_for
from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.credentials import Credentials
from registry.commands.module_command import is_here, is_run_from_here, module_command
from registry.config.names import ENV_PREFIX
from registry.config.rules import READER_ID
from registry.config.table import BY_ENV, BY_NAME
from registry.wire.cluster import Cluster

HOST = "127.0.0.1"
NODE_IDS = ("a", "b", "c")
READER_IDS = ("r1", "r2", "r3", "r4", "r5", "r6", "r7")
READ_REPLICA = "read replica"
PORT_STEP = 10
STOP_S = 10.0
POLL_TIMEOUT_S = 0.4
# The only settings that the child processes inherit from our environment.
INHERITED_SETTINGS = (
    "log_level",
    "request_deadline_seconds",
    "consul.agent_per_machine",
)
# A marker file identifies a data folder as ours. USERS maps each marker to the command
# that creates it.
MARKER, DEMO_MARKER = "registry-dev", "registry-demo"
USERS = {MARKER: "registry dev", DEMO_MARKER: "registry dev --demo"}
# A log above this size is rotated to NAME.log.old at the next start.
LOG_BYTES_KEPT = 4 * 1024 * 1024
LOG_TAIL_BYTES = 64 * 1024


class DevDirectory:
    """The data folder, with a subfolder ``ID/`` and a log ``ID.log`` for each replica.

    `--fresh` deletes data, so these rules protect the user's files:

    - We accept only a folder that is empty, or that has our marker file.
    - We remove only the files that we create.
    - We lock the folder, so that a second `registry dev` cannot use the same data.
    - The demo deletes the catalog in its folder. It therefore has a marker file of its
      own, and refuses the folder of a plain `registry dev`.
    """

    def __init__(
        self, path: Path, node_ids: tuple[str, ...], marker: str = MARKER
    ) -> None:
        self.path = path
        self.credentials = Credentials(path / "secure")
        self._marker = marker
        self._node_ids = node_ids
        self._lock = -1

    def data(self, node_id: str) -> Path:
        """Return the data directory of a member."""
        return self.path / node_id

    def log(self, node_id: str) -> Path:
        """Return the file that gets a member's output."""
        return self.path / f"{node_id}.log"

    def open(self, *, fresh: bool) -> None:
        """Create the folder and its marker file, and lock it. Raises CommandFailed."""
        try:
            self.path.mkdir(parents=True, exist_ok=True)
            marker = self.path / self._marker
            if not marker.exists() and any(self.path.iterdir()):
                raise CommandFailed(
                    f"{self.path} holds {self._content()}; choose an empty --data-dir"
                )
            self._lock = os.open(marker, os.O_RDWR | os.O_CREAT, 0o644)
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise CommandFailed(
                    f"another `registry dev` uses {self.path}: a second one needs a"
                    " --data-dir of its own, and other ports; add the options"
                    " --data-dir DIR --base-port 8200"
                ) from None
            if fresh:
                self._remove_data()
            for node_id in self._node_ids:
                self.data(node_id).mkdir(exist_ok=True)
                self._set_long_log_aside(node_id)
        except OSError as error:
            path = error.filename or self.path
            raise CommandFailed(f"{path}: {error.strerror}") from None

    def close(self) -> None:
        """Release the lock."""
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def log_tail(self, node_id: str, lines: int) -> list[str]:
        """Return the last lines of a member's log."""
        try:
            with self.log(node_id).open("rb") as file:
                file.seek(0, os.SEEK_END)
                file.seek(max(0, file.tell() - LOG_TAIL_BYTES))
                text = file.read().decode("utf-8", "replace")
        except OSError:
            return []
        return text.splitlines()[-lines:]

    def remove_catalog(self) -> None:
        """Delete the data of the members. Logs and credentials stay."""
        for node_id in self._node_ids:
            if self.data(node_id).exists():
                shutil.rmtree(self.data(node_id))

    def _content(self) -> str:
        users = (user for name, user in USERS.items() if (self.path / name).exists())
        return next((f"the data of `{user}`" for user in users), "something else")

    def _remove_data(self) -> None:
        self.remove_catalog()
        for node_id in self._node_ids:
            self.log(node_id).unlink(missing_ok=True)
            self._old_log(node_id).unlink(missing_ok=True)

    def _set_long_log_aside(self, node_id: str) -> None:
        log = self.log(node_id)
        if log.exists() and log.stat().st_size > LOG_BYTES_KEPT:
            log.replace(self._old_log(node_id))

    def _old_log(self, node_id: str) -> Path:
        return self.path / f"{node_id}.log.old"


@dataclass(frozen=True, slots=True)
class DevReplica:
    """One replica of the local cluster."""

    node_id: str
    http_port: int
    # None if the replica serves no xDS over gRPC.
    xds_port: int | None = None
    # None if the replica serves no DNS.
    dns_port: int | None = None
    # True if it uses tokens and TLS.
    is_secure: bool = False

    @property
    def is_reader(self) -> bool:
        """True if it is a read replica."""
        return self.node_id in READER_IDS

    @property
    def certified_as(self) -> str:
        """The name of the replica's certificate.

        All read replicas share one certificate.
        """
        return READER_ID if self.is_reader else self.node_id

    @property
    def raft_port(self) -> int | None:
        """The port to which this replica's peers connect. None for a read replica."""
        return None if self.is_reader else self.http_port + 1

    @property
    def ports(self) -> dict[str, int]:
        """Maps each protocol to the port on which this replica serves it."""
        ports = {
            "HTTP": self.http_port,
            "Raft": self.raft_port,
            "xDS": self.xds_port,
            "DNS": self.dns_port,
        }
        return {use: port for use, port in ports.items() if port is not None}

    @property
    def url(self) -> str:
        """Its HTTP address."""
        return f"{'https' if self.is_secure else 'http'}://{HOST}:{self.http_port}"


@dataclass(frozen=True, slots=True)
class MemberState:
    """One replica at one moment."""

    member: DevReplica
    pid: int
    # None while the process runs.
    exit_code: int | None
    # None while the replica does not respond.
    status: Cluster | None

    @property
    def phase(self) -> str:
        """``starting``, ``joining``, ``leader``, ``follower``, … or ``exited (1)``."""
        if self.exit_code is not None:
            return f"exited ({_exit_text(self.exit_code)})"
        if self.status is None:
            return "starting"
        role = READ_REPLICA if self.member.is_reader else self.status.role
        return role if self.status.caught_up else "joining"


def _exit_text(code: int) -> str:
    if code >= 0:
        return str(code)
    try:
        return signal.Signals(-code).name
    except ValueError:
        return f"signal {-code}"


def plan(
    base_port: int, readers: int = 0,
    *, xds: bool = False, dns: bool = False, secure: bool = False,
) -> tuple[DevReplica, ...]:  # fmt: skip
    """Assign ports to the replicas.

    Their HTTP ports are ``base_port``, +10, +20 and so on. The ports for Raft, xDS and
    DNS are 1, 2 and 3 above a replica's HTTP port.
    """
    names = NODE_IDS + READER_IDS[:readers]
    ports = {name: base_port + PORT_STEP * i for i, name in enumerate(names)}
    return tuple(
        DevReplica(
            name, port, port + 2 if xds else None, port + 3 if dns else None, secure
        )
        for name, port in ports.items()
    )


def taken_ports(members: tuple[DevReplica, ...]) -> list[str]:
    """Describe each port that is already in use, or is above 65535."""
    taken = []
    for member in members:
        for use, port in member.ports.items():
            try:
                with socket.socket() as probe:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    probe.bind((HOST, port))
                if port == member.dns_port:
                    with socket.socket(type=socket.SOCK_DGRAM) as probe:
                        probe.bind((HOST, port))
                continue
            except OverflowError:
                reason = "needs a lower --base-port"
            except OSError as error:
                reason = error.strerror or "cannot be bound"
            taken.append(f"port {port} ({use} of {member.node_id}): {reason}")
    return taken


def serve_command() -> tuple[str, ...]:
    """Return the command of a replica."""
    return (*module_command("registry"), "serve")


def _safe_path(python_path: str) -> str:
    """Remove the current folder from a PYTHONPATH. An empty entry means that folder."""
    entries = python_path.split(os.pathsep)
    return os.pathsep.join(entry for entry in entries if not is_here(entry))


def unused_settings(environ: Mapping[str, str]) -> list[str]:
    """Return the variables in ``environ`` that the local cluster ignores.

    These are the SERVICE_REGISTRY_* settings of a replica that the user has set, but
    that we do not pass on to the child processes.
    """
    return sorted(
        name
        for name, setting in BY_ENV.items()
        if name.startswith(ENV_PREFIX)
        and setting.name not in INHERITED_SETTINGS
        and environ.get(name)
    )


def without_settings(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for a child, without the SERVICE_REGISTRY_* variables."""
    child = {n: value for n, value in environ.items() if not n.startswith(ENV_PREFIX)}
    if child.get("PYTHONPATH") and not is_run_from_here():
        child["PYTHONPATH"] = _safe_path(child["PYTHONPATH"])
    return child


def child_environment(
    member: DevReplica,
    members: tuple[DevReplica, ...],
    directory: DevDirectory,
    environ: Mapping[str, str],
) -> dict[str, str]:
    """Build a child process's environment: ours, plus this replica's settings."""
    inherited = {BY_NAME[name].env for name in INHERITED_SETTINGS}
    child = without_settings(environ)
    child |= {name: environ[name] for name in inherited & environ.keys()}
    peers = {m.node_id: f"{HOST}:{m.raft_port}" for m in members if not m.is_reader}
    settings = {
        "bind_address": f"{HOST}:{member.http_port}",
        "log_format": "json",
        # Skip the draining of connections, so that Ctrl-C stops the replica at once.
        "connection_drain_seconds": "0",
        "cluster.node_id": member.node_id,
        "cluster.peers": ",".join(map("=".join, peers.items())),
        "cluster.data_dir": str(directory.data(member.node_id)),
        "cluster.advertise": member.url,
    }
    if member.is_reader:
        settings["cluster.read_replica"] = "true"
    else:
        settings["cluster.raft_bind"] = peers[member.node_id]
    if member.xds_port is not None:
        settings["xds.bind_address"] = f"{HOST}:{member.xds_port}"
    if member.dns_port is not None:
        settings["dns.bind_address"] = f"{HOST}:{member.dns_port}"
    if member.is_secure:
        settings |= directory.credentials.replica_settings(member.certified_as)
    return child | {BY_NAME[name].env: value for name, value in settings.items()}


class DevCluster:
    """The replicas' processes. As a context manager, it stops them all on exit."""

    def __init__(
        self,
        members: tuple[DevReplica, ...],
        directory: DevDirectory,
        *,
        command: tuple[str, ...] | None = None,
    ) -> None:
        self.members = members
        self._directory = directory
        self._command = command or serve_command()
        self._children: dict[str, subprocess.Popen[bytes]] = {}
        # The two ends of a pipe that tells the child processes when we have exited. The
        # children get only the read end, ``_watched``. We keep the write end,
        # ``_lifeline``, which closes when we exit.
        self._watched = self._lifeline = -1

    def __enter__(self) -> DevCluster:
        self._watched, self._lifeline = os.pipe()
        try:
            for member in self.members:
                self._children[member.node_id] = self._spawn(member)
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_exc: object) -> None:
        self.stop()

    def states(self) -> tuple[MemberState, ...]:
        """Ask every replica for its status; takes at most POLL_TIMEOUT_S for each."""
        return tuple(self._state(member) for member in self.members)

    def kill(self, node_id: str) -> None:
        """Kill a replica, to simulate a crash."""
        self._children[node_id].kill()
        self._children[node_id].wait(STOP_S)

    def restart_exited(self) -> list[str]:
        """Restart the replicas that have exited, and return their ids."""
        children = self._children
        exited = [m for m in self.members if children[m.node_id].poll() is not None]
        for member in exited:
            children[member.node_id] = self._spawn(member)
        return [member.node_id for member in exited]

    def stop(self, *, timeout_s: float = STOP_S) -> None:
        """Send SIGTERM to all replicas; kill any that outlast ``timeout_s``."""
        for member in self._leader_last():
            child = self._children[member.node_id]
            if child.poll() is None:
                child.send_signal(signal.SIGTERM)
        deadline_s = time.monotonic() + timeout_s
        try:
            for child in self._children.values():
                with suppress(subprocess.TimeoutExpired):
                    child.wait(timeout=max(0.0, deadline_s - time.monotonic()))
        finally:
            # This also runs if a second ctrl-C interrupts the waiting.
            for child in self._children.values():
                if child.poll() is None:
                    child.kill()
                    child.wait()
            if self._lifeline >= 0:
                os.close(self._lifeline)
                os.close(self._watched)
                self._watched = self._lifeline = -1

    def _spawn(self, member: DevReplica) -> subprocess.Popen[bytes]:
        with self._directory.log(member.node_id).open("ab") as log:
            return subprocess.Popen(
                [*self._command, "--exit-with-parent", str(self._watched)],
                env=child_environment(
                    member, self.members, self._directory, os.environ
                ),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                pass_fds=(self._watched,),
                start_new_session=True,
            )

    def _state(self, member: DevReplica) -> MemberState:
        child = self._children[member.node_id]
        exit_code = child.poll()
        status = _status_of(member) if exit_code is None else None
        return MemberState(member, child.pid, exit_code, status)

    def _leader_last(self) -> list[DevReplica]:
        """Return the replicas in the order in which to stop them.

        The leader comes last, so that the leader changes at most once during the
        shutdown.
        """
        running = [m for m in self.members if m.node_id in self._children]
        leaders = {
            member.node_id
            for member in running
            if (status := _status_of(member)) is not None and status.role == "leader"
        }
        return sorted(running, key=lambda m: m.node_id in leaders)


def _status_of(member: DevReplica) -> Cluster | None:
    token = authorization_for([member.url])
    return replica_at(Place(member.url), token, timeout_s=POLL_TIMEOUT_S).status
