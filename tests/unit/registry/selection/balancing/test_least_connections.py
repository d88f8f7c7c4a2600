"""Least connections: the fewest calls in flight for the weight."""

from collections import Counter
from random import Random
from typing import ClassVar

from hypothesis import given, settings
from hypothesis import strategies as st

from registry.selection.balancing.least_connections import SLACK, LeastConnections
from tests.support.examples import examples
from tests.unit.registry.selection.balancing.contract import PolicyContract, reachable
from tests.unit.registry.selection.balancing.pools import (
    WEIGHTS,
    Calls,
    Make,
    alike,
    named,
    pool_of,
)


class TestLeastConnections(PolicyContract):
    """The common rules."""

    make: ClassVar[Make] = LeastConnections
    share = 1.0


@settings(max_examples=examples(20))
@given(WEIGHTS, st.integers(0, 9_999))
def test_the_least_loaded_is_picked(weights: list[float], seed: int) -> None:
    calls, random, pool = Calls(LeastConnections, seed), Random(seed), pool_of(weights)
    under_way: list[str] = []
    for _ in range(120):
        before = dict(calls.loads)
        id = calls.pick(pool)
        under_way.append(id)
        load = {one.id: before.get(one.id, 0) / one.weight for one in pool.candidates}
        assert load[id] == min(load.values())
        for _ in range(random.randrange(3)):
            if under_way:
                calls.end(under_way.pop(random.randrange(len(under_way))))


def test_without_load_it_is_round_robin() -> None:
    picked = Calls(LeastConnections).picks(alike("a", "b", "c"), 7)
    assert picked == ["a", "b", "c", "a", "b", "c", "a"]


def test_the_first_pick_is_random() -> None:
    first = {
        Calls(LeastConnections, seed).pick(alike("a", "b", "c")) for seed in range(20)
    }
    assert first == {"a", "b", "c"}


def test_an_ended_call_counts_at_once() -> None:
    calls, pool = Calls(LeastConnections), alike("a", "b", "c")
    for _ in range(9):
        calls.pick(pool)
    calls.end("b")
    assert calls.pick(pool) == "b"


def test_calls_from_other_pools_count() -> None:
    calls, pool = Calls(LeastConnections), alike("a", "b", "c")
    calls.loads += Counter(a=5, b=3)
    assert [calls.pick(pool) for _ in range(4)] == ["c", "c", "c", "b"]


def test_the_load_is_relative_to_the_weight() -> None:
    calls, pool = Calls(LeastConnections), pool_of([3.0, 1.0])
    for _ in range(40):
        calls.pick(pool)
    assert calls.loads == {named(2)[0]: 30, named(2)[1]: 10}


def test_turns_survive_a_change_of_the_pool() -> None:
    calls = Calls(LeastConnections)
    calls.picks(alike("a", "b", "c"), 4)
    assert calls.picks(alike("new", "a", "b", "c"), 4) == ["b", "c", "new", "a"]


def test_a_call_that_ends_while_the_pool_changes_counts() -> None:
    calls = Calls(LeastConnections)
    for _ in range(6):
        calls.pick(alike("a", "b", "c"))
    calls.end("c")
    assert calls.pick(alike("a", "b", "c", "d")) == "d"
    assert calls.pick(alike("a", "b", "c")) == "c"


def test_the_heap_is_bounded() -> None:
    calls, pool = Calls(LeastConnections), pool_of([1.0] * 10)
    busy = named(10)[9]
    calls.loads[busy] = 1_000
    for _ in range(500):
        calls.pick(pool, is_leased=False)
        calls.end(busy)
    # An entry, its load and its turn; beside them the candidates.
    assert reachable(calls.policy) <= SLACK * 10 * 3 + 200


def test_an_ended_call_gives_no_second_turn() -> None:
    calls, pool = Calls(LeastConnections), alike("a", "b", "c")
    assert [calls.pick(pool) for _ in range(3)] == ["a", "b", "c"]
    calls.end("a")
    assert [calls.pick(pool) for _ in range(3)] == ["a", "b", "c"]


def test_candidates_without_weight_may_still_have_calls() -> None:
    calls = Calls(LeastConnections)
    for _ in range(4):
        calls.pick(pool_of([1.0, 1.0]))
    for _ in range(2):
        calls.pick(pool_of([0.0, 1.0]))
        calls.end(named(1)[0])
    assert calls.loads == {named(2)[0]: 0, named(2)[1]: 4}
