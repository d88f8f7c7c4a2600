"""Stores the service names that syncs have reserved (since schema 12).

A sync's source can have several parts, such as the namespaces of a Kubernetes cluster.
The sync can reserve a service name for one part, which is then the name's *owner*. From
then on, the sync registers no instances from other parts under that name. The catalog
only stores the owner, and leaves it to the sync to enforce the reservation.

1. A sync can reserve a name, but only an operator can change or end a reservation.
2. A reservation outlives the copies, the lease and the record of its sync.
3. A reservation counts towards the client that made it. At the limit, new reservations
   evict those of the client that has the most. That way, no client loses a name to a
   client that has more reservations, and no client can keep the others from reserving.
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import ClassVar

from registry.model import ServiceName
from registry.state.catalog.commands import ReleaseName, ReserveNames
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free
from registry.state.catalog.syncs.syncs import Syncs, checksum_of


class Reservations(Store):
    """Which part of a sync's source, such as a namespace, owns each service name.

    Snapshots store ``items``. The indexes are rebuilt from them (I8).
    """

    def __init__(self, syncs: Syncs, max_names: int) -> None:
        self._syncs, self.max_names = syncs, max_names
        # The owner of each name, by sync and then by service. No inner map is empty,
        # and the order is undefined.
        self.owners: dict[str, dict[ServiceName, str]] = {}
        self.checksums: dict[str, int] = {}
        self._clients: dict[tuple[str, ServiceName], str] = {}
        # The reserved names, by client and then by sync. Only the innermost maps are
        # ordered: oldest first.
        self._shares: dict[str, dict[str, dict[ServiceName, None]]] = {}

    def __len__(self) -> int:
        return len(self._clients)

    def of(self, sync: str) -> Mapping[ServiceName, str]:
        """Return the owner of each name that a sync reserved. Valid until a change."""
        return self.owners.get(sync, {})

    def items(self) -> list[tuple[str, ServiceName, str, str]]:
        """Return the sync, service, owner and client of each name, oldest first."""
        return [
            (sync, service, self.owners[sync][service], client)
            for (sync, service), client in self._clients.items()
        ]

    def put(self, sync: str, service: ServiceName, owner: str, client: str) -> None:
        """Reserve a free name."""
        self.owners.setdefault(sync, {})[service] = owner
        self.checksums[sync] = self.checksums.get(sync, 0) + checksum_of(service, owner)
        self._clients[sync, service] = client
        self._shares.setdefault(client, {}).setdefault(sync, {})[service] = None

    def end(self, sync: str, service: ServiceName) -> str:
        """End a reservation, and return its client."""
        self.checksums[sync] -= checksum_of(service, self.owners[sync].pop(service))
        if not self.owners[sync]:
            del self.owners[sync], self.checksums[sync]
        client = self._clients.pop((sync, service))
        share = self._shares[client]
        del share[sync][service]
        if not share[sync]:
            del share[sync]
        if not share:
            del self._shares[client]
        return client

    def _replaceable(
        self, client: str, count: int
    ) -> Iterator[tuple[str, ServiceName]]:
        """Yield the reservations that may be evicted to make room for new ones.

        ``client`` wants to reserve ``count`` new names. Normally the client with the
        most reservations loses some. But if it would then have fewer than ``client``,
        the requesting ``client`` must give up its own reservations instead.

        Names under which the sync has no copies are yielded first. Names that have
        copies follow, but not if ``client`` is evicting its own names. Within each of
        these two groups, the names of syncs that no longer have a record come first,
        and then those of the syncs with the most names.
        """
        totals = {c: sum(map(len, share.values())) for c, share in self._shares.items()}
        most, loser = max(((n, c) for c, n in totals.items()), default=(0, client))
        if most - count < totals.get(client, 0) + count:
            loser = client
        share, syncs = self._shares.get(loser, {}), self._syncs
        order = sorted(share, key=lambda s: (s in syncs.records, -len(share[s]), s))
        for has_copies in (False,) if loser == client else (False, True):
            for sync in order:
                for service in share[sync]:
                    if syncs.has_service(sync, service) == has_copies:
                        yield sync, service

    def reserve(self, _position: int, command: ReserveNames) -> Outcome:
        """Reserve each of the command's names that is not reserved yet."""
        name = command.name
        if not self._syncs.is_by_holder(name, command.fence):
            return Outcome(Code.NOT_THE_HOLDER)
        self._syncs.advance(name, command.fence)
        client, most = self._syncs.records[name].report.client, self.max_names
        new = {s: o for s, o in command.owners if o and s not in self.of(name)}
        if (excess := len(self) + len(new) - most) > 0:
            replaceable = self._replaceable(client, len(new))
            for key in list(islice(replaceable, excess)):
                self.end(*key)
        taken = list(new.items())[: max(0, most - len(self))]
        for service, owner in taken:
            self.put(name, service, owner, client)
        return Outcome(Code.OK, len(new) - len(taken))

    def release(self, _position: int, command: ReleaseName) -> Outcome:
        """End or reassign one reservation, or end all reservations of a sync."""
        name = command.name
        if command.service in self.of(name):
            client = self.end(name, command.service)
            if command.to:
                self.put(name, command.service, command.to, client)
        elif self.of(name) and not command.service:
            for service in list(self.of(name)):
                self.end(name, service)
        else:
            return Outcome(Code.UNCHANGED)
        return Outcome(Code.OK)

    HANDLERS: ClassVar = {ReserveNames: reserve, ReleaseName: release}

    def sections(self) -> Iterator[Section]:
        item = tuple[str, ServiceName, str, str]
        yield Section("reservations", item, SchemaOf.sync_parts, self.items, self.put)

    def discard(self, count: int) -> bool:
        return free(count, self._clients, self.owners, self._shares)
