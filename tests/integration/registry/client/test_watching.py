"""Views follow the registry, and keep the last list during outages."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from registry.client import AsyncRegistry, ClientClosed, NoInstance, View
from tests.support.fakes.scripted_registry import (
    ScriptedRegistry,
    ScriptedStream,
    gone,
    instance,
    reset,
    scripted_registry,
)
from tests.support.until import until

WAIT_S = 60.0


def ports(view: View) -> list[int]:
    """Return the instances of a view."""
    return [one.port for one in view.instances]


@asynccontextmanager
async def watching(
    *more: ScriptedRegistry,
) -> AsyncIterator[tuple[ScriptedRegistry, ScriptedStream, View]]:
    """Give a replica, its stream to a client, and that one's view of billing."""
    async with scripted_registry() as replica:
        urls = [replica.url, *(one.url for one in more)]
        async with AsyncRegistry(urls) as registry:
            view = await registry.watch("billing")
            yield replica, await replica.stream(), view


async def test_view_follows_events() -> None:
    async with watching() as (_, stream, billing):
        await stream.send(reset(), instance("billing", 1), instance("billing", 2), at=8)
        await until(lambda: ports(billing) == [1, 2])
        await stream.send(instance("billing", 1, listed=False), at=9)
        await until(lambda: ports(billing) == [2])
        await stream.send(gone("billing", 2), instance("billing", 3), at=10)
        await until(lambda: ports(billing) == [3])


async def test_new_stream_continues_after_the_last_complete_block() -> None:
    async with watching() as (replica, stream, billing):
        await stream.send(reset(), instance("billing", 1), at=8)
        await until(lambda: ports(billing) == [1])
        await stream.send_raw(b'event: gone\ndata: {"service_name":"billing","ho')
        stream.cut()

        other = await replica.stream()

        assert other.last_id == "c0ffee00-8"
        assert ports(billing) == [1]
        await other.send(instance("billing", 2), at=9)
        await until(lambda: ports(billing) == [1, 2])


async def test_invalid_events_lead_to_a_new_stream() -> None:
    async with watching() as (replica, stream, billing):
        await stream.send(reset(), instance("billing", 1), at=8)
        await until(lambda: ports(billing) == [1])
        await stream.send_raw(b"event: instance\ndata: <html>\nid: c0ffee00-9\n\n")

        other = await replica.stream()

        assert ports(billing) == [1]
        await other.send(gone("billing", 1), at=9)
        await until(lambda: ports(billing) == [])


async def test_reset_with_the_same_instances_is_no_change() -> None:
    async with watching() as (_, stream, billing):
        changes = aiter(billing)
        assert (await anext(changes)).instances == ()
        await stream.send(reset(), instance("billing", 1), at=8)
        assert [i.port for i in (await anext(changes)).added] == [1]
        await stream.send(reset("too_old"), instance("billing", 1), at=20)
        await stream.send(gone("billing", 1), at=21)

        change = await anext(changes)

        assert [i.port for i in change.removed] == [1]


async def test_without_a_replica_the_last_list_stays_and_ages() -> None:
    async with scripted_registry() as replica:
        registry = AsyncRegistry(replica.url)
        billing = await registry.watch("billing")
        stream = await replica.stream()
        await stream.send(reset(), instance("billing", 1), at=8)
        await until(lambda: ports(billing) == [1])
        assert billing.age_s == 0.0
    await until(lambda: billing.age_s > 0.0)

    assert billing.pick().port == 1
    await registry.close()


async def test_all_watched_services_share_one_stream() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        billing = await registry.watch("billing")
        await (await replica.stream()).send(reset(), instance("billing", 1), at=8)
        await until(lambda: ports(billing) == [1])

        web = await registry.watch("web")
        stream = await replica.stream()

        assert stream.names == ["billing", "web"]
        assert ports(billing) == [1]
        await stream.send(reset(), instance("billing", 1), instance("web", 2), at=9)
        await until(lambda: ports(web) == [2])


async def test_new_stream_is_at_least_as_new_as_the_views() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        billing = await registry.watch("billing")
        stream = await replica.stream()
        await stream.send(reset(), instance("billing", 1), at=500)
        await until(lambda: ports(billing) == [1])

        await registry.watch("web")
        stream = await replica.stream()

        assert stream.request.query["min_index"] == "500"


async def test_second_view_includes_own_registration() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        first = await registry.watch("billing")
        stream = await replica.stream()
        await stream.send(reset(), instance("billing", 1), at=8)
        await until(lambda: ports(first) == [1])
        listed = [instance("billing", port)[1] for port in (1, 2)]
        replica.answers["GET /services/billing"] = (200, {"instances": listed})
        replica.headers["X-Registry-Index"] = "20"

        again = await registry.watch("billing")

        assert ports(again) == ports(first) == [1, 2]
        changes = aiter(again)
        await anext(changes)
        await stream.send(gone("billing", 2), at=15)
        await stream.send(gone("billing", 1), at=21)
        assert [i.port for i in (await anext(changes)).instances] == [2]


async def test_many_services_can_be_watched() -> None:
    names = [f"service-{number}" for number in range(9)]
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        views = await asyncio.gather(*map(registry.watch, names))
        stream = await replica.stream()
        while stream.names != names:
            stream = await replica.stream()
        await stream.send(reset(), *(instance(name, 1) for name in names), at=8)
        await until(lambda: all(ports(view) == [1] for view in views))


async def test_new_cluster_empties_no_list() -> None:
    async with watching() as (replica, stream, billing):
        await stream.send(reset(), instance("billing", 1), instance("billing", 2), at=8)
        await until(lambda: ports(billing) == [1, 2])
        stream.cut()
        other = await replica.stream()
        await other.send(reset("other_history"), at=3, cluster="beef0000")
        await other.send(instance("billing", 9), at=4, cluster="beef0000")
        await until(lambda: ports(billing) == [1, 2, 9])
        await other.send(gone("billing", 2), at=5, cluster="beef0000")
        await until(lambda: ports(billing) == [1, 9])


async def test_client_leaves_a_replica_without_a_leader() -> None:
    async with (
        scripted_registry() as one,
        scripted_registry() as other,
        AsyncRegistry([one.url, other.url]) as registry,
    ):
        await registry.watch("billing")
        streams = [asyncio.create_task(each.stream()) for each in (one, other)]
        [first], [second] = await asyncio.wait(streams, return_when="FIRST_COMPLETED")
        await first.result().send(("age", {"age_ms": 4000}))

        async with asyncio.timeout(WAIT_S):
            await second


@pytest.mark.parametrize("refusal", [(404, "not_found"), (403, "not_permitted")])
async def test_queries_replace_events_that_do_not_arrive(
    refusal: tuple[int, str],
) -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.answers["GET /events"] = (refusal[0], {"code": refusal[1]})
        one = {"service_id": "x", "host": "10.0.0.1", "port": 1}
        billing = await registry.watch("billing")
        replica.answers["GET /services/billing"] = (200, {"instances": [one]})

        await until(lambda: ports(billing) == [1])

        assert "GET /services/billing?index=0&wait=15s" in replica.asked


async def test_closing_the_last_view_ends_loops_and_stream() -> None:
    async with watching() as (_, stream, billing):
        seen = asyncio.create_task(_count(billing))
        await asyncio.sleep(0)
        billing.close()

        assert await seen <= 1
        await until(lambda: stream.request.transport is None)


async def test_closed_client_makes_no_calls() -> None:
    async with scripted_registry() as replica:
        listed = [instance("billing", 1)[1]]
        replica.answers["GET /services/billing"] = (200, {"instances": listed})
        async with AsyncRegistry(replica.url) as registry, registry.call("billing"):
            pass
        unused = AsyncRegistry(replica.url)
        await unused.close()
        for closed in (registry, unused):
            with pytest.raises(ClientClosed):
                async with closed.call("billing"):
                    pass

    assert "registry reports" not in {t.get_name() for t in asyncio.all_tasks()}


async def _count(view: View) -> int:
    return len([change async for change in view])


async def test_pick_from_an_empty_view_raises_no_instance() -> None:
    async with watching() as (_, _, billing):
        with pytest.raises(NoInstance, match="billing has no healthy instance"):
            billing.pick()
