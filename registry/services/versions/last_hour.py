"""The instances and calls of each version, minute by minute for the last hour.

Each replica keeps this in memory, so it knows nothing of the time before its start.
"""

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal

from msgspec import Struct

from registry.catalog.commands import NoteVersions, VersionCounts
from registry.catalog.machine import Listener
from registry.replication.context import ReplicaContext
from registry.services.callers.latencies import percentile_ms, short
from registry.services.callers.reporter import ROUND_S
from registry.services.callers.spreading import Sleep
from registry.services.versions.judging import add_counts

MINUTE_MS, MINUTES = 60_000, 60


class VersionSeries(Struct):
    """One value for each step; null if it is not known, or there was no call."""

    version: str
    listed: list[int | None]
    calls_per_second: list[float | None]
    error_ratio: list[float | None]
    p95_ms: list[float | None]


class ChartMark(Struct):
    """Something that happened. An outage lasts until `until`; null: it goes on."""

    at: datetime
    kind: Literal["version", "policy", "outage"]
    text: str
    until: datetime | None = None


class TrafficHistory(Struct):
    """The last hour of a service. The first step begins at `since`.

    The last step is not over yet. This replica knows nothing before `known_since`.
    """

    service_name: str
    since: datetime
    step_seconds: int
    known_since: datetime
    versions: list[VersionSeries]
    marks: list[ChartMark]


@dataclass(slots=True)
class _Service:
    index: int = -1
    # By the minute of each change.
    listed: dict[int, Counter[str]] = field(default_factory=dict)
    calls: dict[tuple[int, str], VersionCounts] = field(default_factory=dict)


class LastHour(Listener):
    """Runs on every replica."""

    def __init__(self, context: ReplicaContext, sleep: Sleep = asyncio.sleep) -> None:
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("callers")
        self._sleep = sleep
        self._since_ms = context.clock.wall_ms()
        self._services: dict[str, _Service] = {}

    def restored(self) -> None:
        """The next look finds what differs."""

    def versions_counted(self, command: NoteVersions) -> None:
        minute = command.at_ms // MINUTE_MS
        for item in command.versions:
            calls = self._services.setdefault(item.service, _Service()).calls
            for one in item.versions:
                total = calls.setdefault((minute, one.version), VersionCounts(""))
                add_counts(total, one)

    async def run(self) -> None:
        """Look at the instances until cancelled."""
        while True:
            await self._sleep(ROUND_S)
            await self.look()

    async def look(self) -> None:
        """Count the listed instances of the services that have changed."""
        async for name in self._lane.paced(list(self._catalog.names())):
            self._look_at(name)

    def _look_at(self, name: str) -> _Service:
        known = self._services.setdefault(name, _Service())
        if (index := self._catalog.service_index(name)) != known.index:
            view, known.index = self._catalog.service(name), index
            listed = (one.registration.version for one in view.listed) if view else ()
            known.listed[self._clock.wall_ms() // MINUTE_MS] = Counter(listed)
        return known

    def of(self, name: str) -> TrafficHistory:
        """Return the last hour of a service."""
        known, now_ms = self._look_at(name), self._clock.wall_ms()
        minutes = range(now_ms // MINUTE_MS - MINUTES + 1, now_ms // MINUTE_MS + 1)
        listed = [
            known.listed.get(max((m for m in known.listed if m <= minute), default=0))
            for minute in minutes
        ]
        versions = {v for _, v in known.calls} | {v for c in listed for v in c or ()}
        series = []
        for version in sorted(versions):
            calls = [known.calls.get((minute, version)) for minute in minutes]
            seconds = [min(60, max(1, now_ms / 1000 - 60 * m)) for m in minutes]
            series.append(
                VersionSeries(
                    version,
                    [None if one is None else one[version] for one in listed],
                    [
                        short(c.calls / s) if c else None
                        for c, s in zip(calls, seconds, strict=True)
                    ],
                    [short(c.errors / c.calls) if c else None for c in calls],
                    [percentile_ms(c.latencies, 0.95) if c else None for c in calls],
                )
            )
        since, known_since = _time(minutes[0] * MINUTE_MS), _time(self._since_ms)
        return TrafficHistory(name, since, 60, known_since, series, [])


def _time(at_ms: int) -> datetime:
    return datetime.fromtimestamp(at_ms // 1000, UTC)
