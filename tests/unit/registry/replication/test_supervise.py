"""Background tasks start again after an unexpected exception."""

import asyncio

import pytest

from registry.replication.supervise import RESTART_S, supervise
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import Observer


@virtually
async def test_duty_restarts_if_its_task_group_only_waits_for_tasks() -> None:
    starts = 0

    async def fail() -> None:
        await asyncio.sleep(0.1)
        raise ValueError("a defect")

    async def duty() -> None:
        nonlocal starts
        starts += 1
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
            group.create_task(asyncio.sleep(1e9))

    observer = Observer()
    task = asyncio.create_task(supervise(duty, name="test", observer=observer))
    await asyncio.sleep(2.5 * (RESTART_S + 0.1))
    assert starts == 3
    assert observer.task_failures == {"test": 3}
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


@virtually
async def test_cancelled_duty_ends_although_it_fails_meanwhile() -> None:
    starts = ends = 0

    async def duty() -> None:
        nonlocal starts, ends
        starts += 1
        try:
            await asyncio.sleep(1e9)
        finally:
            await asyncio.sleep(0.5)
            ends += 1
            raise ValueError("a defect")

    task = asyncio.create_task(supervise(duty, name="test", observer=Observer()))
    await asyncio.sleep(0.1)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task

    assert (starts, ends) == (1, 1)
