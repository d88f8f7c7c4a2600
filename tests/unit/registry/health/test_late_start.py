"""A new leader has more checks than CPU: they count as late, and keep their leases."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from registry.health.leases.check_plan import CheckSettings
from registry.health.monitor import CHECKS_LATE
from registry.model import NamedCheck, Status
from registry.node.leader_duties import Duties
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import REFUSED, World

LAG = "registry_health_check_lag_seconds"
LEASE_S = 103.0


def _world(**how):
    world = World(**how)
    world.duties = Duties(world.context, world.prober, CheckSettings())
    return world


def _starve(world):
    """Let the monitor's long loops take one step in two minutes."""
    lane = world.context.pacer.lane("health monitor")

    async def paced(items):
        for item in items:
            await asyncio.sleep(120.0)
            yield item

    lane.paced = paced


@asynccontextmanager
async def _leading(world, *, checks_after_s=0.0):
    """The checks begin later than the leases, as after a leader that lacked CPU."""
    duties, runs = world.duties, {}
    duties.add_to(runs.__setitem__)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(duties.run())]
        await asyncio.sleep(checks_after_s)
        tasks += [group.create_task(runs[name]()) for name in ("health", "leases")]
        tasks += [group.create_task(giver.run()) for giver in world.givers.values()]
        yield duties
        for task in tasks:
            task.cancel()


@virtually
async def test_checks_that_have_not_begun_are_late_and_keep_their_leases():
    world = _world()
    for port in (80, 81):
        await world.register(port, ttl_seconds=30.0)
    world.prober.answers[81] = REFUSED
    _starve(world)
    async with _leading(world) as duties:
        await asyncio.sleep(LEASE_S + 10.0)
        assert not world.prober.asked
        assert duties.counters()[LAG] > LEASE_S
        assert duties.problems() == (CHECKS_LATE,)
        assert world.commands("expire") == 0

        await asyncio.sleep(10.0)
        assert world.shown(80)[0] is Status.HEALTHY
        assert not world.machine.catalog.lease("id-80").expired
        assert world.machine.catalog.lease("id-81").expired


@virtually
async def test_due_lease_waits_for_the_first_probe_and_the_second_opinion():
    world = _world(others=("b", "c"), random=lambda: 0.99)
    for port in (80, 81):
        await world.register(port, ttl_seconds=30.0)
    world.prober.answers[81] = REFUSED
    for prober in world.probers.values():
        prober.delays_s[81] = 3.0
    async with _leading(world, checks_after_s=LEASE_S + 5.0):
        await asyncio.sleep(10.0)

    assert world.commands("expire") == 0
    assert world.prober.times(80)[0] < LEASE_S + 7.0


@pytest.mark.slow
@virtually
async def test_passing_check_keeps_no_lease_beside_a_failing_one():
    world = _world()
    checks = tuple(NamedCheck(id=f"c{port}", port=port) for port in (80, 81))
    await world.register(checks=checks, ttl_seconds=600.0)
    async with _leading(world):
        await asyncio.sleep(70.0)
        world.prober.answers[81] = REFUSED
        await asyncio.sleep(650.0)

    assert world.machine.catalog.lease("id-80").expired


@virtually
async def test_ordinary_start_is_never_late():
    world = _world(random=lambda: 0.5)
    for port in range(80, 90):
        await world.register(port, ttl_seconds=30.0)
    async with _leading(world) as duties:
        for _ in range(40):
            await asyncio.sleep(1.0)
            assert duties.counters()[LAG] < 0.1
