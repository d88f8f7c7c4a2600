"""Bodies of `GET /services/{name}`: caching, and lists too long for one turn."""

import asyncio
from collections.abc import Iterator
from unittest.mock import patch

import msgspec
import orjson
import pytest

from registry.discovery.reads import EVERY, HEALTHY, InstanceFilter
from registry.http.answers import JOINED_BYTES
from registry.model import (
    MetadataValue,
    ServiceId,
    ServiceName,
)
from registry.protocols.native.messages import render, service_lists
from registry.protocols.native.messages.service_lists import (
    KEPT_BYTES,
    PIECE,
    Body,
    ServiceBodies,
)
from registry.state.catalog.commands import Deregister, Drain
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases

LARGE = 2 * PIECE + 1
ODD = InstanceFilter(tags=("odd",))


@pytest.fixture(autouse=True)
def _several_turns_for_a_large_list() -> Iterator[None]:
    with patch.multiple("registry.limits.budgets.pacer", TURN_S=0.00007, GRACE_S=0.0):
        yield


async def _large(count: int = LARGE) -> UseCases:
    cases = UseCases()
    for port in range(1, count + 1):
        await cases.register(port=port, tags=("odd",) if port % 2 else ())
    return cases


def _bodies(
    cases: UseCases, max_bytes: int = service_lists.MAX_CACHED_BYTES
) -> ServiceBodies:
    return ServiceBodies(context_of(cases), max_bytes)


def _instances(body: Body) -> list[dict[str, object]]:
    assert body.size == sum(map(len, body.pieces))
    document = orjson.loads(b"".join(body.pieces))
    assert list(document) == ["service_name", "instances"]
    listed: list[dict[str, object]] = document["instances"]
    return listed


def _ports(body: Body) -> list[object]:
    return [i["port"] for i in _instances(body)]


async def _read(built: ServiceBodies, wanted=HEALTHY, name="web") -> Body:
    return built.at_once(name, wanted) or await built.build(name, wanted)


async def test_a_large_body_is_built_once_per_index_and_second() -> None:
    cases = await _large()
    built = _bodies(cases)
    for wanted in (HEALTHY, EVERY):
        assert built.at_once("web", wanted) is None
        body = await built.build("web", wanted)
        assert built.at_once("web", wanted) is body

    cases.fake_clock.advance(1.0)
    assert built.at_once("web", HEALTHY) is None
    await built.build("web", HEALTHY)
    await cases.register(port=LARGE + 1)
    assert built.at_once("web", HEALTHY) is None


async def test_a_clock_that_is_set_back_does_not_freeze_lists() -> None:
    cases = await _large(2)
    built = _bodies(cases)
    before = await _read(built)
    cases.fake_clock.advance(-3_601.0)
    after = built.at_once("web", HEALTHY)

    assert after is not None
    assert _ports(after) == _ports(before)[::-1]


async def test_bodies_with_filters_or_of_unknown_services_are_not_cached() -> None:
    built = _bodies(await _large(1))
    await _read(built, name="unknown")
    await _read(built, ODD)

    assert len(built._kept) == 0


async def test_the_cache_is_bounded() -> None:
    cases = UseCases()
    for name in "abc":
        await cases.register(name)
    size = KEPT_BYTES + (await _read(_bodies(cases), name="a")).size
    built = _bodies(cases, max_bytes=2 * size)
    first = {name: (await _read(built, name=name)).short for name in "abc"}

    are_kept = [(await _read(built, name=n)).short is first[n] for n in "cba"]
    assert are_kept == [True, True, False]


async def test_a_few_long_instances_take_several_pieces() -> None:
    cases = UseCases()
    long: dict[str, MetadataValue] = {"a": "x" * 1_000, "b": "y" * 1_000}
    for port in range(1, PIECE):
        await cases.register(port=port, metadata=long)
    built = _bodies(cases)

    assert built.at_once("web", HEALTHY) is None
    body = await built.build("web", HEALTHY)
    assert body.size > JOINED_BYTES
    assert body.body_at(body.at_s) is None
    assert built.at_once("web", HEALTHY) is body


@pytest.mark.slow
@pytest.mark.parametrize("wanted", [HEALTHY, EVERY, ODD])
@pytest.mark.parametrize("count", [0, 1, PIECE, LARGE])
async def test_a_list_in_slices_is_the_same(wanted: InstanceFilter, count: int) -> None:
    cases = await _large(count)
    ports = [p for p in range(1, count + 1) if wanted is not ODD or p % 2]
    built = _bodies(cases)
    start = cases.clock.wall_ms() // 1000
    for second in range(3):
        at = (start + second) % len(ports) if ports else 0
        expected = ports[at:] + ports[:at]
        assert _ports(await _read(built, wanted)) == expected
        cases.fake_clock.advance(1.0)


async def test_a_small_list_renders_nothing_again_after_a_renewal() -> None:
    cases = await _large(3)
    with patch.object(
        render, "instance_fields", wraps=render.instance_fields
    ) as fields:
        built = _bodies(cases)
        before = await _read(built)
        cases.fake_clock.advance(1.0)
        after = await _read(built)
        assert before.pieces != after.pieces
        assert (sorted(_ports(after)), fields.call_count) == ([1, 2, 3], 3)

        await cases.registrar.heartbeat(ServiceId("id-2"), deadline_s=cases.now_s)
        assert (await _read(built)).pieces == after.pieces
        cases.fake_clock.advance(3.0)
        renewed = await _read(built)
        assert (renewed.pieces != after.pieces, fields.call_count) == (True, 3)

    assert renewed.pieces == (await _bodies(cases).build("web", HEALTHY)).pieces


async def test_a_small_list_renders_changed_instances_again() -> None:
    cases = await _large(4)
    built = _bodies(cases)
    await _read(built)

    cases.fake_clock.advance(5.0)
    await cases.registrar.heartbeat(ServiceId("id-2"), deadline_s=cases.now_s)
    await cases.register(port=5)
    _deregister(cases, "id-3")
    body = await _read(built)

    assert body.pieces == (await _bodies(cases).build("web", HEALTHY)).pieces
    assert sorted(map(str, _ports(body))) == ["1", "2", "4", "5"]


async def test_the_text_of_a_small_list_is_stored_once() -> None:
    cases = await _large(PIECE + 1)
    built = _bodies(cases)
    large = await built.build("web", HEALTHY)
    assert built._kept.size > 2 * large.size
    _deregister(cases, "id-7")
    small = await _read(built)

    assert len(_instances(small)) == PIECE
    assert built._kept.size == KEPT_BYTES + small.size


async def test_a_large_list_is_rendered_in_many_turns() -> None:
    cases = await _large()
    built = _bodies(cases)
    for wanted in (HEALTHY, EVERY, ODD):
        task = asyncio.create_task(built.build("web", wanted))
        turns = 0
        while not task.done():
            await asyncio.sleep(0)
            turns += 1
        assert turns > LARGE // PIECE


async def test_unchanged_instances_are_not_rendered_again() -> None:
    cases = await _large()
    built = _bodies(cases)
    await built.build("web", EVERY)
    assert built.rendered == LARGE

    cases.fake_clock.advance(5.0)
    await cases.registrar.heartbeat(ServiceId("id-7"), deadline_s=cases.now_s)
    listed = _instances(await built.build("web", EVERY))
    assert built.rendered == LARGE + 1
    beats = {i["service_id"]: str(i["last_heartbeat"]) for i in listed}
    assert beats["id-7"] > beats["id-8"]


async def test_callers_share_a_body_in_progress_if_it_is_new_enough() -> None:
    cases = await _large()
    built = _bodies(cases)
    first = asyncio.create_task(built.build("web", HEALTHY))
    same = asyncio.create_task(built.build("web", HEALTHY))
    await asyncio.sleep(0)
    index = _deregister(cases, "id-501")
    later = asyncio.create_task(built.build("web", HEALTHY))
    old, shared, new = await first, await same, await later

    assert old is shared
    assert (old.index, len(_instances(old))) == (LARGE, LARGE)
    assert (new.index, len(_instances(new))) == (index, LARGE - 1)


async def test_callers_of_a_later_second_get_a_later_body() -> None:
    cases = await _large()
    built = _bodies(cases)
    first = asyncio.create_task(built.build("web", HEALTHY))
    await asyncio.sleep(0)
    cases.fake_clock.advance(1.0)
    later = await built.build("web", HEALTHY)

    assert later.at_s == (await first).at_s + 1


async def test_a_list_shows_one_moment() -> None:
    cases = await _large()
    built = _bodies(cases)
    first = asyncio.create_task(built.build("web", HEALTHY))
    filtered = asyncio.create_task(built.build("web", ODD))
    await asyncio.sleep(0)
    _deregister(cases, "id-501")

    assert len(_instances(await first)) == LARGE
    assert len(_instances(await filtered)) == PIECE + 1
    assert (await first).index == (await filtered).index == LARGE


async def test_a_cancelled_caller_does_not_cancel_the_others() -> None:
    built = _bodies(await _large())
    first, second, stays = [
        asyncio.create_task(built.build("web", HEALTHY)) for _ in range(3)
    ]
    await asyncio.sleep(0)
    first.cancel()
    second.cancel()

    assert len(_instances(await stays)) == LARGE
    assert first.cancelled()
    assert second.cancelled()


def _deregister(cases: UseCases, service_id: str) -> int:
    """Apply it in this very turn, as an entry from the leader; return its index."""
    index = cases.consensus.index + 1
    command = Deregister(service_id=ServiceId(service_id), at_ms=0)
    cases.machine.apply(index << 8, msgspec.msgpack.encode(command))
    cases.machine.applied(index)
    return index


async def test_a_new_cause_or_drain_shows_at_once() -> None:
    cases = await _large()
    built = _bodies(cases)
    name, host = ServiceName("web"), "10.0.0.1"
    await built.build("web", EVERY)

    for number, limit_s in ((1, 60.0), (2, 90.0)):
        await cases.propose(
            Drain(
                keys=((name, host, 1),),
                reason="rack",
                at_ms=cases.clock.wall_ms(),
                limit_seconds=limit_s,
            )
        )
        body = await built.build("web", EVERY)
        (shown,) = [i for i in _instances(body) if i["port"] == 1]
        assert shown["cause"] == "drained: rack"
        assert shown["drain"] == {
            "reason": "rack",
            "since": shown["since"],
            "limit_seconds": limit_s,
        }
        assert built.rendered == LARGE + number


@pytest.mark.slow
async def test_requests_with_filters_do_not_delay_the_plain_list() -> None:
    cases = UseCases()
    for port in range(1, 8 * PIECE + 1):
        await cases.register(port=port)
    built = _bodies(cases)
    crowd = [
        asyncio.create_task(
            built.build("web", InstanceFilter(labels=(("zone", str(number)),)))
        )
        for number in range(50)
    ]
    await asyncio.sleep(0)
    wanted = asyncio.create_task(built.build("web", HEALTHY))
    turns = 0
    while not wanted.done():
        await asyncio.sleep(0)
        turns += 1

    assert not any(task.done() for task in crowd)
    assert turns < 5 * 8
    await asyncio.gather(*crowd)
