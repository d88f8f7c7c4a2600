"""Round robin, also while the pool changes."""

from typing import ClassVar

from hypothesis import given, settings
from hypothesis import strategies as st

from registry.selection.balancing.round_robin import RoundRobin
from tests.support.examples import examples
from tests.unit.registry.selection.balancing.contract import PolicyContract
from tests.unit.registry.selection.balancing.pools import (
    Calls,
    Make,
    alike,
    named,
    pool_of,
)


class TestRoundRobin(PolicyContract):
    """The common rules."""

    make: ClassVar[Make] = RoundRobin
    share = 1.0


def test_candidates_take_turns_in_the_order_of_the_pool() -> None:
    calls, pool = Calls(RoundRobin), pool_of([1.0, 9.0, 2.0])
    assert calls.picks(pool, 7) == [*named(3), *named(3), named(1)[0]]


def test_the_first_pick_is_random() -> None:
    first = {Calls(RoundRobin, seed).pick(alike("a", "b", "c")) for seed in range(20)}
    assert first == {"a", "b", "c"}


def test_a_new_candidate_does_not_change_the_next_turn() -> None:
    calls = Calls(RoundRobin)
    calls.picks(alike("b", "c", "d"), 2)

    assert calls.picks(alike("a", "b", "c", "c1", "d"), 3) == ["c1", "d", "a"]


def test_the_turn_goes_on_when_the_last_pick_leaves() -> None:
    calls = Calls(RoundRobin)
    calls.picks(alike("a", "b", "c", "d"), 2)
    assert calls.picks(alike("a", "c", "d"), 2) == ["c", "d"]


def test_the_turn_skips_candidates_that_left() -> None:
    calls = Calls(RoundRobin)
    calls.picks(alike("a", "b", "c", "d"), 3)
    assert calls.picks(alike("a", "b"), 2) == ["a", "b"]


def test_a_pool_of_new_candidates_starts_at_random() -> None:
    calls = Calls(RoundRobin, 3)
    pools = [alike("a", "b", "c"), alike("d", "e", "f")]
    assert {calls.pick(pools[step % 2]) for step in range(60)} == set("abcdef")


@settings(max_examples=examples(40))
@given(st.integers(1, 12), st.integers(0, 99), st.data())
def test_the_others_keep_their_turns_when_one_leaves(
    count: int, before: int, data: st.DataObject
) -> None:
    calls, ids = Calls(RoundRobin), named(count + 1)
    calls.picks(alike(*ids), before)
    ids.pop(data.draw(st.integers(0, count)))

    assert sorted(calls.picks(alike(*ids), count)) == sorted(ids)
