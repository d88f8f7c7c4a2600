"""The health monitor follows the catalog, probes instances and changes their status."""

import asyncio
import itertools

from registry.errors import NoLeader
from registry.health.leases.check_plan import CheckSettings
from registry.model import Check, ServiceId, Status
from registry.ports import ProbeResult
from registry.state.catalog.commands import SetStatus
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, PASSED, REFUSED, World

OURS = ProbeResult(passed=False, cause="no descriptor left", is_inconclusive=True)
HEALTHY, UNHEALTHY, STARTING = Status.HEALTHY, Status.UNHEALTHY, Status.STARTING


@virtually
async def test_new_registration_is_probed_at_once() -> None:
    world = World()
    async with world.leading():
        await asyncio.sleep(10.0)
        await world.register()
        await asyncio.sleep(1.0)

    assert world.prober.times(80)[0] == 10.0


@virtually
async def test_starting_instance_turns_healthy_with_its_first_success() -> None:
    world = World()
    world.prober.answers[80] = REFUSED
    async with world.leading():
        await world.register(status=STARTING, check=Check(path="/", failures=100))
        await asyncio.sleep(5.5)
        assert world.shown() == (STARTING, "registered")
        world.prober.answers[80] = PASSED
        await asyncio.sleep(1.0)

    assert world.shown() == (HEALTHY, "check_passed")


@virtually
async def test_killed_service_is_unhealthy_within_an_interval_and_3_s() -> None:
    world = World()
    await world.register()
    async with world.leading():
        await asyncio.sleep(100.0)
        world.prober.answers[80] = REFUSED
        await asyncio.sleep(33.0)

    assert world.shown() == (UNHEALTHY, "check_failed: connect refused (3 of 3)")
    assert world.commands("suspect") == 0


@virtually
async def test_unhealthy_instance_comes_back_when_it_passes() -> None:
    world = World()
    world.prober.answers[80] = REFUSED
    async with world.leading():
        await world.register()
        await asyncio.sleep(4.0)
        assert world.shown()[0] is UNHEALTHY
        world.prober.answers[80] = PASSED
        await asyncio.sleep(1.5)

    assert world.shown() == (HEALTHY, "check_passed")


@virtually
async def test_new_leader_restarts_counts_but_keeps_statuses() -> None:
    world = World()
    await world.register(80)
    await world.register(81)
    world.prober.answers[80] = BROKEN
    world.prober.answers[81] = BROKEN
    async with world.leading():
        await asyncio.sleep(31.0)
    async with world.leading():
        await asyncio.sleep(31.0)

    assert world.shown(80) == (HEALTHY, "registered")
    assert len(world.prober.times(80)) == 4


@virtually
async def test_new_leader_spreads_checks_over_one_interval() -> None:
    world = World(random=lambda: 0.5)
    for port in range(100):
        await world.register(port)
    async with world.leading():
        await asyncio.sleep(30.0)

    firsts = sorted(world.prober.times(port)[0] for port in range(100))
    assert firsts[-1] < 30.0
    assert max(b - a for a, b in itertools.pairwise(firsts)) < 0.5


@virtually
async def test_instances_registered_together_are_spread_after_the_first_success() -> (
    None
):
    steps = itertools.count()
    world = World(random=lambda: next(steps) % 100 / 100)
    async with world.leading():
        for port in range(100):
            await world.register(port)
        await asyncio.sleep(31.0)

    seconds = [world.prober.times(port)[1] for port in range(100)]
    assert len(set(seconds)) > 80


@virtually
async def test_status_change_is_proposed_again_after_a_failure() -> None:
    world = World()
    await world.register()
    world.prober.answers[80] = REFUSED
    async with world.leading():
        world.consensus.refuses = NoLeader
        await asyncio.sleep(40.0)
        assert world.shown() == (HEALTHY, "registered")
        world.consensus.refuses = None
        await asyncio.sleep(2.0)

    assert world.shown()[0] is UNHEALTHY


@virtually
async def test_one_status_change_per_instance_is_in_flight() -> None:
    world = World()
    await world.register()
    world.prober.answers[80] = REFUSED
    async with world.leading():
        world.consensus.hold()
        await asyncio.sleep(200.0)
        assert world.commands("set_status") == 1
        world.consensus.release()
        await asyncio.sleep(1.0)

    assert world.shown()[0] is UNHEALTHY


@virtually
async def test_instance_that_fails_for_long_keeps_its_cause_and_is_back_soon() -> None:
    world = World()
    world.prober.answers[80] = REFUSED
    async with world.leading():
        await world.register()
        await asyncio.sleep(60.0)
        before = world.instance()
        await asyncio.sleep(240.0)
        await world.expire()
        await asyncio.sleep(2000.0)
        assert world.shown() == (UNHEALTHY, before.cause)
        assert world.instance().since_ms == before.since_ms
        assert world.commands("renew") == 0
        world.prober.answers[80] = PASSED
        await asyncio.sleep(31.0)

    assert world.shown() == (HEALTHY, "check_passed")
    lease = world.machine.catalog.lease("id-80")
    assert lease is not None
    assert not lease.expired


@virtually
async def test_deregistered_instance_is_no_longer_probed() -> None:
    world = World()
    async with world.leading():
        await world.register()
        await asyncio.sleep(1.0)
        await world.deregister()
        world.prober.asked.clear()
        await asyncio.sleep(100.0)
        scheduled = world.monitor.counters()["registry_health_checks_scheduled"]

    assert world.prober.asked == []
    assert scheduled == 0


@virtually
async def test_new_registration_restarts_the_count_and_is_probed_at_once() -> None:
    world = World()
    world.prober.answers[80] = BROKEN
    async with world.leading():
        await world.register()
        await asyncio.sleep(1.5)
        await world.register()
        await asyncio.sleep(1.5)
        assert world.shown() == (HEALTHY, "registered")
        await asyncio.sleep(1.0)

    assert world.shown()[0] is UNHEALTHY


@virtually
async def test_reported_unhealthy_outranks_passing_checks() -> None:
    world = World()
    cause = "reported unhealthy by heartbeat: queue full"
    async with world.leading():
        await world.register()
        await asyncio.sleep(1.0)
        await _report(world, UNHEALTHY, cause)
        await asyncio.sleep(200.0)
        assert world.shown() == (UNHEALTHY, cause)
        await _report(world, HEALTHY, "reported healthy by heartbeat")
        await asyncio.sleep(100.0)

    assert world.shown()[0] is HEALTHY


async def _report(world: World, status: Status, cause: str) -> None:
    lease = world.machine.catalog.lease("id-80")
    assert lease is not None
    await world.propose(
        SetStatus(
            service_id=ServiceId("id-80"),
            generation=lease.registration.generation,
            status=status,
            cause=cause,
            at_ms=world.clock.wall_ms(),
        )
    )


@virtually
async def test_flapping_service_stays_unhealthy_with_a_cause() -> None:
    world = World(settings=CheckSettings(interval_s=10.0, failures=1))
    async with world.leading():
        await world.register()
        await asyncio.sleep(1.0)
        for _ in range(3):
            world.prober.answers[80] = REFUSED
            await _until(world, UNHEALTHY)
            world.prober.answers[80] = PASSED
            await asyncio.sleep(2.0)
        assert world.shown() == (
            UNHEALTHY,
            "flapping: 5 changes in 50 s; must pass for 10 s",
        )
        transitions = world.commands("set_status")
        await asyncio.sleep(7.0)
        assert world.commands("set_status") == transitions
        await asyncio.sleep(4.0)

    assert world.shown() == (HEALTHY, "check_passed")


async def _until(world: World, status: Status) -> None:
    while world.shown()[0] is not status:
        await asyncio.sleep(0.25)


@virtually
async def test_monitor_restarts_after_an_unexpected_exception() -> None:
    world = World()
    await world.register()
    async with world.leading():
        world.observer.breaks = ValueError("a defect")
        await asyncio.sleep(1.0)
        world.observer.breaks = None
        await asyncio.sleep(40.0)

    assert world.observer.checks[True] >= 1


@virtually
async def test_replica_that_does_not_lead_reports_zeros() -> None:
    world = World()
    await world.register()

    assert set(world.monitor.counters().values()) == {0.0}


@virtually
async def test_checks_are_counted_by_result() -> None:
    world = World(settings=CheckSettings(failures=100))
    await world.register(80)
    await world.register(81)
    world.prober.answers[81] = BROKEN
    async with world.leading():
        await asyncio.sleep(80.0)

    assert world.observer.checks == {True: 3, False: 3}


TIMED_OUT = ProbeResult(passed=False, cause="timed out after 5 s")


async def _registering_each_30_s(world: World, times: int) -> float:
    """Return for how long it was listed of the last 30 s."""
    listed_s = 0.0
    for _ in range(times):
        await world.register()
        listed_s = 0.0
        for _ in range(60):
            await asyncio.sleep(0.5)
            listed_s += 0.5 * (world.shown()[0] is Status.HEALTHY)
    return listed_s


@virtually
async def test_repeated_registrations_do_not_keep_a_failing_service_listed() -> None:
    world = World()
    world.prober.answers[80] = TIMED_OUT
    world.prober.delays_s[80] = 5.0
    async with world.leading():
        assert await _registering_each_30_s(world, times=1) > 10.0
        assert await _registering_each_30_s(world, times=5) < 6.0


@virtually
async def test_service_that_registers_repeatedly_is_listed_once_it_answers() -> None:
    world = World()
    world.prober.answers[80] = TIMED_OUT
    world.prober.delays_s[80] = 5.0
    async with world.leading():
        await _registering_each_30_s(world, times=5)
        world.prober.answers[80], world.prober.delays_s[80] = PASSED, 0.0
        assert await _registering_each_30_s(world, times=1) == 30.0


@virtually
async def test_instances_that_cannot_be_checked_are_reported() -> None:
    """They stay healthy, but nobody knows if they are."""
    world = World()
    await world.register(ttl_seconds=0)
    world.prober.answers[80] = OURS
    async with world.leading():
        await asyncio.sleep(100.0)
        assert world.shown()[0] is HEALTHY
        assert world.monitor.problems() == ("checks_inconclusive",)
        assert world.monitor.counters()["registry_health_checks_inconclusive"] == 1.0

        world.prober.answers[80] = PASSED
        await asyncio.sleep(31.0)
        assert world.monitor.problems() == ()


@virtually
async def test_late_checks_are_reported() -> None:
    world = World(max_at_once=1)
    for port in range(80, 120):
        world.prober.delays_s[port] = 1.5
        await world.register(port)
    async with world.leading():
        await asyncio.sleep(100.0)
        assert world.monitor.problems() == ("checks_late",)
