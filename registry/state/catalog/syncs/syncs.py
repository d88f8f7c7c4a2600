"""Syncs, and the copies that they keep of pods, containers and files (since schema 10).

A copy is a registration that has the field ``copy``. Each copy is a separate instance,
but has no lease of its own. Instead, the sync's record has one lease, which each report
of the sync renews. When that lease expires, all copies of the sync end.

1. The sync of each copy has a record. A sync can change and end only its own copies.
2. If a service has another registration at a copy's address, the copy is not shown.
   Before schema 12, such a copy is refused, or is ended by the command that adds the
   other registration.
3. Only one process, the ``holder``, may write for a sync. Its commands carry a fencing
   token, which consists of the term in which it holds the sync and the number of its
   request. A command is refused if it comes from a former holder, or arrives after a
   later request has taken effect.
4. Since schema 12, a report names the services that the sync's token may no longer
   register. The copies of those services are no longer renewed. They end one lease
   length after their last renewal.
5. Since schema 12, a copy *waits* (is hidden) while another registration of its service
   has its address or its id. The copy keeps its id and its claims on names, and still
   counts towards the catalog's limits. Its sync can change and end it like any other
   copy. When the last such registration ends, the copy is shown again if its sync can
   confirm that the instance is alive (``vouches``), and ends otherwise. ``Deregister``
   ends a waiting copy, unless another registration has its id.
"""

import zlib
from collections.abc import Collection, Iterable, Iterator

import msgspec
from msgspec.structs import replace

from registry.model import Registration, ServiceId, ServiceName
from registry.state.catalog.commands import Fence, Key, SyncReport
from registry.state.catalog.records import key_of
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map

REPORT_EACH_S = 5.0
# A standby sync process takes over after the active process has been silent, or unable
# to read its source, for this long.
TAKE_OVER_S = 3 * REPORT_EACH_S
# A sync counts as gone after it has been silent for this long. A standby process would
# have taken over by then.
GONE_S = TAKE_OVER_S + REPORT_EACH_S
# A new pod or container may take this long to start before that counts as a failure.
START_S = 300.0


class SyncRecord(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A sync, as its last report describes it."""

    report: SyncReport
    # The log position and wall time of the last report.
    position: int
    at_ms: int
    # The log position at which the current process took over the sync; 0 if the sync
    # has ended.
    term: int
    # The sequence number of the current holder's newest request that took effect.
    # Commands with a lower number are refused.
    step: int = 0

    @property
    def is_removed(self) -> bool:
        """True if the sync was removed, and this record is only a placeholder.

        The placeholder keeps ``report.client`` from starting a sync with this name
        again.
        """
        return not self.report.kind

    @property
    def is_applied(self) -> bool:
        """True if the sync ran a single time (`--once`), and will not report again."""
        return self.report.is_stopping and not self.report.ttl_seconds

    def is_held_by(self, report: SyncReport) -> bool:
        """True if a report has the current holder's process name and client token.

        The process name alone is not enough, because it is not a secret.
        """
        last = self.report
        is_same = (last.holder, last.client) == (report.holder, report.client)
        return is_same and self.term > 0

    def admits(self, fence: Fence) -> bool:
        """True if a command with this fencing token may take effect.

        ``fence`` is a pair. Its first part must equal ``term``, which shows that the
        command comes from the process that runs the sync now. Its second part is the
        request's sequence number. The command is refused if a later request of that
        process has already taken effect.
        """
        return 0 < self.term == fence[0] and self.step <= fence[1]

    def vouches(self, service: ServiceName, alive_ms: int, now_ms: int) -> bool:
        """True if this sync can confirm that a hidden copy's instance is alive.

        The question arises when the instance's own registration ends, so that the copy
        could be shown again. ``alive_ms`` is when that registration was last known to
        be alive. The instance and the sync may have died together on one machine, and
        showing the copy would then list a dead instance.

        So a sync that runs continuously must have proved that it still works, by
        reading its source and reporting to the registry. That report must be recent,
        and well after ``alive_ms``. If a wrong clock makes this test fail, the copy is
        only delayed until the sync's next report.
        """
        report = self.report
        if not self.term or any(service in one.services for one in report.unrenewed):
            return False
        if self.is_applied:
            return True
        after_ms = now_ms - TAKE_OVER_S * 1000
        if alive_ms < now_ms:
            after_ms = max(after_ms, (alive_ms + now_ms) / 2)
        return self.at_ms > after_ms and not (report.is_stopping or report.source_error)


def checksum_of(service_id: str, digest: str) -> int:
    """Return what one copy adds to the checksum of its sync."""
    return zlib.crc32(f"{service_id} {digest}".encode())


class CopyIndex:
    """Indexes copies by sync, address and service.

    The index is rebuilt after a restore (invariant I8 in architecture.md).
    """

    def __init__(self) -> None:
        # The ids of the copies, by sync name and by address. The sets are never empty.
        self.ids: dict[str, set[ServiceId]] = {}
        self.at: dict[Key, set[ServiceId]] = {}
        self.checksums: dict[str, int] = {}
        # The copies by sync, and then by service.
        self.services: dict[str, dict[ServiceName, set[ServiceId]]] = {}

    def copies_of(self, name: str) -> Collection[ServiceId]:
        """Return the ids of a sync's copies, unordered. Valid until the next change."""
        return self.ids.get(name, ())

    def copies_in(
        self, name: str, services: Iterable[ServiceName]
    ) -> Iterator[ServiceId]:
        """Yield the ids of a sync's copies of these services, unordered."""
        by_service = self.services.get(name, {})
        for service in services:
            yield from by_service.get(service, ())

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


class Syncs(CopyIndex, Store):
    """All syncs, and an index of their shown copies (those that are not waiting)."""

    def __init__(self) -> None:
        super().__init__()
        self.records: dict[str, SyncRecord] = {}
        # The index of the waiting copies. A copy waits, and is hidden, while a
        # self-registered instance has its address or id. ``Copies`` holds the leases of
        # waiting copies.
        self.waiting = CopyIndex()

    def names(self) -> list[str]:
        """Return the names of all syncs."""
        return [name for name, one in self.records.items() if not one.is_removed]

    def all_of(self, name: str) -> Collection[ServiceId]:
        """Like ``copies_of``, but including the hidden (waiting) copies."""
        ids, waiting = self.copies_of(name), self.waiting.copies_of(name)
        return {*ids, *waiting} if waiting else ids

    def all_in(self, name: str, services: Collection[ServiceName]) -> list[ServiceId]:
        """Like ``copies_in``, but including the hidden (waiting) copies."""
        indexes = (self, self.waiting)
        return [one for index in indexes for one in index.copies_in(name, services)]

    def has(self, name: str, service_id: ServiceId) -> bool:
        """True if this id is a copy of the sync, whether shown or hidden (waiting)."""
        waiting = self.waiting.copies_of(name)
        return service_id in self.copies_of(name) or service_id in waiting

    def has_service(self, name: str, service: ServiceName) -> bool:
        """True if the sync has a copy of this service, shown or hidden (waiting)."""
        waiting = self.waiting.services.get(name, ())
        return service in self.services.get(name, ()) or service in waiting

    def is_by_holder(self, name: str, fence: Fence) -> bool:
        """True if a command may change the copies of the sync ``name``.

        The command's fencing token ``fence`` must show that it comes from the process
        that runs the sync now, and is not outdated; see ``SyncRecord.admits``.
        """
        record = self.records.get(name)
        return record is not None and record.admits(fence)

    def advance(self, name: str, fence: Fence) -> None:
        """Record a request's number, so that earlier requests are refused."""
        self.records[name] = replace(self.records[name], step=fence[1])

    def sections(self) -> Iterator[Section]:
        yield of_map("syncs", tuple[str, SyncRecord], SchemaOf.syncs, self.records)

    def discard(self, count: int) -> bool:
        return free(count, self.at, self.records, self.waiting.at)
