"""Learns the usual latency and the usual rates of each service's calls.

A service's calls are summed up in *periods*, each of at least a minute and at least 20
successes. So a quiet service has long periods, and no period ends while no call
succeeds. The usual values are the medians of the last 60 periods. The latest two
periods are left out, as an incident may have begun in them.

Long polls can be too rare to show in a percentile. So callers also report their longest
wait. A wait counts as usual once calls have waited that long in three different minutes
within an hour. A single incident, whose calls all end together, is not enough for that.
"""

from array import array
from statistics import median_high
from typing import NamedTuple

from msgspec import Struct, field

from registry.routing.traffic.latencies import (
    Latencies,
    add_latencies,
    percentile_ms,
    short,
)
from registry.state.catalog.commands import CallCounts
from registry.state.catalog.limits import MAX_SETBACKS
from registry.support.bounded_map import BoundedMap

PERIOD_MS, MIN_SUCCESSES = 60_000, 20
# The first period is shorter, so that a new service soon has usual values.
FIRST_PERIOD_MS = 20_000
PERIODS, UNSETTLED = 60, 2
RECURRENCES, WAITS_KEPT_MS = 3, 3_600_000
# The approximate memory of one service's history.
HISTORY_BYTES = 2_500


class Usual(NamedTuple):
    """The usual latency and the usual rates of a service's calls."""

    p95_ms: float
    # The successful calls and the hung calls per minute. Timeouts count as hung.
    passed: float
    hung: float


class _History(Struct, gc=False):
    # The start time and the counts of the current period.
    began_ms: int
    passed: int = 0
    hung: int = 0
    latencies: Latencies = {}
    # A flat array with the three fields of ``Usual`` for each period, oldest period
    # first.
    periods: array[float] = field(default_factory=lambda: array("f"))
    usual: Usual | None = None
    # For each minute in which a long wait was reported: the time of the first such
    # report, and the longest wait in ms.
    waits: list[tuple[int, int]] = []

    def end_period(self, at_ms: int) -> None:
        minutes = (at_ms - self.began_ms) / 60_000
        p95_ms = percentile_ms(self.latencies, 0.95) or 0.0
        self.periods.extend((p95_ms, self.passed / minutes, self.hung / minutes))
        del self.periods[: -3 * PERIODS]
        known = self.periods[: -3 * UNSETTLED] or self.periods[:3]
        p95_ms, passed, hung = (median_high(known[n::3]) for n in range(3))
        self.usual = Usual(short(p95_ms), passed, hung)
        self.began_ms, self.passed, self.hung, self.latencies = at_ms, 0, 0, {}

    def waited(self, at_ms: int, waited_ms: int) -> None:
        if self.waits and at_ms - self.waits[-1][0] < PERIOD_MS:
            at_ms, before_ms = self.waits.pop()
            waited_ms = max(waited_ms, before_ms)
        self.waits = [*self.waits[-PERIODS:], (at_ms, waited_ms)]


class UsualCalls:
    """Learns what is usual for the calls to each service.

    A service gets a history when its first successful call is reported.
    """

    def __init__(self) -> None:
        self.histories = BoundedMap[str, _History](MAX_SETBACKS)

    def add(self, at_ms: int, counts: CallCounts, *, is_down: bool) -> None:
        """Add one batch of a caller's counts.

        During an outage (``is_down``), only the longest wait is recorded, and no period
        ends.
        """
        service, passed = counts.key[0], counts.calls - counts.errors - counts.given_up
        if (history := self.histories.get(service)) is None and not passed:
            return
        history = history or _History(at_ms - counts.span_ms)
        self.histories.put(service, history)
        if counts.longest_ms:
            history.waited(at_ms, counts.longest_ms)
        if is_down:
            return
        history.passed += passed
        history.hung += counts.hung + counts.timeouts
        # The batch's histogram mixes the latencies of successful and failed calls. So
        # use it for the usual latency only if more calls succeeded than failed.
        if passed > counts.errors:
            add_latencies(history.latencies, counts.latencies)
        least_ms = PERIOD_MS if history.periods else FIRST_PERIOD_MS
        if history.passed >= MIN_SUCCESSES and at_ms - history.began_ms >= least_ms:
            history.end_period(at_ms)

    def of(self, service: str) -> Usual | None:
        """Return a service's usual calls; None until its first period has ended."""
        history = self.histories.get(service)
        return history.usual if history else None

    def longest_ms(self, service: str, now_ms: int) -> float | None:
        """Return the longest duration that is still normal for a call; None if unknown.

        The latest successful calls affect the result at once. So during an overload,
        the result grows as the service's queues grow.
        """
        one = self.histories.get(service)
        if one is None or (one.passed < MIN_SUCCESSES and not one.usual):
            return None
        waits = sorted([ms for at, ms in one.waits if now_ms - at < WAITS_KEPT_MS])
        found = [percentile_ms(one.latencies, 0.95) or 0.0, *one.periods[-3:-2]]
        return max([*found, *waits[-RECURRENCES : 1 - RECURRENCES]])
