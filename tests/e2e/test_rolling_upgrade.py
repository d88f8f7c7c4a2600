"""A rolling upgrade from the real code of the released version, under load.

It takes that code from the history of this clone.
"""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.figures import Tell
from tests.support.processes.cluster import ProcessCluster, process_cluster
from tests.support.processes.duties import Heartbeats, listed, register
from tests.support.processes.http import ask, instances, metric
from tests.support.processes.load import Load
from tests.support.processes.other_version import (
    compile_packages,
    serve_command,
    unpack,
)
from tests.support.processes.replica import COMMAND, TOP, ReplicaProcess
from tests.support.processes.waiting import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.soak]

RELEASED = "3e7a815"
# Acknowledged between two steps of the upgrade.
WRITES = 150
# Shorter than the test, so only heartbeats keep these instances listed.
TTL_S = 10
ELECTIONS = 10


def test_upgrade_from_the_released_version_loses_nothing(
    tmp_path: Path, tell: Tell
) -> None:
    unpack(RELEASED, tmp_path / "released")
    compile_packages(tmp_path / "released")
    old = serve_command(tmp_path / "released")
    with process_cluster(tmp_path, with_key=True, start=False) as cluster:
        for replica in cluster:
            replica.command = old
        cluster.start()
        large = fill_until_snapshots(cluster)
        beating = [
            register(url, "beating", f"10.9.0.{number}", 80, ttl_seconds=TTL_S)
            for number, url in enumerate(cluster.urls, 1)
        ]
        a, b, c = (
            Heartbeats(cluster.urls[n:] + cluster.urls[:n], [beating[n]], every_s=0.05)
            for n in range(3)
        )
        with a, b, c, Load(cluster.urls, per_s=150, writers=6, leave_each=5) as load:
            upgrade(cluster, old, load)
            finalize(cluster)
            load.wait_acknowledged(WRITES)

        cluster.wait_caught_up()
        for replica in cluster:
            assert replica.is_running
            assert b"diverged" not in replica.log.read_bytes()
            load.verify(replica.url)
            assert listed(replica.url, "large") == large
            assert listed(replica.url, "beating") == set(beating)
        first, *others = (lists(replica) for replica in cluster)
        assert others == [first, first]
    assert [r.body for one in (a, b, c) for r in one.refused if r.status != 503] == []
    tell(f"upgrade from {RELEASED}: {len(load.acknowledged_s)} writes, none lost")


def upgrade(cluster: ProcessCluster, old: tuple[str, ...], load: Load) -> None:
    """Replace all replicas; each version leads the other, and one replica goes back."""

    def replace(replica: ReplicaProcess, command: tuple[str, ...]) -> None:
        # A replica that has stopped by itself must not be started again unnoticed.
        assert all(one.is_running for one in cluster)
        replica.send(signal.SIGTERM)
        assert replica.wait() == 0
        replica.command = command
        cluster.start()
        load.wait_acknowledged(WRITES)

    def write_under(command: tuple[str, ...]) -> None:
        """Have this version lead; a busy machine may have elected the other one."""
        for _ in range(ELECTIONS):
            leader = cluster.leader()
            if leader.command == command:
                load.wait_acknowledged(WRITES)
                return
            replace(leader, leader.command)
        raise AssertionError("this version never leads")

    write_under(old)
    last = cluster.leader()
    first, second = cluster.others(last)
    replace(first, COMMAND)
    replace(second, COMMAND)
    write_under(old)
    replace(last, COMMAND)
    # The old code reads what the new one wrote, and follows a new leader.
    reverted = cluster.others(cluster.leader())[0]
    replace(reverted, old)
    write_under(COMMAND)
    replace(reverted, COMMAND)


def fill_until_snapshots(cluster: ProcessCluster) -> set[str]:
    """Register large instances until each replica has made a snapshot."""
    metadata = {f"key{number}": "x" * 1_000 for number in range(7)}
    url, ids = cluster.leader().url, set[str]()

    def have_snapshots() -> bool:
        for port in range(len(ids) + 1, len(ids) + 101):
            ids.add(
                register(
                    url, "large", "10.8.0.1", port, ttl_seconds=0, metadata=metadata
                )
            )
        made = "registry_raft_snapshots_made_total"
        return all(metric(one, made) for one in cluster.urls)

    wait_until(have_snapshots, "a snapshot at each replica", deadline_s=60.0)
    return ids


def finalize(cluster: ProcessCluster) -> None:
    command = (sys.executable, "-m", "registry", "upgrade", "finalize")
    url = cluster.leader().url
    before = ask(url, "/upgrade")["written"]
    subprocess.run((*command, "--url", url), cwd=TOP, check=True, timeout=30)
    assert ask(url, "/upgrade")["written"] != before


def lists(replica: ReplicaProcess) -> dict[str, object]:
    """Return the instances of every service, as this replica lists them."""
    services = ask(replica.url, "/services")["services"]
    assert isinstance(services, list)
    names = [service["service_name"] for service in services]
    return {name: instances(replica.url, name) for name in names}
