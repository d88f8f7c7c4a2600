"""A worker repeats passing checks, and the leader decides as it would without it."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise

import pytest

from registry.health.leases.check_plan import CheckSettings
from registry.health.workers.repeater import LEADER_SILENT_S
from registry.model import Check, CheckState, NamedCheck, Status
from registry.node.leader_duties import Duties
from registry.ports import ProbeResult
from registry.state.catalog.records import key_of
from tests.support.simulation.check_workers import SimWorkers
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, REFUSED, World

SETTINGS = CheckSettings(interval_s=10.0, timeout_s=2.0)
LEASE_S = 37.0
DELEGATED = "registry_health_checks_delegated"
LAG = "registry_health_check_lag_seconds"


class Staffed(World):
    def __init__(self, room=1_024):
        super().__init__(settings=SETTINGS)
        self.workers = SimWorkers(self.prober, self.clock)
        self.duties = Duties(self.context, self.prober, SETTINGS, room, self.workers)
        self.tasks = {}

    @asynccontextmanager
    async def leading(self, *, has_worker=True):
        runs = {"replica": self.duties.run}
        self.duties.add_to(runs.__setitem__)
        if has_worker:
            runs["worker"] = self.workers.run
        async with asyncio.TaskGroup() as group:
            for name in runs.keys() & {"replica", "health", "leases", "worker"}:
                self.tasks[name] = group.create_task(runs[name]())
            await asyncio.sleep(0.5)
            yield
            for task in self.tasks.values():
                task.cancel()

    def metric(self, name):
        return self.duties.counters()[name]

    async def until(self, condition):
        async with asyncio.timeout(300.0):
            while not condition():
                await asyncio.sleep(0.01)
        return self.clock.now_s()


@pytest.mark.parametrize("named", [{}, {"checks": (NamedCheck(id="c"),)}])
@virtually
async def test_passes_of_a_worker_renew_the_lease_and_are_counted(named):
    world, passed = Staffed(), []
    world.duties.monitor.on_passed = passed.append
    async with world.leading():
        await world.register(ttl_seconds=30.0, **named)
        await asyncio.sleep(4 * LEASE_S)
        times = world.prober.times(80)

        assert world.workers.passes >= len(times) - 2 >= 13
        assert all(9.4 <= b - a <= 10.01 for a, b in pairwise(times[1:]))
        assert world.observer.checks[True] == len(passed) == len(times)
        assert set(passed) == {key_of(world.instance().registration)}
        assert world.commands("expire") == 0
        assert world.metric(DELEGATED) == 1
        assert world.metric("registry_health_checks_scheduled") == 1


@pytest.mark.parametrize("failure", [REFUSED, BROKEN])
@virtually
async def test_dead_instance_leaves_and_returns_as_without_a_worker(failure):
    async def story(*, has_worker):
        world = Staffed()
        async with world.leading(has_worker=has_worker):
            await world.register(ttl_seconds=30.0)
            await world.until(lambda: len(world.prober.asked) == 4)
            assert world.metric(DELEGATED) == has_worker
            await asyncio.sleep(1.0)
            died_s, world.prober.answers[80] = world.clock.now_s(), failure
            left_s = await world.until(lambda: world.shown()[0] is Status.UNHEALTHY)
            cause = world.shown()[1]
            await world.until(lambda: world.machine.catalog.lease("id-80").expired)
            ended_s = world.clock.now_s()
            world.prober.answers.clear()
            await world.until(lambda: world.shown()[0] is Status.HEALTHY)
            return left_s - died_s, ended_s - died_s, cause

    alone, helped = await story(has_worker=False), await story(has_worker=True)
    assert helped == pytest.approx(alone, abs=0.3)


@virtually
async def test_warning_is_stored():
    world = Staffed()
    async with world.leading():
        await world.register(checks=(NamedCheck(id="c", path="/health"),))
        await world.until(lambda: world.workers.passes)
        world.prober.answers[80] = ProbeResult(True, "200", is_warning=True)
        await asyncio.sleep(11.0)

        assert world.machine.catalog.results.of("id-80")[0].state is CheckState.WARNING


@virtually
async def test_changed_or_removed_check_is_not_probed_again():
    world = Staffed()
    async with world.leading():
        for port in (80, 81):
            await world.register(port, checks=(NamedCheck(id="c", port=port),))
        await world.until(lambda: world.workers.passes >= 2)
        await world.register(80, checks=(NamedCheck(id="c", port=82),))
        await world.deregister(81)
        world.prober.asked.clear()
        await asyncio.sleep(30.0)

        assert {port for _, port in world.prober.asked} == {82}
        assert world.metric(DELEGATED) == 1


@virtually
async def test_check_is_probed_at_once_on_request_and_after_an_expiry():
    world = Staffed()
    async with world.leading():
        await world.register(ttl_seconds=30.0)
        await world.until(lambda: world.workers.passes)
        world.prober.asked.clear()
        world.duties.monitor.check_soon(key_of(world.instance().registration))
        await asyncio.sleep(0.1)
        assert len(world.prober.asked) == world.metric(DELEGATED) == 1

        await world.expire()
        await asyncio.sleep(1.5)
        assert not world.machine.catalog.lease("id-80").expired


@virtually
async def test_request_that_must_not_be_repeated_gets_no_order():
    world = Staffed()
    async with world.leading():
        await world.register(checks=(NamedCheck(id="c", kind="http", method="POST"),))
        await asyncio.sleep(30.0)

        assert world.observer.checks[True] >= 3
        assert not world.workers.passes


@virtually
async def test_silent_worker_renews_and_loses_no_lease_and_its_checks_are_late():
    world = Staffed(room=4)
    async with world.leading():
        for port in range(80, 100):
            await world.register(port, ttl_seconds=30.0)
            await asyncio.sleep(0.1)
        await asyncio.sleep(25.0)
        assert world.metric(DELEGATED) == 20
        world.workers.speaks = False
        await asyncio.sleep(2.0)
        renewals = world.commands("renew")
        await asyncio.sleep(2 * LEASE_S)
        assert (world.commands("renew"), world.commands("expire")) == (renewals, 0)

        world.prober.delays_s = dict.fromkeys(range(80, 100), 1.0)
        world.tasks["worker"].cancel()
        await asyncio.sleep(0.1)
        assert world.metric(DELEGATED) == 0
        assert world.metric(LAG) > LEASE_S
        await asyncio.sleep(LEASE_S)
        assert world.metric(LAG) < 1.0
        assert world.commands("expire") == 0


@virtually
async def test_lagging_worker_loses_no_lease():
    world = Staffed()
    queue, loop = world.workers.queue, asyncio.get_running_loop()
    async with world.leading():
        await world.register(ttl_seconds=30.0)
        await world.until(lambda: world.workers.passes)
        world.workers.queue = partial(loop.call_later, 2 * LEASE_S, queue)
        await asyncio.sleep(6 * LEASE_S)

        assert world.observer.checks[True] <= 5
        assert world.commands("expire") == 0


@virtually
async def test_passing_order_keeps_no_lease_beside_a_failing_check():
    world = Staffed()
    checks = tuple(NamedCheck(id=f"c{port}", port=port) for port in (80, 81))
    async with world.leading():
        await world.register(checks=checks, ttl_seconds=30.0)
        await world.until(lambda: world.workers.passes >= 2)
        world.prober.answers[81] = BROKEN
        await asyncio.sleep(LEASE_S + 12.0)

        assert world.machine.catalog.lease("id-80").expired


@pytest.mark.parametrize("is_frozen", [False, True])
@virtually
async def test_worker_stops_if_its_leader_steps_down_or_is_frozen(is_frozen):
    world = Staffed()
    async with world.leading():
        await world.register(check=Check(path="/health", interval_seconds=1.0))
        await world.until(lambda: world.workers.passes)
        if is_frozen:
            world.workers.hears = world.workers.speaks = False
        else:
            world.tasks["health"].cancel()
        await asyncio.sleep(LEADER_SILENT_S if is_frozen else 0.1)
        world.prober.asked.clear()
        await asyncio.sleep(30.0)

        assert not world.prober.asked


@virtually
async def test_hanging_orders_keep_the_limit_and_leave_room_for_other_services():
    world, ports = Staffed(room=40), range(100, 300)
    async with world.leading():
        for port in (*ports, 80):
            await world.register(port, name="web" if port == 80 else "hanging")
            await asyncio.sleep(0.05)
        await asyncio.sleep(25.0)
        assert world.metric(DELEGATED) == len(ports) + 1
        world.prober.delays_s = dict.fromkeys(ports, 60.0)
        world.prober.asked.clear()
        await asyncio.sleep(45.0)

        assert 40 <= world.prober.max_under_way <= 44
        assert world.metric("registry_health_checks_under_way") >= 40
        assert world.metric(LAG) > 30.0
        assert len(world.prober.times(80)) >= 4
