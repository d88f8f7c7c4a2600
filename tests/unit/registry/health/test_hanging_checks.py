"""One team's checks hang for minutes, and fill the limit of checks at once."""

import asyncio

import pytest

from registry.health import monitor
from registry.health.leases.check_plan import CheckSettings
from registry.model import Check, Status
from registry.node.leader_duties import Duties
from registry.state.catalog.limits import with_reserve
from registry.wire.limits import LimitUse
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, REFUSED, World

pytestmark = pytest.mark.slow

LIMIT = 256
LEAKED = range(1_000, 1_300)
QUICK = Check(path="/", interval_seconds=1.0, failures=2)
SLOW = Check(path="/", interval_seconds=1.0, timeout_seconds=300.0, failures=1)


def _world(limit=LIMIT):
    return World(others=("b", "c"), max_at_once=limit)


async def _leak(world, name="job-{}", ports=LEAKED, at="abc"):
    """Where the checks do not hang, they fail at once."""
    for replica in "abc":
        prober = world.probers.get(replica, world.prober)
        prober.answers |= dict.fromkeys(ports, BROKEN)
        prober.delays_s |= dict.fromkeys(ports, 299.0 * (replica in at))
    for port in ports:
        await world.register(port, name=name.format(port), check=SLOW)


async def _unlisting_s(world):
    await world.register(80, name="shop", check=QUICK)
    await asyncio.sleep(1.0)
    for prober in (world.prober, *world.probers.values()):
        prober.answers[80] = REFUSED
    died_s = world.clock.now_s()
    while world.shown(80)[0] is Status.HEALTHY and world.clock.now_s() < died_s + 5:
        await asyncio.sleep(0.1)
    return world.clock.now_s() - died_s


def _use(world):
    return [use for use in world.context.quotas.uses() if use.limit == "checks"]


@pytest.mark.parametrize(("name", "at"), [("job", "abc"), ("job-{}", "bc")])
@virtually
async def test_dead_instance_of_another_service_leaves_in_time(name, at):
    world = _world()
    async with world.leading():
        await _leak(world, name, at=at)
        assert await _unlisting_s(world) < 2.4

    assert {world.shown(port)[0] for port in LEAKED} == {Status.HEALTHY}
    for prober in (world.prober, *world.probers.values()):
        assert prober.max_under_way <= with_reserve(LIMIT)


@pytest.mark.parametrize("at", ["abc", "bc"])
@virtually
async def test_leak_with_unrelated_names_leaves_some_of_the_reserve(at):
    world, letters = _world(), str.maketrans("0123456789", "abcdefghij")
    async with world.leading():
        await _leak(world, "job", range(2_000, 2_050), at)
        for port in LEAKED:
            await _leak(world, str(port)[::-1].translate(letters), [port], at)
        await asyncio.sleep(20.0)
        assert await _unlisting_s(world) < 2.4


@virtually
async def test_second_leak_leaves_some_of_the_reserve():
    world = _world()
    async with world.leading():
        await _leak(world)
        await asyncio.sleep(0.1)
        await _leak(world, "task-{}", range(2_000, 2_100))
        await asyncio.sleep(3.0)
        assert await _unlisting_s(world) < 2.4


@virtually
async def test_reserve_stays_when_memory_lowers_the_limit(monkeypatch):
    monkeypatch.setattr(monitor, "BASE_AT_ONCE", LIMIT // 3)
    world = _world()
    async with world.leading():
        await _leak(world)
        await asyncio.sleep(1.0)
        world.monitor.limit_memory(0)
        assert await _unlisting_s(world) < 2.4


@virtually
async def test_follower_answers_while_withdrawn_questions_hang():
    world = _world()
    async with world.leading():
        await _leak(world, at="bc")
        await asyncio.sleep(0.5)
        for port in LEAKED:
            await world.deregister(port)
        assert await _unlisting_s(world) < 2.4


@virtually
async def test_instance_whose_check_waits_does_not_expire():
    world = _world()
    duties, runs = Duties(world.context, world.prober, CheckSettings(), 16), {}
    duties.add_to(runs.__setitem__)
    async with asyncio.TaskGroup() as group:
        parts = (duties.run, runs["health"], runs["leases"])
        tasks = [group.create_task(run()) for run in parts]
        await _leak(world, "job", LEAKED[:20])
        await asyncio.sleep(1.0)
        check = Check(path="/", interval_seconds=1.0, timeout_seconds=11.0, failures=2)
        await world.register(80, name="job", check=check, ttl_seconds=1.0)
        await asyncio.sleep(120.0)
        for task in tasks:
            task.cancel()

    assert not world.prober.times(80)
    assert world.shown(80)[0] is Status.HEALTHY


@virtually
async def test_unlisted_instance_with_a_closed_port_is_retried_soon():
    world = _world(32)
    async with world.leading():
        await _leak(world, ports=LEAKED[:30])
        for prober in (world.prober, *world.probers.values()):
            prober.answers[80] = REFUSED
        await world.register(80, name="shop")
        await asyncio.sleep(2.5)
        assert world.shown(80)[0] is Status.UNHEALTHY
        world.prober.answers.pop(80)
        await asyncio.sleep(3.0)
        assert world.shown(80)[0] is Status.HEALTHY


@virtually
async def test_leader_names_the_filler_only_if_it_lasts():
    world = _world(32)
    async with world.leading():
        await _leak(world, ports=range(985, 1_015))
        await asyncio.sleep(5.0)
        assert _use(world) == [LimitUse("checks", 0, 32)]
        await asyncio.sleep(15.0)
        assert _use(world) == [LimitUse("checks", 28, 32, "services", "job-*", 1.0)]

    assert _use(world) == []
