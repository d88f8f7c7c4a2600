"""The verdict of a check ends with the check."""

import asyncio

from msgspec.structs import replace

from registry.errors import NoLeader
from registry.model import ServiceId, ServiceName, Status
from registry.state.catalog.commands import Register
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, HOST, World

LISTED = (Status.HEALTHY, "no longer checked")


def _unchecked(world: World) -> Register:
    """Return a registration that lives by its heartbeats alone."""
    return Register(
        service_id=ServiceId("old"),
        name=ServiceName("web"),
        host=HOST,
        port=80,
        at_ms=world.clock.wall_ms(),
        ttl_seconds=300.0,
    )


async def _behind_a_failing_one() -> World:
    """Return a world in which the check of the newest registration has failed.

    It is a new version with a wrong path; the old one, behind it, has no check.
    """
    world = World()
    world.prober.answers[80] = BROKEN
    await world.propose(_unchecked(world))
    await world.register()
    async with world.leading():
        await asyncio.sleep(91.0)
    assert world.shown() == (Status.UNHEALTHY, "check_failed: 503 (3 of 3)")
    return world


def _shown(world: World) -> tuple[Status, str]:
    instance = world.machine.catalog.instance("old")
    assert instance is not None
    return instance.status, instance.cause


@virtually
async def test_verdict_ends_when_the_registration_with_the_check_leaves() -> None:
    world = await _behind_a_failing_one()
    async with world.leading():
        await world.deregister()
        await asyncio.sleep(1.0)

    assert _shown(world) == LISTED


@virtually
async def test_starting_ends_when_the_registration_with_the_check_leaves() -> None:
    """The new version was starting again when it was rolled back. The old one has no
    check that could end this status, and would never be listed again.
    """
    world = await _behind_a_failing_one()
    async with world.leading():
        await world.register(status=Status.STARTING)
        await world.deregister()
        assert _shown(world)[0] is Status.STARTING
        await asyncio.sleep(1.0)

    assert _shown(world) == LISTED


@virtually
async def test_starting_instance_without_a_check_waits_for_its_own_report() -> None:
    world = World()
    starting = replace(_unchecked(world), schema=2, initial_status=Status.STARTING)
    async with world.leading():
        await world.propose(starting)
        await asyncio.sleep(1.0)

    assert _shown(world) == (Status.STARTING, "registered")


@virtually
async def test_new_leader_takes_back_a_stale_verdict() -> None:
    world = await _behind_a_failing_one()
    await world.deregister()
    async with world.leading():
        await asyncio.sleep(1.0)

    assert _shown(world) == LISTED


@virtually
async def test_stale_verdict_is_taken_back_after_a_failed_proposal() -> None:
    world = await _behind_a_failing_one()
    await world.deregister()
    async with world.leading():
        world.consensus.refuses = NoLeader
        await asyncio.sleep(10.0)
        assert _shown(world)[0] is Status.UNHEALTHY
        world.consensus.refuses = None
        await asyncio.sleep(2.0)

    assert _shown(world) == LISTED


@virtually
async def test_verdict_stays_while_its_check_exists() -> None:
    world = await _behind_a_failing_one()
    async with world.leading():
        await asyncio.sleep(100.0)

    assert _shown(world) == (Status.UNHEALTHY, "check_failed: 503 (3 of 3)")
