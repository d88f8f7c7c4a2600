"""Checks cost the garbage collector nothing, and end with their leadership."""

import asyncio
import gc
import sys

from registry.health import monitor
from registry.health.running_check import RunningCheck
from registry.model import Check
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import World

CHECKS = 300


def tracked():
    """Leave out the scheduler's buckets, whose number its ticks bound."""
    return sum(
        not (type(one) is dict and isinstance(next(iter(one), None), RunningCheck))
        for one in gc.get_objects()
    )


@virtually
async def test_collector_visits_no_check_and_need_not_free_any(monkeypatch):
    monkeypatch.setattr(monitor, "MAX_FREED", 100)
    world, check = World(), Check(path="/health")
    for port in range(1, CHECKS + 1):
        await world.register(port, check=check)
    # The plan of each running check refers to this object.
    stored = world.machine.catalog.lease("id-1").registration.check
    gc.collect()  # Registrations of earlier tests may share it.
    users = sys.getrefcount(stored)
    for _ in range(3):
        gc.collect()
        before = tracked()
        async with world.leading():
            await asyncio.sleep(1.0)
            assert sys.getrefcount(stored) >= users + CHECKS
            gc.collect()
            assert tracked() - before < CHECKS
            gc.disable()  # As after a freeze, no cycle is collected.
        await asyncio.sleep(0.1)
        left = sys.getrefcount(stored)
        gc.enable()
        assert left - users < 10  # A traceback may hold the last check of a loop.
