"""Syncs, and the copies that they keep of pods, containers and files. Pure. Schema 10.

A copy is a separate registration with the field ``copy``. It has no lease of its own:
all copies of a sync end with the lease of its record, which each report renews.

1. Each copy has a record, and a sync changes and ends only its own copies.
2. A service has no copy at an address where it has another registration. Such a copy
   is refused, and ends in the command that brings the other registration.
3. One process writes: the ``holder``. Its commands carry a fence, which is the term in
   which it holds the sync and the number of its request. So a command is void if it
   comes from a former holder, or after a later request has taken effect.
4. Since schema 12 a report names the services that its token may no longer register.
   Their copies keep the lease of the last report that renewed them, and end with it.
"""

import zlib
from collections.abc import Collection, Iterable, Iterator

import msgspec

from registry.catalog.commands import Fence, Key, SyncReport
from registry.catalog.records import key_of
from registry.model import Registration, ServiceId, ServiceName

REPORT_EACH_S = 5.0
# A standby takes over from a holder that was silent, or without its source, so long.
TAKE_OVER_S = 3 * REPORT_EACH_S
# A sync counts as gone if no standby has taken over, either.
GONE_S = TAKE_OVER_S + REPORT_EACH_S


class SyncRecord(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A sync, as its last report describes it."""

    report: SyncReport
    # Position and wall time of that report.
    position: int
    at_ms: int
    # The position at which its holder began; 0: the sync has ended.
    term: int
    # The newest request of this term that took effect.
    step: int = 0

    @property
    def is_removed(self) -> bool:
        """True if this is no sync, and only keeps ``report.client`` from the name."""
        return not self.report.kind

    @property
    def is_applied(self) -> bool:
        """True after `--once`: no process follows the source, and none is missed."""
        return self.report.is_stopping and not self.report.ttl_seconds

    def is_held_by(self, report: SyncReport) -> bool:
        """True if a report continues the term. The holder's name is no secret."""
        last = self.report
        is_same = (last.holder, last.client) == (report.holder, report.client)
        return is_same and self.term > 0

    def admits(self, fence: Fence) -> bool:
        """True if a command comes from the holder, and is not late."""
        return 0 < self.term == fence[0] and self.step <= fence[1]


def checksum_of(service_id: str, digest: str) -> int:
    """Return what one copy adds to the checksum of its sync."""
    return zlib.crc32(f"{service_id} {digest}".encode())


class Syncs:
    """All syncs. Snapshots hold ``records``; the rest is derived (I8)."""

    __slots__ = ("at", "checksums", "ids", "records", "services")

    def __init__(self) -> None:
        self.records: dict[str, SyncRecord] = {}
        # The copies by sync and by address. No entry is empty, and none has an order.
        self.ids: dict[str, set[ServiceId]] = {}
        self.at: dict[Key, set[ServiceId]] = {}
        self.checksums: dict[str, int] = {}
        # The copies by sync, and then by service.
        self.services: dict[str, dict[ServiceName, set[ServiceId]]] = {}

    def __len__(self) -> int:
        return len(self.at) + len(self.records)

    def copies_of(self, name: str) -> Collection[ServiceId]:
        """Return the copies of a sync, in no certain order; valid until a change."""
        return self.ids.get(name, ())

    def copies_in(
        self, name: str, services: Iterable[ServiceName]
    ) -> Iterator[ServiceId]:
        """Yield a sync's copies of these services, in no certain order."""
        by_service = self.services.get(name, {})
        for service in services:
            yield from by_service.get(service, ())

    def names(self) -> list[str]:
        """Return the names of all syncs."""
        return [name for name, one in self.records.items() if not one.is_removed]

    def add(self, registration: Registration) -> None:
        """Add a registration, if it is a copy."""
        if (copy := registration.copy) is not None:
            service_id, checksum = (
                registration.service_id,
                self.checksums.get(copy.sync, 0),
            )
            self.ids.setdefault(copy.sync, set()).add(service_id)
            self.at.setdefault(key_of(registration), set()).add(service_id)
            by_service = self.services.setdefault(copy.sync, {})
            by_service.setdefault(registration.name, set()).add(service_id)
            self.checksums[copy.sync] = checksum + checksum_of(service_id, copy.digest)

    def remove(self, registration: Registration) -> None:
        """Remove a registration that was added."""
        if (copy := registration.copy) is not None:
            service_id, key = registration.service_id, key_of(registration)
            self.ids[copy.sync].remove(service_id)
            self.at[key].remove(service_id)
            self.checksums[copy.sync] -= checksum_of(service_id, copy.digest)
            by_service = self.services[copy.sync]
            by_service[registration.name].remove(service_id)
            if not by_service[registration.name]:
                del by_service[registration.name]
            if not self.ids[copy.sync]:
                del self.ids[copy.sync], self.checksums[copy.sync]
                del self.services[copy.sync]
            if not self.at[key]:
                del self.at[key]

    def discard(self, count: int) -> None:
        """Free about ``count`` entries of a state that is no longer used."""
        for entries in (self.at, self.records):
            for _ in range(min(count, len(entries))):
                entries.popitem()
