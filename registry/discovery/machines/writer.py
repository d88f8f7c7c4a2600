"""Writes machine records, and begins and ends the maintenance of machines.

A writer is identified by its *services*: the names, or prefixes with `*`, that it may
register. Its records apply only to those services. It can remove a record only if it
has all the permissions of the client that wrote the record.

A maintenance is stored in separate records, which are removed when it ends. So starting
or ending a maintenance cannot overwrite a concurrent change to the machine's checks.

All writes need schema 9, and raise UpgradePending before that. The calling code must
first wait until this replica has applied every acknowledged write.
"""

import asyncio
from collections.abc import Awaitable, Collection, Iterable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from registry.discovery.machines.records import (
    MAINTENANCE,
    MAX_AT_AN_ADDRESS,
    WRITER,
    addresses_in,
    instances_on,
    is_maintenance,
    is_named,
    is_within,
    record_request,
)
from registry.discovery.registration.registrar import Registrar
from registry.errors import UnknownServiceId
from registry.limits.budgets.pacer import Lane
from registry.model import Instance, Registration, RegistrationRequest, ServiceId
from registry.state.catalog.indexes import host_value
from registry.state.catalog.instances.machines import names_of, record_id
from registry.state.catalog.views import Catalog
from registry.support.names.prefix_patterns import matches


class MachineWriter:
    """Writes machine records for one client. The methods raise like ``Registrar``."""

    def __init__(
        self, catalog: Catalog, registrar: Registrar, services: Collection[str]
    ) -> None:
        self._catalog = catalog
        self._registrar = registrar
        self._services = services

    def may_change(self, record: Registration) -> bool:
        """True if the client has all the permissions of the record's writer."""
        return is_within(record, self._services)

    def records(self, word: str) -> list[Registration]:
        """Return the records with this name or address, if the client may edit them."""
        return list(filter(self.may_change, self._all(word)))

    def named(self, name: str) -> list[Registration]:
        """Like ``records``, but match only machine names, not addresses."""
        return [r for r in self.records(name) if is_named(r, name)]

    def reached(self, word: str) -> list[Registration]:
        """Like ``records``, plus other records of the machines with this address.

        Any token can attach an address to a machine name, but the address counts only
        for the services of that token. Another record of the same machine may cover
        further services. That record is included only if two conditions hold. First,
        the record has no address of its own. Second, each instance under that record
        must either belong to a service of the token that attached the address, or run
        at this address.
        """
        found = {r.service_id: r for r in self.records(word)}
        for name, services in self._nodes_at(word).items():
            for r in self.named(name):
                if all(matches(services, pattern) for pattern in r.tags) or (
                    not addresses_in([r]) and self._is_only_at(r, word, services)
                ):
                    found[r.service_id] = r
        return list(found.values())

    def _is_only_at(self, record: Registration, word: str, services: set[str]) -> bool:
        instances = self._catalog.instances.on_machine(record)
        guests = (each.registration for each in instances)
        return all(
            matches(services, guest.name) or host_value(word) in names_of(guest)
            for guest in guests
            if matches(record.tags, guest.name)
        )

    def _all(self, word: str) -> list[Registration]:
        return [each.registration for each in self._catalog.machines.find(word)]

    def _nodes_at(self, word: str) -> dict[str, set[str]]:
        """Map each machine at this address to the services that the address covers.

        The address covers a service only if two clients may register that service: this
        client, and the client that wrote the address.
        """
        found: dict[str, set[str]] = {}
        spellings: dict[str, str] = {}
        for r in self._all(word):
            if is_named(r, word) or is_maintenance(r):
                continue
            common = {p for p in r.tags if matches(self._services, p)}
            common |= {p for p in self._services if matches(r.tags, p)}
            if common:
                name = spellings.setdefault(host_value(r.machine[0]), r.machine[0])
                found.setdefault(name, set()).update(common)
        return found

    def _names_for(self, word: str) -> list[str]:
        """Return the machine's name, then its addresses, from trusted records only.

        A record is trusted if the client that wrote it may register all services that
        the current client may register. Without this rule, a token with few permissions
        could redirect the maintenance to other services.
        """
        trusted = [
            r
            for r in self._all(word)
            if all(matches(r.tags, own) for own in self._services)
        ]
        named = [r for r in trusted if is_named(r, word)]
        others = [r for r in trusted if not is_named(r, word)]
        if len({host_value(r.machine[0]) for r in others}) != 1:
            return [named[0].machine[0] if named else word, *addresses_in(named)]
        return [others[0].machine[0], *addresses_in((*others, *named)), word]

    def maintenance_of(self, word: str, mark: str = "") -> list[RegistrationRequest]:
        """Return the maintenance records for the machine with this name or address.

        The first record covers all services of the client. If other machines have
        ``word`` as their address, each of them gets a record, too. Each of those
        records covers only the services that ``_nodes_at`` returns for its machine.
        ``mark`` becomes part of the record ids, so maintenances with different marks do
        not replace each other.

        ``word`` is resolved only once, during this call. So a machine that gets the
        address later has no maintenance record.
        """
        own, *addresses = self._names_for(word)
        first = record_request(own, self._services, addresses)
        requests = {record_id(own, self._services): first}
        nodes, covered = self._nodes_at(word), set(map(host_value, first.machine))
        for name, services in nodes.items() if len(nodes) <= MAX_AT_AN_ADDRESS else ():
            if host_value(name) not in covered:
                part_id = record_id(f"{name}\n{host_value(word)}", self._services)
                requests[part_id] = replace(
                    record_request(name, services, [word]),
                    annotations=((WRITER, " ".join(sorted(self._services))),),
                )
        return [
            replace(request, service_id=ServiceId(f"{plain_id}{mark}{MAINTENANCE}"))
            for plain_id, request in requests.items()
        ]

    async def begin_maintenance(
        self, records: Iterable[RegistrationRequest], reason: str, *, deadline_s: float
    ) -> int:
        """Store the records from ``maintenance_of``, and return the log index."""

        async def begin(request: RegistrationRequest) -> int:
            made, _ = await self._registrar.register(request, deadline_s=deadline_s)
            return await self._registrar.set_maintenance(
                made, is_on=True, reason=reason, deadline_s=deadline_s
            )

        return max(await _together(map(begin, records)))

    async def end_maintenance(self, word: str, *, deadline_s: float) -> int:
        """End each maintenance that the client may end.

        Returns the number of records that were removed.
        """
        records = list(filter(is_maintenance, self.reached(word)))
        return await self.remove(records, deadline_s=deadline_s)

    async def remove(
        self, records: Collection[Registration], *, deadline_s: float
    ) -> int:
        """Remove records that this writer has looked up, and return their number.

        The machine's instances stay registered.
        """

        async def end(record: Registration) -> None:
            with suppress(UnknownServiceId):
                await self._registrar.deregister(
                    record.service_id, deadline_s=deadline_s
                )

        return len(await _together(map(end, records)))

    async def instances_under(
        self, records: Iterable[RegistrationRequest], lane: Lane
    ) -> list[Instance]:
        """Return the instances that these records apply to."""
        found: dict[ServiceId, Instance] = {}
        for record in records:
            applies = partial(matches, record.tags)
            under = await instances_on(self._catalog, record.machine, applies, lane)
            found |= {each.registration.service_id: each for each in under}
        return list(found.values())


async def _together[T](writes: Iterable[Awaitable[T]]) -> list[T]:
    """Wait for all writes, then raise the first error. The writes share log entries."""
    results: list[T] = []
    for result in await asyncio.gather(*writes, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        results.append(result)
    return results
