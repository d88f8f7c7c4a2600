"""Helpers that make pools and pick from them."""

from collections import Counter
from collections.abc import Callable, Sequence
from random import Random

from hypothesis import strategies as st

from registry.selection.balancing.policy import BalancingPolicy, Candidate, Pool

Make = Callable[[Callable[[], float]], BalancingPolicy]

WEIGHTS = st.lists(
    st.one_of(st.integers(1, 20), st.floats(0.1, 50.0)).map(float),
    min_size=1,
    max_size=12,
)


def named(count: int, first: int = 0) -> list[str]:
    """Return ids of candidates."""
    return [f"10.0.{n // 250}.{n % 250}:8080" for n in range(first, first + count)]


def pool_of(weights: Sequence[float], first: int = 0) -> Pool:
    """Return a pool of candidates with these weights."""
    ids = named(len(weights), first)
    return Pool(map(Candidate, ids, weights, strict=False))


def alike(*ids: str) -> Pool:
    """Return a pool of candidates with the weight 1."""
    return Pool(Candidate(id, 1.0) for id in ids)


def first_begins() -> float:
    """Let a policy start with the first candidate."""
    return 0.0


class Calls:
    """A policy in use, with the calls in flight."""

    def __init__(self, make: Make, seed: int | None = None) -> None:
        random = first_begins if seed is None else Random(seed).random
        self.policy = make(random)
        self.loads: Counter[str] = Counter()
        self.keys = 0

    def pick(self, pool: Pool, *, is_leased: bool = True) -> str:
        """Return the picked id. Each pick has another key."""
        self.keys += 1
        key = f"user-{self.keys}"
        place = self.policy.pick(pool, key=key, load=self.loads.__getitem__)
        id = pool.candidates[place].id
        self.loads[id] += is_leased
        return id

    def picks(self, pool: Pool, count: int) -> list[str]:
        """Return ``count`` picks, which do not count as in flight."""
        return [self.pick(pool, is_leased=False) for _ in range(count)]

    def end(self, id: str) -> None:
        self.loads[id] -= 1
        self.policy.released(id)
