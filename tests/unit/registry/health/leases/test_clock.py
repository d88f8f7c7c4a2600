"""Lease time runs only while a proof of life could be taken (I4)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.health.leases.clock import LONGEST_SPAN_S, LeaseClock

STEPS = st.lists(
    st.tuples(st.floats(0.0, 2.0), st.booleans(), st.floats(0.0, 2.0)), max_size=50
)


def _run(clock: LeaseClock, now_s: float, seconds: float) -> float:
    """Observe every 50 ms, able; return the time then."""
    for _ in range(round(seconds / 0.05)):
        now_s += 0.05
        clock.observe(now_s, able=True)
    return now_s


@given(STEPS)
def test_lease_time_never_runs_faster_than_monotonic_time(
    steps: list[tuple[float, bool, float]],
) -> None:
    clock, now_s = LeaseClock(), 100.0
    clock.observe(now_s, able=True)
    counted_s = clock.read(now_s)
    for passed_s, able, unnoticed_s in steps:
        now_s += passed_s
        clock.observe(now_s, able=able, unnoticed_s=unnoticed_s)
        assert clock.read(now_s) - counted_s <= passed_s + 1e-9
        assert clock.read(now_s) >= counted_s
        counted_s = clock.read(now_s)


def test_lease_time_runs_with_monotonic_time_while_able() -> None:
    clock = LeaseClock()
    clock.observe(0.0, able=True)
    now_s = _run(clock, 0.0, 10.0)
    assert abs(clock.read(now_s) - 10.0) < 1e-6


def test_time_does_not_count_while_the_loop_stood_still() -> None:
    clock = LeaseClock()
    clock.observe(0.0, able=True)
    before = clock.read(_run(clock, 0.0, 1.0))
    assert clock.read(61.0) == before
    clock.observe(61.0, able=True)
    assert clock.read(61.0) == before


def test_lease_time_stands_while_unable() -> None:
    clock = LeaseClock()
    clock.observe(0.0, able=True)
    now_s = _run(clock, 0.0, 1.0)
    clock.observe(now_s + 0.05, able=False)
    stood_at = clock.read(now_s + 0.05)
    for step in range(100):
        clock.observe(now_s + 0.1 + step * 0.05, able=False)
    assert clock.read(now_s + 5.05) == stood_at


def test_time_counted_by_mistake_is_paid_off_first() -> None:
    clock = LeaseClock()
    clock.observe(0.0, able=True)
    now_s = _run(clock, 0.0, 1.0) + 0.05
    clock.observe(now_s, able=False, unnoticed_s=0.35)
    stood_at = clock.read(now_s)
    clock.observe(now_s, able=True)
    now_s = _run(clock, now_s, 0.3)
    assert abs(clock.read(now_s) - stood_at) < 1e-6
    now_s = _run(clock, now_s, 1.0)
    assert abs(clock.read(now_s) - stood_at - 1.0) < 1e-6


def test_sure_time_excludes_what_may_not_count() -> None:
    clock = LeaseClock()
    clock.observe(0.0, able=True)
    now_s = _run(clock, 0.0, 10.0)
    sure_s = []
    for silent_s in (0.05, 0.1, 0.15, 0.2, 0.25, 0.3):
        clock.observe(now_s + silent_s, able=True, unnoticed_s=max(0, silent_s - 0.1))
        sure_s.append(clock.sure(now_s + silent_s))
    clock.observe(now_s + 0.35, able=False, unnoticed_s=0.25)
    sure_s.append(clock.sure(now_s + 0.35))
    clock.observe(now_s + 2.0, able=True)
    sure_s.append(clock.sure(now_s + 2.0))

    assert max(sure_s) <= 10.1 + 1e-6


def test_time_that_was_never_counted_is_not_owed() -> None:
    clock, now_s = LeaseClock(), 0.0
    clock.observe(now_s, able=True)
    for _ in range(6_000):
        now_s += 0.4
        clock.observe(now_s, able=False, unnoticed_s=0.4)
        now_s = _run(clock, now_s, 0.2)
    before_s = clock.read(now_s)

    assert clock.read(_run(clock, now_s, 3.0)) > before_s + 1.0


def test_reading_is_ahead_of_the_count_by_one_span_at_most() -> None:
    clock = LeaseClock()
    clock.observe(0.0, able=True)
    assert clock.read(0.2) == 0.2
    assert max(clock.read(n / 100) for n in range(1000)) <= LONGEST_SPAN_S


def test_steady_time_begins_after_the_last_break() -> None:
    clock = LeaseClock()
    assert clock.steady_s(0.0) == 0.0
    now_s = _run(clock, 0.0, 2.0)
    assert clock.steady_s(now_s + 0.1) == pytest.approx(2.05)

    clock.observe(now_s + 0.05, able=False)
    assert clock.steady_s(now_s + 0.05) == 0.0
    later_s = _run(clock, now_s + 0.05, 1.0)
    assert clock.steady_s(later_s) == pytest.approx(0.95)


def test_steady_time_restarts_after_the_process_stood_still() -> None:
    clock = LeaseClock()
    now_s = _run(clock, 0.0, 2.0)
    assert clock.steady_s(now_s + LONGEST_SPAN_S + 0.01) == 0.0

    clock.observe(now_s + 5.0, able=True)
    assert clock.steady_s(now_s + 5.0) == 0.0
    assert clock.steady_s(now_s + 5.2) == pytest.approx(0.2)
