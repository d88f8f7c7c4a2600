"""Lease time: a clock that runs only while the registry can accept heartbeats.

- The clock runs while the registry can accept heartbeats, provided that ``observe`` is
  called at least every 0.25 s.
- It skips any time in which the event loop was blocked, the process was stopped
  (SIGSTOP), or the machine was asleep.
- It stops during an outage (no leader, no quorum, no commits). Time that it counted
  before the outage was noticed becomes a debt: the clock later stands still for that
  long.
- It skips time in which a voter or a read replica is overloaded (`postponement.py`).

So time in which a lease could not have been renewed never counts against that lease,
whatever the reason was (invariant I4 in docs/internals/architecture.md). Each replica
has its own clock, and only differences between its readings are meaningful. This module
reads no clock: the calling code passes the monotonic time.
"""

from collections.abc import Callable
from math import inf

# A gap between two observations that is longer than this does not count as lease time.
LONGEST_SPAN_S = 0.25

# The most time that the clock can count by mistake. It is the longest time that an
# outage can go unnoticed: a leader that has lost its majority steps down after 0.55 s,
# and the followers notice its silence 0.35 s later.
#
# With longer Raft timeouts, the leader would step down too late for this limit. Such a
# leader therefore appends a test entry to the log. The replicas notice the outage
# because that entry does not commit.
MAX_OWED_S = 1.0


class LeaseClock:
    """Counts the time during which the registry could accept heartbeats.

    Invariant: counted time never goes back, and never outruns monotonic time. The
    result of ``read`` may be ahead of the counted time by at most LONGEST_SPAN_S.
    """

    def __init__(self) -> None:
        self._value_s = 0.0
        self._observed_s: float | None = None
        self._able = False
        # The monotonic time at which the clock last advanced.
        self._counted_s: float | None = None
        # Recently counted time that may still turn out to have been part of an outage.
        self._doubt_s = 0.0
        # Time that was counted by mistake, before an outage was noticed. The clock
        # stands still for this long before it advances again.
        self._debt_s = 0.0
        # When the clock's current uninterrupted run began. None while it is stopped.
        self._steady_from_s: float | None = None
        # When ``postpone`` last skipped time because of an overload. The clocks of
        # other replicas may have counted that time.
        self.postponed_s = -inf
        # How long a renewal takes to get into the log; 0 unless disks are slow.
        self.write_s = 0.0

    @property
    def max_owed_s(self) -> float:
        """The most lease time that may be counted before an outage is noticed."""
        return MAX_OWED_S + self.write_s

    def observe(self, now_s: float, *, able: bool, unnoticed_s: float = 0.0) -> None:
        """Advance the clock by the time since the last call, unless there is an outage.

        ``able`` is true if the registry can accept heartbeats now. ``unnoticed_s`` is
        how long the current outage, or a stall that may become one, has already lasted.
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
            # There is an outage, so do not count the time since the last observation.
            # The outage may have begun even earlier, in time that we have already
            # counted. Store that time in ``_debt_s``, so that the clock later stands
            # still for as long. Take the larger of the old and the new debt, not their
            # sum, because no time is counted while there is a debt.
            ago_s = unnoticed_s - (now_s - self._counted_s)
            self._debt_s = max(self._debt_s, min(self.max_owed_s, ago_s))
        self._able = able
        self._doubt_s = max(0.0, min(unnoticed_s, self.max_owed_s)) if able else 0.0
        self._observed_s = now_s

    def postpone(self, now_s: float, takes: Callable[[float], bool]) -> None:
        """Skip the time since the last observation, if ``takes`` says so.

        ``takes`` gets that time in seconds, and returns True if it must not count as
        lease time. Call this method before ``observe``.
        """
        if self._able and (span_s := self._span_s(now_s)) and takes(span_s):
            self._observed_s = self.postponed_s = now_s

    def read(self, now_s: float) -> float:
        """Return the current lease time.

        The result may be too high by up to LONGEST_SPAN_S, because the most recent time
        may later turn out not to count.
        """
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
        """Return the lease time, minus recent time that may turn out to be an outage.

        Every heartbeat that arrived before the returned time is in the log.
        """
        sure_s = self._value_s - self._debt_s - self.write_s
        return sure_s + self._span_s(now_s) - self._doubt_s if self._able else sure_s

    def _span_s(self, now_s: float) -> float:
        if self._observed_s is None:
            return 0.0
        span_s = max(0.0, now_s - self._observed_s)
        return 0.0 if span_s > LONGEST_SPAN_S else span_s
