"""Passing checks renew leases, as rarely as is safe."""

import asyncio

from registry.errors import NoLeader
from registry.model import Check
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, World


@virtually
async def test_passing_checks_renew_once_per_third_of_the_lease() -> None:
    world = World()
    await world.register(check=Check("tcp", "", 10.0), ttl_seconds=300.0)
    async with world.leading():
        await asyncio.sleep(905.0)

    assert len(world.prober.times(80)) == 91
    assert world.commands("renew") == 11
    assert world.instance().last_heartbeat_ms > world.clock.wall_ms() - 100_000


@virtually
async def test_last_success_is_committed_when_a_check_fails() -> None:
    world = World()
    await world.register(check=Check("tcp", "", 10.0), ttl_seconds=300.0)
    async with world.leading():
        await asyncio.sleep(85.0)
        before = world.commands("renew")
        world.prober.answers[80] = BROKEN
        await asyncio.sleep(6.0)

    assert world.commands("renew") == before + 1


@virtually
async def test_many_renewals_share_commands() -> None:
    world = World(random=lambda: 0.0)
    async with world.leading():
        for port in range(500):
            await world.register(port)
        await asyncio.sleep(2.0)

    assert world.commands("renew") == 3


@virtually
async def test_next_check_renews_after_a_failed_renewal() -> None:
    world = World()
    await world.register(check=Check("tcp", "", 10.0), ttl_seconds=300.0)
    async with world.leading():
        world.consensus.refuses = NoLeader
        await asyncio.sleep(5.0)
        world.consensus.refuses = None
        before = world.commands("renew")
        await asyncio.sleep(6.0)

    assert world.commands("renew") == before + 1


@virtually
async def test_permanent_registration_is_not_renewed() -> None:
    world = World()
    await world.register(ttl_seconds=0.0)
    async with world.leading():
        await asyncio.sleep(200.0)

    assert world.commands("renew") == 0
