"""A sliding window over the reported calls of one instance.

A time window covers the last ``size`` milliseconds, a count window the last ``size``
calls. Both kinds keep their counts in a few buckets, plus running sums over all
buckets. The counts are whole numbers, so the sums stay exact when a bucket is
subtracted. The cost does not depend on the number of calls. When a time window
advances, its oldest bucket is dropped as a whole, so the window can be shorter than
``size`` by up to one bucket. A count window drops a share of its oldest bucket, as the
order of the calls in a bucket is not known.

``fair_total`` keeps one broken client from opening a breaker alone: if one client has
reported more than half of the calls, its calls weigh no more than those of all other
clients together.
"""

import math
from dataclasses import dataclass, replace

from registry.selection.results import OK
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import Window, WindowType

# A *reporter* is a client that reports calls. A window counts this many reporters
# separately, and all further ones together as OTHERS. For reporters with failures, the
# limit is twice as high. The reason is that ``fair_total`` can limit the influence of a
# broken caller only if that caller is counted separately.
MAX_REPORTERS = 16
# The name under which all further reporters are counted together.
OTHERS = "others"
# In ``fair_total``, the busiest reporter's calls are scaled down to this fraction of
# all other reporters' calls. With 1.0, a reporter whose calls all fail would reach a
# failure rate of 50 % by itself.
FAIR_SHARE = 0.99
# The decay factor of the moving averages: each new call multiplies the old average by
# this factor.
_KEPT = 0.75
# A success that happened before a streak of failures may be reported late: up to this
# long after the streak began.
LATE_S = 8.0
# Added to a bucket's end time, which floating-point rounding may put slightly too
# early.
_ROUNDING_S = 0.001


@dataclass(slots=True)
class Totals:
    """Counts of calls in a window. They are whole numbers unless they were scaled."""

    calls: float = 0
    failures: float = 0
    slow: float = 0

    def add(self, other: Totals, factor: float) -> None:
        """Add the counts of ``other``, multiplied by ``factor``."""
        self.calls += factor * other.calls
        self.failures += factor * other.failures
        self.slow += factor * other.slow


class _Bucket:
    """Calls that leave the window together."""

    __slots__ = ("by_reporter", "calls", "number")

    def __init__(self, number: int) -> None:
        self.number = number
        self.calls = 0.0
        self.by_reporter: dict[str, Totals] = {}


class SlidingWindow:
    """The recent calls to one instance. ``now_s`` may use any monotonic clock.

    Invariant: ``_sums`` equals the sum of the buckets, and omits reporters that have no
    calls.
    """

    __slots__ = (
        "_buckets",
        "_sums",
        "_window",
        "bad_lately",
        "consecutive",
        "consecutive_connect",
        "failed_lately",
        "first_s",
        "last_s",
        "row_began_s",
        "row_source",
    )

    def __init__(self, window: Window) -> None:
        self._window = window
        # Oldest first. There are rarely more than ``window.buckets``.
        self._buckets: list[_Bucket] = []
        self._sums: dict[str, Totals] = {}
        # Failures since the last success, over all reporters.
        self.consecutive = 0
        # Connection failures since the last call that connected.
        self.consecutive_connect = 0
        # The time at which the current run of consecutive failures began, and the
        # reporter of those failures. The reporter is None if they came from several
        # reporters.
        self.row_began_s = 0.0
        self.row_source: str | None = None
        # Moving averages of the share of failed calls, and of failed or slow calls.
        self.failed_lately = self.bad_lately = 0.0
        # The time of the first report after the window was last empty, and the time of
        # the latest report.
        self.first_s = self.last_s = -math.inf

    def add_success(self, reporter: str, now_s: float) -> None:
        """Count one successful call.

        This is a faster version of ``add``. It exists because nearly every call is a
        success.
        """
        last = self._buckets[-1] if self._buckets else None
        part = last.by_reporter.get(reporter) if last else None
        if not (last and part) or self.consecutive or self._is_over(last, now_s):
            self.add(reporter, OK, now_s)
            return
        last.calls += 1
        part.calls += 1
        self._sums[reporter].calls += 1
        self.failed_lately *= _KEPT
        self.bad_lately *= _KEPT
        self.last_s = now_s

    def add(self, reporter: str, counts: Counts, now_s: float) -> None:
        """Count one reporter's calls."""
        # Replicas buffer successes, and send them only once they learn of a failure. So
        # these old successes (``are_old``) arrive after a streak of failures has begun,
        # although they happened before it. They must not end the streak.
        if counts.are_old and now_s < self.row_began_s + LATE_S:
            self.consecutive += counts.trailing
            self.consecutive_connect += counts.trailing_connect
        else:
            self._count_in_a_row(counts)
        failures = counts.errors + counts.connect_errors
        added = Totals(counts.ok + failures, failures, counts.slow)
        if not added.calls:
            return
        self._expire(now_s)
        self.first_s, self.last_s = self.first_s if self._buckets else now_s, now_s
        if self.consecutive <= failures:
            self.row_began_s, self.row_source = now_s, reporter
        elif failures and reporter != self.row_source:
            self.row_source = None
        weight = 1 - _KEPT**added.calls
        failed, slow = failures / added.calls, counts.slow / added.calls
        self.failed_lately += weight * (failed - self.failed_lately)
        self.bad_lately += weight * (failed + slow - self.bad_lately)
        most = MAX_REPORTERS * (2 if failures else 1)
        if reporter not in self._sums and len(self._sums) >= most:
            reporter = OTHERS
        bucket = self._bucket(now_s)
        bucket.calls += added.calls
        for sums in (bucket.by_reporter, self._sums):
            sums.setdefault(reporter, Totals()).add(added, 1)

    def total(self, now_s: float) -> Totals:
        """Return all calls in the window."""
        total = Totals()
        for part in self._by_reporter(now_s):
            total.add(part, 1)
        return total

    def fair_total(self, now_s: float) -> Totals:
        """Return the totals, with a cap on the weight of the busiest reporter.

        That reporter's calls weigh no more than the calls of all other reporters
        together.
        """
        total, parts = self.total(now_s), self._by_reporter(now_s)
        if len(parts) < 2:
            return total
        largest = max(parts, key=lambda part: part.calls)
        limit = FAIR_SHARE * (total.calls - largest.calls)
        if limit <= 0 or largest.calls <= limit:
            return total
        total.add(largest, limit / largest.calls - 1)
        return total

    def is_row_contradicted(self, now_s: float) -> bool:
        """True if the current streak of failures is probably one reporter's own fault.

        That is the case if this reporter has reported all failures of the streak, but
        fewer than half of the successes.
        """
        if self.row_source is None:
            return False
        self._expire(now_s)
        passed = {name: one.calls - one.failures for name, one in self._sums.items()}
        return 2 * passed.get(self.row_source, 0) < sum(passed.values())

    def reporters_with(self, share: float) -> list[str]:
        """Return the reporters whose share of bad calls is at least ``share``.

        A call is bad if it failed or was slow.
        """
        sums = self._sums.items()
        return [r for r, one in sums if one.failures + one.slow >= share * one.calls]

    def _by_reporter(self, now_s: float) -> list[Totals]:
        self._expire(now_s)
        if self._window.type is WindowType.COUNT:
            return self._within_size()
        return list(self._sums.values())

    @property
    def is_empty(self) -> bool:
        """True if the window holds no calls, and no streak of failures is going on."""
        return not (self._buckets or self.consecutive or self.consecutive_connect)

    def ends_s(self) -> float | None:
        """Return when the window will be empty if no further calls arrive.

        Returns None if the window is already empty, or is a count window, which never
        expires.
        """
        window = self._window
        if not self._buckets or window.type is WindowType.COUNT:
            return None
        first_after = self._buckets[-1].number + window.buckets
        return first_after * window.size / window.buckets / 1_000 + _ROUNDING_S

    def _count_in_a_row(self, counts: Counts) -> None:
        failures = counts.errors + counts.connect_errors
        # A success ends the streak of failures, and a new streak begins with
        # ``trailing``, the failures at the end of this batch. If the batch has more
        # failures than ``trailing``, there was a success between them, even if ``ok``
        # is 0. That success was another client's call.
        if counts.ok or counts.trailing < failures:
            self.consecutive = counts.trailing
        else:
            self.consecutive += failures
        if counts.ok or counts.errors or counts.trailing_connect < failures:
            self.consecutive_connect = counts.trailing_connect
        else:
            self.consecutive_connect += counts.connect_errors

    def _bucket(self, now_s: float) -> _Bucket:
        """Return the bucket for new calls."""
        if not self._buckets or self._is_over(self._buckets[-1], now_s):
            self._buckets.append(_Bucket(self._number(now_s)))
        return self._buckets[-1]

    def _is_over(self, bucket: _Bucket, now_s: float) -> bool:
        if self._window.type is WindowType.TIME:
            return bucket.number < self._number(now_s)
        return bucket.calls * self._window.buckets >= self._window.size

    def _number(self, now_s: float) -> int:
        window = self._window
        return int(now_s * 1_000 * window.buckets / window.size)

    def _expire(self, now_s: float) -> None:
        """Drop the buckets that have left the window entirely."""
        window, expired = self._window, 0
        if window.type is WindowType.TIME:
            first = self._number(now_s) - window.buckets + 1
            while (
                expired < len(self._buckets) and self._buckets[expired].number < first
            ):
                expired += 1
        elif len(self._buckets) > 1:
            left = sum(bucket.calls for bucket in self._buckets)
            while expired < len(self._buckets):
                left -= self._buckets[expired].calls
                if left < window.size:
                    break
                expired += 1
        for bucket in self._buckets[:expired]:
            for reporter, part in bucket.by_reporter.items():
                total = self._sums[reporter]
                total.add(part, -1)
                if not total.calls:
                    del self._sums[reporter]
        del self._buckets[:expired]

    def _within_size(self) -> list[Totals]:
        """Return each reporter's totals for the last ``size`` calls only.

        The buckets may hold more calls than that. The excess is subtracted from the
        oldest bucket, in the same proportion for each reporter.
        """
        excess = sum(bucket.calls for bucket in self._buckets) - self._window.size
        parts = {reporter: replace(total) for reporter, total in self._sums.items()}
        if excess > 0:
            for reporter, oldest in self._buckets[0].by_reporter.items():
                parts[reporter].add(oldest, -excess / self._buckets[0].calls)
        return list(parts.values())
