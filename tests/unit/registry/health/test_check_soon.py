"""Failed calls bring health checks forward, and passed checks are reported."""

import asyncio

from registry.model import Check, ServiceName, Status
from registry.state.catalog.commands import Key
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import HOST, REFUSED, World

KEY: Key = (ServiceName("web"), HOST, 80)


@virtually
async def test_an_instance_is_checked_at_once_on_request() -> None:
    world = World()
    await world.register()
    async with world.leading():
        await asyncio.sleep(10.0)
        world.monitor.check_soon(KEY)
        await asyncio.sleep(0.5)
        assert world.prober.times(80) == [0.0, 10.0]
        await asyncio.sleep(50.0)

    assert world.prober.times(80) == [0.0, 10.0, 40.0]


@virtually
async def test_many_requests_cause_one_check_at_a_time() -> None:
    world = World()
    world.prober.delays_s[80] = 2.0
    await world.register()
    async with world.leading():
        await asyncio.sleep(10.0)
        for _ in range(10):
            world.monitor.check_soon(KEY)
            await asyncio.sleep(0.1)

    assert len(world.prober.asked) == 2


@virtually
async def test_only_the_leader_checks_and_only_instances_with_a_check() -> None:
    world = World()
    await world.register()
    world.monitor.check_soon(KEY)
    async with world.leading():
        await asyncio.sleep(1.0)
        world.monitor.check_soon((ServiceName("web"), HOST, 81))
        await asyncio.sleep(1.0)

    assert world.prober.times(80) == [0.0]


@virtually
async def test_failures_of_early_checks_count() -> None:
    world = World()
    await world.register(check=Check(path="/", failures=3))
    world.prober.answers[80] = REFUSED
    async with world.leading():
        for _ in range(3):
            world.monitor.check_soon(KEY)
            await asyncio.sleep(0.9)

        assert world.shown()[0] is Status.UNHEALTHY


@virtually
async def test_each_passed_check_is_reported() -> None:
    world = World()
    heard: list[Key] = []
    world.monitor.on_passed = heard.append
    await world.register()
    async with world.leading():
        await asyncio.sleep(65.0)
        assert heard == [KEY] * 3
        world.prober.answers[80] = REFUSED
        await asyncio.sleep(60.0)

    assert heard == [KEY] * 3
