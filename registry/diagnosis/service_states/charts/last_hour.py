"""The instances and calls of each version, minute by minute for the last hour.

Each replica keeps this data in memory, so it knows nothing of the time before its
start. Apart from that gap, all replicas show the same charts: calls and chart marks use
the log's timestamps, and all replicas sample the instances at the same wall-clock
times.

When a service is evicted to save memory, its charts have no data for the time before
the eviction.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from itertools import chain
from math import inf
from operator import add

from msgspec import Struct

from registry.diagnosis.service_states.charts.marks import (
    PastOutages,
    policy_marks,
    version_mark,
)
from registry.diagnosis.service_states.charts.minutes import MINUTE_MS, MINUTES, Minutes
from registry.discovery.hidden_names import Sees
from registry.limits.budgets.memory_budget import Worth
from registry.replication.context import ReplicaContext
from registry.replication.work_queue import wait_for_event
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.latencies import short
from registry.routing.traffic.meter import COMPLETE_MS, DEFER_MS, Counted, per_second
from registry.routing.traffic.splits import canary_of
from registry.state.catalog.commands import Key, NoteVersions, ServiceCounts
from registry.state.catalog.machine import Listener
from registry.state.catalog.outages.setbacks import began_ms
from registry.state.catalog.views import is_listed
from registry.support.names.remote_names import is_remote
from registry.wire.times import time_of
from registry.wire.traffic import TotalHistory, TrafficHistory, VersionSeries

LOOK_EACH_MS, FORGET_EACH_MS = 10_000, 300_000
# The maximum number of versions to keep for one service, and for all services together.
# A canary is always kept.
MAX_VERSIONS, MAX_KEPT = 16, 50_000
# Approximate memory use of a version that has calls.
VERSION_BYTES = 2_050
# Call counts arrive in NoteVersions log commands, and wait in a queue until they are
# added to the charts. This is the queue's maximum length. A full queue drops its oldest
# command, which happens only while the log is replayed.
MAX_WAITING = 200
# The rate of the current minute is averaged over at least this time.
MIN_WINDOW_MS = 10_000


class _Version(Struct, gc=False):
    # The history of the number of listed instances, oldest first. Each change adds a
    # (minute, number) pair.
    listed: tuple[tuple[int, int], ...] = ()
    calls: Minutes | None = None
    # When the version's first instance registered, or 0 if it never had one.
    first_ms: int = 0
    # The last minute in which the version had an instance; None if it still has one.
    gone: int | None = 0

    def last_minute(self) -> float:
        if self.gone is None:
            return inf
        return max(self.gone, self.calls.newest if self.calls else 0)


class _Present(Struct, gc=False):
    """The instances that a version has now."""

    listed: int
    first_ms: int


class LastHour(Listener):
    """Collects the metrics for the charts of all services."""

    evictable_up_to = Worth.FAILING

    def __init__(self, context: ReplicaContext, versions: Versions) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("callers")
        self._last_minute = versions.last_minute
        self._outages = PastOutages(context.catalog, versions)
        self._waiting: deque[tuple[int, list[ServiceCounts]]] = deque(
            maxlen=MAX_WAITING
        )
        self._arrived = asyncio.Event()
        self._looked_ms = 0
        self.restored()
        context.listen(self._outages)
        context.listen(self)

    def restored(self) -> None:
        """Discard the history, because loading a snapshot skips calls and changes."""
        self._known_ms = self._clock.wall_ms()
        self._services: dict[str, dict[str, _Version]] = {}
        self._kept = 0
        # True once the charts of any service have been dropped to save memory. From
        # then on, a service that looks new may be one whose charts were dropped. So its
        # metrics count as unknown up to the minute in which it was added.
        # ``_unknown_until`` holds that minute for each such service.
        self._has_evicted = False
        self._unknown_until: dict[str, int] = {}
        # The minute in which the instances were first counted; None before that.
        self._first_minute: int | None = None
        # The services that have changed, and whose instances must be counted again.
        self._changed: set[str] = set()

    def changed(self, keys: list[Key]) -> None:
        if self._first_minute is not None:
            self._changed.update([key[0] for key in keys])

    def versions_counted(self, command: NoteVersions) -> None:
        is_known = self._known_ms < command.at_ms < self._clock.wall_ms() + MINUTE_MS
        if is_known and command.versions:
            self._waiting.append((command.at_ms, list(command.versions)))
            self._arrived.set()

    @property
    def memory_bytes(self) -> int:
        return VERSION_BYTES * self._kept

    def names(self) -> list[str]:
        return list(self._services)

    def forget(self, name: str) -> None:
        self._kept -= len(self._services.pop(name, ()))
        self._unknown_until.pop(name, None)
        self._has_evicted = True

    async def run(self) -> None:
        """Keep recording calls and counting instances, until cancelled."""
        while True:
            now_ms = self._clock.wall_ms()
            at_ms = now_ms - now_ms % LOOK_EACH_MS + LOOK_EACH_MS
            # Wait until ``at_ms``. If the wall clock is set back, ``at_ms`` can be more
            # than LOOK_EACH_MS away. Then stop waiting, too.
            while now_ms < at_ms <= now_ms + LOOK_EACH_MS:
                await self._add_waiting()
                await wait_for_event(
                    self._arrived, (at_ms - self._clock.wall_ms()) / 1000
                )
                now_ms = self._clock.wall_ms()
            await self.look(now_ms - now_ms % LOOK_EACH_MS)
            await self._last_minute.forget_old()

    async def look(self, at_ms: int) -> None:
        """Take one sample for the charts: count the instances, and update the outages.

        If ``at_ms`` is exactly the start of a minute, the counts belong to the minute
        that has just ended.
        """
        is_set_back, self._looked_ms = at_ms < self._looked_ms - MINUTE_MS, at_ms
        if is_set_back or not self._context.view().caught_up:
            self.restored()
            return
        await self._add_waiting()
        minute, changed, self._changed = (at_ms - 1) // MINUTE_MS, self._changed, set()
        names: Iterable[str] = changed | self._outages.suspects()
        if self._first_minute is None:
            self._first_minute = minute
            names = chain(
                self._catalog.names(), list(self._catalog.outages.down), names
            )
        async for name in self._lane.paced(names):
            await self._note_instances(name, minute)
            self._outages.judge(name, at_ms)
        if at_ms % FORGET_EACH_MS == 0:
            await self._forget(minute - MINUTES)

    async def _add_waiting(self) -> None:
        """Add the queued counts in order. Several tasks may call this at once."""
        async for _ in self._lane.paced(iter(lambda: bool(self._waiting), False)):
            if not self._waiting:
                return
            at_ms, items = self._waiting[0]
            if not items:
                self._waiting.popleft()
                continue
            item = items.pop()
            for counts in item.versions:
                if (version := self._version(item.service, counts.version)) is not None:
                    version.calls = calls = version.calls or Minutes()
                    begin_ms = at_ms - item.span_ms - item.deferred_ms
                    calls.add(counts, begin_ms, at_ms, self._known_ms)

    def _version(self, name: str, version: str) -> _Version | None:
        """Return the record of a version; None if it is new and there is no room."""
        versions = self._services.get(name, {})
        if (found := versions.get(version)) is not None:
            return found
        if len(versions) >= MAX_VERSIONS or self._kept >= MAX_KEPT:
            canary = self._canary(name)
            others = [(v.last_minute(), n) for n, v in versions.items() if n != canary]
            minute, oldest = min(others, default=(inf, None))
            if minute == inf and version != canary:
                return None
            if oldest is not None:
                del versions[oldest]
                self._kept -= 1
        self._kept += 1
        if self._has_evicted and name not in self._services:
            self._unknown_until[name] = self._clock.wall_ms() // MINUTE_MS
            # The service may have been evicted from the charts earlier, so count its
            # instances again.
            self._changed.add(name)
        found = self._services.setdefault(name, versions)[version] = _Version()
        return found

    def _canary(self, name: str) -> str | None:
        catalog = self._catalog
        policies = catalog.policies
        return canary_of(policies.in_force(name), policies.release(name))

    async def _present(self, name: str) -> dict[str, _Present]:
        """Count the listed instances of each version of a service.

        This reads the stored instances directly, and does not make the catalog build a
        ``ServiceView``.
        """
        found: dict[str, _Present] = {}
        service = self._catalog.instances.service(name)
        if service is None or is_remote(name):
            return found
        # Choose how to tell when a version first appeared. The registration time can be
        # too late, because it is reset when an instance registers again, even with the
        # same version. So if the service is new to the charts, use ``began_ms``, which
        # also considers since when the instance has had its status.
        is_known = any(v.first_ms for v in self._services.get(name, {}).values())
        panics = self._catalog.is_panic(name)
        async for part in self._lane.slices(list(service.shown.values())):
            for one in part:
                registration = one.registration
                at_ms = registration.registered_at_ms if is_known else began_ms(one)
                if (present := found.get(registration.version)) is None:
                    present = found[registration.version] = _Present(0, at_ms)
                elif at_ms < present.first_ms:
                    present.first_ms = at_ms
                present.listed += is_listed(one, is_panic=panics)
        return found

    async def _note_instances(self, name: str, minute: int) -> None:
        present = await self._present(name)
        for label, version in self._services.get(name, {}).items():
            if version.gone is None and label not in present:
                version.gone = minute
                _note_listed(version, minute, 0)
        for label, found in present.items():
            if (kept := self._version(name, label)) is not None:
                kept.gone, kept.first_ms = None, kept.first_ms or found.first_ms
                _note_listed(kept, minute, found.listed)

    async def _forget(self, last_minute: int) -> None:
        async for name in self._lane.paced(list(self._services)):
            versions = self._services.get(name, {})
            for label, version in list(versions.items()):
                if version.calls and version.calls.newest <= last_minute:
                    version.calls = None
                if version.last_minute() <= last_minute:
                    del versions[label]
                    self._kept -= 1
            if not versions:
                self._services.pop(name, None)
                self._unknown_until.pop(name, None)
        async for name in self._lane.paced(self._outages.names()):
            self._outages.forget(name, last_minute * MINUTE_MS)

    async def of(self, name: str, author: Callable[[str], str]) -> TrafficHistory:
        """Return the last hour of a service.

        ``author`` turns a token's name into the text to show, and may hide the name.
        """
        present = await self._present(name)
        await self._add_waiting()
        now_ms = self._clock.wall_ms()
        minutes = _hour_until(now_ms)
        since_ms = minutes.start * MINUTE_MS
        rounds = self._last_minute.of_versions(name)
        kept = self._services.get(name, {})
        versions = {k: v for k, v in kept.items() if v.last_minute() >= minutes.start}
        # Add the versions that have appeared since the instances were last counted.
        canary, room = self._canary(name), MAX_VERSIONS - len(versions)
        for place, label in enumerate(sorted(present.keys() - versions.keys())):
            if place < room or label == canary:
                versions[label] = _Version()
        series, marks = [], self._outages.marks(name, since_ms, now_ms)
        marks += policy_marks(self._catalog, name, since_ms, author)
        for label, version in sorted(versions.items()):
            now = present.get(label) or _Present(0, 0)
            listed = [
                *(self._listed(name, version, m) for m in minutes[:-1]),
                now.listed,
            ]
            calls = [
                version.calls.of(m) if version.calls and self._knows(name, m) else None
                for m in minutes
            ]
            own = rounds.get(label, [])
            series.append(
                VersionSeries(
                    label,
                    listed,
                    [
                        one and self._rate(one.calls, minute, own, now_ms)
                        for one, minute in zip(calls, minutes, strict=True)
                    ],
                    [one and one.error_ratio for one in calls],
                    [one and one.p95_ms for one in calls],
                    [one and one.given_up_ratio for one in calls],
                )
            )
            first_ms = version.first_ms or now.first_ms
            is_recent = first_ms >= max(since_ms, self._known_ms)
            if label and is_recent and self._knows(name, first_ms // MINUTE_MS):
                marks.append(version_mark(label, first_ms))
        marks.sort(key=lambda mark: mark.at)
        since, known_since = time_of(since_ms), time_of(self._known_ms)
        return TrafficHistory(
            name, since, MINUTE_MS // 1000, known_since, series, marks
        )

    async def total(self, sees: Sees) -> TotalHistory:
        """Add up the calls of the services that a client may see."""
        await self._add_waiting()
        now_ms = self._clock.wall_ms()
        minutes = _hour_until(now_ms)
        calls, errors, given_up = sums = [[0.0] * MINUTES for _ in range(3)]
        # Counts for the last two minutes may not have arrived yet; see ``_rate``.
        last_rates = dict.fromkeys(minutes[-2:], 0.0)
        async for name in self._lane.paced(list(self._services)):
            if not sees(name):
                continue
            rounds = self._last_minute.of_versions(name)
            for label, version in self._services.get(name, {}).items():
                if version.calls is None:
                    continue
                counts = version.calls.counts_from(minutes.start)
                for total, own in zip(sums, counts, strict=True):
                    total[: len(own)] = map(add, total, own, strict=False)
                last = rounds.get(label, [])
                for minute in last_rates:
                    one = version.calls.of(minute)
                    if one or minute == minutes[-1]:
                        count = one.calls if one else 0
                        last_rates[minute] += self._rate(count, minute, last, now_ms)
        rates = [
            short(last_rates.get(minute) or self._rate(count, minute, [], now_ms))
            if minute >= self._known_ms // MINUTE_MS
            else None
            for minute, count in zip(minutes, calls, strict=True)
        ]
        return TotalHistory(
            time_of(minutes.start * MINUTE_MS),
            MINUTE_MS // 1000,
            time_of(self._known_ms),
            rates,
            _ratios(errors, calls),
            _ratios(given_up, calls),
        )

    def _knows(self, name: str, minute: int) -> bool:
        if name in self._services:
            return minute > self._unknown_until.get(name, 0)
        return not self._has_evicted and self._kept < MAX_KEPT

    def _listed(self, name: str, version: _Version, minute: int) -> int | None:
        is_counted = self._first_minute is not None and minute >= self._first_minute
        if not is_counted or not self._knows(name, minute):
            return None
        return next((n for at, n in reversed(version.listed) if at <= minute), 0)

    def _rate(
        self, calls: float, minute: int, rounds: list[Counted], now_ms: int
    ) -> float:
        """Return a minute's calls per second.

        If some of the minute's call counts have not arrived yet, estimate the rate from
        ``rounds``. These are the call counts that the replicas have written most
        recently.
        """
        begin_ms = max(minute * MINUTE_MS, self._known_ms)
        end_ms = (minute + 1) * MINUTE_MS
        if rounds and end_ms > now_ms - COMPLETE_MS - max(map(_late_ms, rounds)):
            window_ms = max(MIN_WINDOW_MS, now_ms - COMPLETE_MS - begin_ms)
            return short(per_second(rounds, now_ms, min(MINUTE_MS, window_ms)))
        return short(1000 * calls / max(1, end_ms - begin_ms))


def _hour_until(now_ms: int) -> range:
    return range(now_ms // MINUTE_MS - MINUTES + 1, now_ms // MINUTE_MS + 1)


def _ratios(parts: list[float], calls: list[float]) -> list[float | None]:
    pairs = zip(parts, calls, strict=True)
    return [short(part / count) if count else None for part, count in pairs]


def _late_ms(one: Counted) -> int:
    deferred_ms = DEFER_MS if one.counts.deferred_ms else 0
    return max(0, one.counts.span_ms - COMPLETE_MS) + deferred_ms


def _note_listed(version: _Version, minute: int, listed: int) -> None:
    """Record how many instances a version lists in a minute, if that has changed.

    Up to MINUTES earlier changes are kept. There is at most one change per minute, so
    they cover the last hour.
    """
    before = [one for one in version.listed if one[0] < minute][-MINUTES:]
    is_change = listed != (before[-1][1] if before else 0)
    version.listed = (*before, (minute, listed)) if is_change else tuple(before)
