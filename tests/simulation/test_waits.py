"""Calls that wait long, with the real library, breakers and states in virtual time."""

import asyncio
import time
from collections import defaultdict
from itertools import count
from math import cos, pi

import pytest

from tests.programs.waits import NEVER_S, WITHIN_S, Call, simulated, takes
from tests.support.seeds import policy_seed

FAILOVER = {"breaker": {"max_ejection_pct": 100, "min_healthy": 0}}


@pytest.fixture
def world():
    return policy_seed()


async def eight_workers(world, processes=1, pause_s=0.5):
    for _ in range(processes):
        world.workers(world.caller(), 8 // processes, pause_s)
    await asyncio.sleep(30)


@pytest.mark.parametrize(("instances", "processes"), [(1, 1), (3, 1), (3, 8), (50, 2)])
@simulated
async def test_all_hang_and_workers_never_give_up(world, instances, processes):
    await world.start(instances)
    await eight_workers(world, processes)
    world.respond = takes(NEVER_S)

    assert (
        await world.seconds_until(lambda: world.health() == "down", WITHIN_S) < WITHIN_S
    )
    assert world.replicas.each[0].traffic.overdue_calls("shop") == pytest.approx(
        8, abs=1
    )
    assert await world.states(600) - {"ejected"} == {"down"}

    world.respond = lambda _: None
    world.workers(world.caller(), 1, 0.5)
    await asyncio.sleep(30)
    assert "down" not in await world.states(120)


@pytest.mark.parametrize("processes", [1, 8])
@pytest.mark.parametrize(
    ("options", "ejected"), [({"has_leader": True}, 1), ({"policy": FAILOVER}, 3)]
)
@simulated
async def test_stuck_workers_end_a_lead_and_begin_a_failover(
    world, options, ejected, processes
):
    await world.start(3, **options)
    await eight_workers(world, processes)
    world.respond = takes(NEVER_S)
    world.served.clear()

    def is_ejected():  # An instance without a call has shown nothing.
        return len(world.ejected()) == min(ejected, len(world.served)) > 0

    assert await world.seconds_until(is_ejected, WITHIN_S) < WITHIN_S


@pytest.mark.parametrize(
    ("processes", "pause_s"), [(1, 0.1), (1, 2), (2, 0.5), (8, 0.5)]
)
@simulated
async def test_one_of_three_hangs_and_workers_never_give_up(world, processes, pause_s):
    await world.start(3)
    await eight_workers(world, processes, pause_s)
    sick = world.processes[0].host
    world.respond = takes(NEVER_S, lambda call: call.host == sick)

    assert await world.seconds_until(world.ejected, 60) < 60
    before = world.served[sick]
    assert await world.states(600) == {"degraded", "ejected"}
    assert world.ejected() == [sick]
    assert world.served[sick] - before <= processes


@pytest.mark.parametrize("workers", [(8, 1), (4, 4)])
@simulated
async def test_earlier_successes_at_another_replica_excuse_no_hang(world, workers):
    await world.start(3)
    for number in workers:
        world.workers(world.caller(), number, 4 / number)
    await asyncio.sleep(30)
    sick = world.processes[0].host
    world.respond = takes(NEVER_S, lambda call: call.host == sick)

    assert await world.seconds_until(world.ejected, 60) < 60


@pytest.mark.parametrize("patience_s", [2, 30, NEVER_S])
@pytest.mark.parametrize("status", [200, 401])
@simulated
async def test_a_few_responses_do_not_hide_that_calls_hang(world, patience_s, status):
    def respond(call):
        is_hit = world.random.random() < 0.97
        call.takes_s, call.status = NEVER_S * 2 if is_hit else 0.01, status

    await world.start(3)
    world.arrivals([world.caller(patience_s)], lambda: 5)
    await asyncio.sleep(40)
    world.respond = respond

    assert (
        await world.seconds_until(lambda: world.health() == "down", WITHIN_S) < WITHIN_S
    )
    assert "degraded" not in await world.states(240)


@pytest.mark.parametrize("gives_up", [True, False])
@simulated
async def test_a_policy_lets_calls_wait(world, gives_up):
    await world.start(3)
    world.respond = takes(NEVER_S)
    for _ in range(2):
        world.workers(world.caller(10, gives_up=gives_up), 4, 0.1)
    assert "down" in await world.states(WITHIN_S)

    await world.set_policy({"may_wait_ms": 10_000})
    await asyncio.sleep(200)
    assert await world.states(300) == {"healthy"}

    world.workers(world.caller(), 8, 0.1)
    assert "down" in await world.states(WITHIN_S + 20)


@pytest.mark.parametrize(
    ("poll_s", "patience_s"), [(40, NEVER_S), (300, NEVER_S), (NEVER_S, 30)]
)
@simulated
async def test_long_polls_become_usual(world, poll_s, patience_s):
    await world.start(3)
    world.respond = takes(poll_s, lambda call: call.kind == "poll")
    quick = world.arrivals([world.caller()], lambda: 2)
    await asyncio.sleep(60)
    world.workers(world.caller(patience_s), 20, 1, "poll")
    assert "down" not in await world.states(1_000)

    assert await world.states(300) == {"healthy"}
    quick.cancel()
    assert "down" not in await world.states(1_000)


@pytest.mark.parametrize(("workers", "seconds"), [(8, 100), (2, 900)])
@simulated
async def test_slow_reports_page_nobody(world, workers, seconds):
    await world.start(3)
    quick = world.arrivals([world.caller()], lambda: 5)
    await asyncio.sleep(60)
    quick.cancel()
    world.respond = takes(seconds)
    world.workers(world.caller(), workers, 0.1)

    assert "down" not in await world.states(2_000)


@pytest.mark.parametrize("has_leader", [False, True])
@pytest.mark.parametrize("callers", [1, 20])
@simulated
async def test_overload_without_timeouts_ejects_nothing(world, has_leader, callers):
    free_s, work_s = defaultdict(float), 0.01

    def respond(call):
        begins_s = max(free_s[call.host], time.monotonic())
        free_s[call.host] = begins_s + world.random.expovariate(1 / work_s)
        call.takes_s = free_s[call.host] - time.monotonic()

    await world.start(3, has_leader=has_leader)
    world.respond = respond
    world.arrivals([world.caller() for _ in range(callers)], lambda: 9)
    await asyncio.sleep(60)
    work_s = 2 / 9 * (1 if has_leader else 3)

    assert not {"down", "ejected"} & await world.states(240)


@simulated
async def test_an_incident_does_not_become_usual(world):
    traffic = world.replicas.each[0].traffic
    await world.start(3)
    await eight_workers(world)
    world.respond = takes(3_000)
    await asyncio.sleep(2_900)
    assert world.health() == "down"
    assert 10_000 < traffic.overdue_ms("shop") < 11_000

    world.respond = lambda _: None
    await asyncio.sleep(300)
    assert world.health() == "healthy"
    assert 10_000 < traffic.overdue_ms("shop") < 11_000


@simulated
async def test_a_hang_at_the_very_start_does_not_become_usual(world):
    await world.start(3)
    world.respond = takes(290)
    await eight_workers(world, pause_s=2)
    world.respond = lambda _: None
    await asyncio.sleep(260 + 150)
    world.respond = takes(NEVER_S)

    assert "down" in await world.states(WITHIN_S)


@simulated
async def test_calls_that_may_wait_make_no_service_slow(world):
    await world.start(3)
    await eight_workers(world)
    world.respond = takes(5)
    assert "slow" in await world.states(150)

    await world.set_policy({"may_wait_ms": 5_000})
    assert await world.states(10) == {"healthy"}


@simulated
async def test_one_worker_with_a_tight_timeout_gets_a_hanging_instance_ejected(world):
    def respond(call):
        call.takes_s = NEVER_S if call.host == sick else 1.5

    await world.start(2)
    sick, world.respond = "", respond
    world.workers(world.caller(2), 1, 0.01)
    await asyncio.sleep(40)
    sick = world.processes[0].host

    assert "ejected" in await world.states(60)


@simulated
async def test_a_tight_timeout_does_not_hide_that_all_calls_hang(world):
    await world.start(3)
    world.respond = takes(1.5)
    world.arrivals([world.caller(2)], lambda: 2)
    await asyncio.sleep(40)
    world.respond = takes(NEVER_S)

    assert "down" in await world.states(WITHIN_S)


@pytest.mark.parametrize(
    "hours", [2, pytest.param(24, marks=pytest.mark.before_release)]
)
@simulated
async def test_a_harmless_day_pages_nobody_and_is_never_slow(world, hours):
    """The shorter run has the same day and night, but fewer deployments."""
    random, day_s = world.random, 3_600 * hours
    median_s, poll_s = 0.005 * 40 ** random.random(), random.choice((25, 55, 280))

    def per_s():
        """The night is silent for about a third of the time."""
        return 0.005 + 3 * max(
            0, 0.5 + cos(2 * pi * (time.monotonic() - zero_s) / day_s)
        )

    def respond(call):
        own = (p.started_s for p in world.processes if p.host == call.host)
        call.takes_s = median_s * random.lognormvariate(0, 1)
        if call.kind == "poll":
            call.takes_s = min(poll_s, random.expovariate(per_s() / 100))
        elif call.kind == "report":
            call.takes_s = random.uniform(15, 100)
        elif random.random() < 0.02:
            call.takes_s = min(120, call.takes_s * 10 * random.paretovariate(1))
        elif time.monotonic() < next(own, 0) + 30:
            call.takes_s *= 20

    async def deploy():
        for version in count(2):
            await asyncio.sleep(random.uniform(600, 7_200))
            for old in list(world.processes):
                await world.add(f"v{version}")
                await asyncio.sleep(10)
                await world.replicas.deregister(old)
                world.processes.remove(old)

    async def reports(caller):
        while True:
            await asyncio.sleep(random.expovariate(1 / 1_800))
            for _ in range(random.randint(1, 8)):
                world.spawn(caller.call(Call("report"), ""))

    await world.start(random.randint(1, 5))
    zero_s, world.respond = time.monotonic(), respond
    world.arrivals([world.caller(wait_s) for wait_s in (NEVER_S, 30, 10)], per_s)
    world.workers(world.caller(), random.choice((0, 3, 10)), 1, "poll")
    world.spawn(deploy())
    world.spawn(reports(world.caller()))

    assert not {"down", "slow"} & await world.states(day_s)
