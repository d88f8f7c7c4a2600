"""Each index has the lease time at which it was applied, or a slightly later one."""

from hypothesis import given
from hypothesis import strategies as st

from registry.health.leases.apply_times import FACTOR, LEVELS, WIDTH_S, ApplyTimes

LENGTH = 8
STEPS = st.lists(st.tuples(st.integers(1, 3), st.floats(0.0, 0.5)), max_size=300)
REACH_S = WIDTH_S * FACTOR ** (LEVELS - 1) * LENGTH


def _noted(
    steps: list[tuple[int, float]],
) -> tuple[ApplyTimes, list[tuple[int, float]]]:
    apply_times, index, at_s, true = ApplyTimes(length=LENGTH), 0, 0.0, []
    for more, passed_s in steps:
        index, at_s = index + more, at_s + passed_s
        apply_times.note(index, at_s)
        true.append((index, at_s))
    return apply_times, true


@given(STEPS)
def test_time_is_never_too_early(steps: list[tuple[int, float]]) -> None:
    apply_times, true = _noted(steps)
    assert all(apply_times.at(index) >= at_s for index, at_s in true)


@given(STEPS)
def test_time_is_late_by_at_most_the_width_of_a_bucket(
    steps: list[tuple[int, float]],
) -> None:
    apply_times, true = _noted(steps)
    for age, (index, at_s) in enumerate(reversed(true)):
        # A level holds at least LENGTH buckets once it has given any away.
        level = min(LEVELS - 1, age // LENGTH)
        assert apply_times.at(index) <= at_s + WIDTH_S * FACTOR**level + 1e-9


@given(STEPS)
def test_times_rise_with_the_index(steps: list[tuple[int, float]]) -> None:
    apply_times, true = _noted(steps)
    last = true[-1][0] if true else 0
    found = [apply_times.at(index) for index in range(last + 3)]
    assert found == sorted(found)


@given(STEPS, st.floats(0.0, 100.0))
def test_last_before_returns_an_index_applied_by_then(
    steps: list[tuple[int, float]], at_s: float
) -> None:
    apply_times, true = _noted(steps)
    index = apply_times.last_before(at_s)
    assert index == 0 or dict(true)[index] <= at_s


def test_after_a_restart_all_old_indexes_have_its_time() -> None:
    apply_times = ApplyTimes(length=LENGTH)
    for index in range(1, 100):
        apply_times.note(index, index * 1.0)
    apply_times.restart(500, 200.0)
    apply_times.note(501, 205.0)
    assert apply_times.at(1) == apply_times.at(500) == 200.0
    assert apply_times.at(501) == apply_times.at(9_999) == 205.0
    assert apply_times.last_before(199.0) == 0
    assert apply_times.last_before(201.0) == 500


def test_empty_table_returns_zeros() -> None:
    assert ApplyTimes().at(7) == 0.0
    assert ApplyTimes().last_before(7.0) == 0


def test_dropped_indexes_have_the_time_of_the_oldest_that_is_left() -> None:
    apply_times = ApplyTimes(length=1)
    for index in range(1, 20_000):
        apply_times.note(index, index * 1_000.0)
    assert 1_000.0 < apply_times.at(1) <= 20_000 * 1_000.0
