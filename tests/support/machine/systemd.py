"""Machines under systemd, as on-call.md and security.md see them.

``ssh``, ``scp``, ``systemctl`` and ``journalctl`` on the PATH are stand-ins. They find
a machine by its name and keep its files in a folder. Its service is a replica of the
test's cluster, which starts with the settings that its environment file holds then.
"""

import shutil
import signal
import socket
import stat
import threading
from collections.abc import Mapping
from pathlib import Path

from bench.launchers.cluster import ProcessCluster
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import ReplicaProcess
from tests.support.pages import Shell

_IN_PLACE = """
place() {  # what a machine calls PATH, here
  local path=${2//\\/etc\\/service-registry/$MACHINES/$1/etc}
  echo "${path//\\/var\\/lib\\/service-registry/$MACHINES/$1/data}"
}
"""
_SSH = f"""#!/bin/bash -eu
{_IN_PLACE}
export MACHINE=$1
SERVICE_REGISTRY_URL=$(cat "$MACHINES/$MACHINE/url")
export SERVICE_REGISTRY_URL
shift
exec bash -euo pipefail -c "$(place "$MACHINE" "$*")"
"""
_SCP = f"""#!/bin/bash -eu
{_IN_PLACE}
here() {{ case $1 in *:*) place "${{1%%:*}}" "${{1#*:}}" ;; *) echo "$1" ;; esac; }}
exec cp "$(here "$1")" "$(here "$2")"
"""
_SYSTEMCTL = """#!/bin/bash -eu
[ "$2" = service-registry ]
exec 3<>"/dev/tcp/127.0.0.1/$SYSTEMD"
echo "$1 $MACHINE" >&3
read -r answer <&3
[ "$answer" = done ] || { echo "$answer" >&2; exit 1; }
"""
_JOURNALCTL = """#!/bin/bash -eu
[ "$1 $2 $3" = "--unit service-registry --lines" ]
exec tail --lines "$4" "$MACHINES/$MACHINE/log"
"""
_CHOWN = """#!/bin/bash -eu
[ "$1" = service-registry ]
exec ls "${@:2}"
"""
_PROGRAMS = {
    "chown": _CHOWN,
    "ssh": _SSH,
    "scp": _SCP,
    "systemctl": _SYSTEMCTL,
    "journalctl": _JOURNALCTL,
}
_FILES = {
    "SERVICE_REGISTRY_RAFT_KEY_FILE": "raft.key",
    "SERVICE_REGISTRY_RAFT_TLS_KEY_FILE": "raft-tls.key",
    "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE": "raft.crt",
    "SERVICE_REGISTRY_RAFT_TLS_CA_FILE": "ca.pem",
}


class Machines:
    """One machine for each replica, and the terminal of their operator."""

    def __init__(
        self,
        folder: Path,
        replicas: Mapping[str, ReplicaProcess],
        words: dict[str, str],
    ) -> None:
        """``replicas`` are by machine; ``words`` replaces texts of the commands."""
        self.folder = folder
        self.replicas = dict(replicas)
        self.words = words
        folder.mkdir()
        self.shell = Shell(folder)
        for name, text in _PROGRAMS.items():
            program = folder / "bin" / name
            program.write_text(text)
            program.chmod(program.stat().st_mode | stat.S_IXUSR)
        for machine, replica in self.replicas.items():
            self.install(machine, replica)
        self._port = socket.create_server(("127.0.0.1", 0))
        self._thread = threading.Thread(target=self._serve, name="systemd")

    def __enter__(self) -> Machines:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._port.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._port.close()

    def install(self, machine: str, replica: ReplicaProcess) -> None:
        """Give a machine its service, with its settings and files in its folder."""
        self.replicas[machine] = replica
        place = self.folder / machine
        (place / "etc").mkdir(parents=True)
        (place / "data").mkdir(mode=0o700)
        settings = replica.settings
        settings["SERVICE_REGISTRY_DATA_DIR"] = str(place / "data")
        for name in settings.keys() & _FILES.keys():
            file = place / "etc" / _FILES[name]
            shutil.copy(settings[name], file)
            settings[name] = str(file)
        lines = [f"{name}={value}\n" for name, value in settings.items()]
        (place / "etc" / "environment").write_text("".join(lines))
        (place / "url").write_text(replica.url)
        (place / "log").symlink_to(replica.log)

    def set_up(
        self, machine: str, node_id: str, ports: ReservedPorts
    ) -> ReplicaProcess:
        """Make one more machine, with the settings of host1 but for its own."""
        like = self.replicas["host1"]
        http = f"{LOOPBACK}:{ports.take()}"
        own = {"SERVICE_REGISTRY_NODE_ID": node_id, "SERVICE_REGISTRY_BIND": http}
        log = self.folder / f"{machine}.log"
        made = ReplicaProcess(node_id, f"http://{http}", {**like.settings, **own}, log)
        self.words[f"{machine}:8101"] = f"{LOOPBACK}:{ports.take()}"
        self.words[f"{machine}:8100"] = http
        self.install(machine, made)
        return made

    def configure(self, machine: str, *lines: str) -> None:
        """Add lines to a machine's settings; they outrank those before them."""
        with (self.folder / machine / "etc" / "environment").open("a") as file:
            file.writelines(f"{self._here(line)}\n" for line in lines)

    def _here(self, text: str) -> str:
        for old, new in self.words.items():
            text = text.replace(old, new)
        return text

    def run(self, script: str) -> str:
        """Run the commands of a page; return what they printed."""
        curl = "".join(
            f'connect-to = "{machine}:8100:{replica.url.removeprefix("http://")}"\n'
            for machine, replica in self.replicas.items()
        )
        (self.folder / ".curlrc").write_text(curl)
        return self.shell.run(
            self._here(script),
            MACHINES=str(self.folder),
            SYSTEMD=str(self._port.getsockname()[1]),
            CURL_HOME=str(self.folder),
            SERVICE_REGISTRY_URL=",".join(r.url for r in self.replicas.values()),
        )

    # -- systemd

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._port.accept()
            except OSError:
                return  # shut down
            with connection, connection.makefile("rw") as stream:
                action, machine = stream.readline().split()
                stream.write(self._act(action, self.replicas[machine]) + "\n")

    def _act(self, action: str, replica: ReplicaProcess) -> str:
        if action in ("stop", "restart") and replica.is_running:
            replica.send(signal.SIGTERM)
            replica.wait()
        if action in ("start", "restart"):
            place = Path(replica.settings["SERVICE_REGISTRY_DATA_DIR"]).parent
            text = (place / "etc" / "environment").read_text()
            lines = text.replace("/etc/service-registry", str(place / "etc"))
            replica.settings = dict(line.split("=", 1) for line in lines.splitlines())
            replica.start()
        return "done"


def by_machine(cluster: ProcessCluster) -> dict[str, ReplicaProcess]:
    """Put the replicas on host1, host2, …"""
    return {f"host{number}": one for number, one in enumerate(cluster, start=1)}


def addresses(cluster: ProcessCluster) -> dict[str, str]:
    """Return the real address of each one that the pages name, as host1:8101."""
    peers = cluster["a"].settings["SERVICE_REGISTRY_PEERS"].split(",")
    raft = {
        f"host{number}:8101": one.partition("=")[2]
        for number, one in enumerate(peers, start=1)
    }
    http = {
        f"{machine}:8100": replica.url.removeprefix("http://")
        for machine, replica in by_machine(cluster).items()
    }
    return raft | http
