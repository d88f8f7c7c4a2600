"""The charts of a service: its instances and calls by the minute, and the marks."""

import asyncio
from dataclasses import replace
from datetime import datetime
from itertools import pairwise

import pytest

from bench.fakes.clock import START_WALL_MS, LoopClock
from registry.diagnosis.service_states.charts import last_hour
from registry.diagnosis.service_states.charts.marks import MAX_OUTAGES
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.meter import TrafficMeter
from registry.state.catalog.commands import NoteCallers
from registry.state.catalog.policies.policy import Policy, Route, Subset
from tests.support.until import until
from tests.unit.registry.routing.traffic.figures_world import World


def marks(hour, kind):
    """Return the marks with their times in seconds since the start."""

    def seconds(at):
        return at and datetime.fromisoformat(at).timestamp() - START_WALL_MS / 1000

    found = [
        (seconds(m.at), m.text, seconds(m.until)) for m in hour.marks if m.kind == kind
    ]
    return found if kind == "outage" else [one[:2] for one in found]


def steady(world):
    def each_second():
        world.a.count("v1", 90, 0, ms=10)
        world.last.count("v1", 10, 5, ms=100)

    return each_second


async def test_the_rate_is_right_at_any_moment_of_a_minute():
    world = World()
    await world.start("a", "v1")
    await world.run(20, steady(world))

    for _ in range(130):
        await world.run(1, steady(world))
        (v1,) = (await world.a.hour()).versions
        assert set(v1.calls_per_second) == {None, 100}

    assert v1.listed[-4:] == [None, 1, 1, 1]
    assert v1.error_ratio[-4:-1] == [None, 0.05, 0.05]
    assert v1.p95_ms[-3:] == pytest.approx([100] * 3, rel=0.1)


async def test_the_total_adds_up_the_visible_services_at_any_moment_of_a_minute():
    world = World()
    calls = steady(world)

    def each_second():
        calls()
        world.a.count("v1", 60, 15, name="cart")
        world.a.count("v2", 40, name="cart")
        world.a.count("v1", 900, 900, name="hidden")

    await world.run(20, each_second)
    for _ in range(130):
        await world.run(1, each_second)
        total = await world.a.last_hour.total(lambda name: name != "hidden")
        assert set(total.calls_per_second) == {None, 200}

    assert total.error_ratio[-4:-1] == [None, 0.1, 0.1]
    assert total.given_up_ratio[-4:] == [None, 0, 0, 0]


async def test_the_total_has_zero_for_quiet_minutes_and_no_calls_of_the_hour_before():
    world = World(replicas="a")
    await world.run(60, lambda: world.a.count("v1", 100, 100, name="job"), step_s=10)
    await world.run(3_780, lambda: world.a.count("v1", 60), step_s=60)
    await world.run(300, step_s=60)

    total = await world.a.last_hour.total(lambda _: True)

    assert set(total.error_ratio) == {0, None}
    assert set(total.calls_per_second[:50]) == {1}
    assert total.calls_per_second[-4:] == [0, 0, 0, 0]


async def test_a_replica_that_started_later_shows_the_same_for_its_time():
    world = World(replicas="ab")
    await world.start("a", "v1")
    calls = steady(world)
    await world.run(95, calls)
    late = world.join()
    await world.run(30, calls)
    await world.start("b", "v2")
    await world.a.hour()  # Reading must not make a replica differ.
    await world.run(100, calls)

    first, second = await world.a.hour(), await late.hour()

    early, late = (datetime.fromisoformat(h.known_since) for h in (first, second))
    assert (late - early).seconds == 95
    assert marks(second, "version") == [(125, "new version v2")]
    assert marks(first, "version") == [(0, "new version v1"), (125, "new version v2")]
    for one, other in zip(first.versions, second.versions, strict=True):
        for field in ("listed", "calls_per_second", "error_ratio", "p95_ms"):
            assert getattr(other, field) == [None] * 57 + getattr(one, field)[-3:]
    assert first.versions[1].listed[-4:] == [0, 0, 1, 1]


async def test_an_hour_later_all_is_forgotten_and_no_old_minute_comes_round_again():
    world = World(replicas="a")
    await world.start("a", "v1")
    await world.start("b", "v1", name="job")
    world.a.count("v1", 600, 600)
    world.a.count("v1", 600, name="job")
    await world.run(60, step_s=10)
    await world.end("b", name="job", crashed="exit code 3")
    await world.start("b", "v1", name="job")
    await world.end("b", name="job")

    await world.run(4_200, lambda: world.a.count("v1", 60), step_s=60)
    await world.run(300, lambda: world.a.count("v1", 60), step_s=60)

    hour = await world.a.hour()
    assert hour.marks == []
    assert set(hour.versions[0].error_ratio[:-1]) == {0}
    assert set(hour.versions[0].listed) == {1}
    assert (await world.a.hour("never-there")).versions == []
    kept = world.a.last_hour
    assert (list(kept._services), kept._kept, kept._outages.names()) == (
        ["shop"],
        1,
        [],
    )
    assert list(world.a.versions.last_minute._versions.entries) == ["shop"]


@pytest.mark.parametrize("ahead_s", [-7_200, 7_200])
async def test_the_counts_of_a_replica_with_a_wrong_clock_are_left_out(ahead_s):
    world = World(replicas="ab")
    await world.start("a", "v1")
    world.a.count("v1", 10)
    await world.run(10)
    ((command, _),) = world.written()
    before = await world.a.hour()

    wrong = type(command)(
        versions=command.versions, instances=(), at_ms=command.at_ms + 1000 * ahead_s
    )
    await world.propose(wrong)

    assert await world.a.hour() == before


async def test_new_versions_push_out_those_that_went_first_and_never_the_canary():
    world = World(replicas="a")
    for number in range(40):
        await world.start("a", f"c{number:02}")
        await world.run(60, step_s=60)
    assert [v.version for v in (await world.a.hour()).versions] == [
        f"c{number}" for number in range(40 - last_hour.MAX_VERSIONS, 40)
    ]

    for number in range(20):
        await world.start(f"h{number}", f"d{number}")
    await world.run(60, step_s=60)
    await world.start("z", "canary")
    await world.release("canary", 5)
    await world.run(60, step_s=60)

    shown = [v.version for v in (await world.a.hour()).versions]
    assert ("canary" in shown, len(shown)) == (True, last_hour.MAX_VERSIONS)


async def test_beyond_the_limit_a_service_shows_only_its_present_instances(monkeypatch):
    monkeypatch.setattr(last_hour, "MAX_KEPT", 1)
    world = World(replicas="a")
    await world.start("a", "v1", name="cart")
    await world.start("a", "v1")
    await world.run(120, step_s=60)

    assert (await world.a.hour("cart")).versions[0].listed[-3:] == [1, 1, 1]
    assert (await world.a.hour()).versions[0].listed[-3:] == [None, None, 1]


async def test_the_steps_of_a_release_are_marked_but_not_what_the_leader_adapts():
    world = World(replicas="a")
    await world.release("v2", 12.5, by="ci")
    release = world.catalog.policies.release("shop")
    await world.run(1)
    policy = world.catalog.policies.in_force("shop")
    await world.set_policy(policy, release=release, is_automatic=True)
    await world.run(1)
    await world.set_policy(Policy(routes=policy.routes, failover=("dr",)), by="ann")
    await world.run(1)
    await world.release("v2", 0, "rolled_back", by="ci")
    await world.run(1)
    await world.release("v3", 100, "promoted")
    await world.run(1)
    await world.set_policy(None, by="ann")

    assert marks(await world.a.hour(), "policy") == [
        (0, "canary v2 set to 12.5 % by ci"),
        (2, "policy changed by ann"),
        (3, "v2 rolled back by ci"),
        (4, "v3 promoted"),
        (5, "policy reset by ann"),
    ]


async def test_an_outage_between_two_looks_has_its_beginning_and_its_end():
    world = World(replicas="a")
    await world.start("a", "v1")
    await world.run(12)
    await world.end("a", crashed="exit code 3")
    await world.run(3)
    text = "down: its last instance was lost"
    assert marks(await world.a.hour(), "outage") == [(12, text, None)]

    await world.start("a", "v1")
    await world.run(30)

    assert marks(await world.a.hour(), "outage") == [(12, text, 15)]


async def test_an_orderly_end_is_an_outage_only_once_a_caller_misses_the_service():
    world = World(replicas="a")
    await world.start("a", "v1")
    await world.end("a")
    await world.run(11)
    assert marks(await world.a.hour(), "outage") == []

    missed, now_ms = (("shop", world.catalog.index),), world.clock.wall_ms()
    await world.propose(
        NoteCallers(replica="a", expected=0, steady_ms=0, missed=missed, at_ms=now_ms)
    )
    await world.run(2)
    await world.start("a", "v1")

    found = marks(await world.a.hour(), "outage")
    assert found == [(11, "down: callers got no instance", 13)]


async def test_a_policy_that_leads_to_no_instance_is_an_outage():
    world = World(replicas="a")
    await world.start("a", "v1")
    await world.run(15)
    await world.set_policy(Policy(routes=(Route(subset=Subset(version="V1")),)))
    await world.run(20)
    await world.set_policy(None)
    await world.run(60)

    found = marks(await world.a.hour(), "outage")
    assert found == [(15, "down: its policy led to no instance", 40)]


async def test_a_service_that_keeps_crashing_has_few_marks_that_do_not_overlap():
    world = World(replicas="a")
    for _ in range(2 * MAX_OUTAGES):
        await world.start("a", "v1")
        await world.run(10, step_s=10)
        await world.end("a", crashed="exit code 3")
        await world.run(10, step_s=10)

    found = marks(await world.a.hour(), "outage")

    assert 0 < len(found) <= MAX_OUTAGES
    assert all(one[2] <= other[0] for one, other in pairwise(found))
    assert found[-1][1:] == ("down: it kept crashing", None)


async def test_the_task_counts_the_instances_by_itself(monkeypatch):
    monkeypatch.setattr(last_hour, "LOOK_EACH_MS", 1)
    world = World(replicas="a")
    await world.start("a", "v1")
    context = replace(world.a.context, clock=LoopClock())
    kept = last_hour.LastHour(context, Versions(context, TrafficMeter(context), ""))
    task = asyncio.create_task(kept.run())

    await until(lambda: "shop" in kept._services)

    task.cancel()


async def test_an_outage_of_calls_keeps_its_mark_although_no_instance_has_changed():
    world = World(replicas="a")
    await world.start("a", "v1")
    for errors in [60] * 12 + [0] * 6:
        counts = {"calls": 60, "errors": errors, "server_errors": errors}
        world.a.traffic.add("shop", ("web", "", ""), **counts)
        await world.a.traffic.report()
        await world.run(10, step_s=10)

    found = marks(await world.a.hour(), "outage")
    assert found == [(0, "down: nearly all calls failed", 130)]
