"""A disk that takes no more quiets its replica, a broken one ends it.

Nothing is lost, and the others go on.

Files that may not grow (RLIMIT_FSIZE) stand for a failing disk: that needs no root.
"""

import resource
import shutil
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import orjson
import pytest
from click.testing import CliRunner

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.load import Load
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.commands.root import root
from tests.support.machine.small_disk import MIB, small_disk

pytestmark = [pytest.mark.e2e, pytest.mark.real_disk]

EXIT_REFUSED = 1
EXIT_FATAL = 70
INSTANCE = {"name": "shop", "host": "10.9.9.9", "port": 80, "ttl_seconds": 0}


def fail_writes(replica: ReplicaProcess) -> None:
    """From now on no file of the process can grow any further (Linux)."""
    data = Path(replica.settings["SERVICE_REGISTRY_DATA_DIR"])
    newest = max(data.glob("wal-*.log"))
    size = newest.stat().st_size
    resource.prlimit(replica.pid, resource.RLIMIT_FSIZE, (size, size))


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_disk_that_fails_ends_its_replica_alone(
    cluster: ProcessCluster, role: str
) -> None:
    leader = cluster.leader()
    broken = leader if role == "leader" else cluster.others(leader)[0]
    survivors = cluster.others(broken)
    # The limit also holds for the file of its output, so its log must be the larger.
    large = {**INSTANCE, "metadata": {str(n): "x" * 1_000 for n in range(7)}}
    for _ in range(60):
        assert ask(leader.url, "/register", method="POST", body=large).status == 200
    with Load([replica.url for replica in survivors]) as load:
        load.wait_acknowledged(100)
        fail_writes(broken)
        assert broken.wait() == EXIT_FATAL
        load.wait_acknowledged(200)

    assert load.failures == []
    reason = broken.logged("Replica must end")[-1]["reason"]
    assert str(reason).startswith("the disk failed: ")
    for replica in survivors:
        load.verify(replica.url)
    broken.start()  # with a disk that works
    cluster.wait_ready()
    load.verify(broken.url)


def test_all_disks_fail_at_once(cluster: ProcessCluster) -> None:
    with Load(cluster.urls, leave_each=3) as load:
        load.wait_acknowledged(200)
        for replica in cluster:
            fail_writes(replica)
        # The third may live on: alone it has nothing to write.
        wait_until(
            lambda: sum(not replica.is_running for replica in cluster) >= 2,
            "the end of a majority",
        )
    for replica in cluster:
        if replica.is_running:
            replica.kill()
        else:
            assert replica.wait() == EXIT_FATAL
    cluster.start()

    for replica in cluster:
        load.verify(replica.url)


def degraded(replica: ReplicaProcess) -> set[str]:
    """Return what it reports as wrong."""
    found = ask(replica.url, "/health").json.get("degraded", [])
    assert isinstance(found, list)
    return set(found)


def change_members(replica: ReplicaProcess, method: str) -> None:
    """Add or remove one that never runs: each replica then begins a log file."""
    path = "/cluster/members/d"
    wait_until(lambda: ask(replica.url, path, method=method).status == 200, "a change")


def test_replica_without_inodes_answers_reads_and_goes_on_later(tmp_path: Path) -> None:
    """Free bytes do not help: the log needs a new file now and then."""
    disk_folder = tmp_path / "disk"

    def settings(node_id: str) -> dict[str, str]:
        data = {"SERVICE_REGISTRY_DATA_DIR": str(disk_folder / "a")}
        return data if node_id == "a" else {}

    with (
        small_disk(disk_folder, megabytes=300, inodes=1_000) as disk,
        process_cluster(tmp_path, settings=settings) as cluster,
    ):
        scarce, other = cluster["a"], cluster["b"]
        assert ask(other.url, "/register", method="POST", body=INSTANCE).status == 200
        wait_until((disk_folder / "a" / "reserve-7").exists, "a reserve")

        disk.leave_inodes(50)
        wait_until(lambda: "inodes_low" in degraded(scarce), "inodes_low")
        refused = ask(scarce.url, "/register", method="POST", body=INSTANCE)
        assert (refused.status, refused["code"]) == (503, "disk_low")
        assert "inodes" in str(refused["detail"])
        wait_until(lambda: cluster.leader() is not scarce, "another leader")
        said = CliRunner().invoke(root, ["doctor", "--url", scarce.url])
        assert "hardly any inodes" in said.output
        assert said.exit_code == 1

        disk.leave_inodes(0)
        change_members(other, "PUT")
        epoch = other.told("epoch")
        wait_until(lambda: scarce.told("epoch") == epoch, "a file in the reserve")
        disk.leave_inodes(0)
        change_members(other, "DELETE")
        wait_until(lambda: "disk_full" in degraded(scarce), "disk_full")
        listed = ask(scarce.url, "/services/shop").json["instances"]
        assert isinstance(listed, list)
        assert len(listed) == 1

        disk.make_room()
        wait_until(lambda: not degraded(scarce), "room")
        assert ask(scarce.url, "/register", method="POST", body=INSTANCE).status == 200
        assert scarce.told("epoch") == other.told("epoch")


def test_replica_without_descriptors_answers_reads_and_goes_on_later(
    cluster: ProcessCluster,
) -> None:
    scarce = cluster.others(cluster.leader())[0]
    other = cluster.others(scarce)[0]
    limits = resource.prlimit(scarce.pid, resource.RLIMIT_NOFILE)
    client = HTTPConnection(scarce.url.removeprefix("http://"), timeout=30.0)

    def codes() -> list[str]:
        client.request("GET", "/health")
        found: list[str] = orjson.loads(client.getresponse().read()).get("degraded", [])
        return found

    codes()  # From now on it has a connection.
    resource.prlimit(scarce.pid, resource.RLIMIT_NOFILE, (4, limits[1]))
    try:
        change_members(other, "PUT")
        wait_until(lambda: "no_descriptors" in codes(), "no_descriptors")
    finally:
        resource.prlimit(scarce.pid, resource.RLIMIT_NOFILE, limits)
    wait_until(lambda: "no_descriptors" not in codes(), "a descriptor")
    client.close()
    change_members(other, "DELETE")

    wait_until(lambda: scarce.told("epoch") == other.told("epoch"), "the same members")


def test_replica_that_lost_its_newest_log_file_does_not_start(
    cluster: ProcessCluster,
) -> None:
    """It may hold votes and acknowledged writes, which nobody else has."""
    victim = cluster.others(cluster.leader())[0]
    victim.kill()
    data = Path(victim.settings["SERVICE_REGISTRY_DATA_DIR"])
    newest = max(data.glob("wal-*.log"))
    kept = newest.read_bytes()
    newest.unlink()
    victim.start()
    assert victim.wait() == EXIT_REFUSED
    said = victim.logged("Cannot start")[-1]
    assert f"{newest.name} is missing" in str(said["reason"])
    assert "empty it and start again" in str(said["hint"])

    newest.write_bytes(kept)
    victim.start()
    cluster.wait_ready()


def test_logs_that_are_deleted_under_all_replicas_are_reported_and_survived(
    tmp_path: Path,
) -> None:
    """As by a job that cleans up *.log. The test follows the doctor's advice."""
    with process_cluster(tmp_path) as cluster:
        folders = [Path(one.settings["SERVICE_REGISTRY_DATA_DIR"]) for one in cluster]
        for log in (log for folder in folders for log in folder.glob("wal-*.log")):
            log.unlink()
        written = ask(cluster.urls[0], "/register", method="POST", body=INSTANCE)
        wait_until(
            lambda: all("files_missing" in degraded(one) for one in cluster), "reports"
        )
        said = CliRunner().invoke(root, ["doctor", "--url", cluster.urls[0]])
        assert said.exit_code == 1
        assert "files in its data directory were deleted" in said.output

        for replica, folder in zip(cluster, folders, strict=True):
            wait_until(
                partial(replica.logged, "Files of the data directory were deleted"),
                "a line in the log",
            )
            replica.kill()
            shutil.rmtree(folder)
            replica.start()
            cluster.wait_ready()
            wait_until(lambda r=replica: not degraded(r), "a replica that is well")

        listed = ask(cluster.urls[0], "/services/shop?consistent=true")["instances"]
        assert [one["service_id"] for one in listed] == [written["service_id"]]


@pytest.mark.soak
def test_a_disk_that_fills_up(tmp_path: Path) -> None:
    """Low: its writes are refused and it leads no more; full: it answers reads.

    With room again it goes on, and knows all that was acknowledged.
    """
    folder = tmp_path / "disk"

    def settings(node_id: str) -> dict[str, str]:
        data = {"SERVICE_REGISTRY_DATA_DIR": str(folder / "a")}
        return data if node_id == "a" else {}

    with (
        small_disk(folder, megabytes=200) as disk,
        process_cluster(tmp_path, settings=settings) as cluster,
    ):
        full, survivors = cluster["a"], [cluster["b"], cluster["c"]]
        with Load([replica.url for replica in survivors]) as load:
            load.wait_acknowledged(100)
            disk.leave_bytes(32 * MIB)
            wait_until(lambda: "disk_low" in degraded(full), "disk_low")
            refused = ask(full.url, "/register", method="POST", body=INSTANCE)
            assert (refused.status, refused["code"]) == (503, "disk_low")
            assert cluster.leader() is not full

            def is_full() -> bool:
                disk.leave_bytes(0)  # Again and again: the replica has a reserve.
                return "disk_full" in degraded(full)

            wait_until(is_full, "disk_full")
            load.wait_acknowledged(200)
        assert load.failures == []
        assert ask(full.url, "/services").status == 200
        disk.make_room()
        wait_until(lambda: not degraded(full), "room")
        cluster.wait_ready()
        load.verify(full.url)
