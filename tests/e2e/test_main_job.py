"""The main job on three real replicas: register, discover, lose the leader, restart.

`make test` runs these, perhaps on a busy machine, so they demand no speed. The other
files of this folder do.
"""

import signal

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask
from bench.launchers.load import Load
from tests.support.processes.duties import heartbeat, listed, register, wait_listed

pytestmark = [pytest.mark.e2e, pytest.mark.main_job]

WRITES = 50


def restart(cluster: ProcessCluster) -> None:
    """Start the replicas that are down; none may end again."""
    cluster.start()
    assert [one.log.read_text() for one in cluster if not one.is_running] == []


def test_a_service_is_found_at_every_replica_until_it_leaves(
    cluster: ProcessCluster,
) -> None:
    first, second, third = cluster.urls
    service_id = register(first, "shop", "10.0.0.1", 80)
    wait_listed(cluster.urls, "shop", {service_id})

    assert heartbeat(second, service_id).status == 200
    assert ask(third, f"/deregister/{service_id}", method="DELETE").status == 200
    wait_listed(cluster.urls, "shop", set())


def test_a_service_without_heartbeats_leaves_the_list(cluster: ProcessCluster) -> None:
    url = cluster.leader().url
    staying = register(url, "silent", "10.0.0.1", 80, ttl_seconds=0)
    register(url, "silent", "10.0.0.2", 80, ttl_seconds=1)

    cluster.wait_caught_up()
    wait_listed(cluster.urls, "silent", {staying})


def test_writes_go_on_and_none_is_lost_when_the_leader_is_killed(
    cluster: ProcessCluster,
) -> None:
    leader = cluster.leader()
    with Load([one.url for one in cluster.others(leader)], per_s=100) as load:
        load.wait_acknowledged(WRITES)
        leader.kill()
        assert cluster.leader() is not leader
        load.wait_acknowledged(WRITES)

    restart(cluster)
    cluster.wait_caught_up()
    for url in cluster.urls:
        load.verify(url)


@pytest.mark.parametrize("end", [signal.SIGTERM, signal.SIGKILL], ids=["stop", "kill"])
def test_the_catalog_survives_a_restart_of_all_replicas(
    cluster: ProcessCluster, end: signal.Signals
) -> None:
    name = end.name.lower()
    service_id = register(cluster.leader().url, name, "10.0.0.1", 80)
    for replica in cluster:
        replica.send(end)
    for replica in cluster:
        replica.wait()

    restart(cluster)

    assert [listed(url, name) for url in cluster.urls] == [{service_id}] * 3
