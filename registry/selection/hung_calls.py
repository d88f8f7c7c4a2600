"""Decides whether a call has waited so long that it counts against its instance.

There are two cases. A call that is still waiting becomes *overdue* after
``overdue_after_s``. A call that the caller gives up may count as *hung*. The rules for
hung calls cover callers that give up before a call is overdue, and services whose usual
latency is unknown.

A given-up call is not always the instance's fault: the caller may be impatient, or the
whole service may be overloaded. Ejecting instances would make both cases worse. So a
call normally counts as hung only if it waited far longer than the caller's successful
calls take.

But if the caller has a tight timeout, no call ever waits that long. So a call also
counts as hung in two more situations: if calls to its instance have stopped succeeding
while calls to other instances still succeed, or if no calls succeed any more.
"""

import re
from collections import deque

from registry.selection.results import GIVEN_UP_MS

SUCCESSES = 16
# A given-up call counts as hung if it waited TIMES_MEDIAN times as long as the median
# successful call, or TIMES_SLOWEST times as long as the slowest successful call.
TIMES_MEDIAN, TIMES_SLOWEST = 10, 2
# The factor for callers with a tight timeout. It applies if calls to one instance have
# stopped succeeding, while calls to the others still succeed. A call to that instance
# then counts as hung once it has waited TIMES_TIGHT times as long as the slowest
# successful call. Such a wait cannot come from an overload of the whole service,
# because then the successful calls would also take nearly as long as the timeout.
TIMES_TIGHT = 1.25
# If no recent successful call went to another instance, a call must wait at least this
# long to count as hung.
ALONE_S = 1.0
# The whole service is assumed to have stopped responding if the caller has given up
# IN_A_ROW calls without a success in between, and the first of them was given up at
# least WITHOUT_SUCCESS_S ago.
IN_A_ROW, WITHOUT_SUCCESS_S = 3, 10.0
# A call that waits about this long may be a long poll. Some callers always cancel their
# long polls.
LONG_POLL_S = 20.0
# No call is overdue sooner than MIN_OVERDUE_S. While an overdue call is still waiting,
# its caller reports it again every WAITING_EACH_S.
MIN_OVERDUE_S, WAITING_EACH_S = 10.0, 5.0

_IDS = re.compile(r"/[^/?\d]*\d[^/?]*|(?<=\?).*")


def without_ids(path: str) -> str:
    """Return the same text for paths that differ only in ids, or in their queries."""
    return _IDS.sub("/0", path)


def overdue_after_s(longest_s: float) -> float:
    """Return the wait after which a call is overdue.

    ``longest_s`` is the longest time that the service's calls usually take.
    """
    return MIN_OVERDUE_S + TIMES_SLOWEST * longest_s


class HungCalls:
    """Judges the waiting and given-up calls of one caller to one service."""

    __slots__ = ("_given_up", "_given_up_s", "_polls", "_successes")

    def __init__(self) -> None:
        # The latency, instance and path of each recent success.
        self._successes: deque[tuple[float, str, str]] = deque(maxlen=SUCCESSES)
        # The paths of the latest calls that were judged to be long polls.
        self._polls: deque[str] = deque(maxlen=SUCCESSES)
        # The number of calls that were given up since the last success, and when the
        # first of them was given up.
        self._given_up, self._given_up_s = 0, 0.0

    def passed(self, instance: str, took_s: float, path: str = "") -> None:
        """Note a success."""
        self._successes.append((took_s, instance, path))
        self._given_up = 0

    def is_overdue(self, waited_s: float, limit_s: float, path: str = "") -> bool:
        """True if a call that is still waiting has waited too long.

        ``limit_s`` is the limit that the registry has sent. A higher limit is used if
        the caller's own recent successful calls were slow, because the caller notices
        such a slowdown sooner than the registry does. A long poll is not overdue.
        """
        slowest_s = max(self._successes, default=(0.0,))[0]
        is_long = waited_s >= max(limit_s, overdue_after_s(slowest_s))
        return is_long and not self.is_poll(path)

    def is_poll(self, path: str) -> bool:
        """True if calls to this path seem to be long polls, which wait on purpose.

        That is assumed if ``has_hung`` has taken such a call for a long poll, and none
        of the recent successful calls went to this path.
        """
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
        """Record a call that the caller gave up. Return True if it has hung.

        ``others_respond`` means that while the call waited, calls to other instances
        succeeded, but none to this call's instance.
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
            # The wait was either very short or very long. If none of the recent
            # successful calls went to this path, do not count the call as hung. After a
            # short wait, the caller probably gave up early. After a long wait, the call
            # is probably a long poll.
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
