"""Successes that are answered at once and counted later count as all others do."""

import asyncio
from collections import Counter
from random import Random

import pytest

from bench.fakes.clock import LoopClock
from registry.model import BreakerState
from registry.routing.outcomes.counting import ERROR
from registry.routing.outcomes.reports import MAX_WAITING, SETTLE_S, Report
from registry.state.catalog.commands import Deregister, Heard, Outcomes
from registry.state.catalog.policies.policy import (
    BreakerMode,
    BreakerSettings,
    Window,
    WindowType,
)
from tests.support.registrations import register_command
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.outcomes.outcomes_world import ANN, BOB, World, key_of

PORTS = (80, 81)
POLICIES = (
    BreakerSettings(),
    BreakerSettings(window=Window(WindowType.COUNT, 20), consecutive_connect_errors=2),
    BreakerSettings(slow_ms=10, ignore_statuses=("404",), consecutive_connect_errors=1),
    BreakerSettings(mode=BreakerMode.DISABLED),
)
OUTCOMES = (*["success"] * 8, "error", "connect_error")


def take_success(world, add_traffic=None):
    return world.reports.take_success("web", "id-80", 0, 0.0, ANN, add_traffic)


async def history(seed, *, has_short_way):
    """Return all that a random history shows, and how often it took the short way."""
    # Each history begins at the same place of a bucket, and off its borders.
    await asyncio.sleep(3.4 - asyncio.get_running_loop().time() % 3.0)
    random, world = Random(seed), World(LoopClock())
    shown, traffic, short = [], Counter(), 0

    def add(service, calls, errors, latencies_ms, server_errors=0, **_):
        traffic.update({"calls": calls, "errors": errors, "5xx": server_errors})
        for latency_ms in latencies_ms:
            traffic[latency_ms] += calls / len(latencies_ms)

    async with world.running():
        for _ in range(600):
            port, step = random.choice(PORTS), random.random()
            key = key_of(port)
            if step < 0.8:
                name = random.choice((f"id-{port}", f"twin-{port}", f"10.0.0.1:{port}"))
                outcome, reporter = random.choice(OUTCOMES), random.choice((ANN, BOB))
                status = random.choice((0, 0, 0, 200, 200, 404, 503))
                ms = random.choice((0.0, 5.0, 5.0, 50.0))
                if (
                    has_short_way
                    and outcome == "success"
                    and world.reports.take_success(
                        "web", name, status, ms, reporter, add
                    )
                ):
                    short += 1
                    shown.append(1)
                    continue
                report = Report("", "web", name, outcome, status, ms)
                answer = world.reports.report(
                    [report], reporter=reporter, add_traffic=add
                )
                shown.append(answer.accepted)
            elif step < 0.86:
                shown.append(world.gatherer.is_skipped(key))
            elif step < 0.88:
                shown.append(world.gatherer.counters()["registry_outcomes_waiting"])
            elif step < 0.90:
                items = (Heard(key, world.epoch(key), ANN, ERROR),)
                world.apply(Outcomes(replica="b", items=items, picks=(), at_ms=1))
            elif step < 0.91:
                world.set_policy(random.choice(POLICIES))
            elif step < 0.915:
                world.move(BreakerState.FORCED_OPEN, key)
            elif step < 0.935:
                world.apply(Deregister(service_id=f"id-{port}", at_ms=1))
                world.register(port)
            elif step < 0.965:  # A second registration comes, or goes.
                twin = f"twin-{port}"
                if world.catalog.registration(twin):
                    world.apply(Deregister(service_id=twin, at_ms=1))
                else:
                    world.apply(register_command(twin, *key, at_ms=1, ttl_seconds=0.0))
            else:
                await asyncio.sleep(random.choice((2.0, 2.0, 40.0)))
        await asyncio.sleep(2.0)
    return (shown, world.items, traffic, world.observer.reported), short


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
@virtually
async def test_breakers_traffic_and_metrics_get_the_same_on_both_ways(seed):
    expected, _ = await history(seed, has_short_way=False)

    found, short = await history(seed, has_short_way=True)

    assert found == expected
    assert short > 50


@virtually
async def test_a_success_is_counted_once_even_if_nothing_follows():
    world = World()
    assert take_success(world)

    await asyncio.sleep(SETTLE_S * 1.1)
    assert world.observer.reported == {"success": 1}
    world.reports.settle()
    assert world.observer.reported == {"success": 1}


async def test_few_successes_wait():
    world = World()
    for _ in range(2 * MAX_WAITING + 1):
        take_success(world)

    assert world.observer.reported == {"success": 2 * MAX_WAITING}


async def test_a_refused_pick_knows_of_a_success_that_still_waits():
    world = World()

    take_success(world, lambda name, **_: world.reports.note_success(name, "shop"))

    assert world.reports.has_successes("web", "shop")


async def test_waiting_successes_are_sent_when_calls_fail_through_another_replica():
    world = World()
    take_success(world)

    items = (Heard(key_of(80), 0, BOB, ERROR),)
    world.apply(Outcomes(replica="b", items=items, picks=(), at_ms=1))

    assert world.gatherer.counters()["registry_outcomes_waiting"] == 1


async def test_an_instance_that_a_snapshot_lacks_is_not_remembered():
    world = World()
    assert take_success(world)
    world.machine.listeners = ()  # A snapshot announces no change.
    world.apply(Deregister(service_id="id-80", at_ms=1))

    world.reports.restored()

    assert not take_success(world)


@virtually
async def test_a_list_counts_like_its_reports_one_by_one():
    outcomes = ("error", "success", "success", "error", "error", "success", "error")
    reports = [Report("", "web", "id-80", one, 0, 5.0) for one in outcomes]
    found = []
    for lists in ([reports], [[one] for one in reports]):
        world = World(LoopClock())
        async with world.running():
            accepted = sum(world.report(*each).accepted for each in lists)
            await asyncio.sleep(1.0)
        found.append((accepted, world.items, world.observer.reported))

    assert found[0] == found[1]
    assert found[0][1][0].counts.trailing == 1
