"""Read replicas of a `ProcessCluster`, each a process; ends all that it started."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from bench.launchers.cluster import READY_S, ProcessCluster
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from cluster.transport.keys import read_keys_text

KEY_FILE = "SERVICE_REGISTRY_RAFT_KEY_FILE"


@contextmanager
def read_replicas(
    cluster: ProcessCluster,
    count: int = 1,
    settings: Mapping[str, str] | None = None,
    *,
    first: int = 1,
    start: bool = True,
) -> Iterator[list[ReplicaProcess]]:
    """Run r1, r2, ... with the first member's settings, but with a key of their own."""
    member, ports = next(iter(cluster)), ReservedPorts()
    folder, url = member.log.parent, urlsplit(member.url)
    common = member.settings | {"SERVICE_REGISTRY_READ_REPLICA": "1"}
    if KEY_FILE in common:
        key = folder / "read.key"
        key.write_text(read_keys_text(Path(common[KEY_FILE]).read_text()))
        key.chmod(0o600)
        common[KEY_FILE] = str(key)
    readers = []
    for name in (f"r{first + number}" for number in range(count)):
        port = ports.take()
        own_url = f"{url.scheme}://{url.hostname}:{port}"
        own = {
            "SERVICE_REGISTRY_NODE_ID": name,
            "SERVICE_REGISTRY_BIND": f"{LOOPBACK}:{port}",
            "SERVICE_REGISTRY_ADVERTISE": own_url,
            "SERVICE_REGISTRY_DATA_DIR": str(folder / name),
        }
        own |= settings or {}
        readers.append(
            ReplicaProcess(name, own_url, common | own, folder / f"{name}.log")
        )
        readers[-1].headers = member.headers
    try:
        for reader in readers if start else ():
            reader.start()
            wait_ready(reader)
        yield readers
    finally:
        for reader in readers:
            reader.end()
        ports.close()


def wait_ready(reader: ReplicaProcess) -> None:
    """Wait until a read replica has caught up."""

    def is_ready() -> bool:
        assert reader.is_running, reader.log.read_text()
        return reader.is_ready

    wait_until(is_ready, f"a ready {reader.node_id}", deadline_s=READY_S)


def feeder_of(reader: ReplicaProcess) -> str:
    """Return the member that a read replica has chosen last."""
    return str(reader.logged("Feeder changed")[-1]["feeder"])
