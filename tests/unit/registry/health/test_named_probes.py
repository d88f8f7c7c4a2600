"""An instance with several probes: each has its own schedule, thresholds and result."""

import asyncio

import pytest
from msgspec.structs import replace

from registry.model import REPORTED_KIND, Check, NamedCheck, Status
from registry.ports import ProbeResult
from registry.state.catalog.commands import Register, Suspect, Suspicion, decode
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, HOST, PASSED, REFUSED, World

BUSY = ProbeResult(passed=True, cause="429", is_warning=True)
STARTING = {"status": Status.STARTING, "ttl_seconds": 0.0}
API = NamedCheck("http", "/", 10.0, 1.0, 1, id="api")
ADMIN = NamedCheck("tcp", "", 60.0, 5.0, 1, id="admin", port=81)


def results(world):
    return [(r.state.value, r.output) for r in world.instance().results]


@virtually
async def test_a_probe_on_another_port_takes_the_instance_off_the_list_and_back():
    world = World(others=("b", "c"))
    probers = (world.prober, *world.probers.values())
    async with world.leading():
        await world.register(checks=(API, ADMIN), **STARTING)
        await asyncio.sleep(1.0)
        assert results(world) == [("passing", "200"), ("passing", "200")]
        for prober in probers:
            prober.answers[81] = REFUSED
        await asyncio.sleep(61.0)
        cause = "check_failed: admin: connect refused (1 of 1)"
        assert world.shown() == (Status.UNHEALTHY, cause)
        assert results(world) == [("passing", "200"), ("failing", "connect refused")]
        world.prober.answers = {80: BROKEN}
        world.probers["b"].answers = {80: BROKEN}
        await asyncio.sleep(61.0)
        assert world.shown() == (Status.UNHEALTHY, "check_failed: api: 503")
        assert results(world) == [("failing", "503"), ("passing", "200")]
        world.prober.answers = {}
        await asyncio.sleep(11.0)

    assert world.shown() == (Status.HEALTHY, "check_passed")
    assert results(world) == [("passing", "200"), ("passing", "200")]


@virtually
async def test_a_probe_that_fails_only_at_the_leader_is_shown_as_passing():
    world = World(others=("b", "c"))
    world.prober.answers[81] = REFUSED
    async with world.leading():
        await world.register(checks=(API, ADMIN), **STARTING)
        await asyncio.sleep(60.0)

    assert world.shown()[0] is Status.HEALTHY
    assert [state for state, _ in results(world)] == ["passing", "passing"]


@virtually
async def test_a_warning_comes_and_goes_with_one_command_each():
    world = World()
    async with world.leading():
        await world.register(checks=(API,), **STARTING)
        await asyncio.sleep(100.0)
        world.prober.answers[80] = BUSY
        await asyncio.sleep(100.0)
        assert world.shown() == (Status.HEALTHY, "warning: api: 429")
        world.prober.answers[80] = PASSED
        await asyncio.sleep(100.0)

    assert world.shown() == (Status.HEALTHY, "check_passed")
    assert world.commands("set_status") == 3


@virtually
async def test_a_slow_probe_has_its_whole_time_beside_a_frequent_one():
    world = World()
    world.prober.delays_s[81] = 4.0
    async with world.leading():
        await world.register(
            checks=(NamedCheck("tcp", "", 1.0, id="often"), ADMIN), **STARTING
        )
        await asyncio.sleep(30.0)

    assert world.shown() == (Status.HEALTHY, "check_passed")


@virtually
async def test_a_reported_check_is_not_probed():
    world = World()
    async with world.leading():
        await world.register(checks=(NamedCheck(REPORTED_KIND, id="ttl"),), **STARTING)
        await asyncio.sleep(100.0)

    assert world.prober.asked == []


def every(seconds, port=80, **more):
    return NamedCheck("tcp", "", seconds, id=f"at-{port}", port=port, **more)


async def seconds_until(world, status):
    begun_s = world.clock.now_s()
    while world.shown()[0] is not status:
        assert world.clock.now_s() < begun_s + 600
        await asyncio.sleep(0.1)
    return world.clock.now_s() - begun_s


@virtually
async def test_each_check_runs_at_its_own_interval():
    world = World(random=lambda: 0.5)
    async with world.leading():
        await world.register(
            checks=(every(1.0), every(300.0, 81, timeout_seconds=30.0)), **STARTING
        )
        await asyncio.sleep(64.5)

    assert (len(world.prober.times(80)), len(world.prober.times(81))) == (65, 1)


@pytest.mark.parametrize("beside", [(), (every(1.0, 81, failures=1),)])
@pytest.mark.parametrize(("interval_s", "answer"), [(2.0, BROKEN), (5.0, REFUSED)])
@virtually
async def test_ten_failures_take_ten_intervals(beside, interval_s, answer):
    world = World(random=lambda: 0.9)
    async with world.leading():
        await world.register(
            checks=(every(interval_s, failures=10), *beside), **STARTING
        )
        await asyncio.sleep(0.5)
        world.prober.answers[80] = answer
        took_s = await seconds_until(world, Status.UNHEALTHY)

    assert took_s == pytest.approx(10 * interval_s - 0.5, abs=0.3)


@virtually
async def test_a_new_leader_waits_for_all_failures_though_the_lease_may_end():
    world = World(others=("b", "c"))
    async with world.leading():
        await world.register(
            checks=(every(5.0, failures=10),), status=Status.STARTING, ttl_seconds=30.0
        )
        await asyncio.sleep(1.0)
    for prober in (world.prober, *world.probers.values()):
        prober.answers[80] = BROKEN
    async with world.leading():
        await seconds_until(world, Status.UNHEALTHY)

    assert world.shown()[1] == "check_failed: 503 (10 of 10)"


@virtually
async def test_four_successes_take_four_intervals():
    world = World()
    world.prober.answers[80] = REFUSED
    async with world.leading():
        await world.register(checks=(every(5.0, failures=1, successes=4),), **STARTING)
        await asyncio.sleep(0.5)
        world.prober.answers = {}
        took_s = await seconds_until(world, Status.HEALTHY)

    assert took_s == pytest.approx(19.5, abs=0.3)


@virtually
async def test_a_check_that_names_no_interval_is_retried_quickly():
    world = World()
    world.prober.answers[80] = REFUSED
    async with world.leading():
        await world.register(checks=(NamedCheck(id="any"),), **STARTING)
        await asyncio.sleep(1.5)
        world.prober.answers = {}
        assert await seconds_until(world, Status.HEALTHY) < 1.0


@virtually
async def test_a_check_that_changes_often_is_not_held_back():
    world = World()
    async with world.leading():
        await world.register(checks=(every(2.0, failures=1),), **STARTING)
        await asyncio.sleep(1.0)
        for answer, status in [
            (BROKEN, Status.UNHEALTHY),
            (PASSED, Status.HEALTHY),
        ] * 8:
            world.prober.answers[80] = answer
            await asyncio.sleep(2.0)
            assert world.shown()[0] is status


@virtually
async def test_a_time_out_that_is_longer_than_the_interval_is_obeyed():
    world = World()
    world.prober.delays_s[80] = 7.0
    async with world.leading():
        await world.register(
            checks=(every(1.0, timeout_seconds=10.0, failures=1),), **STARTING
        )
        await asyncio.sleep(30.0)

    assert world.shown() == (Status.HEALTHY, "check_passed")
    assert world.prober.max_under_way == 1


@virtually
async def test_the_others_are_asked_about_the_failing_check_alone():
    world = World(others=("b", "c"))
    world.prober.answers[81] = REFUSED
    for prober in world.probers.values():
        prober.answers[80] = BROKEN
    async with world.leading():
        await world.register(
            checks=(every(1.0), every(5.0, 81, failures=1)), **STARTING
        )
        await asyncio.sleep(30.0)

    assert world.shown() == (Status.HEALTHY, "unreachable from a only: connect refused")
    assert world.probers["b"].times(80) == []
    assert world.commands("set_status") <= 3


@virtually
async def test_a_question_of_the_former_version_is_about_all_checks():
    world = World(others=("b",))
    world.probers["b"].answers[81] = BROKEN
    async with world.leading():
        await world.register(checks=(every(60.0), every(60.0, 81)), **STARTING)
        item = Suspicion("id-80", world.instance().registration.generation)
        await world.propose(Suspect(items=(item,), replica="a", at_ms=0))
        await asyncio.sleep(1.0)

    (verdict,) = decode(world.consensus.proposed[-1]).items
    assert (verdict.passed, verdict.check_id) == (False, None)


@virtually
async def test_the_instance_waits_for_its_last_failing_check():
    world = World()
    world.prober.answers = {80: BROKEN, 81: REFUSED}
    async with world.leading():
        await world.register(
            checks=(every(1.0, failures=1), every(7.0, 81, failures=2)), **STARTING
        )
        await asyncio.sleep(3.0)
        since_ms = world.instance().since_ms
        await asyncio.sleep(7.0)
        assert world.shown()[1] == "check_failed: at-80: 503 (1 of 1)"
        assert world.instance().since_ms == since_ms
        del world.prober.answers[80]
        await asyncio.sleep(10.0)
        assert world.shown()[1] == "check_failed: at-81: connect refused"
        world.prober.answers = {}
        assert await seconds_until(world, Status.HEALTHY) < 7.0


@virtually
async def test_a_passing_named_check_does_not_undo_a_failing_health_endpoint():
    world = World()
    world.prober.answers = {80: BROKEN, 81: BROKEN}
    async with world.leading():
        await world.register(
            checks=(every(1.0, 81, failures=1),), health_endpoint="/health", **STARTING
        )
        await asyncio.sleep(10.0)
        del world.prober.answers[81]
        await asyncio.sleep(100.0)
        assert world.shown() == (Status.UNHEALTHY, "check_failed: 503")
        world.prober.answers = {}
        assert await seconds_until(world, Status.HEALTHY) < 31.0


@virtually
async def test_separate_registrations_at_one_address_are_each_checked():
    world = World()
    world.prober.answers[82] = BROKEN
    async with world.leading():
        await world.register(
            checks=(every(1.0, 81, failures=1),), is_separate=True, **STARTING
        )
        failing = every(1.0, 82, failures=1)
        await world.register(
            checks=(failing,), service_id="id-82", is_separate=True, **STARTING
        )
        await asyncio.sleep(2.0)

    assert (world.shown()[0], world.shown(82)[0]) == (Status.HEALTHY, Status.UNHEALTHY)


@pytest.mark.parametrize("check", [None, Check(failures=1, interval_seconds=1.0)])
@virtually
async def test_the_body_of_a_failure_is_kept_and_replaced_once_a_minute(check):
    world = World()
    bodies, check_id = world.machine.catalog.results.bodies_of, "" if check else "at-80"
    async with world.leading():
        await world.register(
            checks=() if check else (every(1.0, failures=1),), check=check, **STARTING
        )
        for second in range(100):
            world.prober.answers[80] = replace(BROKEN, body=f"pool {second}")
            await asyncio.sleep(1.0)
            assert bodies("id-80")[0][0] == check_id
        assert bodies("id-80")[0][1].startswith("pool 6")
        assert "pool" not in repr(
            [world.instance(), world.machine.catalog.history.of("web")]
        )
        assert world.commands("set_status") <= 3
        world.prober.answers = {}
        await asyncio.sleep(2.0)

    assert bodies("id-80") == ()


@virtually
async def test_a_failing_probe_of_a_machine_takes_its_instances_off():
    world = World(others=("b", "c"))
    record = Register(
        "", HOST, 0, tags=("*",), checks=(every(2.0, 22, failures=1),),
        is_separate=True, machine=("m1", HOST), service_id="machine/1", at_ms=0,
        ttl_seconds=0.0,
    )  # fmt: skip
    await world.propose(record)
    async with world.leading():
        await world.register()
        for prober in (world.prober, *world.probers.values()):
            prober.answers[22] = REFUSED
        await seconds_until(world, Status.UNHEALTHY)
        assert world.shown()[1] == "check_failed: machine m1: connect refused (1 of 1)"
        world.prober.answers = {}
        assert await seconds_until(world, Status.HEALTHY) < 2.1


@virtually
async def test_one_failure_does_not_count_because_another_check_fails():
    world = World()
    slow = every(300.0, 81, failures=10, successes=2)
    async with world.leading():
        await world.register(
            checks=(slow,), check=Check(interval_seconds=5.0), **STARTING
        )
        await asyncio.sleep(580.0)
        world.prober.answers = {80: BROKEN, 81: BROKEN}
        await asyncio.sleep(30.0)
        assert world.shown()[0] is Status.UNHEALTHY
        world.prober.answers = {}
        assert await seconds_until(world, Status.HEALTHY) < 6.0


@virtually
async def test_passing_checks_end_the_verdict_of_a_registration_that_has_left():
    world = World()
    world.prober.answers[81] = BROKEN
    async with world.leading():
        await world.register(checks=(every(5.0),), **STARTING)
        await asyncio.sleep(1.0)
        await world.register(
            checks=(every(1.0, 81, failures=1),), service_id="id-81", **STARTING
        )
        await seconds_until(world, Status.UNHEALTHY)
        await world.deregister(81)
        assert await seconds_until(world, Status.HEALTHY) < 6.0


@virtually
async def test_one_failure_at_the_others_does_not_skip_the_threshold():
    world = World(others=("b", "c"))
    async with world.leading():
        await world.register(
            checks=(every(2.0, failures=10),), status=Status.STARTING, ttl_seconds=1.0
        )
        await seconds_until(world, Status.HEALTHY)
        world.prober.answers[80] = replace(BROKEN, is_inconclusive=True)
        for prober in world.probers.values():
            prober.answers[80] = REFUSED
        async with asyncio.timeout(60.0):
            while not world.commands("opinion"):
                await asyncio.sleep(0.1)
        await asyncio.sleep(1.0)

    assert world.shown()[0] is Status.HEALTHY
