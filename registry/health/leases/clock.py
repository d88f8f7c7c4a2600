"""Lease time: a clock that runs only while the registry could take a proof of life.

    able, observed at least every 0.25 s          -> it runs
    loop busy, SIGSTOP, machine asleep            -> that span does not count
    unable (no leader, no quorum, no commits)     -> it stops, and owes the time that it
                                                     counted before this was noticed
    a voter is overloaded (`postponement.py`)     -> that span does not count

So a lease never ends early by a span in which it could not have been renewed (I4),
whatever the reason was. Each replica has a clock of its own, and only differences have
a meaning. Pure: the caller gives the monotonic time.
"""

from collections.abc import Callable
from math import inf

# A span between two observations that is longer does not count.
LONGEST_SPAN_S = 0.25

# A leader without a majority steps down after 0.55 s, and is missed after 0.35 s. One
# with longer timeouts appends an entry at that time, which is then seen not to commit.
MAX_OWED_S = 1.0


class LeaseClock:
    """Invariant: the counted time never goes back, nor faster than monotonic time.

    The time that is read may be ahead of it, by LONGEST_SPAN_S at most.
    """

    def __init__(self) -> None:
        self._value_s = 0.0
        self._observed_s: float | None = None
        self._able = False
        # Monotonic time up to which time was counted.
        self._counted_s: float | None = None
        # Time that may still turn out not to count.
        self._doubt_s = 0.0
        # Time that was counted by mistake. It is paid off before time counts again.
        self._debt_s = 0.0
        # Since when the clock has run without a break; None while it stands.
        self._steady_from_s: float | None = None
        # When a span was last postponed. Other replicas may have counted it.
        self.postponed_s = -inf
        # How long a proof of life takes to get into the log; 0 unless disks are slow.
        self.write_s = 0.0

    @property
    def max_owed_s(self) -> float:
        """The longest time that may be counted before a problem is noticed."""
        return MAX_OWED_S + self.write_s

    def observe(self, now_s: float, *, able: bool, unnoticed_s: float = 0.0) -> None:
        """Count the time since the last observation, if it counts.

        ``unnoticed_s``: how long the current problem has already lasted.
        """
        span_s = self._span_s(now_s)
        if not able:
            self._steady_from_s = None
        elif self._steady_from_s is None or self.steady_s(now_s) <= 0.0:
            self._steady_from_s = now_s
        if self._able and able:
            paid_s = min(span_s, self._debt_s)
            self._debt_s -= paid_s
            self._value_s += span_s - paid_s
            self._counted_s = now_s
        elif not able and self._counted_s is not None:
            # This span does not count, but the time before it may have been counted.
            # Debts are not added up, since nothing is counted while there is one.
            ago_s = unnoticed_s - (now_s - self._counted_s)
            self._debt_s = max(self._debt_s, min(self.max_owed_s, ago_s))
        self._able = able
        self._doubt_s = max(0.0, min(unnoticed_s, self.max_owed_s)) if able else 0.0
        self._observed_s = now_s

    def postpone(self, now_s: float, takes: Callable[[float], bool]) -> None:
        """Before ``observe``: leave out the last span, if ``takes`` accepts it."""
        if self._able and (span_s := self._span_s(now_s)) and takes(span_s):
            self._observed_s = self.postponed_s = now_s

    def read(self, now_s: float) -> float:
        """Return lease time, at most LONGEST_SPAN_S ahead of what will be counted."""
        if not self._able:
            return self._value_s
        return self._value_s + max(0.0, self._span_s(now_s) - self._debt_s)

    def steady_s(self, now_s: float) -> float:
        """Return how long the clock has run without a break; 0 while it stands."""
        begin_s, seen_s = self._steady_from_s, self._observed_s
        if begin_s is None or seen_s is None or now_s - seen_s > LONGEST_SPAN_S:
            return 0.0
        return max(0.0, now_s - begin_s)

    def sure(self, now_s: float) -> float:
        """Return lease time without any span that may still turn out not to count.

        Every proof of life that arrived before that time is in the log.
        """
        sure_s = self._value_s - self._debt_s - self.write_s
        return sure_s + self._span_s(now_s) - self._doubt_s if self._able else sure_s

    def _span_s(self, now_s: float) -> float:
        if self._observed_s is None:
            return 0.0
        span_s = max(0.0, now_s - self._observed_s)
        return 0.0 if span_s > LONGEST_SPAN_S else span_s
