"""The calls of each version and instance in the last minute, from all replicas.

The counts of instances stay encoded until a client asks for them.
"""

from collections import defaultdict, deque

import msgspec

from registry.catalog.commands import (
    CallCounts,
    InstanceCounts,
    NoteVersions,
    ServiceCounts,
)
from registry.catalog.machine import Listener
from registry.ports import Clock
from registry.services.callers.traffic import Counted, recent_ms
from registry.services.versions.counter import InstanceRow

# The commands of all replicas that are kept.
MAX_KEPT = 500

_rows = msgspec.msgpack.Decoder(list[InstanceRow])
_NO_KEY = ("", "", "")


class LastMinute(Listener):
    """Runs on every replica."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._kept: deque[NoteVersions] = deque()
        # By service, oldest first, each with the time of its command.
        self._heard: dict[str, list[tuple[int, ServiceCounts | InstanceCounts]]] = {}

    def restored(self) -> None:
        """Counts may have been skipped, so the rates begin again."""
        self._kept.clear()
        self._heard.clear()

    def versions_counted(self, command: NoteVersions) -> None:
        recent = recent_ms(self._clock.wall_ms())
        if command.at_ms not in recent:
            return
        self._kept.append(command)
        for item in _items(command):
            self._heard.setdefault(item.service, []).append((command.at_ms, item))
        while len(self._kept) > MAX_KEPT or self._kept[0].at_ms not in recent:
            for item in _items(self._kept.popleft()):
                del self._heard[item.service][0]
                if not self._heard[item.service]:
                    del self._heard[item.service]

    def of_versions(self, service: str) -> dict[str, list[Counted]]:
        """Return the rounds of each version."""
        found = defaultdict(list)
        for at_ms, item in self._recent(service):
            for one in item.versions if isinstance(item, ServiceCounts) else ():
                known = (item.span_ms, one.calls, one.errors, one.latencies)
                found[one.version].append(Counted(at_ms, CallCounts(_NO_KEY, *known)))
        return dict(found)

    def of_instances(self, service: str) -> dict[tuple[str, str], list[Counted]]:
        """Return the rounds of each instance, by its address and its version."""
        found = defaultdict(list)
        for at_ms, item in self._recent(service):
            if isinstance(item, InstanceCounts):
                for row in _rows.decode(item.rows):
                    latencies = {b: float(n) for b, n in row.latencies.items()}
                    known = (item.span_ms, row.calls, row.errors, latencies)
                    counted = Counted(at_ms, CallCounts(_NO_KEY, *known))
                    found[row.address, row.version].append(counted)
        return dict(found)

    def _recent(self, service: str) -> list[tuple[int, ServiceCounts | InstanceCounts]]:
        recent = recent_ms(self._clock.wall_ms())
        return [one for one in self._heard.get(service, ()) if one[0] in recent]


def _items(command: NoteVersions) -> tuple[ServiceCounts | InstanceCounts, ...]:
    return (*command.versions, *command.instances)
