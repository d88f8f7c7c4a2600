"""Prefers instances that respond quickly and well. O(log n). Pure.

    cost = peak latency x (1 + calls in flight + recent bad calls) ** 3

The latency is Finagle's peak EWMA: it jumps to a higher value, and fades slowly. The
cube is from Suresh et al., "C3: cutting tail latency in cloud data stores", 2015.

Rejected: two draws, with which two slow instances of five keep a tenth of the calls;
and a fixed penalty for errors, which hides a slow instance if all have some errors.
"""

from bisect import bisect_right
from dataclasses import dataclass, field
from math import exp, inf

from registry.selection.balancing.policy import BalancingPolicy, Load, Pool, Random

DRAWS = 3
# Latencies and bad calls fade by the factor e in this time.
FADE_S = 10.0
# The first draw follows the weights. It wins unless it costs so many times more.
TOLERANCE = 2.0
# It is added to each latency, since shorter differences are noise.
NOISE_S = 0.005
# An instance gets a trial call after this time, and so many calls to the others.
TRIAL_AFTER_S, TRIAL_AFTER_CALLS = 12.0, 30
# A pick without a lease is no known load. So up to this many picks count as calls in
# flight, until the result of a later one. Their own results may never be reported.
MAX_UNREPORTED = 32
# Without results nothing fades, so all is forgotten after so many further picks.
FORGOTTEN_AFTER = 100


@dataclass(slots=True)
class _Record:
    latency_s: float
    bad: float = 0.0
    # The time of these two values, and the number of all calls until then.
    at_s: float = 0.0
    at_call: int = 0
    is_on_trial: bool = False
    # The times of the unreported picks.
    picked_s: list[float] = field(default_factory=list)


class Adaptive(BalancingPolicy):
    """Draws three instances, and compares their costs.

    It has no clock: its time is that of the last result.
    """

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._pool: Pool | None = None
        self._records: dict[str, _Record] = {}
        self._now_s, self._calls, self._unheard = 0.0, 0, 0
        # The latency of the last success. It is assumed for an unknown instance.
        self._usual_s = 0.0

    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        if pool is not self._pool:
            self._pool = pool
            self._records = {k: v for k, v in self._records.items() if k in pool.ranks}
        mean_weight = pool.sums[-1] / len(pool.ids)
        best, least, factor = 0, inf, 1.0
        for rank in self._draw(pool):
            record, calls = self._record(pool.ids[rank]), load(pool.ids[rank])
            if not calls and self._begins_trial(record):
                best = rank
                break
            kept = exp((record.at_s - self._now_s) / FADE_S)
            recent = record.bad if calls else record.bad + len(record.picked_s)
            queue = 1 + calls * mean_weight / pool.weights[rank] + recent * kept
            cost = factor * (record.latency_s * kept + NOISE_S) * queue * queue * queue
            if cost < least:
                best, least = rank, cost
            factor = TOLERANCE
        picked_s = self._record(pool.ids[best]).picked_s
        if len(picked_s) < MAX_UNREPORTED:
            picked_s.append(self._now_s)
        elif self._calls and not load(pool.ids[best]):
            self._unheard += 1
            if self._unheard == FORGOTTEN_AFTER:
                self._records.clear()
        return pool.places[best]

    def measured(
        self, id: str, took_s: float, now_s: float, *, is_good: bool | None
    ) -> None:
        if self._pool is None or id not in self._pool.ranks:
            return
        self._now_s, self._calls = max(self._now_s, now_s), self._calls + 1
        self._unheard = 0
        if is_good:
            self._usual_s = took_s
        record = self._record(id)
        if is_good and record.is_on_trial:
            record.latency_s, record.bad = took_s, 0.0
        kept = exp((record.at_s - self._now_s) / FADE_S)
        if is_good:  # A quick failure must not attract more calls.
            record.latency_s = kept * record.latency_s + (1 - kept) * took_s
        record.latency_s = max(record.latency_s, took_s)
        record.bad = kept * record.bad + (is_good is False)
        record.at_s, record.at_call = self._now_s, self._calls
        record.is_on_trial = False
        del record.picked_s[: bisect_right(record.picked_s, now_s - took_s) or 1]

    def _record(self, id: str) -> _Record:
        if (record := self._records.get(id)) is None:
            record = self._records[id] = _Record(self._usual_s, at_s=self._now_s)
        return record

    def _begins_trial(self, record: _Record) -> bool:
        """A high cost would need minutes to fade. A good trial call replaces it."""
        is_due = (
            self._now_s - record.at_s >= TRIAL_AFTER_S
            and self._calls - record.at_call >= TRIAL_AFTER_CALLS
            and not record.is_on_trial
        )
        record.is_on_trial |= is_due
        return is_due

    def _draw(self, pool: Pool) -> list[int]:
        """Return distinct ranks."""
        count, point = len(pool.ids), self._random() * pool.sums[-1]
        ranks = [min(bisect_right(pool.sums, point), count - 1)]
        while len(ranks) < min(DRAWS, count):
            rank = int(self._random() * (count - len(ranks)))
            for taken in sorted(ranks):
                rank += rank >= taken
            ranks.append(rank)
        return ranks
