"""The sliding window: over time, over a number of calls, and fair to reporters."""

from random import Random

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from registry.selection.sliding_window import (
    MAX_REPORTERS,
    SlidingWindow,
    Totals,
)
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import Window, WindowType

TIME = Window(size=30_000, buckets=10)
COUNT = Window(type=WindowType.COUNT, size=100, buckets=10)


def _failed(count: int = 1) -> Counts:
    return Counts(errors=count, trailing=count)


def test_a_time_window_drops_old_calls() -> None:
    window = SlidingWindow(TIME)
    window.add("a", Counts(ok=6, errors=4, slow=2), 100.0)

    assert window.fair_total(126.9) == Totals(10, 4, 2)
    assert window.fair_total(130.0) == Totals()


def test_sums_stay_exact() -> None:
    window, random = SlidingWindow(TIME), Random(7)
    for n in range(5_000):
        counts = Counts(ok=random.randrange(50), errors=random.randrange(50))
        window.add(f"r{random.randrange(30)}", counts, n * 0.1)

    assert window.fair_total(10_000.0) == Totals()


def test_a_standing_clock_fills_one_bucket() -> None:
    window = SlidingWindow(TIME)
    for now_s in (50.0, 50.0, 49.0):
        window.add("a", _failed(), now_s)

    assert window.fair_total(50.0).failures == 3


@example(9_040, 10, 528_155.22)  # The end is rounded down to just before it.
@given(st.integers(1_000, 3_600_000), st.integers(1, 10), st.floats(0, 1e8))
def test_the_end_of_a_time_window_is_known(
    size: int, buckets: int, now_s: float
) -> None:
    window = SlidingWindow(Window(size=size, buckets=buckets))
    assert window.ends_s() is None
    window.add("a", Counts(ok=1), now_s)

    ends_s = window.ends_s()
    assert ends_s is not None
    assert size / 1_000 * (1 - 1 / buckets) - 0.01 <= ends_s - now_s
    assert ends_s - now_s <= size / 1_000 + 0.01
    assert window.fair_total(ends_s) == Totals()
    assert window.ends_s() is None
    assert window.is_empty


def test_a_count_window_never_ends() -> None:
    window = SlidingWindow(COUNT)
    window.add("a", Counts(ok=1), 0.0)

    assert window.ends_s() is None
    assert not window.is_empty


def test_a_count_window_covers_the_last_calls() -> None:
    window = SlidingWindow(COUNT)
    for n in range(100):
        window.add("a", _failed(), n * 3_600.0)
    assert window.fair_total(1e9) == Totals(100, 100, 0)
    for _ in range(50):
        window.add("a", Counts(ok=1), 1e9)

    assert window.fair_total(1e9) == Totals(100, 50, 0)


def test_a_bucket_leaves_a_count_window_gradually() -> None:
    window = SlidingWindow(COUNT)
    window.add("a", Counts(ok=5, errors=5), 0.0)
    window.add("a", Counts(ok=90), 0.0)
    assert window.fair_total(0.0) == Totals(100, 5, 0)
    window.add("a", Counts(ok=4), 0.0)

    assert window.fair_total(0.0) == Totals(100, 3, 0)


def test_a_report_larger_than_the_window_keeps_its_rate() -> None:
    window = SlidingWindow(COUNT)
    window.add("a", Counts(ok=500, errors=300, connect_errors=200, slow=100), 0.0)

    assert window.fair_total(0.0) == Totals(100, 50, 10)


@given(
    st.lists(st.tuples(st.integers(0, 40), st.integers(0, 40)), max_size=80),
    st.integers(1, 60),
    st.integers(1, 20),
)
def test_a_count_window_never_exceeds_its_size(
    batches: list[tuple[int, int]], size: int, buckets: int
) -> None:
    window = SlidingWindow(Window(type=WindowType.COUNT, size=size, buckets=buckets))
    heard = 0
    for ok, errors in batches:
        window.add("a", Counts(ok=ok, errors=errors), 0.0)
        heard += ok + errors
        total = window.fair_total(0.0)
        assert total.calls == pytest.approx(min(heard, size))
        assert -1e-9 <= total.failures <= total.calls + 1e-9
        assert len(window._buckets) <= buckets + 1


def test_a_single_reporter_counts_in_full() -> None:
    window = SlidingWindow(TIME)
    window.add("a", Counts(ok=10, errors=90), 0.0)

    assert window.fair_total(0.0) == Totals(100, 90, 0)


def test_a_reporter_counts_for_no_more_than_all_others_together() -> None:
    window = SlidingWindow(TIME)
    window.add("broken", Counts(errors=900), 0.0)
    window.add("b", Counts(ok=60, slow=6), 0.0)
    window.add("c", Counts(ok=38, errors=2), 0.0)

    assert window.fair_total(0.0) == Totals(199, 101, 6)
    assert window.total(0.0) == Totals(1000, 902, 6)


def test_reporters_of_a_count_window_count_within_its_size() -> None:
    window = SlidingWindow(COUNT)
    window.add("old", Counts(ok=10), 0.0)
    window.add("a", Counts(errors=90), 0.0)
    assert window.fair_total(0.0).calls == pytest.approx(19.9)
    window.add("a", Counts(errors=9), 0.0)
    assert window.fair_total(0.0).calls == pytest.approx(1.99)
    window.add("a", Counts(errors=1), 0.0)

    assert window.fair_total(0.0) == Totals(100, 100, 0)


def test_a_reporter_of_half_the_calls_counts_slightly_less() -> None:
    window = SlidingWindow(TIME)
    window.add("a", Counts(errors=50), 0.0)
    window.add("b", Counts(ok=50), 0.0)

    assert window.fair_total(0.0) == Totals(99.5, 49.5, 0)


def test_a_success_of_another_reporter_ends_the_row() -> None:
    window = SlidingWindow(TIME)
    for _ in range(10):
        window.add("broken", Counts(errors=2, trailing=1), 0.0)

    assert window.consecutive == 1


def test_further_reporters_count_together() -> None:
    window = SlidingWindow(TIME)
    for n in range(1_000):
        window.add(f"r{n}", Counts(ok=1), 0.0)

    assert window.total(0.0).calls == 1_000
    assert window.fair_total(0.0).calls == pytest.approx(1.99 * MAX_REPORTERS)
    assert len(window._sums) == MAX_REPORTERS + 1


def test_a_failing_reporter_is_named_among_many_healthy_ones() -> None:
    window = SlidingWindow(TIME)
    for n in range(100):
        window.add(f"r{n}", Counts(ok=1), 0.0)
    window.add("broken", Counts(errors=500), 0.0)

    assert window.reporters_with(0.1) == ["broken"]
    assert window.fair_total(0.0).failures == pytest.approx(99)


def test_reporters_without_calls_in_the_window_are_dropped() -> None:
    window = SlidingWindow(TIME)
    for n in range(MAX_REPORTERS):
        window.add(f"old{n}", Counts(ok=1), 0.0)
    window.add("new", Counts(ok=10), 100.0)
    window.add("newer", Counts(ok=10), 100.0)

    assert set(window._sums) == {"new", "newer"}


def test_failures_in_a_row_are_counted_over_all_reporters() -> None:
    window = SlidingWindow(TIME)
    for n in range(5):
        window.add(f"r{n}", _failed(), float(n))

    assert window.consecutive == 5


def test_a_success_within_a_report_restarts_the_row() -> None:
    window = SlidingWindow(TIME)
    window.add("a", _failed(4), 0.0)
    window.add("a", Counts(ok=1, errors=6, trailing=2), 1.0)

    assert window.consecutive == 2


def test_an_error_after_connecting_ends_the_connect_errors() -> None:
    window = SlidingWindow(TIME)
    window.add("a", Counts(connect_errors=2, trailing=2, trailing_connect=2), 0.0)
    assert window.consecutive_connect == 2
    window.add("a", _failed(), 1.0)

    assert window.consecutive_connect == 0
    assert window.consecutive == 3


def test_calls_without_a_report_do_not_count() -> None:
    window = SlidingWindow(TIME)
    window.add("a", _failed(3), 0.0)
    window.add("a", Counts(expired=50), 0.0)

    assert window.fair_total(0.0) == Totals(3, 3, 0)
    assert window.consecutive == 3
