"""Callers of busy replicas, with the real library and breakers in virtual time."""

import asyncio

import pytest

from tests.programs.canaries.replicas import post
from tests.programs.canaries.scenario import SERVICE
from tests.programs.waits import NEVER_S, WITHIN_S, Call, simulated, takes
from tests.support.seeds import policy_seed


@pytest.fixture
def world():
    return policy_seed()


async def deferring(world, count=6, instances=3, **options):
    await world.start(instances, is_busy=True, **options)
    callers = [world.caller(2) for _ in range(count)]
    world.arrivals(callers, lambda: 3 * count)
    await asyncio.sleep(70)
    return callers


async def fewest_and_most_reports(callers, seconds):
    before = [one.reports for one in callers]
    await asyncio.sleep(seconds)
    counts = [one.reports - n for one, n in zip(callers, before, strict=True)]
    return min(counts), max(counts)


def fails(when):
    def respond(call):
        if when(call):
            call.status = 500

    return respond


@simulated
async def test_all_callers_are_prompt_while_one_fails(world):
    callers = await deferring(world)
    assert await fewest_and_most_reports(callers, 60) == (3, 3)

    world.respond = fails(lambda call: call.kind == "broken")
    broken = world.arrivals([world.caller()], lambda: 20, "broken")
    assert (await fewest_and_most_reports(callers, 6))[0] >= 1
    assert (await fewest_and_most_reports(callers, 60))[0] >= 10

    broken.cancel()
    await asyncio.sleep(70)
    assert await fewest_and_most_reports(callers, 60) == (3, 3)


@simulated
async def test_all_callers_are_prompt_during_a_canary(world):
    callers = await deferring(world)
    deferred = [one for one in callers if one.reporter._tally.due_s]
    reported = world.spawn(fewest_and_most_reports(deferred, 4))
    await world.add("v2")
    await world.replicas.share(10)
    assert (await reported)[0] >= 1
    assert (await fewest_and_most_reports(callers, 60))[0] >= 10


@pytest.mark.parametrize("window", [{"size": 10_000}, {"type": "count", "size": 100}])
@simulated
async def test_no_success_is_deferred_beyond_the_breakers_window(world, window):
    callers = await deferring(world, policy={"breaker": {"window": window}})
    assert (await fewest_and_most_reports(callers, 60))[0] >= 10


@pytest.mark.parametrize(("instances", "healthy"), [(1, 1), (3, 1), (3, 6)])
@simulated
async def test_one_broken_caller_neither_ejects_nor_pages(world, instances, healthy):
    await deferring(world, healthy, instances, policy={"breaker": {"min_healthy": 0}})
    first = world.processes[0].host
    world.respond = fails(lambda call: call.kind == "broken" and call.host == first)
    world.arrivals([world.caller()], lambda: 10, "broken")
    assert not await world.states(WITHIN_S) & {"ejected", "down"}


@simulated
async def test_one_broken_caller_ejects_no_instance_whose_first_calls_succeed(world):
    await world.start(3, is_busy=True)
    healthy = world.caller(2)
    calls = world.arrivals([healthy], lambda: 20)
    await asyncio.sleep(70)
    for _ in range(4):  # The deferral may be near its end.
        await world.add("v1")
        calls.cancel()
        await asyncio.sleep(3.5)  # So the next report has no call to the new instance.
        calls = world.arrivals([healthy], lambda: 20)
        await asyncio.sleep(7)
        new = world.processes[-1].host
        world.respond = fails(lambda c, new=new: c.kind == "broken" and c.host == new)
        broken = world.arrivals([world.caller()], lambda: 50, "broken")
        assert "ejected" not in await world.states(6)
        broken.cancel()
        await asyncio.sleep(65)


@simulated
async def test_a_dead_instance_is_ejected_at_once(world):
    await deferring(world)
    first = world.processes[0].host
    world.respond = fails(lambda call: call.host == first)
    assert await world.seconds_until(world.ejected, 10) <= 4
    assert world.ejected() == [first]


@pytest.mark.parametrize("respond", [fails(lambda _: True), takes(NEVER_S)])
@simulated
async def test_a_dead_service_pages(world, respond):
    await deferring(world)
    world.respond = respond
    assert await world.seconds_until(lambda: world.health() == "down", WITHIN_S) < 110


@pytest.mark.parametrize("into_round_s", range(10))
@simulated
async def test_a_rate_stays_right_wherever_a_report_falls_in_the_round(
    world, into_round_s
):
    async def report(count, every_s, deferred_ms=0):
        for _ in range(count):
            await asyncio.sleep(every_s)
            calls = {"ok": int(2 * every_s), "deferred_ms": deferred_ms}
            post(world.replicas.each[0], "web", "/report", called | calls)

    async def steady():
        await asyncio.sleep(into_round_s)
        await report(18, 5.5)
        await report(1, 5.5, 1)  # A 1 says that the next report may be deferred.
        await report(5, 20, 15_000)
        await report(40, 5.5)

    await world.start(1)
    called = {"service": SERVICE, "instance": world.processes[0].service_id}
    world.spawn(steady())
    await asyncio.sleep(90)
    for _ in range(70):
        await asyncio.sleep(3)
        shown = await world.replicas.traffic()
        for one in (shown.traffic, shown.versions[0].traffic):
            assert one.calls_per_second == pytest.approx(2, rel=0.15)


@pytest.mark.parametrize(("count", "off"), [(1, 0.15), (20, 0.07)])
@simulated
async def test_rates_stay_right_when_deferrals_begin_and_end(world, count, off):
    async def steady(caller):
        await asyncio.sleep(world.random.uniform(0, 5))
        while True:
            world.spawn(caller.call(Call("quick"), ""))
            await asyncio.sleep(0.5)

    await world.start(2, is_busy=True)
    loads = [replica.reports.deferrals for replica in world.replicas.each]
    callers = [world.caller() for _ in range(count)]
    for caller in callers:
        world.spawn(steady(caller))
    rates = []
    for busy_per_s in (1e9, 0, 1e9):
        for load in loads:
            load.busy_per_s = busy_per_s
        for _ in range(40):
            await asyncio.sleep(3)
            shown = await world.replicas.traffic()
            each = (shown.traffic, shown.versions[0].traffic)
            rates.append([one.calls_per_second / (2 * count) for one in each if one])
    found = [rate for both in rates[30:] for rate in both]
    assert found == pytest.approx([1] * 180, abs=off)
