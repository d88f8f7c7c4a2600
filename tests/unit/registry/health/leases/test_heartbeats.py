"""Heartbeats share commands, and each gets its own answer."""

import asyncio
import gc

import pytest

from registry.errors import NoLeader, OutcomeUnknown, Overloaded
from registry.health.leases import heartbeats
from registry.health.leases.heartbeats import HeartbeatBatcher
from registry.model import ServiceId
from registry.state.catalog.outcomes import Code
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases.world import World


def _batcher(world: World) -> HeartbeatBatcher:
    batcher = HeartbeatBatcher(world.context)
    world.proposals.before_each = batcher.flush
    return batcher


def _beat(
    world: World, batcher: HeartbeatBatcher, port: int, *, within_s: float = 5.0
) -> asyncio.Task[tuple[int, Code]]:
    deadline_s = world.clock.now_s() + within_s
    beat = batcher.renew(ServiceId(f"id-{port}"), deadline_s=deadline_s)

    async def answered() -> tuple[int, Code]:
        index, codes = await asyncio.shield(beat)
        return index, codes[ServiceId(f"id-{port}")]

    return asyncio.create_task(answered())


@virtually
async def test_eight_heartbeats_are_sent_at_once() -> None:
    world = World()
    batcher = _batcher(world)
    await world.register(80)
    beats = [_beat(world, batcher, port) for port in range(80, 88)]
    answers = await asyncio.gather(*beats)
    assert world.clock.now_s() == 0.0
    assert [code for _, code in answers] == [Code.OK] + [Code.UNKNOWN_SERVICE_ID] * 7
    assert {index for index, _ in answers} == {2}


@virtually
async def test_next_command_waits_for_clients_that_were_just_answered() -> None:
    world = World()
    batcher = _batcher(world)
    world.consensus.hold()
    first = [_beat(world, batcher, port) for port in range(80, 100)]
    await asyncio.sleep(0.001)
    others = [_beat(world, batcher, port) for port in range(100, 120)]
    await asyncio.sleep(0.001)
    world.consensus.release()
    await asyncio.gather(*first)
    proposed = len(world.consensus.proposed)
    again = [_beat(world, batcher, port) for port in range(80, 100)]
    answers = await asyncio.gather(*others, *again)

    assert len(world.consensus.proposed) == proposed + 1
    assert len({index for index, _ in answers}) == 1
    assert world.clock.now_s() < 0.003


@virtually
async def test_missing_clients_delay_the_others_by_20_ms_at_most() -> None:
    world = World()
    batcher = _batcher(world)
    await asyncio.gather(*[_beat(world, batcher, port) for port in range(80, 120)])
    began_s = world.clock.now_s()
    await asyncio.gather(*[_beat(world, batcher, port) for port in range(80, 90)])

    assert 0.02 <= world.clock.now_s() - began_s < 0.021


@virtually
async def test_single_heartbeat_waits_20_ms_for_others() -> None:
    world = World()
    batcher = _batcher(world)
    await world.register(80)
    beats = [_beat(world, batcher, 80), _beat(world, batcher, 80)]
    assert await asyncio.gather(*beats) == [(2, Code.OK)] * 2
    assert 0.02 <= world.clock.now_s() < 0.021


@virtually
async def test_heartbeats_are_sent_with_any_other_command() -> None:
    world = World()
    batcher = _batcher(world)
    await world.register(80)
    beat = _beat(world, batcher, 80)
    await asyncio.sleep(0)
    await world.register(81)
    await beat
    assert world.clock.now_s() == 0.0


@virtually
async def test_error_reaches_all_callers() -> None:
    world = World()
    batcher = _batcher(world)
    world.consensus.refuses = NoLeader
    beats = [_beat(world, batcher, port) for port in (80, 81)]
    errors = await asyncio.gather(*beats, return_exceptions=True)
    assert [type(error) for error in errors] == [NoLeader, NoLeader]


@virtually
async def test_outcome_is_unknown_at_the_deadline() -> None:
    world = World()
    batcher = _batcher(world)
    world.consensus.hold()
    with pytest.raises(OutcomeUnknown):
        await _beat(world, batcher, 80, within_s=1.0)
    assert world.clock.now_s() < 1.1
    world.consensus.release()
    await asyncio.sleep(0.1)


@virtually
async def test_cancelled_caller_does_not_affect_others() -> None:
    world = World()
    batcher = _batcher(world)
    await world.register(80)
    left, stayed = _beat(world, batcher, 80), _beat(world, batcher, 80)
    await asyncio.sleep(0)
    left.cancel()
    assert (await stayed)[1] is Code.OK


@virtually
async def test_cancelled_future_does_not_affect_others() -> None:
    world = World()
    batcher = _batcher(world)
    await world.register(80)
    batcher.renew(ServiceId("id-81"), deadline_s=5.0).cancel()
    assert (await _beat(world, batcher, 80))[1] is Code.OK


@pytest.mark.slow
@virtually
async def test_unread_error_is_not_reported_by_asyncio() -> None:
    world = World()
    batcher = _batcher(world)
    complaints: list[str] = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, found: complaints.append(found["message"]))
    world.consensus.refuses = NoLeader
    batcher.renew(ServiceId("id-80"), deadline_s=5.0)
    await asyncio.sleep(0.1)
    gc.collect()
    assert complaints == []


@virtually
@pytest.mark.slow
async def test_too_many_waiting_heartbeats_are_refused() -> None:
    world = World()
    batcher = _batcher(world)
    world.consensus.hold()
    beats = [_beat(world, batcher, n) for n in range(heartbeats.MAX_WAITING)]
    await asyncio.sleep(0.1)
    with pytest.raises(Overloaded):
        await _beat(world, batcher, 80)
    world.consensus.release()
    await asyncio.gather(*beats)
    assert (await _beat(world, batcher, 80))[1] is Code.UNKNOWN_SERVICE_ID


@virtually
async def test_revivals_are_counted() -> None:
    world = World()
    batcher = _batcher(world)
    async with world.leading():
        await world.register(80, ttl_s=1.0)
        await asyncio.sleep(1.5)
        assert (await _beat(world, batcher, 80))[1] is Code.REVIVED
    assert world.observer.revivals == 1
