"""Each report counts once, for the right instance and epoch."""

import asyncio
from functools import partial

import pytest
from msgspec.structs import replace

from bench.fakes.clock import LoopClock
from registry.model import BreakerState, ServiceId
from registry.routing.outcomes.counting import UNREPORTED
from registry.routing.outcomes.reports import Report
from registry.state.catalog.commands import Counts, Deregister, PickReport
from registry.state.catalog.policies.policy import BreakerSettings, Window, WindowType
from registry.wire.routing import ReportAnswer
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.outcomes.outcomes_world import KEY, World

ADDRESS = "10.0.0.1:80"


_WEB = Report(service="web", instance="id-80")
_of_web = partial(replace, _WEB)


async def _told(world: World) -> list[Counts]:
    """Return the counts that are sent for a report."""
    async with world.running():
        await asyncio.sleep(0.01)
    return [item.counts for item in world.items]


@virtually
async def test_a_report_on_a_pick_ends_the_lease_and_counts_once() -> None:
    world = World(LoopClock())
    lease = world.pick()

    assert world.report_of(lease.pick, "error") == ReportAnswer(accepted=1)
    assert world.leases.in_flight == 0
    assert world.report_of(lease.pick, "error") == ReportAnswer(duplicates=1)
    assert await _told(world) == [Counts(errors=1, trailing=1)]
    assert world.observer.reported == {"error": 1}


@pytest.mark.parametrize(
    "instance", ["id-80", ADDRESS, "[::FFFF:10.0.0.1]:80", "http://10.0.0.1:80/pay"]
)
def test_an_instance_is_named_by_its_id_or_address(instance: str) -> None:
    @virtually
    async def tell() -> None:
        world = World(LoopClock())
        report = Report(service="web", instance=instance, outcome="connect_error")
        assert world.report(report) == ReportAnswer(accepted=1)
        assert [c.connect_errors for c in await _told(world)] == [1]
        assert world.items[0].key == KEY

    tell()


@virtually
async def test_one_report_can_cover_many_calls() -> None:
    world = World(LoopClock())
    report = _of_web(ok=950, error=30, timeout=10, connect_error=5, slow=3)

    assert world.report(report) == ReportAnswer(accepted=1)
    assert await _told(world) == [Counts(950, 40, 5, 3)]
    assert world.observer.reported == {
        "success": 950,
        "error": 30,
        "timeout": 10,
        "connect_error": 5,
    }


@virtually
async def test_only_calls_within_the_window_count() -> None:
    world = World(LoopClock())
    world.report(_of_web(ok=100, error=10, slow=4, window_ms=60_000))
    assert await _told(world) == [Counts(50, 5, slow=2)]

    counting = World(LoopClock())
    window = Window(type=WindowType.COUNT, size=1_000)
    counting.set_policy(BreakerSettings(window=window))
    counting.report(_of_web(ok=100, error=10, window_ms=60_000))
    assert await _told(counting) == [Counts(100, 10)]


@virtually
async def test_the_policy_of_the_service_judges_the_status() -> None:
    world = World(LoopClock())
    world.set_policy(BreakerSettings(error_statuses=("404",), ignore_statuses=()))
    for status in (200, 404, 500):
        world.report(_of_web(outcome="success", status=status))

    assert await _told(world) == [Counts(ok=2, errors=1)]


@pytest.mark.parametrize(
    "report",
    [
        Report(pick="a.1.99", outcome="error"),
        Report(pick="a.0.1", outcome="error"),
        Report(pick="stranger.1.1", outcome="error"),
        Report(pick="nonsense", outcome="error"),
        Report(service="web", instance="id-99", outcome="error"),
        Report(service="other", instance="id-80", outcome="error"),
        Report(service="web", instance="10.0.0.1:99", outcome="error"),
        Report(service="web", instance="10.0.0.1:\u0668\u0660", outcome="error"),
        Report(service="web", instance="10.0.0.1:" + "9" * 5_000, outcome="error"),
        Report(service="web", instance="", outcome="error"),
    ],
)
def test_unknown_picks_and_instances_are_reported_as_such(report: Report) -> None:
    world = World()

    assert world.report(report) == ReportAnswer(unknown=1)
    assert not world.observer.reported
    assert world.gatherer.counters()["registry_outcomes_waiting"] == 0.0


def test_an_expired_pick_is_unknown() -> None:
    world = World()
    lease = world.pick(lease_s=1.0)
    world.fake_clock.advance(2.0)
    world.gatherer.end_leases()

    assert world.report_of(lease.pick) == ReportAnswer(unknown=1)


@pytest.mark.parametrize("state", [BreakerState.OPEN, BreakerState.FORCED_OPEN])
def test_calls_to_cut_off_instances_are_ignored(state: BreakerState) -> None:
    @virtually
    async def tell() -> None:
        world = World(LoopClock())
        lease = world.pick()
        world.move(state)
        in_panic = world.pick()
        assert world.report(_of_web(outcome="error")) == ReportAnswer(ignored=1)
        assert world.report_of(lease.pick, "error") == ReportAnswer(ignored=1)
        assert world.report_of(in_panic.pick, "error") == ReportAnswer(ignored=1)
        assert world.leases.in_flight == 0
        assert await _told(world) == []

    tell()


@virtually
async def test_a_call_of_an_earlier_epoch_is_ignored() -> None:
    world = World(LoopClock())
    lease = world.pick()
    world.move(BreakerState.MONITOR)

    assert world.report_of(lease.pick, "error") == ReportAnswer(ignored=1)
    assert await _told(world) == []


def test_a_call_to_an_instance_that_is_gone_is_ignored() -> None:
    world = World()
    lease = world.pick()
    world.apply(Deregister(service_id=ServiceId("id-80"), at_ms=1))

    assert world.report_of(lease.pick, "error") == ReportAnswer(ignored=1)
    assert world.leases.in_flight == 0


@virtually
async def test_a_trial_call_without_a_result_counts_as_used() -> None:
    world = World(LoopClock())
    world.move(BreakerState.HALF_OPEN)
    for outcome in ("success", "cancelled", "rejected"):
        lease = world.pick(is_permit=True)
        assert world.report_of(lease.pick, outcome) == ReportAnswer(accepted=1)

    assert await _told(world) == [Counts(ok=1, expired=2)]
    assert UNREPORTED.expired == 1


@virtually
async def test_a_failure_is_forwarded_to_the_replica_that_picked() -> None:
    world = World(LoopClock())
    report = Report(pick="b.1.7", outcome="timeout", latency_ms=3.0)

    assert world.report(report) == ReportAnswer(forwarded=1)
    assert await _told(world) == []
    assert world.sent[0].picks == (PickReport("b.1.7", "timeout", 3.0),)


@pytest.mark.parametrize(
    ("report", "is_forwarded"),
    [
        (Report(pick="b.1.7", outcome="success", status=200), False),
        (Report(pick="b.1.7", outcome="cancelled"), False),
        (Report(pick="b.1.7", outcome="success", status=503), True),
        # By its service's policy, which is not known here, it may be an error.
        (Report(pick="b.1.7", outcome="success", status=404), True),
        (Report(pick="b.1.7", service="web", outcome="success", status=404), False),
        (Report(pick="b.1.7", outcome="success", latency_ms=9_999.0), True),
    ],
)
def test_successes_are_not_forwarded(report: Report, is_forwarded: bool) -> None:
    answer = World().report(report)

    assert (answer.forwarded, answer.accepted) == (is_forwarded, not is_forwarded)


@pytest.mark.parametrize("state", [BreakerState.HALF_OPEN, BreakerState.MONITOR])
def test_successes_are_forwarded_during_trials(
    state: BreakerState,
) -> None:
    world = World()
    world.move(state)
    unknown = Report(pick="b.1.7", outcome="success")
    tried = Report(pick="b.1.7", service="web", instance="id-80", outcome="success")
    other = Report(pick="b.1.7", service="web", instance="id-81", outcome="success")

    assert world.report(unknown, tried, other) == ReportAnswer(accepted=1, forwarded=2)


def test_the_answer_counts_each_report_once() -> None:
    world = World()
    lease = world.pick()
    reports = (
        Report(pick=lease.pick, outcome="success"),
        Report(pick=lease.pick, outcome="success"),
        Report(pick="b.1.1", outcome="error"),
        Report(pick="unknown", outcome="error"),
        _of_web(ok=3),
    )

    answer = world.report(*reports)
    assert answer == ReportAnswer(accepted=2, unknown=1, forwarded=1, duplicates=1)
    assert answer + answer == ReportAnswer(4, 2, 0, 2, 2)
    assert world.observer.reported == {"success": 4, "error": 1}
