"""Weighted round robin: exact shares, without bursts."""

from math import ceil
from typing import ClassVar

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from registry.selection.balancing.policy import Candidate, Pool
from registry.selection.balancing.weighted import Weighted
from tests.support.examples import examples
from tests.unit.registry.selection.balancing.contract import PolicyContract
from tests.unit.registry.selection.balancing.pools import (
    WEIGHTS,
    Calls,
    Make,
    alike,
    named,
    pool_of,
)


class TestWeighted(PolicyContract):
    """The common rules."""

    make: ClassVar[Make] = Weighted
    share = 1.0


def most_in_a_row_of(picked: list[str], id: str, length: int) -> int:
    """Return the most picks of one candidate among ``length`` picks in a row."""
    hits = [one == id for one in picked]
    count = most = sum(hits[:length])
    for comes, goes in zip(hits[length:], hits, strict=False):
        count += comes - goes
        most = max(most, count)
    return most


@pytest.mark.parametrize("weights", [[5.0, 3.0, 2.0], [1.0, 99.0], [0.1, 1.0, 1.0]])
def test_picks_follow_the_weights(weights: list[float]) -> None:
    picked = Calls(Weighted).picks(pool_of(weights), 10_000)

    shares = [picked.count(id) / 10_000 for id in named(len(weights))]

    for share, weight in zip(shares, weights, strict=True):
        assert share == pytest.approx(weight / sum(weights), rel=0.02)


def test_the_heaviest_is_not_picked_in_a_row() -> None:
    picked = Calls(Weighted).picks(pool_of([10.0] + [1.0] * 10), 40)
    assert [one == named(1)[0] for one in picked] == [True, False] * 20


@settings(max_examples=examples(30))
@given(WEIGHTS, st.integers(1, 40), st.integers(0, 99))
def test_any_picks_in_a_row_follow_the_weights(
    weights: list[float], length: int, seed: int
) -> None:
    picked = Calls(Weighted, seed).picks(pool_of(weights), 250)

    for id, weight in zip(named(len(weights)), weights, strict=True):
        # Shares that are whole by rounding count as whole.
        most = ceil(weight / sum(weights) * length - 1e-6) + 1
        assert most_in_a_row_of(picked, id, length) <= most


@settings(max_examples=examples(30))
@given(WEIGHTS, st.integers(0, 99))
def test_picks_never_differ_from_the_share_by_more_than_one(
    weights: list[float], seed: int
) -> None:
    picked = Calls(Weighted, seed).picks(pool_of(weights), 250)

    for id, weight in zip(named(len(weights)), weights, strict=True):
        count, share = 0, weight / sum(weights)
        for number, one in enumerate(picked, 1):
            count += one == id
            assert abs(count - share * number) < 1.0 + 1e-4


def test_equal_candidates_take_turns() -> None:
    picked = Calls(Weighted).picks(alike(*named(4)), 12)
    assert picked == named(4) * 3


def test_the_first_pick_is_random() -> None:
    first = {Calls(Weighted, seed).pick(alike("a", "b", "c")) for seed in range(20)}
    assert first == {"a", "b", "c"}


def test_a_round_goes_on_when_a_candidate_leaves() -> None:
    calls = Calls(Weighted)
    assert calls.picks(alike("a", "b", "c", "d"), 2) == ["a", "b"]
    assert sorted(calls.picks(alike("a", "c", "d"), 2)) == ["c", "d"]


def test_a_changed_weight_does_not_change_the_turn() -> None:
    calls, picked = Calls(Weighted), []
    for step in range(200):
        picked += calls.picks(pool_of([1.0, 1.0, 0.1 + step * 0.001]), 2)
    third = picked.count(named(3)[2])
    assert third == pytest.approx(400 * 0.2 / 2.2, abs=5)


@settings(max_examples=examples(30))
@given(WEIGHTS, st.floats(0.1, 50.0), st.integers(0, 60), st.integers(1, 40))
def test_a_new_candidate_gets_no_burst(
    weights: list[float], own: float, before: int, length: int
) -> None:
    calls, new = Calls(Weighted), named(len(weights) + 1)[-1]
    calls.picks(pool_of(weights), before)

    picked = calls.picks(pool_of([*weights, own]), 250)

    share = own / (sum(weights) + own)
    assert most_in_a_row_of(picked, new, length) <= ceil(share * length - 1e-6) + 1
    assert picked.count(new) == pytest.approx(share * 250, abs=1.01)


@settings(max_examples=examples(30))
@given(WEIGHTS.filter(lambda some: len(some) > 2), st.integers(0, 60))
def test_the_remaining_candidates_get_their_shares(
    weights: list[float], before: int
) -> None:
    calls = Calls(Weighted)
    calls.picks(pool_of(weights), before)

    kept = weights[: (len(weights) + 1) // 2]
    picked = calls.picks(pool_of(kept), 250)

    for id, weight in zip(named(len(kept)), kept, strict=True):
        assert abs(picked.count(id) - 250 * weight / sum(kept)) <= 2 + len(kept)


def test_restarting_virtual_time_does_not_change_the_picks() -> None:
    calls = Calls(lambda random: Weighted(random, rebase_after=10))

    picked = calls.picks(pool_of([3.0, 2.0, 1.0]), 600)

    counts = [picked.count(id) for id in named(3)]
    assert counts == pytest.approx([300, 200, 100], abs=2)


def test_a_deficit_of_removed_candidates_causes_no_burst() -> None:
    calls = Calls(Weighted)
    served = set(calls.picks(pool_of([1.0] * 40), 20))
    left = [Candidate(id, 1.0) for id in named(40) if id not in served]

    picked = calls.picks(Pool([*left, Candidate("heavy:1", 20.0)]), 200)

    assert most_in_a_row_of(picked, "heavy:1", 5) <= 4


def test_weights_with_an_infinite_sum_take_turns() -> None:
    picked = Calls(Weighted).picks(pool_of([1.5e308, 1.5e308]), 6)
    assert picked == named(2) * 3
