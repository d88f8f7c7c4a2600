"""Real replicas with tokens, TLS and default settings, on disks with slow syncs."""

import asyncio
import signal
import time
from contextlib import AsyncExitStack
from itertools import count
from pathlib import Path

import pytest

from bench.launchers.http import ask
from bench.launchers.other_version import serve_command, unpack
from bench.launchers.releases import RELEASES
from bench.launchers.waiting import wait_until
from registry.client import AsyncRegistry
from tests.e2e.loadtest.own_cluster import Restarter, own_cluster, run

pytestmark = pytest.mark.realtime

TTL_S = 5
_ports = count(1)


def throttle(folder: Path, node_ids: str, delay_s: float, *, each: int = 1) -> None:
    for node_id in node_ids:
        new = folder / "slow.new"
        new.write_text(f"{delay_s} {each}")
        new.replace(folder / f"{node_id}.slow")


def terms(cluster) -> set[object]:
    return {one.told("term") for one in cluster if one.is_running}


def call(replica, method: str, path: str, body: object = None):
    return ask(replica.url, path, method=method, body=body, headers=replica.headers)


def timed_write(replica, name: str = "load", ttl_s: int = 0) -> float:
    """Return how long the write took."""
    body = {"name": name, "host": "127.0.0.1", "port": next(_ports)}
    began_s = time.monotonic()
    reply = call(replica, "POST", "/register", body | {"ttl_seconds": ttl_s})
    assert reply.status in (200, 201), reply.body
    return time.monotonic() - began_s


def write_everywhere(cluster, seconds: float) -> list[float]:
    """Write at each replica without a pause; return how long each write took."""
    ends_s = time.monotonic() + seconds
    took_s: list[float] = []

    def write(replica) -> None:
        while time.monotonic() < ends_s:
            took_s.append(timed_write(replica))

    async def write_all() -> None:
        running = [one for one in cluster if one.is_running]
        await asyncio.gather(*(asyncio.to_thread(write, one) for one in running * 2))

    asyncio.run(write_all())
    return took_s


def listed(cluster, name: str) -> int:
    services = call(cluster.leader(), "GET", "/services")["services"]
    return sum(one["healthy"] for one in services if one["service_name"] == name)


async def hold_everything(cluster, seconds: float) -> None:
    """Keep a lease, a lock and a session under load, and let another lease end."""
    one = cluster["a"]
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        registry = await enter(AsyncRegistry(cluster.urls, token="ops"))
        kept = {"port": 1, "host": "127.0.0.2", "ttl_seconds": TTL_S, "drain_s": 0}
        await enter(registry.registered("living", **kept))
        lock = await enter(registry.lock("nightly"))
        made = await asyncio.to_thread(
            call, one, "PUT", "/v1/session/create", {"TTL": "10s"}
        )
        await asyncio.to_thread(timed_write, one, "dead", TTL_S)
        load = asyncio.create_task(
            asyncio.to_thread(write_everywhere, cluster, seconds)
        )
        while not load.done():
            renew = f"/v1/session/renew/{made['ID']}"
            assert (await asyncio.to_thread(call, one, "PUT", renew)).status == 200
            assert await asyncio.to_thread(listed, cluster, "living") == 1
            await asyncio.wait([load], timeout=1)
        await load
        assert lock.is_held
    assert listed(cluster, "dead") == 0


@pytest.mark.parametrize(
    "delay_s", [0.7, pytest.param(0.5, marks=pytest.mark.before_release)]
)
def test_throttled_disks_take_all_writes_and_end_only_dead_leases(tmp_path, delay_s):
    with own_cluster(tmp_path, defect="slow-the-disk") as cluster:
        before = terms(cluster)
        throttle(tmp_path, "abc", delay_s)
        asyncio.run(hold_everything(cluster, 10 if delay_s == 0.7 else 40))

        assert terms(cluster) == before


@pytest.mark.before_release
def test_a_cluster_starts_elects_and_restarts_on_throttled_disks(tmp_path):
    throttle(tmp_path, "abc", 0.7)
    with own_cluster(tmp_path, defect="slow-the-disk") as cluster:
        for end in ("kill", "stop", "kill"):
            write_everywhere(cluster, 2)
            leader, (term,) = cluster.leader(), terms(cluster)
            if end == "kill":
                leader.kill()
            else:
                leader.send(signal.SIGTERM)
                assert leader.wait(deadline_s=30) == 0
            timed_write(cluster.leader(deadline_s=10))
            assert terms(cluster) == {term + 1}
            cluster.start()


@pytest.mark.before_release
def test_one_slow_sync_in_ten_causes_no_election(tmp_path):
    with own_cluster(tmp_path, defect="slow-the-disk") as cluster:
        before = terms(cluster)
        throttle(tmp_path, "abc", 0.7, each=10)
        asyncio.run(hold_everything(cluster, 20))

        assert terms(cluster) == before


@pytest.mark.before_release
def test_the_only_slow_leader_hands_over_once(tmp_path):
    with own_cluster(tmp_path, defect="slow-the-disk") as cluster:
        slow, (term,) = cluster.leader(), terms(cluster)
        throttle(tmp_path, slow.node_id, 0.4)
        write_everywhere(cluster, 8)
        leader = cluster.leader()
        assert leader is not slow
        assert min(timed_write(one) for one in [leader, slow] * 5) < 0.2
        # Now no successor would be better.
        throttle(tmp_path, leader.node_id, 0.4)
        write_everywhere(cluster, 8)

        assert terms(cluster) == {term + 1}


@pytest.mark.before_release
def test_a_leader_whose_throttled_disk_hangs_is_replaced(tmp_path):
    with own_cluster(tmp_path, defect="slow-the-disk") as cluster:
        throttle(tmp_path, "abc", 0.7)
        write_everywhere(cluster, 2)
        hanging = cluster.leader()
        other = cluster.others(hanging)[0]
        throttle(tmp_path, hanging.node_id, 25)
        call(other, "POST", "/register", {"name": "x", "host": "127.0.0.1", "port": 1})
        wait_until(
            lambda: other.told("leader") not in (None, hanging.node_id),
            "another leader",
            deadline_s=10,
        )
        timed_write(other)


@pytest.mark.before_release
def test_a_leader_of_0_6_0_keeps_slow_and_patient_followers(tmp_path):
    unpack(RELEASES["0.6.0"], tmp_path / "old")
    with own_cluster(tmp_path, defect="slow-the-disk", start=False) as cluster:
        old, *patient = cluster
        # It must be a founder. Otherwise the cluster agrees on a schema that it lacks.
        old.command = serve_command(tmp_path / "old")
        cluster.start()
        cluster.wait_caught_up()
        # Any founder may win the first election, so cause a second one.
        for replica in cluster:
            replica.kill()
        for replica in patient:
            replica.settings["SERVICE_REGISTRY_RAFT_MULTIPLIER"] = "10"
        cluster.start()
        assert cluster.leader() is old  # Its timeout is the shortest.
        before = terms(cluster)
        throttle(tmp_path, "bc", 0.7)
        write_everywhere(patient, 8)

        assert terms(cluster) == before


@pytest.mark.before_release
def test_the_drill_finds_nothing_on_throttled_disks(tmp_path):
    with (
        own_cluster(tmp_path, defect="slow-the-disk") as cluster,
        Restarter(cluster, tmp_path / "id") as restarter,
    ):
        throttle(tmp_path, "abc", 0.7)
        line = ("drill", "--yes", "--output", "json", "--faults", 2)
        code, result = run(cluster.urls, *line, "--", *restarter.command)

    assert code == 0, result
    assert (result["verdict"], len(restarter.kills)) == ("passed", 2)
