"""Detects whether regular backups have stopped, given the latest backup times.

The registry does not know the schedule of a backup job, so it looks for a regular
interval.
"""

from collections.abc import Iterable
from itertools import pairwise

from registry.wire.cluster import LastBackup
from registry.wire.times import time_of

# Backups that are closer together than this count as one backup. For example, several
# machines may each save one.
SAME_BACKUP_MS = 30_000
# We assume that backups run on a schedule if two consecutive intervals between them
# have about the same length. They may differ by this fraction of the longer interval.
EVEN_SHARE = 0.1
# A backup is overdue after this many times the usual gap between backups. That leaves
# time for one missed backup, and lets the next backup take a little longer.
OVERDUE_AFTER_GAPS = 2.5


def last_backup(saved_ms: Iterable[int], now_ms: int) -> LastBackup | None:
    """Return the last backup's age, and whether the next backup is overdue.

    ``saved_ms`` holds the times of the latest backups, oldest first. Returns None if
    there has been no backup.
    """
    if not (times := list(saved_ms)):
        return None
    gaps = [abs(later - earlier) for earlier, later in pairwise(times)]
    is_regular = any(abs(a - b) <= EVEN_SHARE * max(a, b) for a, b in pairwise(gaps))
    age_ms = max(0, now_ms - times[-1])
    # Use the second-longest gap, because the longest gap may come from an earlier
    # failure of the backups. A long gap that recurs, such as a weekend, still counts as
    # part of the schedule.
    is_overdue = is_regular and age_ms > OVERDUE_AFTER_GAPS * sorted(gaps)[-2]
    return LastBackup(time_of(times[-1]), age_ms, is_overdue)
