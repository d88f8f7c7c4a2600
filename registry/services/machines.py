"""Writes to machines: their records, and their maintenance.

``registry.catalog.machines`` says how they are stored. A writer is known by its
*services*: the names, or prefixes with `*`, that it may register. What it writes
applies to those services only, and it can end only what reaches no further.

A maintenance has a record of its own, which ends with it. So it never races with a
change of the machine's checks. All of this needs schema 9, else UpgradePending. The
caller must first wait until this replica holds every acknowledged write.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress

from msgspec.structs import replace

from registry.addresses import canonical_host, is_loopback
from registry.catalog import machines
from registry.catalog.indexes import host_value
from registry.catalog.views import Catalog
from registry.errors import UnknownServiceId
from registry.model import (
    NO_SERVICE,
    Instance,
    Registration,
    RegistrationRequest,
    ServiceId,
    Status,
)
from registry.services.registration import Registrar

# Ends the id of the record that holds a maintenance.
_MAINTENANCE = "/maintenance"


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

    async def begin_maintenance(
        self, name: str, reason: str, *, deadline_s: float
    ) -> int:
        """Take the client's services on a machine off the lists; return the index."""
        own = self._named(name)
        addresses = [a for r in own for a in (r.host, *r.machine[1:])]
        request = record_request(name, self._services, addresses)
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
        """Leave out other machines that have this name as an address."""
        records = (each.registration for each in self.records(name))
        return [r for r in records if host_value(r.machine[0]) == host_value(name)]

    async def _end(self, records: list[Registration], deadline_s: float) -> int:
        for record in records:
            with suppress(UnknownServiceId):
                await self._registrar.deregister(
                    record.service_id, deadline_s=deadline_s
                )
        return len(records)
