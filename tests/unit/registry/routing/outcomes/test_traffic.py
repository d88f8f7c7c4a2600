"""Each reported call counts once for rate, errors and latency."""

import pytest

from registry.model import BreakerState, ServiceId
from registry.routing.outcomes.reports import Report
from registry.state.catalog.commands import Deregister
from registry.state.catalog.policies.policy import BreakerSettings
from tests.support.until import until
from tests.unit.registry.routing.outcomes.outcomes_world import ANN, World

SUMS = Report(service="web", instance="id-80", ok=7, timeout=3, sample_ms=(4, 9))


def traffic(
    world: World, *reports: Report, part: slice = slice(5)
) -> list[tuple[object, ...]]:
    added: list[tuple[object, ...]] = []

    def add(service, **counts):
        added.append((service, *counts.values()))

    world.reports.report(reports, reporter=ANN, add_traffic=add)
    return [one[part] for one in added]


def test_calls_count_without_breakers_and_for_cut_off_or_vanished_instances() -> None:
    world = World(instances=1, is_enabled=False)
    added = traffic(world, SUMS)
    world.move(BreakerState.FORCED_OPEN)
    added += traffic(world, SUMS)
    world.apply(Deregister(service_id=ServiceId("id-80"), at_ms=2))
    added += traffic(world, SUMS)

    assert added == [("web", 10, 3, (4, 9), 0)] * 3


def test_own_foreign_and_expired_picks_count_once() -> None:
    world = World()
    for pick in (world.pick().pick, "b.1:web.7", "a.1:web.99"):
        report = Report(pick=pick, outcome="timeout", latency_ms=5)
        assert traffic(world, report, report) == [("web", 1, 1, (5,), 0)]


def test_policy_decides_what_is_an_error() -> None:
    world = World()
    world.set_policy(BreakerSettings(error_statuses=("404",), ignore_statuses=("503",)))
    for outcome, status, errors in (("success", 404, 1), ("error", 503, 0)):
        report = Report(service="web", instance="id-80", outcome=outcome, status=status)
        assert traffic(world, report) == [("web", 1, errors, (), 0)]


@pytest.mark.parametrize(
    ("fields", "server_errors"),
    [
        ({"outcome": "error", "status": 500}, 1),
        ({"outcome": "success", "status": 503}, 1),
        ({"outcome": "error"}, 0),
        ({"outcome": "error", "status": 401}, 0),
        ({"outcome": "timeout", "status": 504}, 0),
        ({"error": 5, "unanswered": 2, "timeout": 1, "connect_error": 1}, 3),
        ({"error": 1, "unanswered": 2}, 0),
        ({"error": 5, "instance": "(none)"}, 0),
    ],
)
def test_5xx_answers_are_told_from_other_failures(fields, server_errors) -> None:
    report = Report(**{"service": "web", "instance": "id-80"} | fields)
    assert traffic(World(), report)[0][-1] == server_errors


def test_long_window_counts_with_its_last_minute() -> None:
    report = Report(service="web", instance="id-80", ok=90, error=10, window_ms=600_000)
    assert traffic(World(), report) == [("web", 10, 1, (), 1)]


def test_unknown_service_and_invalid_pick_do_not_count() -> None:
    unknown = Report(service="wbe", instance="id-80", ok=1)
    # The right to report was checked for the pick, not for the service beside it.
    invalid = Report(pick="x", service="web", outcome="error")
    assert traffic(World(), unknown, invalid) == []


def test_ignored_answers_keep_a_few_errors_from_looking_like_an_outage() -> None:
    report = Report(service="web", instance="id-80", error=2, ignored=98)
    assert traffic(World(), report) == [("web", 100, 2, (), 2)]


def test_the_outcome_rejected_is_no_error_under_any_policy() -> None:
    world = World()
    world.set_policy(BreakerSettings(error_statuses=("4xx",)))
    report = Report(service="web", instance="id-80", outcome="rejected", status=429)
    assert traffic(world, report) == [("web", 1, 0, (), 0)]


@pytest.mark.parametrize(
    ("fields", "given_up", "hung", "timeouts"),
    [
        ({"outcome": "cancelled", "latency_ms": 3_000}, 1, 0, 0),
        ({"outcome": "cancelled"}, 0, 0, 0),
        ({"given_up": 2, "hung": 3, "excused": 1}, 5, 3, 0),
        ({"given_up": 2, "hung": 4, "window_ms": 120_000}, 3, 2, 0),
        ({"outcome": "timeout", "latency_ms": 3_000}, 0, 0, 1),
        ({"timeout": 3, "excused": 1, "sample_ms": (3_000,)}, 0, 0, 2),
        ({"timeout": 3, "sample_ms": (200,)}, 0, 0, 0),
        ({"timeout": 3, "sample_ms": (30_000,)}, 0, 0, 0),
    ],
)
def test_calls_without_a_response_are_told_apart(fields, given_up, hung, timeouts):
    report = Report(service="web", instance="id-80", **fields)
    assert traffic(World(), report, part=slice(5, 8)) == [(given_up, hung, timeouts)]


@pytest.mark.parametrize(
    ("fields", "results"),
    [
        ({"outcome": "success", "status": 503}, {"503": 1}),
        ({"outcome": "connect_error"}, {"refused": 1}),
        ({"error": 3, "unanswered": 1, "failed_with": 502}, {"502": 2, "reset": 1}),
        ({"error": 2, "unanswered": 2, "failed_with": 404}, {"404": 2}),
        ({"error": 2, "timeout": 1}, {"5xx": 2, "timeout": 1}),
        ({"error": 5, "instance": "(none)"}, {"no_instance": 5}),
        ({"ok": 1}, None),
    ],
)
def test_errors_are_counted_by_their_result(fields, results):
    report = Report(**{"service": "web", "instance": "id-80"} | fields)
    assert traffic(World(), report, part=slice(11, 12)) == [(results,)]


@pytest.mark.parametrize(("schema", "count"), [(14, 0), (15, 2)])
def test_calls_that_wait_count_only_from_schema_15(schema, count):
    world = World()
    world.machine.agreed(schema)
    report = Report(service="web", instance="id-80", overdue=2, waiting=2)
    assert traffic(world, report, part=slice(8, 10)) == [(count, count)]


@pytest.mark.parametrize(("schema", "calls", "errors"), [(13, 1, 1), (14, 7, 5)])
async def test_given_up_calls_count_only_from_schema_14(schema, calls, errors):
    world = World()
    world.machine.agreed(schema)
    report = Report(service="web", instance="id-80", error=1, given_up=2, hung=4)
    assert traffic(world, report, part=slice(1, 3)) == [(calls, 1)]
    async with world.running():
        await until(lambda: world.items)
    assert world.items[0].counts.errors == errors


async def test_one_key_that_fails_for_many_callers_counts_once_for_the_breaker():
    world, named = World(), {"service": "web", "instance": "id-80"}
    world.report(Report(**named, ok=1, key_hash=1))
    for _ in range(9):
        world.report(Report(**named, error=1, key_hash=2))
    async with world.running():
        await until(lambda: world.items)
    assert world.items[0].counts.errors == 1
