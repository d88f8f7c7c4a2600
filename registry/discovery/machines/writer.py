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

        A machine can have several records, written by different tokens. Suppose that
        the token T wrote the record that gives a machine the address ``word``. Any
        token can do that, so the address counts only for T's services.

        Another record of that machine is included if it covers no other services than
        T's. If it covers more, it is included only if both of these hold:

        - The record has no address of its own.
        - Each instance that the record applies to belongs to one of T's services, or
          runs at the address ``word``.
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
        """Find the machines with the address ``word``, as {machine name: services}.

        The services are those that this client may affect through the address. A
        service is included only if both this client and the client that gave the
        machine this address may register it.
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
        """Return the name of the machine known as ``word``, followed by its addresses.

        Only trusted records are used. A record is trusted if the client that wrote it
        may register all services that the current client may register. Otherwise a
        token with few permissions could add an address to a machine. The current
        client's maintenance would then hit services that this token may not touch.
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
        """Build the records that put the machine known as ``word`` into maintenance.

        ``word`` is a name or an address. The first record is for that machine, and
        covers all services that the client may register.

        Further machines may have ``word`` as their address. Each of them gets a record
        too, unless there are more than MAX_AT_AN_ADDRESS. Such a record covers only the
        services that ``_nodes_at`` returns for its machine.

        ``mark`` becomes part of the record ids, so maintenances with different marks do
        not replace each other.

        ``word`` is looked up only once, during this call. So a machine that gets the
        address later is not put into maintenance.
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
