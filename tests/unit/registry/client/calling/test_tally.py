"""Calls are reported in sums, and failures soon."""

import random

import pytest

from registry.client.calling.reporter import (
    FAILURE_S,
    MAX_INSTANCES,
    MAX_SAMPLE,
    MAX_SAMPLES,
    MAX_WAITING_INSTANCES,
    SUCCESS_S,
    Counts,
    Tally,
)
from registry.routing.outcomes.counting import aggregated
from registry.selection.outliers import reason_to_eject
from registry.selection.results import key_hash_of
from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.policies.policy import BreakerSettings

A = "10.0.0.1:80"


def counted(
    tally: Tally, *outcomes: str, instance: str = A, now_s: float = 0.0
) -> None:
    """Count calls, one after the other."""
    for outcome in outcomes:
        tally.count("billing", instance, outcome, now_s, took_s=0.001, is_slow=False)


def test_failure_makes_the_report_due_soon() -> None:
    tally = Tally()
    counted(tally, "success", "success")
    assert tally.due_s == SUCCESS_S
    assert tally.count("billing", A, "timeout", 1.0, took_s=0.001, is_slow=False)
    assert tally.due_s == 1.0 + FAILURE_S

    assert tally.take() == [
        Counts("billing", A, ok=2, sample_ms=[1, 1]),
        Counts("billing", A, timeout=1, sample_ms=[1]),
    ]
    assert tally.due_s is None


@pytest.mark.parametrize(
    ("last_report", "outcomes", "due_s"),
    [
        ([], ["error"], SUCCESS_S),
        ([], ["reset", "success", "error"], SUCCESS_S),
        ([], ["error", "error"], FAILURE_S),
        ([], ["connect_error"], FAILURE_S),
        (["success"], ["error"], FAILURE_S),
        (["error"], ["error"], FAILURE_S),
    ],
)
def test_only_a_single_error_of_a_new_instance_waits(
    last_report: list[str], outcomes: list[str], due_s: float
) -> None:
    tally = Tally()
    counted(tally, *last_report)
    tally.take()
    counted(tally, *outcomes)

    assert tally.due_s == due_s


def first_cause_to_open(seed: int, failure_ratio: float) -> str | None:
    """300 callers begin to call an instance, each about once a second, for 10 s."""
    chance, settings = random.Random(seed), BreakerSettings()
    window, callers = SlidingWindow(settings.window), [Tally() for _ in range(300)]
    for tally in callers:  # They are calling other instances already.
        counted(tally, "success", instance="other", now_s=-chance.uniform(0, SUCCESS_S))
    for now_s in (step / 10 for step in range(100)):
        for tally in chance.choices(callers, k=30):
            is_failed = chance.random() < failure_ratio
            counted(tally, "error" if is_failed else "success", now_s=now_s)
        for number, tally in enumerate(callers):
            if tally.due_s is None or tally.due_s > now_s:
                continue
            for one in (one for one in tally.take() if one.instance == A):
                counts = aggregated(
                    ok=one.ok,
                    errors=one.error,
                    connect_errors=0,
                    slow=0,
                    settings=settings,
                )
                window.add(f"caller {number}", counts, now_s)
        if cause := reason_to_eject(settings, window, now_s):
            return cause
    return None


@pytest.mark.slow
def test_many_callers_cut_off_a_new_instance_by_its_real_failure_rate() -> None:
    assert [first_cause_to_open(seed, 0.15) for seed in range(10)] == [None] * 10
    assert all(first_cause_to_open(seed, 0.6) for seed in range(10))


def test_failures_in_a_row_are_a_separate_entry() -> None:
    tally = Tally()
    counted(tally, "error", "success", "error", "reset", "connect_error")

    assert tally.take() == [
        Counts("billing", A, ok=1, error=1, sample_ms=[1, 1]),
        Counts("billing", A, error=2, unanswered=1, connect_error=1, sample_ms=[1] * 3),
    ]


def test_neutral_outcomes_are_not_reported() -> None:
    tally = Tally()
    counted(tally, "cancelled", "rejected")

    assert tally.due_s is None
    assert tally.take() == []


def test_slow_calls_are_successes_too() -> None:
    tally = Tally()
    tally.count("billing", A, "success", 0.0, took_s=0.001, is_slow=True)

    assert tally.take() == [Counts("billing", A, ok=1, slow=1, sample_ms=[1])]


def test_full_report_is_due_soon() -> None:
    tally = Tally()
    for port in range(MAX_INSTANCES):
        counted(tally, "success", instance=f"10.0.0.1:{port}")

    assert tally.count(
        "billing", "10.0.0.2:80", "error", 1.0, took_s=0.001, is_slow=False
    )
    assert tally.due_s == 1.0 + FAILURE_S


def test_latencies_of_a_report_are_bounded() -> None:
    tally = Tally()
    for port in range(MAX_INSTANCES):
        counted(tally, *["success", "error"] * 5, instance=f"10.0.0.1:{port}")

    assert sum(len(one.sample_ms) for one in tally.take()) <= MAX_SAMPLES


def test_many_instances_are_reported_soon_and_bounded() -> None:
    tally = Tally()
    for port in range(MAX_WAITING_INSTANCES + 1):
        tally.count("shop", f"a:{port}", "success", 0.0, took_s=0.1, is_slow=False)

    assert (tally.due_s, tally.dropped) == (FAILURE_S, 1)


def test_sample_is_small_and_covers_early_and_late_calls() -> None:
    tally, late = Tally(), 0
    for _ in range(100):
        for number in range(200):
            tally.count("billing", A, "success", 0, took_s=number // 100, is_slow=False)
        [counts] = tally.take()
        assert len(counts.sample_ms) == MAX_SAMPLE
        late += counts.sample_ms.count(1000)

    assert 0.4 < late / (100 * MAX_SAMPLE) < 0.6  # 12 standard deviations


def test_entry_has_a_key_hash_only_if_all_its_calls_had_that_key() -> None:
    def hashes(*calls: tuple[str, str]) -> list[int]:
        tally = Tally()
        for outcome, key in calls:
            tally.count("web", "a:80", outcome, 0, took_s=0, is_slow=False, key=key)
        return [one.key_hash for one in tally.take()]

    ann = key_hash_of("ann")
    assert hashes(("success", "ann")) == [ann]
    assert hashes(("success", "bob"), ("error", "ann"), ("hung", "ann")) == [0, ann]
    assert hashes(("error", "ann"), ("error", "bob"), ("error", "ann")) == [0]


def deferring() -> tuple[Tally, float]:
    """Return a tally with a deferred success at 1 s, and the end of the deferral."""
    tally = Tally()
    tally._phase_s = 0.0
    counted(tally, "success", now_s=0.0)
    tally.take()
    tally.defer("billing", 20.0, 0.0)
    counted(tally, "success", now_s=1.0)
    return tally, 20.0


def test_deferred_successes_stay_out_of_the_reports_of_other_services() -> None:
    tally, ends_s = deferring()
    tally.count("shop", A, "success", 2.0, took_s=0.001, is_slow=False)
    assert tally.due_s == 2.0 + SUCCESS_S
    assert [one.service for one in tally.take(tally.due_s)] == ["shop"]
    assert tally.due_s == ends_s
    assert tally.take(ends_s) == [
        Counts("billing", A, ok=1, deferred_ms=15_000, are_old=True, sample_ms=[1])
    ]


@pytest.mark.parametrize("outcome", ["timeout", "error", "given_up"])
def test_any_other_outcome_ends_a_deferral(outcome: str) -> None:
    tally, _ = deferring()
    counted(tally, outcome, now_s=2.0)
    tally.defer("billing", 20.0, 2.0)  # A late response does not bring it back.
    assert tally.due_s in (2.0 + FAILURE_S, 2.0 + SUCCESS_S)
    assert tally.take(2.0 + SUCCESS_S)[0].ok == 1


def test_a_call_to_an_unreported_instance_ends_a_deferral() -> None:
    tally, _ = deferring()
    tally.count("billing", "new:80", "success", 2.0, took_s=0.001, is_slow=False)
    assert tally.due_s == 2.0 + SUCCESS_S
    assert len(tally.take(tally.due_s)) == 2


@pytest.mark.parametrize(("instances", "each"), [(3, 32), (10, 10), (50, 4)])
def test_deferred_instances_share_a_sample(instances: int, each: int) -> None:
    tally = Tally()
    tally._phase_s = 0.0
    for now_s in (0.0, 20.0):
        for n in range(40 * instances):
            address = f"host:{n % instances}"
            tally.count("billing", address, "success", 1.0, took_s=0.1, is_slow=False)
        report = tally.take(now_s)
        tally.defer("billing", 20.0, 0.0)
    assert [(one.ok, len(one.sample_ms)) for one in report] == [(40, each)] * instances


def test_the_last_report_has_the_deferred_successes() -> None:
    assert deferring()[0].take(2.0, is_last=True)[0].ok == 1
