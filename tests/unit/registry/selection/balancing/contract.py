"""The rules that every balancing policy keeps."""

import gc
from random import Random
from typing import ClassVar

import pytest

from registry.selection.balancing.policy import Candidate, Pool
from tests.unit.registry.selection.balancing.pools import (
    Calls,
    Make,
    alike,
    named,
    pool_of,
)


def drawn(random: Random) -> Pool:
    """Return a random pool of few ids, so that ids come, go and return."""
    ids = random.sample(named(16), random.randint(1, 16))
    weights = (0.0, 0.1, 1.0, 1.0, 3.0)
    return Pool([Candidate(id, random.choice(weights)) for id in ids])


class PolicyContract:
    """Subclassed once per policy."""

    make: ClassVar[Make]
    # Of its even share at least so much each of five alike gets in 1,000 picks.
    share: ClassVar[float] = 0.5

    def calls(self, seed: int = 1) -> Calls:
        return Calls(type(self).make, seed)

    def test_a_single_candidate_is_picked(self) -> None:
        for weight in (1.0, 0.0, -1.0, float("nan")):
            assert self.calls().pick(pool_of([weight])) == named(1)[0]

    def test_candidates_without_weight_are_not_picked(self) -> None:
        weights = [0.0, 1.0, -2.0, 3.0, float("nan"), float("inf")]

        picked = set(self.calls().picks(pool_of(weights), 300))

        assert picked == {named(6)[1], named(6)[3]}

    def test_extreme_weights_work(self) -> None:
        weights = [1e-300, 1.0, 1e300, 1.7e308, 1.7e308]
        assert set(self.calls().picks(pool_of(weights), 50)) <= set(named(5))
        assert set(self.calls().picks(pool_of([1e-300, 2e-300]), 50)) <= set(named(2))

    def test_if_none_has_a_weight_all_are_picked(self) -> None:
        assert set(self.calls().picks(pool_of([0.0, -1.0, 0.0]), 300)) == set(named(3))

    def test_equal_candidates_get_about_equal_shares(self) -> None:
        calls = self.calls()
        picked = calls.picks(alike(*named(5)), 1_000)

        least = min(picked.count(id) for id in named(5))

        assert least >= self.share * 200

    def test_the_same_random_numbers_give_the_same_picks(self) -> None:
        pools = [pool_of([1.0, 2.0, 3.0, 4.0]), pool_of([2.0] * 7, first=2)]

        def play() -> list[str]:
            calls, random = self.calls(seed=5), Random(6)
            seen: list[str] = []
            for step in range(300):
                seen.append(calls.pick(pools[step // 30 % 2]))
                if random.random() < 0.8:
                    calls.end(seen[random.randrange(len(seen))])
            return seen

        assert play() == play()

    @pytest.mark.parametrize("seed", range(5))
    def test_only_present_candidates_with_weight_are_picked(self, seed: int) -> None:
        calls, random, under_way = self.calls(seed), Random(seed), [named(1)[0]]
        for _ in range(50):
            pool = drawn(random)
            weights = {one.id: one.weight for one in pool.candidates}
            for _ in range(random.randint(1, 20)):
                id = calls.pick(pool)
                under_way.append(id)
                assert weights[id] > 0 or not any(weights.values())
                if random.random() < 0.5:
                    calls.end(random.choice(under_way))

    def test_a_new_candidate_is_not_flooded(self) -> None:
        calls = self.calls()
        calls.picks(alike(*named(10)), 1_003)

        picked = calls.picks(alike(*named(11)), 44)

        assert picked.count(named(11)[10]) <= 14

    def test_memory_is_bounded_by_the_pool(self) -> None:
        calls = self.calls()
        for first in range(0, 2_000, 20):
            pool = pool_of([1.0] * 20, first)
            for id in calls.picks(pool, 30):
                calls.end(id)
            calls.end("never-seen:1")

        assert reachable(calls.policy) < 4_000

    def test_released_before_any_pick_is_ignored(self) -> None:
        calls = self.calls()
        calls.end(named(1)[0])
        assert calls.pick(pool_of([1.0])) == named(1)[0]

    @pytest.mark.parametrize("seed", [1, 2])
    def test_the_result_is_a_place_in_the_pool(self, seed: int) -> None:
        pool = Pool([Candidate("none:1", 0.0), Candidate("a:1", 1.0)])
        calls = self.calls(seed)
        assert calls.policy.pick(pool, key="k", load=lambda _: 0) == 1


def reachable(root: object) -> int:
    """Count the objects that an object references, without code and types."""
    seen: set[int] = set()
    stack = [root]
    while stack:
        one = stack.pop()
        if id(one) in seen or isinstance(one, type) or callable(one):
            continue
        seen.add(id(one))
        stack += gc.get_referents(one)
    return len(seen)
