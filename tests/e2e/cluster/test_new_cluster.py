"""A new cluster, before all of its replicas have agreed on a schema."""

import subprocess
import sys
from pathlib import Path

import orjson
import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import refusing_port
from bench.launchers.waiting import wait_until
from cluster.identity import Identity, Standing
from cluster.storage.files import DirectoryFiles
from cluster.storage.wal import Wal
from tests.e2e.disks import lose_disk
from tests.support import command_line
from tests.support.processes.duties import try_register

pytestmark = pytest.mark.e2e

# The first versions would not have understood this registration.
CHECKED = {
    "name": "web",
    "host": "127.0.0.1",
    "port": refusing_port(),
    "check": {"path": "/health"},
}


def findings(cluster: ProcessCluster) -> dict[str, str]:
    """Return the advice of the doctor, by code."""
    words = ("doctor", "--output", "json", "--url", ",".join(cluster.urls))
    command = (sys.executable, "-m", "registry", *words)
    said = subprocess.run(command, capture_output=True, timeout=60).stdout
    return {one["code"]: one["advice"] for one in orjson.loads(said)["findings"]}


def founded(folder: Path, node_id: str) -> None:
    """Leave what a founding member has on its disk before the first election."""
    data = folder / node_id
    data.mkdir(mode=0o700)
    wal, _ = Wal.recover(DirectoryFiles(data))
    members = ("a", "b", "c")
    wal.write_identity(Identity(node_id, "4f0c" * 4, 1, members, Standing.MEMBER))
    wal.close()


def test_it_waits_for_that_replica_and_not_for_an_operator(tmp_path: Path) -> None:
    with process_cluster(tmp_path, start=False) as cluster:
        for node_id in "ab":
            founded(tmp_path, node_id)
            cluster[node_id].start()
        cluster.wait_ready()
        refused, advice = try_register(cluster["a"].url, **CHECKED), findings(cluster)

        assert (refused.status, refused["code"]) == (503, "members_unknown")
        named = try_register(
            cluster["a"].url,
            "web",
            "127.0.0.1",
            CHECKED["port"],
            checks=[{"path": "/"}],
        )
        assert (named.status, named["code"]) == (503, "members_unknown")
        assert "start c" in str(refused["detail"])
        assert "start the missing replica" in advice["members_unknown"]
        assert "finaliz" not in str(advice)
        for path in ("/outages", "/policies", "/traffic"):
            assert ask(cluster["a"].url, path)["code"] == "members_unknown"
        assert "upgrade_pending" not in advice
        callers = command_line.run(cluster["a"].url, "callers", "web")
        assert (callers.exit_code, "have started" in callers.stderr) == (1, True)
        assert ask(cluster["a"].url, "/upgrade")["waits_for"] == ["c"]

        cluster["c"].start()
        wait_until(
            lambda: try_register(cluster["a"].url, **CHECKED).status == 200,
            "a complete cluster",
        )
        cluster.wait_ready()
        assert "members_unknown" not in findings(cluster)


def test_replica_with_an_empty_disk_does_not_deny_the_keys(tmp_path: Path) -> None:
    """Before it has a log, it cannot know whether the cluster has keys."""
    with process_cluster(tmp_path) as cluster:
        replica = cluster["c"]
        assert ask(replica.url, "/v1/kv/a", method="PUT", body=1).status == 200
        for other in cluster.others(replica):
            other.kill()
        lose_disk(replica)
        replica.settings["SERVICE_REGISTRY_REQUEST_DEADLINE"] = "0.5"
        replica.start()
        wait_until(lambda: replica.get("/health") is not None, "the port of c")

        assert ask(replica.url, "/v1/kv/a").status == 500
        assert ask(replica.url, "/v1/session/create", method="PUT").status == 500
