"""No lease of a passing instance ends because leaders change often."""

import asyncio
from random import Random

import pytest

from bench.fakes.clock import START_WALL_MS
from registry.health.leases.check_plan import CheckSettings
from registry.ports import ProbeResult
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import World


@pytest.mark.parametrize("each_s", [10.0, 20.0])
@pytest.mark.slow
def test_every_lease_is_renewed_in_time_while_leaders_change_often(
    each_s: float,
) -> None:
    settings = CheckSettings()
    lease_s = settings.failures * settings.interval_s + 2 * settings.timeout_s + 3.0

    @virtually
    async def churn() -> None:
        world = World(settings=settings, random=Random(7).random)
        ports = range(1000, 1200)
        for port in ports:
            await world.register(port, ttl_seconds=30.0)
        renewed_s = dict.fromkeys(ports, world.clock.now_s())
        renewed_at: dict[int, int] = {}
        longest_s = 0.0
        while world.clock.now_s() < 600.0:
            async with world.leading():
                await asyncio.sleep(each_s)
            for port in ports:
                lease = world.machine.catalog.lease(f"id-{port}")
                assert lease is not None
                if renewed_at.get(port) != lease.renewed_at:
                    renewed_at[port] = lease.renewed_at
                    renewed_s[port] = world.clock.now_s()
            oldest_s = min(renewed_s.values())
            longest_s = max(longest_s, world.clock.now_s() - oldest_s)
        assert longest_s < lease_s - each_s

    churn()


@pytest.mark.parametrize("ttl_s", [30.0, 110.0])
@pytest.mark.parametrize("led_s", [70.0, 80.0, 89.0])
def test_new_leader_that_cannot_reach_an_instance_asks_before_its_lease_ends(
    ttl_s: float, led_s: float
) -> None:
    settings = CheckSettings()
    lease_s = max(
        ttl_s, settings.failures * settings.interval_s + 2 * settings.timeout_s + 3.0
    )

    @virtually
    async def change() -> None:
        world = World(others=("b", "c"), random=lambda: 0.99)
        await world.register(ttl_seconds=ttl_s)
        async with world.leading():
            await asyncio.sleep(led_s)
        world.prober.answers[80] = ProbeResult(passed=False, cause="timed out")
        world.prober.delays_s[80] = settings.timeout_s
        lease = world.machine.catalog.lease("id-80")
        assert lease is not None
        proven_s = (lease.heartbeat_ms - START_WALL_MS) / 1000
        async with world.leading():
            while world.machine.catalog.lease("id-80") == lease:
                await asyncio.sleep(0.1)
            assert world.clock.now_s() - proven_s < lease_s

    change()
