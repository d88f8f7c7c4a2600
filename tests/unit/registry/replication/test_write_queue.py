"""The queue that keeps thousands of registrations from delaying heartbeats."""

import asyncio

import pytest

from bench.fakes.clock import LoopClock
from registry.errors import NoLeader, Overloaded
from registry.replication.write_queue import WriteQueue
from tests.support.simulation.virtual import virtually


@virtually
async def test_registrations_enter_in_their_order() -> None:
    queue, order = WriteQueue(LoopClock(), lambda: True, max_under_way=1), []

    async def take_turn(number: int) -> None:
        await queue.enter(deadline_s=60.0)
        order.append(number)
        await asyncio.sleep(1.0)
        queue.leave()

    await asyncio.gather(*map(take_turn, range(5)))

    assert order == [0, 1, 2, 3, 4]
    assert asyncio.get_running_loop().time() == pytest.approx(5.0)


@virtually
async def test_registration_without_a_turn_by_its_deadline_is_refused() -> None:
    queue = WriteQueue(LoopClock(), lambda: True, max_under_way=1)
    await queue.enter(deadline_s=1.0)
    with pytest.raises(Overloaded, match="still on their way"):
        await queue.enter(deadline_s=1.0)
    queue.leave()

    await queue.enter(deadline_s=2.0)


@virtually
async def test_queue_is_bounded_and_drops_cancelled_registrations() -> None:
    queue = WriteQueue(LoopClock(), lambda: True, max_under_way=1, max_waiting=1)
    await queue.enter(deadline_s=9.0)
    waiting = asyncio.create_task(queue.enter(deadline_s=9.0))
    await asyncio.sleep(0)
    with pytest.raises(Overloaded, match="1 registrations are waiting"):
        await queue.enter(deadline_s=9.0)
    waiting.cancel()
    await asyncio.wait((waiting,))
    next_one = asyncio.create_task(queue.enter(deadline_s=9.0))
    await asyncio.sleep(0)
    queue.leave()

    await next_one


@virtually
async def test_error_says_that_there_is_no_leader() -> None:
    queue = WriteQueue(LoopClock(), lambda: False, max_under_way=1, max_waiting=1)
    await queue.enter(deadline_s=1.0)
    first = asyncio.create_task(queue.enter(deadline_s=1.0))
    await asyncio.sleep(0)
    with pytest.raises(NoLeader, match="1 registrations are waiting"):
        await queue.enter(deadline_s=1.0)

    with pytest.raises(NoLeader, match="the cluster has no leader now"):
        await first


@virtually
async def test_a_group_waits_for_all_its_places_and_is_not_overtaken() -> None:
    queue = WriteQueue(LoopClock(), lambda: True, max_under_way=4)
    await queue.enter(9.0, 2)
    group = asyncio.create_task(queue.enter(1.0, 3))
    single = asyncio.create_task(queue.enter(9.0))
    await asyncio.sleep(0.5)
    assert not single.done()

    with pytest.raises(Overloaded):
        await group
    await single


@virtually
async def test_places_of_a_registration_cancelled_at_its_turn_are_free_again() -> None:
    queue = WriteQueue(LoopClock(), lambda: True, max_under_way=2)
    await queue.enter(9.0, 2)
    waiting = asyncio.create_task(queue.enter(9.0, 2))
    await asyncio.sleep(0)
    queue.leave(2)
    waiting.cancel()
    await queue.enter(9.0, 2)

    with pytest.raises(Overloaded):
        await queue.enter(1.0)
