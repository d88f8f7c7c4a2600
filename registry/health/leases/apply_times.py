"""Records when this replica applied each log index, in lease time.

Lease time is the clock in `clock.py`. A lease stores the log position of its last
renewal, and this one small table maps that position to a time. So a renewal needs no
timestamp, and every replica has the times that it needs if it becomes the leader.

    level 0  buckets of 20 ms, the newest     each bucket: its last index and time
    level 1  buckets of 80 ms, older ones
    level 2  buckets of 320 ms, ...           LENGTH buckets a level: bounded memory

Looking up an index returns the last time in its bucket. That time is never too early.
It is too late by at most the width of the bucket, which is 20 ms for the last five
minutes and grows with age. An index that is older than the table gets the table's first
time. So after a restart, all restored entries count as applied at the moment of the
restore. This module does no I/O and reads no clock.
"""

from array import array
from bisect import bisect_left

WIDTH_S = 0.02
FACTOR = 4
LEVELS = 8
# Buckets per level. Level 0 alone covers five minutes, and all levels together cover
# three months.
LENGTH = 16_384
# As a fast path, the method ``at`` first searches this many of the newest buckets of
# level 0.
RECENT = 8


class ApplyTimes:
    """Maps each log index to the time at which this replica applied it.

    Invariant: indexes rise within a level, and each level's indexes are higher than
    those of the next coarser level.
    """

    __slots__ = ("_length", "_levels")

    def __init__(self, *, length: int = LENGTH) -> None:
        self._length = length
        self._levels = [(array("q"), array("d")) for _ in range(LEVELS)]

    def restart(self, index: int, at_s: float) -> None:
        """Clear the table, and record ``at_s`` for all indexes up to ``index``."""
        for indexes, times in self._levels:
            del indexes[:], times[:]
        self._append(0, index, at_s)

    def note(self, index: int, at_s: float) -> None:
        """Note that ``index`` was applied at ``at_s``."""
        self._append(0, index, at_s)

    def at(self, index: int) -> float:
        """Return when an index was applied, or a slightly later time.

        For an index that is not applied yet, the result is the time of the last applied
        index. If the table is empty, the result is 0.0.
        """
        indexes, times = self._levels[0]
        recent = len(indexes) - RECENT
        if recent >= 0 and index > indexes[recent]:
            # The usual case: the index was applied a moment ago.
            place = bisect_left(indexes, index, recent)
            return times[place] if place < len(times) else times[-1]
        newest = 0.0
        for indexes, times in reversed(self._levels):
            if not indexes:
                continue
            if index <= indexes[-1]:
                return times[bisect_left(indexes, index)]
            newest = times[-1]
        return newest

    def last_before(self, at_s: float) -> int:
        """Return the newest index that was surely applied by ``at_s``; 0 if unknown."""
        found = 0
        for indexes, times in reversed(self._levels):
            place = bisect_left(times, at_s)
            if place:
                found = indexes[place - 1]
            if place < len(times):
                break
        return found

    def _append(self, level: int, index: int, at_s: float) -> None:
        indexes, times = self._levels[level]
        width_s = WIDTH_S * FACTOR**level
        # Lease time may go back slightly (see LeaseClock.read). An earlier time is then
        # merged into the newest bucket.
        if times and at_s // width_s <= times[-1] // width_s:
            indexes[-1] = index
            times[-1] = max(times[-1], at_s)
            return
        indexes.append(index)
        times.append(at_s)
        if len(indexes) > 2 * self._length:
            self._move_older(level)

    def _move_older(self, level: int) -> None:
        """Move the older half of a level's buckets to the next coarser level.

        The coarsest level drops its older half instead. Dropped indexes then get the
        time of the oldest remaining bucket. That time is too late, which is safe: a
        lease can only last longer.
        """
        indexes, times = self._levels[level]
        if level + 1 < LEVELS:
            for index, at_s in zip(
                indexes[: self._length], times[: self._length], strict=True
            ):
                self._append(level + 1, index, at_s)
        del indexes[: self._length], times[: self._length]
