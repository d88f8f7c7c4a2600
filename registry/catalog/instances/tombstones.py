"""Tombstones: what the catalog remembers of registrations that ended. Pure.

There are two lists. A heartbeat can revive those that expired or, since schema 9, lost
their address. The others only answer questions, such as `registry why`. Both lists
are bounded by number and bytes, and drop the oldest first. The leader ends them by age
(``Forget``), since only its clock is monotonic.
"""

from collections import OrderedDict

import msgspec
from msgspec.structs import replace

from registry.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.catalog.causes.cause_texts import EXPIRED
from registry.catalog.indexes import STANDS_FOR, Substitutes, stands_for
from registry.catalog.records import Lease, When
from registry.model import Drain, Registration, ServiceId, Status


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


def _reviving_checks(gone: Gone) -> list[str]:
    if kind_of(gone.cause) is not CauseKind.REPLACED:
        return []
    return [check.id for check in gone.registration.checks if check.is_reported]


class GoneList:
    """Tombstones, in the order in which the registrations ended.

    Invariant: ``size_bytes``, ``substitutes`` and ``by_check`` are derived from
    ``entries``, and each id in ``maintenance`` has an entry.
    """

    __slots__ = (
        "by_check",
        "entries",
        "maintenance",
        "max_bytes",
        "max_count",
        "size_bytes",
        "substitutes",
    )

    def __init__(self, *, max_count: int, max_bytes: int) -> None:
        self.max_count = max_count
        self.max_bytes = max_bytes
        # A plain dict gets slower at finding its first entry, as first ones are
        # removed.
        self.entries: OrderedDict[ServiceId, Gone] = OrderedDict()
        # The maintenances that go on if a registration comes back to its address.
        self.maintenance: dict[ServiceId, Drain] = {}
        self.size_bytes = 0
        self.substitutes = Substitutes()
        # Replaced registrations, under the ids of their reported checks.
        self.by_check: dict[str, dict[ServiceId, None]] = {}

    def __len__(self) -> int:
        return len(self.entries)

    def get(self, service_id: ServiceId) -> Gone | None:
        """Return the registration that had this id."""
        return self.entries.get(service_id)

    def oldest(self) -> int:
        """Return the position of the oldest tombstone; 0 if there is none."""
        for gone in self.entries.values():
            return gone.position
        return 0

    def add(self, gone: Gone) -> None:
        """Add the newest tombstone regardless of the limits, as a snapshot needs it."""
        self.entries[gone.registration.service_id] = gone
        self.size_bytes += gone.size_bytes
        self.substitutes.add(gone.registration)
        for check_id in _reviving_checks(gone):
            self.by_check.setdefault(check_id, {})[gone.registration.service_id] = None

    def remember(self, gone: Gone) -> None:
        """Add the newest tombstone, and remove the oldest if there are too many."""
        if gone.registration.is_machine:
            return  # A record of a machine leaves none.
        self.forget(gone.registration.service_id)
        self.add(gone)
        while len(self.entries) > self.max_count or self.size_bytes > self.max_bytes:
            self.forget(next(iter(self.entries)))

    def forget(self, service_id: ServiceId) -> bool:
        """Remove a tombstone; return True if it was there."""
        gone = self.entries.pop(service_id, None)
        if gone is None:
            return False
        self.size_bytes -= gone.size_bytes
        self.maintenance.pop(service_id, None)
        self.substitutes.remove(gone.registration)
        for check_id in _reviving_checks(gone):
            owners = self.by_check.get(check_id, {})
            owners.pop(service_id, None)
            if not owners:
                self.by_check.pop(check_id, None)
        return True

    def rename(self, service_id: ServiceId, free_id: ServiceId, position: int) -> None:
        """Give a tombstone a substitute id, as another token's service takes its own.

        It becomes the newest, so that the positions stay in order.
        """
        gone = self.entries[service_id]
        pairs = gone.registration.annotations
        if not stands_for(gone.registration):
            pairs += ((STANDS_FOR, service_id),)
        registration = replace(gone.registration, service_id=free_id, annotations=pairs)
        self.forget(service_id)
        self.add(replace(gone, registration=registration, position=position))

    def forget_before(self, position: int, max_count: int) -> int:
        """Remove some tombstones from before a position; return how many."""
        count = 0
        while count < max_count and self.entries and self.oldest() < position:
            self.forget(next(iter(self.entries)))
            count += 1
        return count
