"""A backlog in the workers makes checks late, like one in the scheduler."""

import asyncio

from registry.health.monitor import CHECKS_LATE
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import World


@virtually
async def test_lag_of_the_prober_is_reported() -> None:
    world = World()
    world.monitor.prober_lag_s = lambda: 6.0
    async with world.leading():
        await asyncio.sleep(1.0)

        assert world.monitor.problems() == (CHECKS_LATE,)
        assert world.monitor.counters()["registry_health_check_lag_seconds"] == 6.0
