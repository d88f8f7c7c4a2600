"""Power of two choices: the less loaded of two random candidates."""

from collections import Counter
from itertools import permutations
from typing import ClassVar

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from registry.selection.balancing.p2c import PowerOfTwoChoices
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


class TestPowerOfTwoChoices(PolicyContract):
    """The common rules."""

    make: ClassVar[Make] = PowerOfTwoChoices


def drawn(weights: list[float], *numbers: float) -> tuple[str, ...]:
    """Return the two candidates that these random numbers draw, in order."""
    given_out, asked = iter(numbers), []

    def load(id: str) -> int:
        asked.append(id)
        return 0

    policy = PowerOfTwoChoices(lambda: next(given_out))
    policy.pick(pool_of(weights), key="", load=load)
    return tuple(asked)


def test_the_less_loaded_of_two_is_picked() -> None:
    calls, pool = Calls(PowerOfTwoChoices, 1), alike("a", "b")
    calls.loads.update(a=3)
    assert {calls.pick(pool, is_leased=False) for _ in range(50)} == {"b"}


def test_the_most_loaded_is_never_picked() -> None:
    calls, pool = Calls(PowerOfTwoChoices, 1), alike(*named(4))
    calls.loads[named(4)[3]] = 1
    assert set(calls.picks(pool, 400)) == set(named(3))


def test_loads_stay_even() -> None:
    calls, pool = Calls(PowerOfTwoChoices, 1), alike(*named(10))
    for _ in range(1_000):
        calls.pick(pool)
    assert max(calls.loads.values()) <= 103


def test_loads_follow_the_weights() -> None:
    calls, pool = Calls(PowerOfTwoChoices, 1), pool_of([1.0, 2.0, 5.0])
    for _ in range(800):
        calls.pick(pool)
    assert [calls.loads[id] for id in named(3)] == pytest.approx(
        [100, 200, 500], abs=12
    )


def test_without_load_picks_follow_the_weights() -> None:
    picked = Calls(PowerOfTwoChoices, 1).picks(pool_of([1.0, 3.0]), 2_000)
    assert picked.count(named(1)[0]) / 2_000 == pytest.approx(0.25, abs=0.03)


@settings(max_examples=examples(50))
@given(WEIGHTS, st.floats(0.0, 1.0, exclude_max=True), st.floats(0.0, 1.0 - 1e-16))
def test_any_random_numbers_draw_two_different_candidates(
    weights: list[float], one: float, other: float
) -> None:
    both = drawn(weights, one, other)
    assert len(set(both)) == len(both) == (2 if len(weights) > 1 else 0)


def test_very_different_weights_work() -> None:
    policy = PowerOfTwoChoices(lambda: 0.999_999_999)
    pool = pool_of([1e-300, 1e300])
    assert policy.pick(pool, key="", load=lambda id: int(id == named(2)[1])) == 1


def test_all_pairs_are_equally_likely() -> None:
    steps = [(step + 0.5) / 60 for step in range(60)]
    pairs = Counter(drawn([1.0] * 4, one, other) for one in steps for other in steps)
    assert pairs == dict.fromkeys(permutations(named(4), 2), 300)


def test_the_second_is_drawn_by_weight_as_well() -> None:
    steps = [(step + 0.5) / 40 for step in range(40)]
    seconds = Counter(drawn([4.0, 1.0, 3.0], 0.0, other)[1] for other in steps)
    assert seconds == {named(3)[1]: 10, named(3)[2]: 30}


def test_rounding_never_draws_the_same_candidate_twice() -> None:
    first, second = drawn([0.1] * 3, 0.99, 1.0 - 1e-16)
    assert (first, second) == (named(3)[2], named(3)[1])
