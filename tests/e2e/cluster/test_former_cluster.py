"""A replica that comes back with the data directory of a former cluster."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from cluster.identity import Identity, Standing
from cluster.storage.files import DirectoryFiles
from cluster.storage.wal import Wal
from tests.support.processes.doctor import problems

pytestmark = pytest.mark.e2e

WAIT_S = 120
UNAVAILABLE = 3
PEERS = "SERVICE_REGISTRY_PEERS"


@pytest.fixture
def former(cluster: ProcessCluster, tmp_path: Path) -> Iterator[ReplicaProcess]:
    """Return d, which was removed before the others got another cluster id."""
    ports = ReservedPorts()
    http, raft, unused = (f"{LOOPBACK}:{ports.take()}" for _ in range(3))
    data = tmp_path / "d"
    data.mkdir(mode=0o700)
    wal, _ = Wal.recover(DirectoryFiles(data))
    wal.write_identity(Identity("d", "former", 8, tuple("abcde"), Standing.MEMBER))
    wal.close()
    own = {
        "SERVICE_REGISTRY_NODE_ID": "d",
        "SERVICE_REGISTRY_BIND": http,
        "SERVICE_REGISTRY_DATA_DIR": str(data),
        PEERS: f"{cluster['a'].settings[PEERS]},d={raft},e={unused}",
    }
    settings = cluster["a"].settings | own
    replica = ReplicaProcess("d", f"http://{http}", settings, tmp_path / "d.log")
    try:
        replica.start()
        yield replica
    finally:
        replica.end()
        ports.close()


def is_refused(replica: ReplicaProcess) -> bool:
    """Return whether a replica says that its data is of another cluster."""
    reply = replica.get("/ready")
    return reply is not None and b"another cluster than that of a, b, c" in reply.body


def run(cluster: ProcessCluster, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a command against the three."""
    return subprocess.run(
        [sys.executable, "-m", "registry", *words, "--url", ",".join(cluster.urls)],
        capture_output=True,
        text=True,
        check=False,
        timeout=WAIT_S,
    )


def test_its_disk_is_blamed_at_once_and_it_joins_with_an_empty_one(
    former: ReplicaProcess, cluster: ProcessCluster
) -> None:
    wait_until(lambda: is_refused(former), "its reason to wait")
    # The test would time out if the command waited that long.
    added = run(cluster, "member", "add", "d", "--wait", "3600")
    found = problems(run(cluster, "doctor", "--output", "json").stdout)
    members = cluster["a"].state()["members"]

    assert added.returncode == UNAVAILABLE
    assert "d cannot join, as its data directory is of another cluster" in added.stderr
    assert "empty its data directory" in added.stderr
    assert "empty its data directory" in found["other_cluster"]
    assert former.logged("Data of another cluster")
    assert "it has a data directory of another cluster" in str(members)

    former.kill()
    shutil.rmtree(former.settings["SERVICE_REGISTRY_DATA_DIR"])
    former.start()
    joined = run(cluster, "member", "add", "d", "--wait", str(WAIT_S))
    assert joined.stdout == "d votes; members: a,b,c,d\n", joined.stderr
