"""Blocking queries over HTTP. `test_histories.py` checks the index in depth."""

import asyncio

import pytest

from registry.limits.budgets.memory_budget import MemoryBudget, Worth
from registry.model import ServiceId, ServiceName
from registry.protocols.consul.reading.query_cache import Bounds
from registry.state.catalog.commands import Register
from tests.integration.registry.protocols.consul.reading.reader import (
    TTL,
    Reader,
    index_of,
    reader,
)
from tests.support.until import until

WEB = "health/service/web"


async def fill(consul: Reader, count: int) -> None:
    for port in range(1, count + 1):
        await consul.api.cases.propose(
            Register(
                service_id=ServiceId(f"web-{port}"),
                name=ServiceName("web"),
                host="10.0.0.1",
                port=port,
                at_ms=0,
                ttl_seconds=0.0,
            )
        )


async def test_a_query_wakes_only_for_what_it_asked() -> None:
    async with reader() as consul:
        await consul.register("web-1", Tags=["a"], Check=TTL)
        await consul.register("web-2", Tags=["b"], Check=TTL)
        await consul.register("old-3")
        tagged = await consul.watching(f"{WEB}?tag=a")
        unknown = await consul.watching("health/service/new", 2)
        await consul.put("agent/service/deregister/old-3")
        names = await consul.watching("catalog/services", 3)

        await consul.put("agent/check/fail/service:web-2")
        await consul.put("agent/check/pass/service:web-1?note=another output")
        await consul.api.request("POST", "/heartbeat/web-1")
        await consul.register("web-1", Tags=["a"], Check=TTL)
        await consul.until_watchers(3)
        assert not any(task.done() for task in (tagged, unknown, names))

        await consul.put("agent/check/fail/service:web-1")
        assert index_of(await tagged) == consul.api.consensus.index
        assert b'"critical"' in tagged.result().body
        await consul.register("new-4")
        assert index_of(await unknown) == index_of(await names)
        assert b"new" in names.result().body


async def test_the_wait_ends_with_the_same_index() -> None:
    async with reader() as consul:
        assert await consul.index(f"{WEB}?index=1&wait=1ms") == 1
        await consul.register("web-1")
        index = await consul.index(WEB)
        await consul.register("other-2")

        assert await consul.index(f"{WEB}?index={index}&wait=10ms") == index


async def test_a_higher_index_of_another_replica_is_kept() -> None:
    async with reader() as consul:
        await consul.register("web-1", Tags=["a"])
        own = await consul.index(f"{WEB}?tag=a")
        await consul.register("web-2")
        theirs = own + 1  # A replica that is asked for the first time begins here.

        assert await consul.index(f"{WEB}?tag=a&index={theirs}&wait=1ms") == theirs


@pytest.mark.parametrize("foreign", [50, 2**64 - 1])
async def test_an_index_of_another_cluster_is_answered_at_once(foreign: int) -> None:
    async with reader() as consul:
        await consul.register("web-1")
        await consul.api.consensus.advance_index(100)

        for path in (WEB, "catalog/services"):
            own = await consul.index(path)
            assert await consul.index(f"{path}?index={foreign}") == own


async def test_a_stop_answers_and_a_dropped_client_frees_its_place() -> None:
    async with reader() as consul:
        dropped = await consul.watching(WEB)
        dropped.cancel()
        await consul.until_watchers(0)

        held = await consul.watching(WEB)
        await consul.api.server.answer_last_requests(0.0)
        assert (await held).body == b"[]"


async def test_watchers_have_the_limit_of_our_own_api() -> None:
    async with reader(max_connections=4) as consul:
        held = [await consul.watching(WEB, count) for count in (1, 2, 3)]

        assert (await consul.get(f"{WEB}?index=1")).status == 503
        await consul.register("web-1")
        assert all(b"web-1" in answer.body for answer in await asyncio.gather(*held))


async def test_a_query_by_hash_waits_for_its_registration() -> None:
    async with reader() as consul:
        await consul.register("web-1")
        known = (await consul.json("agent/service/web-1"))["ContentHash"]
        held = asyncio.create_task(consul.json(f"agent/service/web-1?hash={known}"))
        await consul.until_watchers(1)
        await consul.register("web-2")
        await consul.register("web-1", Tags=["a"])

        assert (await held)["Tags"] == ["a"]


async def test_unused_queries_make_room_and_used_ones_stay() -> None:
    async with reader(bounds=Bounds(queries=2)) as consul:
        for number in range(5):
            assert await consul.json(f"{WEB}?tag={number}") == []
        held = [await consul.watching(WEB), await consul.watching("catalog/nodes", 2)]

        assert (await consul.get("catalog/services")).status == 503
        await consul.register("web-1")
        await asyncio.gather(*held)
        assert await consul.json("catalog/services") == {"web": []}


async def test_an_answer_beyond_the_memory_is_refused() -> None:
    async with reader(bounds=Bounds(size_bytes=50_000)) as consul:
        # The size is checked between slices, so one slice must not suffice.
        await fill(consul, 2_000)

        assert (await consul.get(WEB)).status == 503
        assert await consul.ids(f"{WEB}?filter=Service.Port==7") == ["web-7"]


@pytest.mark.slow
async def test_a_large_answer_is_whole_although_it_changes_while_it_is_rendered() -> (
    None
):
    async with reader() as consul:
        await fill(consul, 2_000)
        first = asyncio.create_task(consul.ids(WEB))
        gone = 0
        while not first.done() and gone < 1_000:
            gone += 1
            await consul.put(f"agent/service/deregister/web-{gone}")

        assert gone > 1, "other requests are answered in between"
        seen = sorted(int(found[4:]) for found in await first)
        assert seen == list(range(seen[0], 2_001))
        assert len(await consul.ids(WEB)) == 2_000 - gone
        assert len(await consul.json("agent/checks")) == 2_000 - gone


@pytest.mark.slow
@pytest.mark.usefixtures("own_caches")
async def test_without_free_memory_only_new_large_answers_are_refused() -> None:
    budget = MemoryBudget(2**20, (), lambda _: Worth.ENDED)
    async with reader() as consul:
        await fill(consul, 2_000)
        index = index_of(await consul.get(WEB))
        watch = asyncio.create_task(consul.ids(f"{WEB}?index={index}"))
        await until(
            lambda: b"registry_watchers 1" in consul.api.cases.metrics.exposition()
        )
        try:
            list(budget.enforce(resident_bytes=2**20))
            assert (await consul.get(f"{WEB}?filter=Service.Port!=7")).status == 503
            assert await consul.ids(f"{WEB}?filter=Service.Port==7") == ["web-7"]
            await consul.put("agent/service/register", {"Name": "web", "Port": 9_999})
            assert len(await watch) == 2_001
        finally:
            list(budget.enforce(resident_bytes=0))

        assert len(await consul.ids(f"{WEB}?filter=Service.Port!=7")) == 2_000
