"""The leader ends records of the past early, when they outgrow the memory."""

import asyncio

from registry.limits.quotas import memory_model
from registry.state.catalog.commands import Drain
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases.world import KEY_80, World

QUOTA_BYTES = 500_000


async def churned(schema=None):
    """The instance at port 80 has left during a drain. Then 100 large ones have."""
    world = World()
    world.context.quotas.quota_bytes = QUOTA_BYTES
    if schema:
        world.machine.agreed(schema)
    await world.register(80)
    await world.propose(Drain(keys=(KEY_80,), reason="reboot", at_ms=1))
    await world.deregister(80)
    for port in range(100, 200):
        await world.register(port, metadata={"text": f"{port:8000}"})
        await world.deregister(port)
    return world


def past_bytes(world):
    return sum(memory_model.past_bytes(world.catalog).values())


@virtually
async def test_churn_loses_its_oldest_tombstones_and_nothing_else():
    world = await churned()
    history = world.catalog.history.of("web")

    async with world.leading():
        await asyncio.sleep(1)
        index = world.catalog.index
        await asyncio.sleep(10)

    assert 0.81 * QUOTA_BYTES < past_bytes(world) <= 0.9 * QUOTA_BYTES
    assert world.catalog.index == index
    tombstones = world.catalog.tombstones
    assert tombstones.get("id-199")
    assert not tombstones.get("id-100")
    assert world.catalog.drains.get(KEY_80)
    assert world.catalog.history.of("web") == history


@virtually
async def test_the_past_gives_way_to_a_full_state_but_does_not_vanish():
    world = await churned()
    for port in range(200, 260):
        await world.register(port, metadata={"text": f"{port:8000}"})

    async with world.leading():
        await asyncio.sleep(1)

    assert world.catalog.registrations == 60
    assert QUOTA_BYTES / 20 < past_bytes(world) <= QUOTA_BYTES / 12


@virtually
async def test_nothing_is_trimmed_while_an_older_replica_may_be_a_member():
    world = await churned(schema=13)
    index = world.catalog.index

    async with world.leading():
        await asyncio.sleep(1)

    assert world.catalog.index == index
