"""The bed of processes: `registry serve` on loopback; no root, no docker.

Links are relays in this process (`relay`), disks and clocks a preloaded library
(`shim`); without a compiler the verbs of the latter are missing. What is done to a
disk or a clock stays while its replica is down, as with a real one.
"""

import errno
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import COMMAND, ReplicaProcess
from bench.launchers.waiting import wait_until
from cluster.transport.keys import read_keys_text
from tests.programs.chaos.bed import BedFailed
from tests.programs.chaos.beds.relay import Relays
from tests.programs.chaos.beds.shim import Control, Shim, compile_shim

VERBS = frozenset(
    (
        "kill",
        "stop",
        "start",
        "pause",
        "resume",
        "partition",
        "slow_link",
        "heal",
        "wipe",
    )
)
SHIM_VERBS = frozenset(
    ("power_cut", "slow_disk", "break_disk", "fill_disk", "mend_disk", "step_clock")
)
# Of how far a disk gets beyond what was asked of it, before the power is cut.
SEED = 0


class ProcessBed:
    """See `Bed`."""

    name = "processes"
    service_host = LOOPBACK

    def __init__(
        self,
        cluster: ProcessCluster,
        relays: Relays,
        shims: Mapping[str, Shim],
        readers: Mapping[str, ReplicaProcess],
    ) -> None:
        self.node_ids, self.reader_ids = tuple(cluster.replicas), tuple(readers)
        self.verbs = VERBS | (SHIM_VERBS if shims else frozenset())
        self.verbs |= {"feeder"} if readers else set()
        self._cluster = cluster
        self._processes = {**cluster.replicas, **readers}
        # How often each replica was started again.
        self.starts = dict.fromkeys(self._processes, 0)
        self._relays = relays
        self._shims = shims
        self._random = Random(SEED)

    def __getitem__(self, node_id: str) -> ReplicaProcess:
        """Return the process and what it logs; for tests of the bed."""
        return self._processes[node_id]

    def url(self, node_id: str) -> str:
        """See Bed."""
        return self._processes[node_id].url

    def leader(self) -> str | None:
        """See Bed."""
        states = [state for replica in self._cluster if (state := replica.state())]
        named = {(state.get("leader"), state.get("term")) for state in states}
        if len(named) != 1:
            return None
        leader, _ = named.pop()
        return str(leader) if leader else None

    def feeder(self, reader_id: str) -> str | None:
        """See Bed."""
        return str(self[reader_id].state().get("feeder") or "") or None

    def _are_fed(self) -> bool:
        return all(
            self[reader].is_ready and self.feeder(reader) not in (None, self.leader())
            for reader in self.reader_ids
        )

    def wait_ready(self, *, deadline_s: float = 60.0) -> None:
        """See Bed. BedFailed at once when one of them has ended."""
        for replica in self._processes.values():
            if not replica.is_running:
                raise BedFailed(f"{replica.node_id} is down: see {replica.log}")
        try:
            self._cluster.wait_ready(deadline_s=deadline_s)
            wait_until(self._are_fed, "fed read replicas", deadline_s=deadline_s)
        except AssertionError as error:
            raise BedFailed(str(error)) from error
        for replica in self._processes.values():
            if not replica.is_running:
                raise BedFailed(f"{replica.node_id} has ended: see {replica.log}")

    # -- the process

    def kill(self, node_id: str) -> None:
        """See Bed."""
        if self._processes[node_id].is_running:
            self._processes[node_id].kill()

    def stop(self, node_id: str) -> None:
        """See Bed; a paused one has to go on to end."""
        replica = self._processes[node_id]
        if not replica.is_running:
            return
        replica.send(signal.SIGTERM)
        replica.send(signal.SIGCONT)
        try:
            replica.wait()
        except subprocess.TimeoutExpired as error:
            raise BedFailed(f"{node_id} does not stop") from error

    def start(self, node_id: str) -> None:
        """See Bed."""
        if not self._processes[node_id].is_running:
            self.starts[node_id] += 1
            self._processes[node_id].start()

    def pause(self, node_id: str) -> None:
        """See Bed."""
        replica = self._processes[node_id]
        if replica.is_running:
            replica.send(signal.SIGSTOP)
            stopped = os.WSTOPPED | os.WEXITED | os.WNOWAIT
            os.waitid(os.P_PID, replica.pid, stopped)  # all of its threads

    def resume(self, node_id: str) -> None:
        """See Bed."""
        if self._processes[node_id].is_running:
            self._processes[node_id].send(signal.SIGCONT)

    def starve(self, node_id: str) -> None:
        """See Bed: not here."""
        raise BedFailed("processes cannot be starved without root")

    def feed(self, node_id: str) -> None:
        """See Bed: this bed cannot starve a replica."""

    # -- the links

    def partition(
        self,
        node_id: str,
        from_: Collection[str],
        *,
        inbound: bool = True,
        outbound: bool = True,
    ) -> None:
        """See Bed."""
        for other in from_:
            if inbound:
                self._relays.cut(other, node_id)
            if outbound:
                self._relays.cut(node_id, other)

    def slow_link(
        self, node_id: str, *, delay_ms: float, jitter_ms: float = 0, loss: float = 0
    ) -> None:
        """See Bed; what is lost comes later, when TCP would send it again."""
        for other in self._processes:
            if other != node_id:
                self._relays.slow(
                    node_id,
                    other,
                    delay_s=delay_ms / 1e3,
                    jitter_s=jitter_ms / 1e3,
                    loss=loss,
                )

    def unplug(self, node_id: str) -> None:
        """See Bed: not here."""
        raise BedFailed("a process has no interface of its own")

    def heal(self) -> None:
        """See Bed."""
        self._relays.heal()

    # -- the disk

    def power_cut(self, node_id: str) -> None:
        """See Bed; of one that is down, what it left unsynced is forgotten, too."""
        shim = self._shim(node_id)
        self.kill(node_id)
        shim.cut_power(self._random)

    def slow_disk(self, node_id: str, *, sync_ms: float) -> None:
        """See Bed."""
        shim = self._shim(node_id)
        shim.control = replace(shim.control, sync_s=sync_ms / 1e3)

    def break_disk(self, node_id: str) -> None:
        """See Bed: writes pass, into memory, and syncs fail, as they mostly do."""
        shim = self._shim(node_id)
        shim.control = replace(shim.control, sync_errno=errno.EIO)

    def fill_disk(self, node_id: str, *, by_quota: bool = False) -> None:
        """See Bed. With a quota used up, the disk still reports free space."""
        shim = self._shim(node_id)
        code = errno.EDQUOT if by_quota else errno.ENOSPC
        shim.control = replace(shim.control, write_errno=code)

    def mend_disk(self, node_id: str) -> None:
        """See Bed."""
        shim = self._shim(node_id)
        shim.control = Control(clock_s=shim.control.clock_s)

    def wipe(self, node_id: str) -> None:
        """See Bed."""
        replica = self._processes[node_id]
        if replica.is_running:
            raise BedFailed(f"{node_id} runs: its data cannot be wiped")
        data = Path(replica.settings["SERVICE_REGISTRY_DATA_DIR"])
        shutil.rmtree(data, ignore_errors=True)
        data.mkdir(mode=0o700)
        if node_id in self._shims:
            self._shims[node_id].begin()

    # -- the clock

    def step_clock(self, node_id: str, *, seconds: float) -> None:
        """See Bed."""
        shim = self._shim(node_id)
        shim.control = replace(shim.control, clock_s=seconds)

    def _shim(self, node_id: str) -> Shim:
        if node_id not in self._shims:
            raise BedFailed("there was no compiler for this verb's library")
        return self._shims[node_id]


@contextmanager
def process_bed(
    folder: Path,
    *,
    size: int = 3,
    readers: int = 0,
    settings: Callable[[str], Mapping[str, str]] = lambda _: {},
    command: tuple[str, ...] = COMMAND,
    headers: Mapping[str, str] | None = None,
) -> Iterator[ProcessBed]:
    """Run ``size`` replicas until they are ready; end them, and all else, at the end.

    ``settings(node_id)`` are put over those made here; ``command`` is instead of
    `registry serve`. Data and logs lie in ``folder``. ``headers`` has the bed's token.
    ``readers`` is the number of read replicas, which have the same settings.
    """
    folder = folder.absolute()  # the replicas' working directory is another
    library = compile_shim(folder)
    node_ids = "abcde"[:size]
    reader_ids = "rstu"[:readers]
    raft_ports = ReservedPorts()
    listening = {node_id: raft_ports.take() for node_id in node_ids}
    nowhere = raft_ports.take()
    shims: dict[str, Shim] = {}
    if library is not None:
        shims = {node_id: Shim(library, folder / node_id) for node_id in node_ids}

    def made(node_id: str) -> dict[str, str]:
        own = relays.settings(node_id, nowhere)
        if node_id in shims:
            own |= shims[node_id].environment
        return own | dict(settings(node_id))

    with (
        Relays(listening, tuple(reader_ids)) as relays,
        process_cluster(
            folder, size=size, with_key=True, settings=made, start=False
        ) as cluster,
    ):
        fed = {n: _reader(n, folder, raft_ports.take(), made(n)) for n in reader_ids}
        for replica in (*cluster, *fed.values()):
            replica.command = command
            replica.headers = dict(headers or {})
            replica.is_forked = False  # the library is loaded by a new program alone
        try:
            for reader in fed.values():
                reader.start()
            cluster.start()
            bed = ProcessBed(cluster, relays, shims, fed)
            if fed:
                bed.wait_ready()
            yield bed
        finally:
            for reader in fed.values():
                reader.end()
            raft_ports.close()


def _reader(
    node_id: str, folder: Path, port: int, settings: Mapping[str, str]
) -> ReplicaProcess:
    key = folder / "read.key"
    key.write_text(read_keys_text((folder / "raft.key").read_text()))
    key.chmod(0o600)
    own = {
        "SERVICE_REGISTRY_READ_REPLICA": "1",
        "SERVICE_REGISTRY_NODE_ID": node_id,
        "SERVICE_REGISTRY_BIND": f"{LOOPBACK}:{port}",
        "SERVICE_REGISTRY_RAFT_KEY_FILE": str(key),
        "SERVICE_REGISTRY_LOG_FORMAT": "json",
    }
    url, log = f"http://{LOOPBACK}:{port}", folder / f"{node_id}.log"
    return ReplicaProcess(node_id, url, own | dict(settings), log)
