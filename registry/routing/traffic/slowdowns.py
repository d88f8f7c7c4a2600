"""Finds the services that have become slow.

A call is *slow* if it takes far longer than the service's usual p95, and long enough to
matter. A service is slow if all of this holds:

1. Most calls of the last minute are slow, and there are enough of them. A heavy tail,
   or a few calls at night, are not.
2. That is so for most of the callers whose calls were quick before. A new caller, or a
   nightly job, may simply use a slower path.
3. For one of these callers it has lasted longer than a cold start.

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
# A caller is forgotten after this time without a call. A slowdown is compared for as
# long with the latency from before it, even if that had been known for only a minute.
KEPT_MS = 1_800_000


class _Pace(Struct, gc=False):
    """The calls of one dependency."""

    # The end of its last round.
    at_ms: int
    # Its slow calls minus its quick ones, kept within ``MIN_CALLS`` of 0.
    balance: float = 0.0
    was_quick: bool = False
    # Since when the balance is positive; 0: it is not, or it was never quick.
    since_ms: int = 0
    usual_ms: float = 0.0


class Slowdowns(Listener):
    """The pace of each dependency; the one that was called last is at the end."""

    def __init__(self, traffic: TrafficMeter) -> None:
        self._traffic = traffic
        self._paces: OrderedDict[DependencyKey, _Pace] = OrderedDict()
        # A survey reads only these dependencies, whose pace has a ``since_ms``.
        self._slowed: set[DependencyKey] = set()

    def restored(self) -> None:
        """What was known of the callers still holds."""

    def counted(self, command: NoteTraffic) -> None:
        for counts in command.items:
            pace = self._paces.pop(counts.key, None)
            if pace is None or command.at_ms - pace.at_ms > KEPT_MS:
                pace = _Pace(command.at_ms)
            self._paces[counts.key] = pace
            self._follow(pace, counts, command.at_ms)
            (self._slowed.add if pace.since_ms else self._slowed.discard)(counts.key)
        while len(self._paces) > MAX_DEPENDENCIES:
            self._slowed.discard(self._paces.popitem(last=False)[0])

    def _follow(self, pace: _Pace, counts: CallCounts, at_ms: int) -> None:
        if at_ms - pace.since_ms > KEPT_MS:
            # The meter may or may not have counted this round yet; that changes little.
            usual = self._traffic.usual.of(counts.key[0])
            pace.usual_ms = usual.p95_ms if usual else 0.0
        balance = pace.balance + _excess(counts.latencies, pace.usual_ms)
        pace.balance = max(-MIN_CALLS, min(MIN_CALLS, balance))
        pace.was_quick |= balance <= -MIN_CALLS
        # Nothing is known of a pause, so the duration begins again after it.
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
        """Return a dependency's calls if they have become slow, even only just now."""
        if (pace := self._paces.get(key)) is None or not pace.since_ms:
            return None
        latencies = self._traffic.last_minute(key[0], [key]).latencies
        total = sum(latencies.values())
        slow = (total + _excess(latencies, pace.usual_ms)) / 2
        return BadCalls(pace.since_ms, ceil(total), slow, True) if slow > 0 else None


def _excess(latencies: Latencies, usual_ms: float) -> float:
    """Return the slow calls minus the others. Without a usual latency none is slow."""
    limit = bucket_of(max(FLOOR_MS, FACTOR * usual_ms))
    return sum([n if usual_ms and b >= limit else -n for b, n in latencies.items()])
