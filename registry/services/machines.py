"""Machines: what a reader sees of them, and writes to their records and maintenance.

``registry.catalog.machines`` says how they are stored. A writer is known by its
*services*: the names, or prefixes with `*`, that it may register. What it writes
applies to those services only, and it can end only what reaches no further.

A maintenance has a record of its own, which ends with it. So it never races with a
change of the machine's checks. All of this needs schema 9, else UpgradePending. The
caller must first wait until this replica holds every acknowledged write.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from registry.addresses import canonical_host, is_loopback
from registry.catalog import cause_kinds, machines
from registry.catalog.indexes import host_value
from registry.catalog.views import Catalog
from registry.errors import UnknownServiceId
from registry.model import (
    NO_SERVICE,
    Drain,
    Instance,
    Registration,
    RegistrationRequest,
    ServiceId,
    Status,
)
from registry.services.registration import Registrar

# How many machines with the same address are looked at.
MAX_AT_AN_ADDRESS = 5
# Ends the id of the record that holds a maintenance.
_MAINTENANCE = "/maintenance"

# Tells if a reader may know of a service, or of all that a pattern covers.
Sees = Callable[[str], bool]


class Record(msgspec.Struct, frozen=True):
    """One record of a machine, as one reader sees it."""

    shown: Instance
    # The services that it reaches, as far as the reader may know of them.
    services: tuple[str, ...]
    # True if the reader may know of all services that it reaches.
    is_whole: bool
    maintenance: Drain | None


class Machine(msgspec.Struct, frozen=True):
    """A machine as one reader sees it."""

    name: str
    # The worst first: in maintenance, failing, not probed yet, healthy.
    records: tuple[Record, ...]
    instances: tuple[Instance, ...]

    @property
    def status(self) -> Status:
        """The status of its worst record."""
        return self.records[0].shown.status if self.records else Status.HEALTHY

    @property
    def addresses(self) -> list[str]:
        """The addresses in all of its records."""
        return _addresses(record.shown.registration for record in self.records)

    def holds(self, instance: Instance) -> bool:
        """True if the instance has its status and its cause from this machine."""
        return instance.status is not Status.HEALTHY and any(
            cause_kinds.is_from_machine(instance.cause, record.shown)
            for record in self.records
        )


_WORST_FIRST = (Status.DRAINING, Status.UNHEALTHY, Status.STARTING, Status.HEALTHY)


def machine_named(catalog: Catalog, name: str, sees: Sees) -> Machine:
    """Return the machine with this name. It may have no records, and no instances.

    A reader sees a record if it may know of one of its services, or of an instance
    that the record applies to.
    """
    records: list[Record] = []
    guests: dict[tuple[str, ...], list[Instance]] = {}
    seen: dict[ServiceId, Instance] = {}
    for shown in catalog.machine_records(name):
        r = shown.registration
        if not _is_named(r, name):
            continue
        if r.machine not in guests:
            guests[r.machine] = _seen(catalog.instances_on(r), sees)
        open_to = list(filter(sees, r.tags))
        reached = [
            service
            for service in sorted({i.registration.name for i in guests[r.machine]})
            if machines.matches(r.tags, service)
            and not machines.matches(open_to, service)
        ]
        if services := (*open_to, *reached):
            is_whole = len(open_to) == len(r.tags)
            maintenance = catalog.maintenance(r.service_id)
            records.append(Record(shown, services, is_whole, maintenance))
            seen |= {i.registration.service_id: i for i in guests[r.machine]}
    if not records:
        return Machine(name, (), tuple(_seen(catalog.instances_on(name), sees)))
    name = records[0].shown.registration.machine[0]
    records.sort(key=lambda record: _WORST_FIRST.index(record.shown.status))
    return Machine(name, tuple(records), tuple(seen.values()))


def machines_known_as(catalog: Catalog, word: str, sees: Sees) -> list[Machine]:
    """Return the machine with this name, or else a few that have this address.

    If none has a record, the word names a machine as long as instances are on it.
    """
    named = machine_named(catalog, word, sees)
    if named.records:
        return [named]
    records = (each.registration for each in catalog.machine_records(word))
    names = sorted({host_value(record.machine[0]) for record in records})
    found = (machine_named(catalog, name, sees) for name in names[:MAX_AT_AN_ADDRESS])
    wanted = host_value(word)
    others = [one for one in found if wanted in map(host_value, one.addresses)]
    return others or ([named] if named.instances else [])


def _seen(instances: Iterable[Instance], sees: Sees) -> list[Instance]:
    return [instance for instance in instances if sees(instance.registration.name)]


def _is_named(record: Registration, name: str) -> bool:
    """False for the record of another machine that has this name as an address."""
    return host_value(record.machine[0]) == host_value(name)


def _addresses(records: Iterable[Registration]) -> list[str]:
    found = (address for r in records for address in (r.host, *r.machine[1:]))
    return list(dict.fromkeys(filter(None, found)))


def record_request(
    name: str, services: Collection[str], addresses: Iterable[str] = ()
) -> RegistrationRequest:
    """Return the request for a writer's record, to which the caller adds the rest.

    With probed checks it must also set ``initial_status`` to starting. The first
    address is the main one. A loopback address names no machine, so the
    instances at that host are not on it.
    """
    hosts = [canonical_host(address) for address in addresses if address]
    others = (h for h in hosts if not is_loopback(h) and h != host_value(name))
    return RegistrationRequest(
        NO_SERVICE,
        hosts[0] if hosts else "",
        0,
        tags=tuple(sorted(services)),
        is_separate=True,
        machine=(name, *dict.fromkeys(others)),
        service_id=machines.record_id(name, services),
        ttl_seconds=0.0,
        initial_status=Status.HEALTHY,
    )


def is_maintenance(record: Registration) -> bool:
    """True if a record only holds a maintenance, and describes nothing."""
    return record.service_id.endswith(_MAINTENANCE)


def is_within(record: Registration, services: Collection[str]) -> bool:
    """True if a writer of these services may change a record."""
    return all(machines.matches(services, pattern) for pattern in record.tags)


class MachineWriter:
    """The writes of one client. They raise like ``Registrar``."""

    def __init__(
        self, catalog: Catalog, registrar: Registrar, services: Collection[str]
    ) -> None:
        self._catalog = catalog
        self._registrar = registrar
        self._services = services

    def records(self, name: str) -> list[Instance]:
        """Return the records with this name or address that the client may change."""
        found = self._catalog.machine_records(name)
        return [each for each in found if is_within(each.registration, self._services)]

    def names_for(self, word: str) -> list[str]:
        """Return the name, then the addresses, that a maintenance of a machine covers.

        Only records count whose writers may register all of the client's services.
        Otherwise a narrow token could aim the maintenance at other services.
        """
        trusted = [
            r
            for r in (each.registration for each in self._catalog.machine_records(word))
            if all(machines.matches(r.tags, own) for own in self._services)
        ]
        named = [r for r in trusted if _is_named(r, word)]
        others = [r for r in trusted if not _is_named(r, word)]
        if len({host_value(r.machine[0]) for r in others}) != 1:
            return [named[0].machine[0] if named else word, *_addresses(named)]
        return [others[0].machine[0], *_addresses((*others, *named)), word]

    async def begin_maintenance(
        self, name: str, reason: str, *, deadline_s: float
    ) -> int:
        """Take the client's services on a machine off the lists; return the index.

        ``name`` may be one of its addresses.
        """
        own, *addresses = self.names_for(name)
        request = record_request(own, self._services, addresses)
        service_id = ServiceId(f"{request.service_id}{_MAINTENANCE}")
        request = replace(request, service_id=service_id)
        await self._registrar.register(request, deadline_s=deadline_s)
        return await self._registrar.set_maintenance(
            service_id, is_on=True, reason=reason, deadline_s=deadline_s
        )

    async def end_maintenance(self, name: str, *, deadline_s: float) -> int:
        """End each maintenance that the client may end; return how many."""
        records = (each.registration for each in self.records(name))
        return await self._end(list(filter(is_maintenance, records)), deadline_s)

    async def remove(self, name: str, *, deadline_s: float) -> int:
        """Remove the records that the client may remove; return how many.

        The machine's instances stay.
        """
        return await self._end(self._named(name), deadline_s)

    def _named(self, name: str) -> list[Registration]:
        records = (each.registration for each in self.records(name))
        return [r for r in records if _is_named(r, name)]

    async def _end(self, records: list[Registration], deadline_s: float) -> int:
        for record in records:
            with suppress(UnknownServiceId):
                await self._registrar.deregister(
                    record.service_id, deadline_s=deadline_s
                )
        return len(records)
