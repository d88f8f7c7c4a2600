"""The common parts of all balancing policies: candidates, pools and the base class.

A policy object serves one service, or one subset of a service. When the instances
change, the same object picks from the new pool. Unrelated pools need separate policy
objects, because each change of pool costs O(n log n), and the rotation of one pool
would carry over to the other. An object is used by one thread.

All policies keep these rules (`tests/unit/registry/selection/balancing/contract.py`
tests them):

- A candidate without a positive, finite weight is never picked, unless no candidate has
  such a weight. In that case, all candidates have equal weight.
- A pick takes O(1) or O(log n), except for the first one from a pool.
- After a change of the pool, each candidate (identified by its id) keeps its position
  in the rotation. So no candidate is picked twice in one rotation, and a new candidate
  is not flooded with calls.
- Memory is bounded by the pool.
- The same pools, loads, routing keys and random numbers give the same picks.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate
from typing import ClassVar, Literal

from registry.selection.balancing.ring import Ring

# The number of calls in flight to the candidate with this id.
Load = Callable[[str], int]
# Returns a uniform random number in [0, 1).
Random = Callable[[], float]
# The classification of a call's result; see ``selection.results``.
Meaning = Literal["ok", "failed", "client_error", "rejected", "given_up", "ignored"]


@dataclass(frozen=True, slots=True)
class Candidate:
    """An instance that may be picked."""

    # Unique in its pool: ``host:port``.
    id: str
    # The weight, relative to the other candidates. Slow start has already been applied
    # to it.
    weight: float


class Pool:
    """An immutable set of candidates. Each change creates a new pool.

    Derived data is computed at its first use, and all balancing strategies share it. A
    *place* is an index into ``candidates``. A *rank* is an index among only those
    candidates that can be picked.
    """

    def __init__(self, candidates: Iterable[Candidate]) -> None:
        """Raises ValueError if there are no candidates, or two have the same id."""
        self.candidates = tuple(candidates)
        if not self.candidates:
            raise ValueError("a pool is never empty")
        if len({one.id for one in self.candidates}) != len(self.candidates):
            raise ValueError("the ids of a pool's candidates are not unique")

    @cached_property
    def places(self) -> tuple[int, ...]:
        """For each rank, the candidate's index in ``candidates``."""
        weighty = tuple(
            place
            for place, one in enumerate(self.candidates)
            if 0.0 < one.weight < math.inf
        )
        return weighty or tuple(range(len(self.candidates)))

    @cached_property
    def ids(self) -> tuple[str, ...]:
        """The ids of the candidates that can be picked, indexed by rank."""
        return tuple([self.candidates[place].id for place in self.places])

    @cached_property
    def weights(self) -> tuple[float, ...]:
        """The weights of the candidates that can be picked, by rank. All are > 0."""
        weights = tuple([self.candidates[place].weight for place in self.places])
        if 0.0 < weights[0] < math.inf:
            return weights
        # No candidate has a positive, finite weight, so treat all as equal.
        return (1.0,) * len(weights)

    @cached_property
    def ranks(self) -> dict[str, int]:
        """Maps a candidate's id to its rank, which is its index in ``ids``."""
        return {id: rank for rank, id in enumerate(self.ids)}

    @cached_property
    def sums(self) -> tuple[float, ...]:
        """The cumulative weights: for each rank, the sum up to and including it."""
        return tuple(accumulate(self.weights))

    @cached_property
    def ring(self) -> Ring:
        """The ring for consistent hashing."""
        return Ring(self.ids, self.weights)


class BalancingPolicy(ABC):
    """The base class of balancing strategies. An object is used by one thread."""

    # Whether each pick must have a routing key.
    needs_key: ClassVar[bool] = False

    def __init__(self, random: Random) -> None:
        """``random`` is the only source of randomness."""
        self._random = random

    @abstractmethod
    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        """Return the index in ``pool.candidates`` of the instance for the next call.

        ``load`` must not change during this method.
        """

    def released(self, id: str) -> None:  # noqa: B027  # Most policies need not know.
        """Called when a call to a candidate has ended."""

    def measured(  # noqa: B027  # Most policies need not know.
        self, id: str, took_s: float, now_s: float, meaning: Meaning
    ) -> None:
        """Called with the result of a call."""

    def _any_rank(self, pool: Pool) -> int:
        """Return a random rank to start with, so that replicas start differently."""
        return int(self._random() * len(pool.places))
