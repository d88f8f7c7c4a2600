"""Tombstones: what the catalog remembers of registrations that have ended.

There are two lists. ``gone`` has the registrations that a heartbeat can revive: those
that expired or, since schema 9, lost their address to another service. ``ended`` has
all others, and only serves queries such as `registry why`. Each list is limited in
entries and in bytes, and drops its oldest entries first.

The leader removes old tombstones with ``Forget`` commands. The catalog cannot do that
by itself, because the wall times in the log are not monotonic.
"""

from collections import OrderedDict
from collections.abc import Container, Iterator
from itertools import islice, takewhile
from sys import intern

import msgspec
from msgspec.structs import replace

from registry.model import Drain, Registration, ServiceId, Status
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.causes.cause_texts import EXPIRED
from registry.state.catalog.indexes import STANDS_FOR, Substitutes, stands_for
from registry.state.catalog.instances.footprint import Footprint
from registry.state.catalog.interning import share
from registry.state.catalog.limits import Limits
from registry.state.catalog.records import POSITION_BITS, Lease, When
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, getter
from registry.support.names.addresses import canonical_host

# A search for an address examines at most this many of the newest tombstones in each
# list. That takes a few milliseconds.
MAX_LOOKED_AT = 10_000


class Gone(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A registration that ended, and the last status of its instance."""

    registration: Registration
    status: Status
    heartbeat_ms: int
    at_ms: int
    size_bytes: int
    # The position of the command that ended the registration.
    position: int = 0
    cause: str = EXPIRED


def gone_of(lease: Lease, status: Status, cause: str, when: When) -> Gone:
    """Return the tombstone of a registration that ends now."""
    return Gone(
        lease.registration,
        status,
        lease.heartbeat_ms,
        when.at_ms,
        lease.size_bytes,
        when.position,
        cause,
    )


def schema_of_registration(item: Lease | Gone) -> int:
    """Return the lowest schema whose snapshots can hold this registration."""
    registration = item.registration
    if registration.copy is not None:
        return SchemaOf.syncs
    if (
        registration.is_separate
        or registration.shares_address
        or registration.machine
        or registration.origin
    ):
        return SchemaOf.separate_instances
    if registration.has_lenient_check:
        return SchemaOf.lenient_checks
    is_plain = not registration.annotations and not registration.checks
    return SchemaOf.own_checks if is_plain else SchemaOf.named_checks


def _reviving_checks(gone: Gone) -> list[str]:
    if kind_of(gone.cause) is not CauseKind.REPLACED:
        return []
    return [check.id for check in gone.registration.checks if check.is_reported]


class GoneList:
    """Tombstones, in the order in which the registrations ended.

    Invariant: ``size_bytes``, ``footprint``, ``substitutes`` and ``by_check`` are
    derived from ``entries``, and each id in ``maintenance`` has an entry.
    """

    def __init__(self, *, max_count: int, max_bytes: int) -> None:
        self.max_count = max_count
        self.max_bytes = max_bytes
        # An OrderedDict, because a plain dict gets slower at finding its first entry as
        # more of its first entries are removed.
        self.entries: OrderedDict[ServiceId, Gone] = OrderedDict()
        self.get = getter(self.entries)
        # The maintenance mode that each ended registration was in. It resumes if the
        # registration comes back at the same address.
        self.maintenance: dict[ServiceId, Drain] = {}
        self.size_bytes = 0
        self.footprint = Footprint()
        self.substitutes = Substitutes()
        # Maps the id of a TTL check to the registrations that have this check. It has
        # only registrations that lost their address to another service.
        self.by_check: dict[str, dict[ServiceId, None]] = {}

    def __len__(self) -> int:
        return len(self.entries)

    def oldest(self) -> int:
        """Return the position of the oldest tombstone; 0 if there is none."""
        for gone in self.entries.values():
            return gone.position
        return 0

    def add(self, gone: Gone) -> None:
        """Add the newest tombstone without enforcing the limits, as for a restore."""
        self.entries[gone.registration.service_id] = gone
        self.size_bytes += gone.size_bytes
        self.footprint.count(gone.registration, 1)
        self.substitutes.add(gone.registration)
        for check_id in _reviving_checks(gone):
            self.by_check.setdefault(check_id, {})[gone.registration.service_id] = None

    def remember(self, gone: Gone) -> None:
        """Add the newest tombstone, and remove the oldest if there are too many."""
        if gone.registration.is_machine:
            return  # A machine's record leaves no tombstone.
        self.forget(gone.registration.service_id)
        self.add(gone)
        while len(self.entries) > self.max_count or self.size_bytes > self.max_bytes:
            self.drop_oldest()

    def drop_oldest(self) -> None:
        """Remove the oldest tombstone. The list must not be empty."""
        self.forget(next(iter(self.entries)))

    def forget(self, service_id: ServiceId) -> bool:
        """Remove a tombstone; return True if it was there."""
        gone = self.entries.pop(service_id, None)
        if gone is None:
            return False
        self.size_bytes -= gone.size_bytes
        self.footprint.count(gone.registration, -1)
        self.maintenance.pop(service_id, None)
        self.substitutes.remove(gone.registration)
        for check_id in _reviving_checks(gone):
            owners = self.by_check.get(check_id, {})
            owners.pop(service_id, None)
            if not owners:
                self.by_check.pop(check_id, None)
        return True

    def rename(self, service_id: ServiceId, free_id: ServiceId, position: int) -> None:
        """Give a tombstone the unused id ``free_id``, to make its old id available.

        When a new registration takes the id of an ended one, the tombstone is normally
        erased. But a token must not erase the tombstone of a service for which it has
        no permission, so in that case the tombstone gets another id.

        The tombstone gets the log position ``position`` and becomes the newest in the
        list, so that the list stays sorted by position.
        """
        gone = self.entries[service_id]
        pairs = gone.registration.annotations
        if not stands_for(gone.registration):
            pairs += ((STANDS_FOR, service_id),)
        registration = replace(gone.registration, service_id=free_id, annotations=pairs)
        self.forget(service_id)
        self.add(replace(gone, registration=registration, position=position))

    def forget_before(self, position: int, max_count: int) -> int:
        """Remove up to ``max_count`` tombstones older than ``position``.

        Returns how many were removed.
        """
        count = 0
        while count < max_count and self.entries and self.oldest() < position:
            self.drop_oldest()
            count += 1
        return count

    def load(self, gone: Gone) -> None:
        """Add a tombstone from a snapshot."""
        share(gone.registration)
        # Tombstones of schema 1 have no log position. Use that of the registration
        # instead, which is the same on every replica (I1).
        position = gone.position or gone.registration.generation
        self.add(replace(gone, position=position, cause=intern(gone.cause)))


class Tombstones(Store):
    """The two lists of tombstones, ``gone`` and ``ended``.

    Invariant: an id is in at most one of ``gone``, ``ended`` and ``leases``.
    """

    def __init__(self, limits: Limits, leases: Container[ServiceId]) -> None:
        self._leases = leases
        # A heartbeat can revive the registrations in ``gone``.
        self.gone = GoneList(max_count=limits.gone, max_bytes=limits.gone_bytes)
        self.ended = GoneList(max_count=limits.ended, max_bytes=limits.ended_bytes)

    def get(self, service_id: str) -> Gone | None:
        """Return the ended registration with this id, if it is still remembered."""
        return self.gone.get(service_id) or self.ended.get(service_id)

    def remember(self, gone: Gone, *, can_revive: bool = False) -> None:
        """Add the tombstone of a removed registration, unless its id is in use again.

        The id is in use again if a sync's copy has taken it over.
        """
        if gone.registration.service_id not in self._leases:
            (self.gone if can_revive else self.ended).remember(gone)

    def replaced_with(self, check_id: str) -> list[Registration]:
        """Return the evicted registrations that have this TTL check.

        They lost their address to another service, and a heartbeat can revive them.
        """
        gone = self.gone
        return [gone.entries[i].registration for i in gone.by_check.get(check_id, ())]

    def latest(self) -> list[Gone]:
        """Return the newest tombstones, at most MAX_LOOKED_AT from each list."""
        found: list[Gone] = []
        for gone_list in (self.gone, self.ended):
            found += islice(reversed(gone_list.entries.values()), MAX_LOOKED_AT)
        return found

    def after(self, index: int, limit: int) -> list[Gone]:
        """Return the tombstones added after the log index ``index``, oldest first.

        At most ``limit`` come from each of the lists ``gone`` and ``ended``.
        """
        found: list[Gone] = []
        for gone_list in (self.gone, self.ended):
            newest = islice(reversed(gone_list.entries.values()), limit)
            found += takewhile(lambda g: g.position >> POSITION_BITS > index, newest)
        return sorted(found, key=lambda gone: gone.position)

    def at(self, host: str, port: int | None = None) -> list[Gone]:
        """Return the registrations that ended lately at an address, newest first.

        Without a port, all ports of the host match.
        """
        wanted = canonical_host(host)
        found = [
            gone
            for gone in self.latest()
            if port in (None, gone.registration.port)
            and canonical_host(gone.registration.host) == wanted
        ]
        return sorted(found, key=lambda gone: gone.position, reverse=True)

    def sections(self) -> Iterator[Section]:
        for tag, kept in (("gone", self.gone), ("ended", self.ended)):
            section = Section(
                tag, Gone, SchemaOf.own_checks, kept.entries.values, kept.load
            )
            yield replace(section, schema_of=schema_of_registration)

    def discard(self, count: int) -> bool:
        gone, ended = self.gone, self.ended
        derived = (gone.maintenance, gone.footprint, ended.footprint)
        return free(count, gone.entries, ended.entries, *derived)
