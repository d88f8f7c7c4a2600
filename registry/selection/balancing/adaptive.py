"""Prefers instances that respond quickly and without errors. A pick is O(log n).

    cost = peak latency x (1 + calls in flight + recent bad calls) ** 3

The latency is Finagle's peak EWMA: it jumps to a higher value, and decays slowly. The
cube is from Suresh et al., "C3: cutting tail latency in cloud data stores", 2015.

Each pick draws three instances. The first is drawn by weight, and gets the call unless
one of the other two (its *rivals*) is much cheaper. Two kinds of instances look cheap
without being better. ``_rivals`` lets them compete only if the first instance is
clearly hanging, slow or failing. The two kinds are:

- An instance that refuses calls at once has a low latency, and no calls in flight. A
  404 may be a normal response, so only a comparison with the other instances shows
  whether an instance returns too many 404s.
- An instance with a low weight has had few calls. So it is idle, and has seen neither
  latency peaks nor errors.

We rejected drawing only two instances, because two slow instances out of five would
still get a tenth of the calls. We also rejected a fixed penalty for errors, which hides
a slow instance if all instances have some errors.
"""

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import exp, inf

from registry.selection.balancing.policy import (
    BalancingPolicy,
    Load,
    Meaning,
    Pool,
    Random,
)

DRAWS = 3
# The time constant with which latencies and bad calls decay.
FADE_S = 10.0
# The instance that was drawn first gets the call, unless its cost exceeds another drawn
# instance's cost by more than this factor.
TOLERANCE = 2.0
# Added to each latency, so that differences smaller than this are ignored as noise.
NOISE_S = 0.005
# The instance that was drawn first gets a trial call, whatever its cost, if none of its
# calls has been reported for a while. That means that TRIAL_AFTER_S seconds have
# passed, and that other instances have had TRIAL_AFTER_CALLS calls. These trial calls
# are unrelated to those of circuit breakers.
TRIAL_AFTER_S, TRIAL_AFTER_CALLS = 12.0, 30
# The registry does not count the call of an untracked pick as running, and the call's
# result may never be reported. So this strategy remembers up to this many such picks
# per instance by itself. It treats them as calls in flight until the result of a later
# pick arrives.
MAX_UNREPORTED = 32
# An instance's cost decays only when results arrive. If callers stop reporting, the old
# costs would stay. So all records are reset after this many picks without any result. A
# pick counts toward this limit only if its instance already has MAX_UNREPORTED picks
# without a result.
FORGOTTEN_AFTER = 100
# The success rate is a moving average over about this many calls.
RATE_CALLS = 16
# The rate of bad calls is a moving average over about this many calls. With a shorter
# average, a few chance failures would make an instance look bad, and the calls would no
# longer be divided by weight.
BAD_RATE_CALLS = 32
# If two instances' rates of successes or of bad calls differ by less than this, the
# difference is ignored as noise.
RATE_NOISE = 0.2
# The mean latency is taken over this many calls. With only 8 calls, a single very slow
# call would make an instance look bad, and the calls would no longer be divided by
# weight.
MEAN_CALLS = 16
# An instance is *silent* if results keep arriving for other instances, but not for this
# one. Such an instance may be hanging. It counts as silent once it should have had more
# than this many results, judging by its weight.
SILENT_AFTER = 8
# An instance with a success rate below this is considered to refuse nearly all calls.
MIN_RATE = 0.1


@dataclass(slots=True)
class _Record:
    latency_s: float
    bad: float = 0.0
    # When ``latency_s`` and ``bad`` were last updated, and the total number of calls at
    # that time.
    at_s: float = 0.0
    at_call: int = 0
    is_on_trial: bool = False
    # The share of calls that were "ok", and the number of calls that this share is
    # based on. Both start with one assumed success, so that a single 404 at the start
    # does not make the instance seem to refuse all calls.
    success_rate: float = 1.0
    rated: int = 1
    bad_rate: float = 0.0
    # The latencies of the last calls.
    last_s: tuple[float, ...] = (0.0,)
    # The times of the picks whose results have not been reported.
    picked_s: list[float] = field(default_factory=list)

    def is_worse_than(self, other: _Record) -> bool:
        """True if this instance fails more than ``other``, or is far slower.

        The mean latency of this instance is compared with the peak latency of
        ``other``.
        """
        # Refusals are fast, so ``other`` may look faster only because it refuses more
        # calls. Discount that advantage.
        discount = 1 - max(0.0, self.success_rate - other.success_rate)
        mean_s = sum(self.last_s) / len(self.last_s)
        return (
            discount * mean_s > TOLERANCE * (other.latency_s + NOISE_S)
            or self.bad_rate > other.bad_rate + RATE_NOISE
        )


class Adaptive(BalancingPolicy):
    """Draws three instances, and compares their costs.

    It reads no clock, and uses the time of the last reported result as the current
    time.
    """

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._pool: Pool | None = None
        self._records: dict[str, _Record] = {}
        self._now_s, self._calls, self._picks_without_result = 0.0, 0, 0
        # The latency of the last success. It is assumed for an unknown instance.
        self._usual_s = 0.0

    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        if pool is not self._pool:
            self._pool = pool
            self._records = {k: v for k, v in self._records.items() if k in pool.ranks}
        mean_weight = pool.sums[-1] / len(pool.ids)
        best, least, factor = 0, inf, 1.0
        for rank in self._rivals(pool, load):
            record, calls = self._record(pool.ids[rank]), load(pool.ids[rank])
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
            self._picks_without_result += 1
            if self._picks_without_result == FORGOTTEN_AFTER:
                self._records.clear()
        return pool.places[best]

    def measured(self, id: str, took_s: float, now_s: float, meaning: Meaning) -> None:
        if self._pool is None or id not in self._pool.ranks:
            return
        self._now_s, self._calls = max(self._now_s, now_s), self._calls + 1
        self._picks_without_result = 0
        is_good = meaning in ("ok", "client_error")
        is_bad = meaning in ("failed", "rejected")
        if is_good:
            self._usual_s = took_s
        record = self._record(id)
        if is_good and record.is_on_trial:
            record.latency_s, record.bad = took_s, 0.0
        kept = exp((record.at_s - self._now_s) / FADE_S)
        # Only a good call may lower the latency, because a quick failure must not
        # attract more calls.
        if is_good:
            record.latency_s = kept * record.latency_s + (1 - kept) * took_s
        record.latency_s = max(record.latency_s, took_s)
        record.bad = kept * record.bad + is_bad
        record.rated = min(record.rated + 1, RATE_CALLS)
        record.success_rate += ((meaning == "ok") - record.success_rate) / record.rated
        record.bad_rate += (is_bad - record.bad_rate) / BAD_RATE_CALLS
        record.last_s = (took_s, *record.last_s[: MEAN_CALLS - 1])
        record.at_s, record.at_call = self._now_s, self._calls
        record.is_on_trial = False
        del record.picked_s[: bisect_right(record.picked_s, now_s - took_s) or 1]

    def _record(self, id: str) -> _Record:
        if (record := self._records.get(id)) is None:
            record = _Record(self._usual_s, at_s=self._now_s, at_call=self._calls)
            self._records[id] = record
        return record

    def _rivals(self, pool: Pool, load: Load) -> Iterator[int]:
        """Draw instances, and yield the ranks of those that compete for the call.

        The instance that was drawn first is always yielded first. Each of the others is
        yielded only if it may take the call away from that instance.
        """
        ranks = self._draw(pool)
        yield ranks[0]
        first, *others = [self._record(pool.ids[rank]) for rank in ranks]
        calls = load(pool.ids[ranks[0]])
        if not calls and self._begins_trial(first):
            return
        least_rate = max([one.success_rate for one in (first, *others)]) - RATE_NOISE
        is_silent = self._is_silent(pool, ranks[0])
        for rank, record in zip(ranks[1:], others, strict=True):
            id, size = pool.ids[rank], pool.weights[rank] / pool.weights[ranks[0]]
            if is_silent or first.is_worse_than(record):
                # The instance that was drawn first looks bad, but it may only be busy.
                # So the other instance may take the call only if that instance is not
                # itself refusing nearly all calls.
                is_rival = record.success_rate >= min(least_rate, MIN_RATE)
            else:
                is_rival = record.success_rate >= least_rate and (
                    size >= 1
                    # The other instance has a lower weight (``size`` < 1). It competes
                    # if the first instance is clearly busier, even after allowing for
                    # the difference in weight.
                    or (calls + first.bad) * size > load(id) + record.bad + 1
                    # It also competes at random, and the closer the two weights are,
                    # the more often it does. That way, nearly equal weights behave like
                    # equal weights.
                    or self._random() < size**3
                )
            if is_rival:
                yield rank

    def _is_silent(self, pool: Pool, rank: int) -> bool:
        """True if this instance was picked, but results arrive only for the others.

        Such an instance may be hanging; see SILENT_AFTER.
        """
        record = self._record(pool.ids[rank])
        missed = (self._calls - record.at_call) * pool.weights[rank] / pool.sums[-1]
        return missed > SILENT_AFTER and bool(record.picked_s)

    def _begins_trial(self, record: _Record) -> bool:
        """Begin a trial call if the instance is due for one, and return True if so.

        Without a trial call, an instance's high cost would need minutes to decay. A
        successful trial call resets the cost at once.
        """
        is_due = (
            self._now_s - record.at_s >= TRIAL_AFTER_S
            and self._calls - record.at_call >= TRIAL_AFTER_CALLS
            and not record.is_on_trial
        )
        record.is_on_trial |= is_due
        return is_due

    def _draw(self, pool: Pool) -> list[int]:
        """Draw the ranks of up to DRAWS distinct instances.

        The first instance is drawn by weight.
        """
        count, point = len(pool.ids), self._random() * pool.sums[-1]
        ranks = [min(bisect_right(pool.sums, point), count - 1)]
        while len(ranks) < min(DRAWS, count):
            rank = int(self._random() * (count - len(ranks)))
            for taken in sorted(ranks):
                rank += rank >= taken
            ranks.append(rank)
        return ranks
