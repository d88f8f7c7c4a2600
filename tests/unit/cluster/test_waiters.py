"""Callers that wait for an index get an answer once it is applied, or at the
deadline.
"""

import asyncio

import pytest

from cluster.waiters import MAX_WAITERS, SWEEP_FROM, IndexWaiters
from tests.support.simulation.virtual import virtually


@virtually
async def test_reaching_an_index_wakes_all_callers_up_to_it() -> None:
    waiters = IndexWaiters()
    loop = asyncio.get_running_loop()
    tasks = [loop.create_task(waiters.wait(index, 10.0)) for index in (5, 3, 9, 4)]
    await asyncio.sleep(0)
    waiters.reached(5)
    await asyncio.sleep(0.1)

    assert [task.done() for task in tasks] == [True, True, False, True]
    assert all(task.result() for task in tasks if task.done())
    waiters.close()
    assert await tasks[2] is False


@virtually
async def test_an_index_that_is_not_reached_is_false_at_the_deadline() -> None:
    waiters = IndexWaiters()

    assert await waiters.wait(5, 0.25) is False
    assert asyncio.get_running_loop().time() == 0.25
    waiters.reached(5)  # too late, and without effect


@virtually
async def test_a_cancelled_caller_does_not_affect_others() -> None:
    waiters = IndexWaiters()
    loop = asyncio.get_running_loop()
    gone = loop.create_task(waiters.wait(5, 10.0))
    there = loop.create_task(waiters.wait(5, 10.0))
    await asyncio.sleep(0)
    gone.cancel()
    await asyncio.sleep(0)
    waiters.reached(5)

    assert await there is True


@virtually
@pytest.mark.slow
async def test_waiters_are_bounded() -> None:
    waiters = IndexWaiters()
    loop = asyncio.get_running_loop()
    tasks = [loop.create_task(waiters.wait(9, 99.0)) for _ in range(MAX_WAITERS)]
    await asyncio.sleep(0)

    assert await waiters.wait(9, 99.0) is False
    waiters.close()
    await asyncio.gather(*tasks)


@virtually
async def test_expired_callers_are_freed_and_the_others_still_wake() -> None:
    waiters = IndexWaiters()
    late, soon = (asyncio.create_task(waiters.wait(index, 10.0)) for index in (9, 5))
    for _ in range(3 * SWEEP_FROM):
        await waiters.wait(7, 0.0)
    assert len(waiters._heap) < 2 * SWEEP_FROM
    waiters.reached(5)

    assert (await soon, await late) == (True, False)
