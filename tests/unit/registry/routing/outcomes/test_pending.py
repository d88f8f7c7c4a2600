"""Pending outcomes: a window for each instance, and bounded."""

import math
import random

import pytest

from registry.routing.outcomes.counting import CONNECT_ERROR, ERROR, OK
from registry.routing.outcomes.pending import (
    MAX_REPORTERS,
    OTHERS,
    PendingOutcomes,
    PendingWindow,
)
from registry.state.catalog.commands import Counts, Heard
from registry.state.catalog.policies.policy import Window, WindowType
from tests.unit.registry.routing.outcomes.outcomes_world import ANN, BOB, KEY, key_of

TIME = Window(size=10_000, buckets=10)
CALLS = Window(type=WindowType.COUNT, size=100, buckets=10)


def _sum(pending: PendingWindow) -> Counts:
    (item,) = pending.items(KEY, 0)
    return item.counts


def test_calls_outside_a_time_window_are_dropped() -> None:
    pending = PendingWindow(0, TIME)
    for at_s in range(20):
        pending.add(ANN, OK, float(at_s))
    pending.add(ANN, ERROR, 19.5)
    pending.expire(19.5)

    assert _sum(pending) == Counts(ok=10, errors=1, trailing=1)
    pending.expire(40.0)
    assert pending.items(KEY, 0) == ()


def test_a_count_window_keeps_old_calls() -> None:
    pending = PendingWindow(0, CALLS)
    for at_s in range(1_000):
        pending.add(ANN, OK, at_s * 60.0)
    pending.add(ANN, ERROR, 99_999.0)

    told = _sum(pending)
    assert 100 <= told.ok + told.errors <= 120
    assert told.errors == 1
    assert pending.tallies <= 12


def test_each_reporter_has_its_own_counts() -> None:
    pending = PendingWindow(7, TIME)
    pending.add(ANN, OK, 1.0)
    pending.add(BOB, ERROR, 1.0)
    pending.add(ANN, OK, 5.0)

    assert pending.items(KEY, 0) == (
        Heard(KEY, 7, ANN, Counts(ok=2)),
        Heard(KEY, 7, BOB, Counts(errors=1)),
    )


def test_a_success_of_any_reporter_ends_the_row_of_failures() -> None:
    pending = PendingWindow(7, TIME)
    pending.add(BOB, ERROR, 1.0)
    pending.add(ANN, OK, 1.1)
    pending.add(BOB, ERROR, 1.2)

    ann, bob = pending.items(KEY, 0)
    assert (ann.reporter, ann.counts) == (ANN, Counts(ok=1))
    assert (bob.reporter, bob.counts) == (BOB, Counts(errors=2, trailing=1))


def test_reporters_beyond_the_bound_are_counted_together() -> None:
    pending = PendingWindow(0, TIME)
    for number in range(100):
        pending.add(f"10.1.0.{number}", OK, 1.0)

    items = {item.reporter: item.counts.ok for item in pending.items(KEY, 0)}
    assert len(items) == MAX_REPORTERS + 1
    assert items[OTHERS] == 100 - MAX_REPORTERS
    assert pending.tallies == MAX_REPORTERS + 1


def test_a_failing_reporter_is_named_among_many_healthy_ones() -> None:
    pending = PendingWindow(0, TIME)
    for number in range(100):
        pending.add(f"10.1.0.{number}", OK, 1.0)
    pending.add(ANN, ERROR, 1.0)

    assert [i.reporter for i in pending.items(KEY, 0) if i.counts.errors] == [ANN]


def test_a_reporter_outside_the_window_frees_its_place() -> None:
    pending = PendingWindow(0, TIME)
    for number in range(MAX_REPORTERS):
        pending.add(f"10.1.0.{number}", OK, 1.0)
    pending.add("10.9.9.9", OK, 20.0)

    assert [item.reporter for item in pending.items(KEY, 0)] == ["10.9.9.9"]


@pytest.mark.parametrize("window", [TIME, CALLS])
def test_a_sent_failure_is_remembered_for_a_window(window: Window) -> None:
    pending = PendingWindow(0, window)
    pending.add(ANN, OK, 1.0)
    assert not pending.has_failed(1.0)
    pending.add(ANN, ERROR, 1.0)
    pending.take_out()
    pending.add(ANN, OK, 5.0)
    assert pending.has_failed(10.9)
    for _ in range(100):
        pending.add(ANN, OK, 11.0)
    assert not pending.has_failed(11.0)


@pytest.mark.parametrize("window", [TIME, CALLS])
def test_each_failure_extends_that_time(window: Window) -> None:
    pending = PendingWindow(0, window)
    for at_s in (1.0, 8.0):
        pending.add(ANN, ERROR, at_s)
        for _ in range(60):
            pending.add(ANN, OK, at_s)

    assert pending.has_failed(17.9)


@pytest.mark.parametrize("window", [TIME, CALLS])
def test_returned_buckets_are_merged(window: Window) -> None:
    pending = PendingWindow(0, window)
    pending.add(ANN, OK, 0.0)
    most = 0
    for attempt in range(1, 200):
        taken = pending.take_out()
        pending.add(f"10.1.0.{attempt}", ERROR, attempt * 0.01)
        pending.give_back(taken)
        most = max(most, pending.tallies)

    told = [item.counts for item in pending.items(KEY, 0)]
    assert sum(c.ok for c in told) == 1
    assert sum(c.errors for c in told) == 199
    assert most <= 10 * (MAX_REPORTERS + 1)
    assert len(told) <= 2 * MAX_REPORTERS + 1


def test_beyond_the_bound_the_oldest_instance_is_dropped() -> None:
    pending = PendingOutcomes(max_instances=2)
    window = Window()

    def add(port: int, counts: Counts) -> None:
        pending.add(
            key_of(port), 0, ANN, counts, window=window, is_on_trial=False, now_s=1.0
        )

    add(80, OK)
    add(81, CONNECT_ERROR)
    add(80, OK)
    add(82, OK)

    assert [key_of(port) in pending for port in (80, 81, 82)] == [True, False, True]
    assert (pending.instances, pending.waiting, pending.dropped) == (2, 0, 1)


@pytest.mark.parametrize("seed", range(10))
def test_the_number_of_tallies_is_exact(seed: int) -> None:
    chance, pending, now_s = (
        random.Random(seed),
        PendingOutcomes(max_instances=8),
        1_000.0,
    )
    batch = None
    for _ in range(1_000):
        now_s += chance.random() * 3
        match chance.randrange(8):
            case 0 if batch is None:
                batch = pending.take(now_s)
            case 1 if batch is not None:
                pending.give_back(batch, now_s)
                batch = None
            case 2:
                batch = None
            case 3:
                pending.drop(key_of(chance.randrange(12)))
            case _:
                pending.add(
                    key_of(chance.randrange(12)),
                    chance.choice((0, 0, 0, 0, 256)),
                    f"r{chance.randrange(12)}",
                    chance.choice((OK, OK, OK, ERROR)),
                    window=Window(),
                    is_on_trial=False,
                    now_s=now_s,
                )
        tallies = sum(window.tallies for window in pending._windows.values())
        assert pending._tallies == tallies, f"seed {seed}"
        assert pending._due.keys() <= pending._windows.keys(), f"seed {seed}"
        assert not pending._due or pending.due_s < math.inf, f"seed {seed}"


def test_tallies_are_bounded_over_all_instances() -> None:
    pending = PendingOutcomes(max_tallies=10)
    for port in range(80, 100):
        for reporter in range(4):
            pending.add(
                key_of(port),
                0,
                f"r{reporter}",
                OK,
                window=Window(),
                is_on_trial=False,
                now_s=1.0,
            )

    assert pending.instances == 2
