"""Whether a call has waited too long. Pure.

A call that still waits is *overdue* after ``overdue_after_s``. The other rules are for
calls that end sooner, and for services whose usual wait is unknown.

Callers also give up out of impatience, or because the whole service is overloaded.
Ejecting instances would make both worse. So a call has *hung* only if it waited far
longer than the caller's successes take. With a tight timeout no call does, so it has
also hung if only other instances still succeed, or if none does any more.
"""

import re
from collections import deque

from registry.selection.results import GIVEN_UP_MS

SUCCESSES = 16
# "Far longer" is one of these: times the median of the successes, or their slowest.
TIMES_MEDIAN, TIMES_SLOWEST = 10, 2
# This suffices if only other instances succeed. In an overload, successes come closer.
TIMES_TIGHT = 1.25
# The shortest wait that counts without successes at other instances.
ALONE_S = 1.0
# No call succeeds any more after so many were given up in a row, over this time.
IN_A_ROW, WITHOUT_SUCCESS_S = 3, 10.0
# A wait of about this time may be a long poll, which some callers always give up.
LONG_POLL_S = 20.0
# No call is overdue sooner. Callers report so often that overdue calls still wait.
MIN_OVERDUE_S, WAITING_EACH_S = 10.0, 5.0

_IDS = re.compile(r"/[^/?\d]*\d[^/?]*|(?<=\?).*")


def without_ids(path: str) -> str:
    """Return the same text for paths that differ only in ids, or in their queries."""
    return _IDS.sub("/0", path)


def overdue_after_s(longest_s: float) -> float:
    """Return when a call is overdue, if the usual calls take up to this time."""
    return MIN_OVERDUE_S + TIMES_SLOWEST * longest_s


class HungCalls:
    """The calls of one caller to one service."""

    __slots__ = ("_given_up", "_given_up_s", "_polls", "_successes")

    def __init__(self) -> None:
        # Their latencies, instances and paths.
        self._successes: deque[tuple[float, str, str]] = deque(maxlen=SUCCESSES)
        # The paths of the latest calls that were taken for long polls.
        self._polls: deque[str] = deque(maxlen=SUCCESSES)
        # The calls that were given up since the last success, and the first one's time.
        self._given_up, self._given_up_s = 0, 0.0

    def passed(self, instance: str, took_s: float, path: str = "") -> None:
        """Note a success."""
        self._successes.append((took_s, instance, path))
        self._given_up = 0

    def is_overdue(self, waited_s: float, limit_s: float, path: str = "") -> bool:
        """Judge a call that still waits. ``limit_s`` comes from the registry.

        This caller sees sooner than the registry that successes have become slow.
        """
        slowest_s = max(self._successes, default=(0.0,))[0]
        is_long = waited_s >= max(limit_s, overdue_after_s(slowest_s))
        return is_long and not self.is_poll(path)

    def is_poll(self, path: str) -> bool:
        """True if this caller gives up long polls on a path, while others work."""
        return without_ids(path) in self._polls and not self._has_worked(path)

    def _has_worked(self, path: str) -> bool:
        return without_ids(path) in (without_ids(p) for *_, p in tuple(self._successes))

    def has_hung(
        self,
        instance: str,
        waited_s: float,
        now_s: float,
        path: str = "",
        *,
        others_respond: bool = False,
    ) -> bool:
        """Note a call that was given up, and judge it.

        ``others_respond``: during its wait, only other instances had successes.
        """
        if not self._given_up:
            self._given_up_s = now_s
        self._given_up += 1
        successes = tuple(self._successes)
        has_others = any(at != instance for _, at, _ in successes)
        if waited_s < (GIVEN_UP_MS / 1_000 if has_others else ALONE_S):
            return False
        usual_s = sorted([took_s for took_s, *_ in successes] or [0.0])
        if not (others_respond or ALONE_S <= waited_s < 0.95 * LONG_POLL_S):
            # An early hang-up or a long poll is likely, unless its path is known.
            if not self._has_worked(path):
                if successes and waited_s >= ALONE_S and not self.is_poll(path):
                    self._polls.append(without_ids(path))
                return False
            if waited_s >= ALONE_S:
                is_known = len(successes) == SUCCESSES
                return is_known and waited_s >= TIMES_SLOWEST * usual_s[-1]
        median_s = usual_s[len(usual_s) // 2]
        if waited_s >= min(TIMES_MEDIAN * median_s, TIMES_SLOWEST * usual_s[-1]):
            return True
        if others_respond and waited_s >= max(ALONE_S, TIMES_TIGHT * usual_s[-1]):
            return True
        is_long = now_s - self._given_up_s >= WITHOUT_SUCCESS_S
        has_stopped = is_long and self._given_up >= IN_A_ROW
        return has_stopped and waited_s >= max(ALONE_S, median_s)
