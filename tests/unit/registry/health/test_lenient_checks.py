"""A lenient check proves life, and delists only a service that lives by it."""

import asyncio

from registry.model import Check, OtherProbe, Status
from registry.state.catalog.commands import Renew
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, PASSED, REFUSED, World

CHECK = Check(path="/", is_lenient=True, other=OtherProbe("http", 9090, "/"))
TTL_S = 20.0


async def _world(*failing, ttl_s=TTL_S):
    world = World(others=("b", "c"))
    for port in failing:
        _answer(world, port, REFUSED)
    await world.register(check=CHECK, ttl_seconds=ttl_s)
    return world


def _answer(world, port, result):
    for prober in (world.prober, *world.probers.values()):
        prober.answers[port] = result


async def _heartbeats(world, count):
    """Send them as late as the TTL allows; return the statuses before each."""
    seen = set()
    for _ in range(count):
        await asyncio.sleep(TTL_S - 1)
        seen.add(world.shown()[0])
        await world.propose(Renew(service_ids=("id-80",), at_ms=0))
    return seen


@virtually
async def test_a_pass_at_either_port_renews_the_lease_in_time():
    for failing in (80, 9090):
        world = await _world(failing)
        positions = set()
        async with world.leading():
            for _ in range(10):
                await asyncio.sleep(TTL_S / 2)
                positions.add(world.machine.catalog.lease("id-80").renewed_at)

        assert len(positions) == 10
        assert world.shown()[0] is Status.HEALTHY


@virtually
async def test_an_instance_with_heartbeats_is_never_delisted():
    for passes_s in (0.0, 2.0, 100.0):
        world = await _world(80)
        async with world.leading():
            loop = asyncio.get_running_loop()
            loop.call_later(passes_s, _answer, world, 9090, REFUSED)
            seen = await _heartbeats(world, 10)
        async with world.leading():
            seen |= await _heartbeats(world, 3)

        assert seen == {Status.HEALTHY}


@virtually
async def test_an_instance_that_lives_by_its_check_is_delisted_until_a_heartbeat():
    world = await _world(80)
    async with world.leading():
        await asyncio.sleep(2 * TTL_S)
        _answer(world, 9090, REFUSED)
        await asyncio.sleep(TTL_S / 2)
        assert world.shown() == (
            Status.UNHEALTHY,
            "check_failed: connect refused at port 9090,"
            " connect refused at port 80 (3 of 3)",
        )
        await world.propose(Renew(service_ids=("id-80",), at_ms=0))
        await asyncio.sleep(TTL_S / 2)

    assert world.shown()[0] is Status.HEALTHY


@virtually
async def test_a_permanent_instance_is_delisted_only_if_its_check_has_passed_before():
    world = await _world(80, 9090, ttl_s=0.0)
    async with world.leading():
        await asyncio.sleep(600.0)
        assert world.shown()[0] is Status.HEALTHY
        _answer(world, 80, PASSED)
        await asyncio.sleep(60.0)
        _answer(world, 80, REFUSED)
        await asyncio.sleep(60.0)

    assert world.shown()[0] is Status.UNHEALTHY


@virtually
async def test_one_failure_is_not_enough_with_a_short_ttl():
    world = await _world(80, ttl_s=4.0)
    async with world.leading():
        await asyncio.sleep(20.0)
        _answer(world, 9090, BROKEN)
        await asyncio.sleep(1.9)
        assert world.shown()[0] is Status.HEALTHY
        await asyncio.sleep(2.0)

    assert world.shown()[1].endswith("(3 of 3)")
