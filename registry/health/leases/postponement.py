"""Stops lease time while a voter or a read replica is overloaded, but not for long.

An overloaded replica may be unable to accept its clients' renewals, so the time of the
overload must not count against those clients' leases (invariant I4 in
docs/internals/architecture.md). But dead instances stay listed meanwhile, and one
throttled follower or one noisy client must not hide an outage. So the total time of
these stops is limited. Each replica decides for its own lease clock, from the health
reports that the others send each second.
"""

from collections import deque

from registry.limits.overload import Overload
from registry.ports import ClusterView

# Lease time stops for at most MOST_S in any WINDOW_S.
MOST_S, WINDOW_S = 60.0, 600.0


class Postponement:
    """Decides whether the lease clock skips time because a replica is overloaded.

    Invariant: ``_spent_s`` is the sum of the lengths in ``_stops``.
    """

    def __init__(self, own: Overload) -> None:
        self._own = own
        # (end time, length) of each period that the lease clock has skipped, the oldest
        # first.
        self._stops: deque[tuple[float, float]] = deque()
        self._spent_s = 0.0
        self.total_s = 0.0

    def _is_wanted(self, view: ClusterView) -> bool:
        """True if any replica currently reports that it is overloaded."""
        return any(
            self._own.is_present
            if one.node_id == view.node_id
            else one.condition is not None and one.condition.is_overloaded
            for one in (*view.voters, *view.readers)
        )

    def takes(self, view: ClusterView, now_s: float, span_s: float) -> bool:
        """True if the lease clock should skip the last ``span_s`` seconds.

        It skips them if a replica is overloaded, unless that would exceed the limit
        ``MOST_S``. Skipped time does not count against any lease.
        """
        while self._stops and self._stops[0][0] < now_s - WINDOW_S:
            self._spent_s -= self._stops.popleft()[1]
        if self._spent_s + span_s > MOST_S or not self._is_wanted(view):
            return False
        self._stops.append((now_s, span_s))
        self._spent_s += span_s
        self.total_s += span_s
        return True
