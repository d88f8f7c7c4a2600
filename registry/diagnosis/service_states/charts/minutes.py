"""Stores a version's calls per minute for the last hour, in under 2 KiB. No I/O.

Only the newest minute has a histogram of latencies; the others keep one percentile. All
timestamps come from the log, so replicas that apply the same counts store the same
values.
"""

from array import array
from typing import NamedTuple

import msgspec

from registry.routing.traffic.latencies import BUCKETS, percentile_ms, short
from registry.state.catalog.commands import VersionCounts

MINUTE_MS, MINUTES = 60_000, 60
# The ring buffer has spare slots, as another replica's clock may already be in the next
# minute.
_SLOTS = MINUTES + 2
# All values are stored in one flat array. It has four sections with one slot per
# minute, followed by the latency histogram of the newest minute. These constants are
# the offsets at which the sections begin. In the section _P95, 0 means that the latency
# is unknown.
_CALLS, _ERRORS, _GIVEN_UP, _P95, _HISTOGRAM = range(0, 5 * _SLOTS, _SLOTS)
_NO_LATENCIES = array("f", [0] * len(BUCKETS))
_EMPTY = array("f", [0] * _HISTOGRAM) + _NO_LATENCIES
_BUCKET_0 = _HISTOGRAM - BUCKETS.start


class Minute(NamedTuple):
    """The calls of one minute."""

    calls: float
    error_ratio: float
    p95_ms: float | None
    given_up_ratio: float = 0.0


class Minutes(msgspec.Struct, gc=False):
    """A ring buffer of minutes, numbered from the epoch.

    ``newest`` is the latest minute with calls.
    """

    newest: int = 0
    _values: array[float] = msgspec.field(default_factory=_EMPTY.__copy__)

    def add(
        self, counts: VersionCounts, begin_ms: int, end_ms: int, known_ms: int
    ) -> None:
        """Add calls, spread evenly over the minutes from ``begin_ms`` to ``end_ms``.

        The calls that would fall before ``known_ms`` are left out.
        """
        values, last = self._values, (end_ms - 1) // MINUTE_MS
        if last > self.newest:
            self._advance(last)
        from_ms = max(begin_ms, known_ms, (self.newest - _SLOTS + 1) * MINUTE_MS)
        for minute in range(from_ms // MINUTE_MS, last + 1):
            slot, start_ms = minute % _SLOTS, minute * MINUTE_MS
            inside_ms = min(end_ms, start_ms + MINUTE_MS) - max(from_ms, start_ms)
            share = max(0, inside_ms) / (end_ms - begin_ms)
            values[_CALLS + slot] += share * (counts.calls + counts.given_up)
            values[_GIVEN_UP + slot] += share * counts.given_up
            values[_ERRORS + slot] += share * counts.errors
            if minute == self.newest:
                for bucket, calls in counts.latencies.items():
                    if bucket in BUCKETS:
                        values[_BUCKET_0 + bucket] += share * calls
            elif not values[_P95 + slot]:
                values[_P95 + slot] = percentile_ms(counts.latencies, 0.95) or 0

    def _advance(self, newest: int) -> None:
        values = self._values
        if self.newest:
            values[_P95 + self.newest % _SLOTS] = self._newest_p95_ms()
            values[_HISTOGRAM:] = _NO_LATENCIES
            for minute in range(max(self.newest, newest - _SLOTS) + 1, newest + 1):
                for column in (_CALLS, _ERRORS, _GIVEN_UP, _P95):
                    values[column + minute % _SLOTS] = 0
        self.newest = newest

    def _newest_p95_ms(self) -> float:
        each = zip(BUCKETS, self._values[_HISTOGRAM:], strict=True)
        return percentile_ms({bucket: n for bucket, n in each if n}, 0.95) or 0

    def counts_from(self, minute: int) -> list[array[float]]:
        """Return the counts per minute, from ``minute`` up to the newest minute.

        The result has three arrays: the calls, the errors, and the calls that the
        caller gave up on. This is much faster than calling ``of`` for each minute.
        """
        slot, count = minute % _SLOTS, max(0, self.newest - minute + 1)
        rings = (self._values[at : at + _SLOTS] for at in (_CALLS, _ERRORS, _GIVEN_UP))
        return [(ring[slot:] + ring[:slot])[:count] for ring in rings]

    def of(self, minute: int) -> Minute | None:
        """Return the calls of a minute; None if it has none."""
        values, slot = self._values, minute % _SLOTS
        calls = values[_CALLS + slot]
        if not calls or not 0 <= self.newest - minute < _SLOTS:
            return None
        p95_ms = self._newest_p95_ms() if minute == self.newest else values[_P95 + slot]
        errors, given_up = (values[at + slot] / calls for at in (_ERRORS, _GIVEN_UP))
        return Minute(calls, short(errors), short(p95_ms) or None, short(given_up))
