"""Smooth weighted round robin: picks by weight, without bursts. O(log n).

Time is virtual, and each pick takes one unit. A candidate with the share u of the total
weight is picked once in each *turn*, a time span of length 1/u: its n-th turn begins at
(n-1)/u, and has the deadline n/u. Among the candidates whose turn has begun, the one
with the earliest deadline is picked.

    waiting --its turn begins (release)--> ready --the earliest deadline--> picked
       ^                                                                      |
       +---------------------------- its next turn ---------------------------+

The EDF schedulers of Envoy and gRPC (A58) use deadlines alone: with one weight of 10
and ten weights of 1, they pick the first candidate ten times in a row. Here a candidate
waits for its turn to begin, so at any time its picks differ from its share by less than
one (Baruah et al., "Proportionate progress: a notion of fairness in resource
allocation", 1996). Any k picks in a row hold at most ceil(u * k) + 1 picks of that
candidate. nginx's smooth weighted round robin is about as even, but takes O(n).

When the pool changes, each candidate keeps its progress within its turn. The surplus or
deficit of the removed candidates is divided among the remaining candidates, as in EEVDF
(Stoica et al., 1996), and a new candidate begins its first turn.
"""

from heapq import heapify, heappop, heappush
from math import floor

from registry.selection.balancing.policy import BalancingPolicy, Load, Pool, Random

# Virtual time starts again at 0 after this many picks, as large floats lose precision.
REBASED = 1 << 20
# The longest interval between two picks of one candidate, counted in picks. The cap
# keeps sums of these intervals finite with any weights.
_LONGEST = 1e12
_ROUNDING = 1e-6


class Weighted(BalancingPolicy):
    """Picks by weight, with the earliest deadline first.

    Each candidate has a number, which is its index in ``_ranks``. Invariant: each
    number is in exactly one of the two heaps, once. ``_waiting`` is ordered by the
    start of the candidate's next turn, and ``_ready`` by that turn's deadline.
    """

    def __init__(self, random: Random, rebase_after: int = REBASED) -> None:
        """Virtual time starts again at 0 after ``rebase_after`` picks."""
        super().__init__(random)
        self._rebase_after = rebase_after
        self._pool: Pool | None = None
        self._slot = 0
        self._ranks: list[int] = []
        self._turns: list[float] = []
        self._releases: list[float] = []
        self._waiting: list[tuple[float, int]] = []
        self._ready: list[tuple[float, int]] = []

    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        if pool is not self._pool or self._slot >= self._rebase_after:
            self._adopt(pool)
        self._slot += 1
        self._begin_turns()
        if not self._ready:
            # No candidate is ready. That can happen if turns were capped at _LONGEST,
            # because the shares then sum to less than 1. Let virtual time jump to the
            # start of the next turn.
            self._slot = floor(self._waiting[0][0] + _ROUNDING) + 1
            self._begin_turns()
        deadline, number = heappop(self._ready)
        self._releases[number] = deadline
        heappush(self._waiting, (deadline, number))
        return pool.places[self._ranks[number]]

    def _begin_turns(self) -> None:
        now = self._slot - _ROUNDING
        while self._waiting and self._waiting[0][0] < now:
            release, number = heappop(self._waiting)
            heappush(self._ready, (release + self._turns[number], number))

    def _adopt(self, pool: Pool) -> None:
        """Switch to another pool, and restart the virtual time at 0."""
        kept = self._progress()
        first = self._any_rank(pool) if self._pool is None else 0
        ranks = [*range(first, len(pool.places)), *range(first)]
        total = pool.sums[-1]
        turns = [min(total / pool.weights[rank], _LONGEST) for rank in ranks]
        ahead = [kept.get(pool.ids[rank], 0.0) for rank in ranks]
        # After a change of pool, the candidates together may be ahead of their fair
        # number of picks, or behind it. Shift the start times of all turns so that this
        # evens out. Otherwise some candidates would always be picked late.
        surplus = sum(ahead)
        releases = [
            one * turn - surplus for one, turn in zip(ahead, turns, strict=True)
        ]
        self._pool, self._slot, self._ranks = pool, 0, ranks
        self._turns, self._releases = turns, releases
        self._ready = []
        self._waiting = [(release, number) for number, release in enumerate(releases)]
        heapify(self._waiting)

    def _progress(self) -> dict[str, float]:
        """Return how far each candidate is ahead of its fair number of picks.

        The values range from -1 (one pick behind) to 1 (one pick ahead).
        """
        if self._pool is None:
            return {}
        ids = self._pool.ids
        return {
            ids[rank]: min(1.0, max(-1.0, (release - self._slot) / turn))
            for rank, release, turn in zip(
                self._ranks, self._releases, self._turns, strict=True
            )
        }
