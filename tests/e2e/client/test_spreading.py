"""After a rolling restart, clients spread over the replicas again."""

import asyncio
import signal
import ssl
import time
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp
import pytest

from registry.client import AsyncRegistry
from tests.e2e.loadtest.own_cluster import Service
from tests.support.processes.releasing import secured_cluster

pytestmark = pytest.mark.before_release

# With fewer, chance alone would put over half of them at one replica too often.
CLIENTS = 150
PERMISSIONS = {
    "shop": 'register = ["*"]\ndiscover = ["*"]\nreport = ["*"]\nlock = ["*"]'
}
HEARTBEATS = 'registry_requests_total{method="POST",route="/heartbeat/'


def restart_each(cluster):
    for replica in cluster:
        replica.send(signal.SIGTERM)
        replica.wait()
        replica.start()
        cluster.wait_ready()
        time.sleep(7)  # Each client sends a heartbeat meanwhile.


def metric(cluster, name):
    texts = [one.get("/metrics", timeout_s=10).body.decode() for one in cluster]
    return [
        sum(float(s.split()[-1]) for s in text.splitlines() if s.startswith(name))
        for text in texts
    ]


async def shares_of_library(cluster):
    """Return the largest share that a replica has of heartbeats, and of streams."""
    before = await asyncio.to_thread(metric, cluster, HEARTBEATS)
    await asyncio.sleep(10)
    after = await asyncio.to_thread(metric, cluster, HEARTBEATS)
    heartbeats = [b - a for a, b in zip(before, after, strict=True)]
    streams = await asyncio.to_thread(metric, cluster, "registry_watch_streams")
    return [max(counts) / sum(counts) for counts in (heartbeats, streams)]


@asynccontextmanager
async def running(works):
    """An error in one of the works fails the test."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(work) for work in works]
        yield
        for task in tasks:
            task.cancel()


async def count_up(client):
    for number in range(1, 10_000):
        await client.register(
            "count", "10.0.0.2", 80, service_id="count", metadata={"n": number}
        )
        await asyncio.sleep(0.5)


async def keep_reading(client):
    newest = 0
    while True:
        await asyncio.sleep(2)
        [instance] = await client.discover("count")
        assert instance.metadata["n"] >= newest
        newest = instance.metadata["n"]


async def pick_and_report(client):
    while True:
        pick = await client.route("shop", lease=True)
        await asyncio.sleep(2)
        await client.report(pick)


def test_library_returns_within_two_minutes(tmp_path, monkeypatch):
    async def scenario(cluster):
        async with AsyncExitStack() as stack:
            clients, views = [], []
            for port in range(1, CLIENTS + 1):
                client = AsyncRegistry(cluster.urls, token="shop")
                clients.append(await stack.enter_async_context(client))
                await client.keep_registered(
                    "shop", host="10.0.0.1", port=port, drain_s=0
                )
                views.append(await client.watch("shop"))
            locks = [
                await stack.enter_async_context(client.lock(f"lock-{number}", ttl_s=30))
                for number, client in enumerate(clients[:10])
            ]
            async with running([count_up(clients[0]), *map(keep_reading, clients)]):
                await asyncio.to_thread(restart_each, cluster)
                until_s = time.monotonic() + 110
                async with running(map(pick_and_report, clients[::5])):
                    while max(await shares_of_library(cluster)) > 0.5:
                        assert time.monotonic() < until_s

            assert all(lock.is_held for lock in locks)
            assert {len(view.instances) for view in views} == {CLIENTS}
            assert not any(metric(cluster, "registry_evictions_total"))

    with secured_cluster(tmp_path, monkeypatch, (), PERMISSIONS) as cluster:
        asyncio.run(scenario(cluster))


def test_other_clients_spread_behind_a_service_in_ten_minutes(tmp_path, monkeypatch):
    """At first the Service has only one replica, as at the worst end of a restart."""
    places = {}
    paths = (
        "/services/shop",
        "/v1/health/service/shop?index=1&wait=20s",
        "/eureka/apps/delta",
    )

    async def poll(number, url, trust):
        # A POST is never repeated by aiohttp, so a broken connection would show.
        async with aiohttp.ClientSession(
            url,
            connector=aiohttp.TCPConnector(ssl=trust),
            headers={"Authorization": "Bearer apps"},
        ) as session:
            body = {"name": "own", "host": "10.0.0.1", "port": number + 1}
            body |= {"service_id": f"own-{number}", "health_endpoint": ""}
            while True:
                async with session.post("/register", json=body) as response:
                    assert response.status == 200, await response.text()
                    places[number] = response.headers["X-Registry-Node"]
                async with session.get(paths[number % len(paths)]) as response:
                    assert response.status == 200, await response.text()
                    await response.read()
                await asyncio.sleep(5)

    async def scenario(cluster, service):
        trust, began_s = ssl.create_default_context(), time.monotonic()
        works = [poll(number, service.url, trust) for number in range(CLIENTS)]
        async with running(works):
            await asyncio.sleep(10)
            assert (len(places), len(set(places.values()))) == (CLIENTS, 1)
            service.use(cluster)
            while max(Counter(places.values()).values()) > CLIENTS / 2:
                assert time.monotonic() - began_s < 11.5 * 60
                await asyncio.sleep(1)

    with (
        secured_cluster(tmp_path, monkeypatch, ()) as cluster,
        Service([cluster.leader()]) as service,
    ):
        asyncio.run(scenario(cluster, service))

        ended = metric(cluster, 'registry_connections_recycled_total{cause="age"}')
        assert max(ended) >= CLIENTS / 2
