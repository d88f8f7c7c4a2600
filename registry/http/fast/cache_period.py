"""How long a cached answer may be sent again: within one second, in one cluster.

A replica that may not answer plain reads without a warning about their age (I10) has no
such period, and its cached answers are not used.
"""

from registry.http.fast import encoding
from registry.ports import Clock
from registry.services.discovery import Discovery

# How often to check whether the period has ended.
CHECK_EVERY_S = 0.005


class CachePeriod:
    """One second in one cluster. Periods are compared by identity."""

    __slots__ = ("at_s", "date")

    def __init__(self, at_s: int, date: bytes) -> None:
        self.at_s = at_s
        self.date = date


class CachePeriods:
    """Knows the present period, and checks it every few milliseconds."""

    def __init__(self, discovery: Discovery, clock: Clock) -> None:
        self._discovery = discovery
        self._clock = clock
        self._dates = encoding.Dates()
        # Valid until ``check_at_s``; None: cached answers may not be sent.
        self.present: CachePeriod | None = None
        self.check_at_s = 0.0
        # The cluster of the present period.
        self.cluster_id = ""

    def at(self, now_s: float) -> CachePeriod | None:
        """Return the present period; None: cached answers may not be sent.

        ``now_s`` is the event loop's time.
        """
        if now_s >= self.check_at_s:
            self._check(now_s)
        return self.present

    def _check(self, now_s: float) -> None:
        self.check_at_s = now_s + CHECK_EVERY_S
        at_s, date = self._clock.wall_ms() // 1000, self._dates.now()
        cluster_id = self._discovery.cluster_id()
        former = self.present
        if not self._discovery.is_fresh():
            self.present = None
        elif (
            former is None
            or (former.at_s, former.date) != (at_s, date)
            or cluster_id != self.cluster_id
        ):
            self.present = CachePeriod(at_s, date)
        self.cluster_id = cluster_id
