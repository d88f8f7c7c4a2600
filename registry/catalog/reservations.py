"""The names that syncs have reserved for parts of their sources. Pure. Schema 12.

The owner of a name is a part of the source, such as a namespace of Kubernetes. The
catalog only stores it; the sync lists no other part under that name.

1. A sync can reserve a name, but only an operator changes or ends a reservation.
2. A reservation outlives the copies, the lease and the record of its sync.
3. At the limit, a new reservation replaces those of a sync without a record, or else
   the oldest one of its own sync that has no copies.
"""

from collections.abc import Mapping

from registry.catalog.syncs import checksum_of
from registry.model import ServiceName


class Reservations:
    """The owners of names. Snapshots hold ``items``; the rest is derived (I8)."""

    __slots__ = ("_count", "checksums", "owners")

    def __init__(self) -> None:
        # By sync, and then by service, oldest first. No entry is empty.
        self.owners: dict[str, dict[ServiceName, str]] = {}
        self.checksums: dict[str, int] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def of(self, sync: str) -> Mapping[ServiceName, str]:
        """Return the owners of a sync's names; valid until a change."""
        return self.owners.get(sync, {})

    def items(self) -> list[tuple[str, ServiceName, str]]:
        """Return the sync, the service and the owner of each reservation."""
        return [
            (sync, service, owner)
            for sync, owners in self.owners.items()
            for service, owner in owners.items()
        ]

    def put(self, sync: str, service: ServiceName, owner: str) -> None:
        """Set the owner of a name; an empty one ends the reservation."""
        owners, checksum = self.owners.setdefault(sync, {}), self.checksums.get(sync, 0)
        if former := owners.pop(service, ""):
            checksum -= checksum_of(service, former)
        if owner:
            owners[service] = owner
            checksum += checksum_of(service, owner)
        self.checksums[sync] = checksum
        self._count += bool(owner) - bool(former)
        if not owners:
            self.end_all(sync)

    def end_all(self, sync: str) -> None:
        """End the reservations of a sync that has some."""
        self._count -= len(self.owners.pop(sync))
        del self.checksums[sync]

    def discard(self, count: int) -> None:
        """Free some entries of a state that is no longer used."""
        if self.owners:
            self.end_all(next(reversed(self.owners)))
