"""Finds the services that have become slow.

A call is *slow* if it takes far longer than the service's usual p95, and long enough to
matter. A service is slow if all of this holds:

1. Most calls of the last minute are slow, and there are enough calls. So a heavy tail,
   or a few slow calls at night, do not make a service slow.
2. Most of the callers whose calls used to be fast now have mostly slow calls. A new
   caller, or a nightly job, may simply use a slower path.
3. For at least one of these callers, the slowdown has lasted longer than a cold start.

All inputs come from the log, so replicas agree, except for a while after a restart.
"""

from collections import OrderedDict
from math import ceil

from msgspec import Struct

from registry.routing.traffic.latencies import Latencies, bucket_of, percentile_ms
from registry.routing.traffic.meter import WINDOW_MS, BadCalls, TrafficMeter
from registry.state.catalog.commands import CallCounts, DependencyKey, NoteTraffic
from registry.state.catalog.limits import MAX_DEPENDENCIES
from registry.state.catalog.machine import Listener
from registry.wire.states import Slowness
from registry.wire.times import time_of

# A call is slow if it takes this many times the usual p95, and at least this long.
FACTOR, FLOOR_MS = 4, 250
MIN_CALLS, MIN_DURATION_MS = 10, 90_000
# KEPT_MS has two uses. First, a caller is forgotten after this long without a call.
# Second, for this long after a slowdown begins, calls are compared with the usual
# latency from before the slowdown. That holds even if this usual latency is based on
# only a minute of calls.
KEPT_MS = 1_800_000


class _Pace(Struct, gc=False):
    """Tracks whether one caller's calls to one service are mostly slow or fast."""

    # The time of the caller's last batch of counts.
    at_ms: int
    # The number of slow calls minus the number of fast calls, kept between
    # ``-MIN_CALLS`` and ``MIN_CALLS``.
    balance: float = 0.0
    was_quick: bool = False
    # The time since which ``balance`` has been positive. This field is 0 if the balance
    # is not positive, or if the caller's calls were never fast.
    since_ms: int = 0
    usual_ms: float = 0.0


class Slowdowns(Listener):
    """Tracks the speed of each caller's calls, to find the services that are slow."""

    def __init__(self, traffic: TrafficMeter) -> None:
        self._traffic = traffic
        self._paces: OrderedDict[DependencyKey, _Pace] = OrderedDict()
        # The callers whose calls have become slow (their ``since_ms`` is set). A search
        # for the slow services needs to read only these callers.
        self._slowed: set[DependencyKey] = set()

    def restored(self) -> None:
        """Do nothing: the callers' speeds stay valid after a snapshot is restored."""

    def counted(self, command: NoteTraffic) -> None:
        for counts in command.items:
            pace = self._paces.pop(counts.key, None)
            if pace is None and self._traffic.usual.of(counts.key[0]) is None:
                # Skip this caller, because its service has no usual latency to compare
                # with yet. Skipping also saves memory: the memory budget cannot evict
                # entries from ``_paces``, so those of short-lived services would stay.
                continue
            if pace is None or command.at_ms - pace.at_ms > KEPT_MS:
                pace = _Pace(command.at_ms)
            self._paces[counts.key] = pace
            self._follow(pace, counts, command.at_ms)
            (self._slowed.add if pace.since_ms else self._slowed.discard)(counts.key)
        while len(self._paces) > MAX_DEPENDENCIES:
            self._slowed.discard(self._paces.popitem(last=False)[0])

    def _follow(self, pace: _Pace, counts: CallCounts, at_ms: int) -> None:
        if at_ms - pace.since_ms > KEPT_MS:
            # Fetch the service's current usual latency, except in the first KEPT_MS of
            # a slowdown. That value may already include the batch that is judged below,
            # but one batch makes little difference.
            usual = self._traffic.usual.of(counts.key[0])
            pace.usual_ms = usual.p95_ms if usual else 0.0
        balance = pace.balance + _excess(counts.latencies, pace.usual_ms)
        pace.balance = max(-MIN_CALLS, min(MIN_CALLS, balance))
        pace.was_quick |= balance <= -MIN_CALLS
        # After a gap without calls, the slowdown is timed from zero again, because the
        # service may have been fast during the gap.
        since_ms = pace.since_ms if at_ms - pace.at_ms <= WINDOW_MS else 0
        pace.since_ms = (since_ms or at_ms) if pace.was_quick and balance > 0 else 0
        pace.at_ms = at_ms

    def names(self) -> set[str]:
        """Return the services that may be slow."""
        return {key[0] for key in self._slowed}

    def of(self, service: str) -> Slowness | None:
        """Say how slow a service is; None if it is not."""
        keys = self._traffic.callers_of(service)
        quick = {k: p for k in keys if (p := self._paces.get(k)) and p.was_quick}
        paces = [pace for pace in quick.values() if pace.since_ms]
        first = min(paces, key=lambda pace: pace.since_ms, default=None)
        if first is None or first.at_ms - first.since_ms < MIN_DURATION_MS:
            return None
        each = (self._traffic.last_minute(service, [key]).latencies for key in quick)
        affected = sum(_excess(one, first.usual_ms) > 0 for one in each)
        latencies = self._traffic.last_minute(service).latencies
        is_most = 2 * affected > len(quick) and _excess(latencies, first.usual_ms) > 0
        if not is_most or sum(latencies.values()) < MIN_CALLS:
            return None
        p95_ms = percentile_ms(latencies, 0.95) or 0.0
        return Slowness(p95_ms, first.usual_ms, time_of(first.since_ms))

    def calls(self, key: DependencyKey) -> BadCalls | None:
        """Return the counts of one caller's calls if they have become slow, or None.

        Unlike ``of``, this does not require that the slowdown has lasted for a while.
        """
        if (pace := self._paces.get(key)) is None or not pace.since_ms:
            return None
        latencies = self._traffic.last_minute(key[0], [key]).latencies
        total = sum(latencies.values())
        slow = (total + _excess(latencies, pace.usual_ms)) / 2
        return BadCalls(pace.since_ms, ceil(total), slow, True) if slow > 0 else None


def _excess(latencies: Latencies, usual_ms: float) -> float:
    """Return the number of slow calls minus the number of other calls.

    If the usual latency is unknown (0), no call counts as slow.
    """
    limit = bucket_of(max(FLOOR_MS, FACTOR * usual_ms))
    return sum([n if usual_ms and b >= limit else -n for b, n in latencies.items()])
