"""What a delta holds, and what a rendering costs."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest

from registry.errors import Overloaded
from registry.protocols.eureka.reading import answers, mirror
from registry.protocols.eureka.reading.mirror import DELTA_S, By, term_of
from registry.protocols.eureka.stored import Original, as_annotation
from registry.state.catalog.commands import SCHEMA, Separate, Separation
from registry.state.catalog.rules import SchemaOf
from tests.integration.registry.protocols.eureka.reading.clients import JsClient
from tests.integration.registry.protocols.eureka.reading.replicas import (
    DELTA,
    JS_DELTA,
    WHOLE,
    Cluster,
    Replica,
    cluster,
    instances_of,
)


def actions(delta: Any) -> list[str]:
    return [
        f"{each['actionType']} {each['instanceId']} {each['hostName']}"
        for each in instances_of(delta)
    ]


async def following(world: Cluster, **options: int) -> Replica:
    replica = world.replica(**options)
    await replica.read(WHOLE)
    world.clock.advance(DELTA_S + 1)
    return replica


async def test_delta_has_each_changed_instance_once_for_three_minutes() -> None:
    async with cluster() as world:
        for own in ("stays", "moves", "goes", "replaced"):
            world.register(own, "web", own)
        replica = await following(world)
        world.deregister("goes")
        world.register("moves", "web", "there")
        world.register("moves", "web", "here")
        world.register("successor", "web", "replaced")
        world.register("new", "web", "new")

        world.clock.advance(DELTA_S - 1)
        delta = await replica.read(DELTA)
        assert actions(delta) == [
            "ADDED new new",
            "MODIFIED moves here",
            "DELETED goes goes",
            "DELETED replaced replaced",
            "MODIFIED successor replaced",
        ]
        assert delta["apps__hashcode"] == "UP_4_"
        assert delta["versions__delta"] == str(world.driver.index)
        world.clock.advance(answers.DELTA_STEP_S + 1)
        assert await replica.read(DELTA) == delta | {"application": []}


async def test_delta_of_a_new_replica_has_all_instances_for_three_minutes() -> None:
    async with cluster() as world:
        world.register("old", "web", "old")
        world.deregister("old")
        world.register("new", "web", "new")
        replica = world.replica()
        assert actions(await replica.read(JS_DELTA)) == [
            "DELETED new new",
            "DELETED old old",
            "ADDED new new",
        ]
        world.clock.advance(DELTA_S - 1)
        delta = await replica.read(DELTA)
        assert "MODIFIED new new" in actions(delta)
        assert delta["apps__hashcode"] == "UP_1_"
        world.clock.advance(answers.DELTA_STEP_S + 1)
        assert actions(await replica.read(DELTA)) == []


async def test_delta_has_all_instances_once_a_deletion_is_forgotten() -> None:
    async with cluster() as world:
        world.register("old", "web", "old")
        replica = await following(world, max_deleted=2)
        for own, has_all in (("a", False), ("b", False), ("c", True)):
            world.register(own, "web", own)
            world.deregister(own)
            delta = await replica.read(DELTA)
            assert ("MODIFIED old old" in actions(delta)) is has_all
            assert delta["apps__hashcode"] == "UP_1_"
        world.clock.advance(DELTA_S)
        assert "MODIFIED old old" not in actions(await replica.read(DELTA))


async def test_mirror_that_falls_behind_reads_the_catalog_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with cluster() as world:
        world.register("old", "web", "old")
        replica = await following(world)
        monkeypatch.setattr("registry.limits.budgets.pacer.GRACE_S", 0.0)
        monkeypatch.setattr(mirror, "MAX_WAITING", 2)
        for own in "abcdef":
            world.register(own, "web", own)
        delta = await replica.read(DELTA)
        assert (len(actions(delta)), delta["apps__hashcode"]) == (7, "UP_7_")


async def test_identity_that_two_apis_registered_counts_once() -> None:
    async with cluster() as world:
        world.register("a", "web", "older")
        replica = await following(world)
        said = Original(app="WEB", instance_id="a", host_name="newer")
        world.register("web~a", "web", "newer", annotations=(as_annotation(said),))
        delta = await replica.read(DELTA)
        assert (actions(delta), delta["apps__hashcode"]) == (["ADDED a newer"], "UP_1_")
        world.deregister("web~a")
        assert actions(await replica.read(DELTA)) == ["MODIFIED a older"]


def announce(world: Cluster, own: str, app: str = "WEB") -> None:
    said = Original(app=app, instance_id=own, host_name="route", vip_address="web")
    world.register(own, "web", "route", annotations=(as_annotation(said),))


async def test_split_by_id_deletes_no_instance() -> None:
    async with cluster(SchemaOf.separate_instances - 1) as world:
        for own in "ab":
            announce(world, own)
        replica = await following(world)
        assert actions(await replica.read(WHOLE)) == ["ADDED b route"]

        world.machine.agreed(SCHEMA)
        found = filter(None, map(world.catalog.registration, "ab"))
        items = [Separation(each.service_id, each.generation, ()) for each in found]
        world.driver.apply(Separate(items=tuple(items), at_ms=0))
        delta = await replica.read(DELTA)
        assert actions(delta) == ["ADDED a route", "MODIFIED b route"]
        assert delta["apps__hashcode"] == "UP_2_"


@pytest.mark.parametrize("other_app", ["WEB", "ADMIN"])
async def test_client_that_goes_by_address_keeps_it_while_an_instance_is_there(
    other_app: str,
) -> None:
    async def known() -> list[str]:
        await js.refresh(lambda path: replica.read(JS_DELTA if path else WHOLE))
        return [each["instanceId"] for each in js.vips["web"]]

    async with cluster() as world:
        announce(world, "stays", other_app)
        js, replica = JsClient(), await following(world)
        assert await known() == ["stays"]
        announce(world, "goes")
        assert len(await known()) == 1
        world.deregister("goes")
        assert await known() == ["stays"]
        world.deregister("stays")
        assert await known() == []


async def test_change_at_a_crowded_address_touches_only_that_instance() -> None:
    async with cluster() as world:
        for number in range(300):
            announce(world, str(number))
        replica = await following(world)
        announce(world, "7")
        delta = await replica.read(DELTA)
        assert actions(delta) == ["MODIFIED 7 route"]
        assert delta["apps__hashcode"] == "UP_300_"


async def test_requests_share_a_rendering_until_what_they_ask_for_changes() -> None:
    of_web = replace(WHOLE, term=term_of(By.VIP, "web"))
    async with cluster() as world:
        world.register("a", "web", "a")
        get = world.replica().answers.get
        first, second = await asyncio.gather(get(WHOLE), get(WHOLE))
        web = await get(of_web)
        world.driver.renew("a", at_ms=world.clock.wall_ms() + 1)
        assert first is second is await get(WHOLE)
        world.register("b", "db", "b")
        assert await get(WHOLE) is not first
        assert await get(of_web) is web


async def test_request_does_not_get_a_rendering_that_misses_an_earlier_write() -> None:
    async with cluster() as world:
        replica = await following(world)
        before = asyncio.create_task(replica.read(WHOLE))
        world.register("a", "web", "a")
        for _ in range(2):
            await asyncio.sleep(0)
        world.register("b", "web", "b")
        assert (await replica.read(WHOLE))["apps__hashcode"] == "UP_2_"
        assert (await before)["apps__hashcode"] == "UP_1_"


async def test_large_answer_is_sent_for_half_a_second_after_a_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(answers, "LARGE", 0)
    async with cluster() as world:
        world.register("a", "web", "a")
        replica = world.replica()
        first = await replica.read(WHOLE)
        world.deregister("a")
        assert await replica.read(WHOLE) == first
        world.clock.advance(answers.REUSE_S)
        assert (await replica.read(WHOLE))["application"] == []


async def test_too_many_different_lists_at_once_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(answers, "MAX_RENDERINGS", 1)
    async with cluster() as world:
        replica = world.replica()
        reads = replica.read(WHOLE), replica.read(DELTA)
        results = await asyncio.gather(*reads, return_exceptions=True)
        assert [type(result) for result in results] == [dict, Overloaded]
