"""Lease time: a clock that runs only while the registry can accept heartbeats.

- It runs while the registry is able to accept them, if it is observed at least every
  0.25 s.
- It skips a span in which the loop was busy, the process was stopped (SIGSTOP), or the
  machine was asleep.
- It stops while the registry is unable (no leader, no quorum, no commits). The time
  that it counted before the problem was noticed becomes a debt.
- It skips a span in which a voter is overloaded (`postponement.py`).

So time in which a lease could not have been renewed never counts against that lease
(I4), whatever the reason was. Each replica has its own clock, and only differences
between its readings are meaningful. This module reads no clock: the caller passes the
monotonic time.
"""

from collections.abc import Callable
from math import inf

# A gap between two observations that is longer than this does not count as lease time.
LONGEST_SPAN_S = 0.25

# The longest time that an outage can go unnoticed. A leader without a majority steps
# down after 0.55 s, and its silence is noticed after 0.35 s. A leader with longer
# timeouts appends an entry at that point, and the outage shows when that entry does not
# commit.
MAX_OWED_S = 1.0


class LeaseClock:
    """Invariant: counted time never goes back, and never outruns monotonic time.

    The time that ``read`` returns may be ahead of it by at most LONGEST_SPAN_S.
    """

    def __init__(self) -> None:
        self._value_s = 0.0
        self._observed_s: float | None = None
        self._able = False
        # Monotonic time up to which time was counted.
        self._counted_s: float | None = None
        # Recently counted time that may still turn out to have been part of an outage.
        self._doubt_s = 0.0
        # Time that was counted by mistake. It is paid off before time counts again.
        self._debt_s = 0.0
        # When the clock's current uninterrupted run began. None while it is stopped.
        self._steady_from_s: float | None = None
        # When ``postpone`` last skipped a span. Other replicas may have counted that
        # span.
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
        """Skip the last span if ``takes`` returns True. Call before ``observe``."""
        if self._able and (span_s := self._span_s(now_s)) and takes(span_s):
            self._observed_s = self.postponed_s = now_s

    def read(self, now_s: float) -> float:
        """Return lease time, at most LONGEST_SPAN_S ahead of what will be counted."""
        if not self._able:
            return self._value_s
        return self._value_s + max(0.0, self._span_s(now_s) - self._debt_s)

    def steady_s(self, now_s: float) -> float:
        """Return how long the clock has run without a break; 0 while stopped."""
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
