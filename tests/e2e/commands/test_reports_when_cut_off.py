"""What commands say of replicas that are cut off, or do not know each other."""

import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.launchers.cluster import ALONE, ProcessCluster, process_cluster
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.commands.root import root

pytestmark = pytest.mark.e2e

OLD = "no leader has been heard since then"


def run(urls: str, *arguments: str) -> Result:
    """Run a command."""
    return CliRunner().invoke(root, [*arguments, "--url", urls])


def test_replica_without_its_leader_is_not_reported_as_well(
    cluster: ProcessCluster,
) -> None:
    alone, *others = cluster
    assert run(alone.url, "register", "shop", "10.0.0.7", "80").exit_code == 0
    assert run(alone.url, "status").exit_code == 0
    for other in others:
        other.send(signal.SIGSTOP)
    try:
        wait_until(lambda: run(alone.url, "status").exit_code == 1, "exit code 1")
        wait_until(lambda: OLD in run(alone.url, "services", "shop").stderr, "its age")
        listed = run(alone.url, "services", "shop")
    finally:
        for other in others:
            other.send(signal.SIGCONT)

    assert "10.0.0.7:80" in listed.stdout
    wait_until(lambda: run(alone.url, "status").exit_code == 0, "exit code 0")
    wait_until(lambda: not run(alone.url, "services", "shop").stderr, "a fresh answer")


@pytest.fixture
def singles(tmp_path: Path) -> Iterator[list[ReplicaProcess]]:
    """Return two replicas that run alone, as without SERVICE_REGISTRY_PEERS."""
    with ExitStack() as running:
        found = []
        for name in ("first", "second"):
            (tmp_path / name).mkdir()
            one = running.enter_context(process_cluster(tmp_path / name, size=1))
            found.append(one[ALONE])
        yield found


def test_replicas_that_do_not_know_each_other_are_no_cluster(
    singles: list[ReplicaProcess],
) -> None:
    said = run(",".join(one.url for one in singles), "doctor")

    assert said.exit_code == 1
    assert "these replicas belong to 2 clusters" in said.output
    assert "runs alone" not in said.output


def test_a_member_that_was_rebuilt_without_its_peers_is_named(tmp_path: Path) -> None:
    with process_cluster(tmp_path) as cluster:
        stray, urls = cluster["b"], ",".join(cluster.urls)

        def rebuild(peers: str) -> None:
            stray.kill()
            shutil.rmtree(stray.settings["SERVICE_REGISTRY_DATA_DIR"])
            stray.settings["SERVICE_REGISTRY_PEERS"] = peers
            stray.start()

        peers = stray.settings["SERVICE_REGISTRY_PEERS"]
        rebuild(peers.split(",")[1])
        wait_until(lambda: "b runs alone" in run(urls, "doctor").output, "the finding")

        rebuild(peers)
        wait_until(lambda: stray.is_ready, "its return")
        assert "runs alone" not in run(urls, "doctor").output
