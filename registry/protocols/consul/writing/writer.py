"""Carries out one write of a Consul client with our own use cases.

Most writes read the catalog of this replica first, which may be behind. So a look-up
that is not certain is repeated behind a barrier, and a registration is written only if
what it replaces is still there (compare-and-set).

A look-up finds only what the client's token may register.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import islice

from msgspec.structs import replace

from registry.addresses import canonical_host
from registry.catalog.cause_texts import REPLACED
from registry.catalog.commands import UNUSED_ID
from registry.catalog.machines import matches, record_id
from registry.catalog.named_checks import place_of
from registry.errors import (
    NotPermitted,
    Overloaded,
    RegistrationChanged,
    ServiceIdTaken,
    UnknownCheck,
    UnknownServiceId,
    UpgradePending,
)
from registry.fields import invalid
from registry.http.warnings import Warn
from registry.model import (
    COPY_MARK,
    CheckState,
    Finding,
    NamedCheck,
    Registration,
    RegistrationRequest,
    Status,
)
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.writing import changes, ids
from registry.protocols.consul.writing import nodes as records
from registry.protocols.consul.writing.changes import Former
from registry.protocols.consul.writing.ids import Client, Found, has_check
from registry.protocols.consul.writing.services import (
    EXCLUSIVE_KEY,
    CatalogEntry,
    Service,
)
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.protocols.writes import BaseWriter, Rights, repeated
from registry.services.client_troubles import ENDED_BY_OTHER, ClientTrouble
from registry.services.machines import (
    MachineWriter,
    is_maintenance,
    is_within,
    record_request,
)
from registry.texts.enumerations import listed

# Registrations that one request for a whole node ends or moves.
MAX_OF_A_NODE = 1_000
# Beyond so many records, a service's node gets none. Some registrators name a new node
# for each pod and never deregister it, which must not fill the catalog.
MAX_DESCRIBED_NODES = 100_000
# How many owners of a check are looked at, only to explain a refusal.
MAX_EXPLAINED = 100

_AMBIGUOUS = (
    " Several machines have registered it: send the request from the right machine."
)
_REPLACED = " Another client has since registered the service's ID."
_ELSEWHERE = (
    " Another machine has a check with this ID: send the request from that machine, or"
    " name its Node in catalog/deregister."
)
_OWN_AGENT = (
    " Only what {machine} has registered was searched, as each machine has an agent of"
    " its own. For another machine, use catalog/deregister or the command `registry`."
)
_OR_AGENTS = ", or a check, or set SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE=true"
_NARROW = " Only services that the token may register were searched."
_FINALIZE = "`registry upgrade finalize`"

# Returns the checks that a registration is to have.
ChangeChecks = Callable[[Registration], Sequence[NamedCheck]]


class Writer(BaseWriter):
    """Carries out one request of one client."""

    def __init__(
        self, context: Context, client: Client, rights: Rights, warn: Warn
    ) -> None:
        super().__init__(context, rights, warn)
        self._client = client

    # Services

    async def register(self, service: Service, *, keeps_checks: bool = True) -> None:
        """Make or replace a registration."""
        self._rights.permit(service.request.name)
        await repeated(lambda: self._try_to_register(service, keeps_checks))
        await self._finish_registering(service)

    async def _finish_registering(self, service: Service) -> None:
        # This replica has caught up by now, and may see an older registration.
        own = ids.own_registrations(self._scope, service.consul_id, self._client)
        for older in own[1:]:
            await self._end_if_there(older)
        await self._take_from_node(service.request.checks)
        if service.request.shares_address and not self._catalog.separates:
            self._warn(f"Meta {EXCLUSIVE_KEY} has no effect until {_FINALIZE}")

    async def _try_to_register(
        self, service: Service, keeps_checks: bool, *, must_be_new: bool = False
    ) -> None:
        chosen = ids.id_to_register(self._scope, service, self._client)
        if must_be_new and chosen.service_id != ids.plain_id(service.consul_id):
            raise RegistrationChanged("the service has a derived id")
        before = self._catalog.registration(chosen.service_id)
        is_renamed = before is not None and before.name != service.request.name
        former = None if before is None or is_renamed else self._former(before)
        request = changes.registered(
            service,
            chosen,
            self._client,
            former,
            keeps_checks=keeps_checks,
            separates=self._catalog.separates,
            last_holder=self._scope.last_holder(chosen.wanted),
        )
        if must_be_new:
            request = replace(request, expected=UNUSED_ID)
        holder = self._catalog.holder(chosen.service_id)
        if holder is not None and holder.name != request.name:
            await self._end_if_there(holder)  # An id cannot change its service.
        elif before and self._client.node and _is_repeated(request, before):
            return  # Registrators repeat everything at intervals.
        neighbours = self._neighbours(request)
        ending = None
        # A service that moves replaces its former registration, too, but only once.
        if (
            before is not None
            and before.host != canonical_host(request.host)
            and ids.was_replaced(self._scope, service.consul_id, self._client)
        ):
            ending = self._ending(before)
        await self._register(request)
        self._note(ending)
        if neighbours:
            self._warn_of_ended(neighbours - self._neighbours(request))
        if before is not None and not self._client.owns(before):
            self._warn_if_elsewhere(before, request)

    def _neighbours(self, request: RegistrationRequest) -> set[str]:
        """Return the other services at an address, if the client may end them."""
        if not (self._registrar.settings.exclusive and self._rights.covers_all()):
            return set()
        names = self._catalog.services_at(request.host, request.port)
        return {name for name in names if name != request.name}

    def _warn_of_ended(self, left: set[str]) -> None:
        """``left``: the services that have left the address during this request."""
        ended = [
            name
            for name in sorted(left)
            for line in self._catalog.history(name)[-1:]
            if line.cause.startswith(REPLACED)
        ]
        if ended:
            self._warn(
                f"this ended the registration of {listed(ended, 3)} at its address:"
                f' to share it, send "Meta": {{"{EXCLUSIVE_KEY}": "false"}}'
            )

    def _warn_if_elsewhere(
        self, replaced: Registration, new: RegistrationRequest
    ) -> None:
        """The service has moved, or two machines take the id from each other."""
        if canonical_host(replaced.host) != canonical_host(new.host):
            # A registration of our own API gives way even if it has a check.
            is_consuls = annotations.text(replaced, annotations.ORIGIN)
            remedy = "an ID of its own" + (_OR_AGENTS if is_consuls else "")
            self._warn(
                "this replaced another client's registration with the same ID, at"
                f" {replaced.host}: if both still run, give each {remedy}"
            )

    async def deregister(self, consul_id: str) -> None:
        """End a registration."""
        try:
            found = await self._service(consul_id, must_be_recent=True)
        except UnknownServiceId:
            # A late report must not revive it.
            displaced = ids.own_displaced(self._scope, consul_id, self._client)
            if not displaced:
                raise
            found = displaced[0]
        ending = self._ending(found)
        try:
            await self._end(found)
        except UnknownServiceId as error:
            raise _unknown_service(consul_id) from error
        self._note(ending)

    def _ending(self, ended: Registration) -> ClientTrouble | None:
        """Describe the end of a registration, if it lives and is another machine's."""
        client, instance = self._client, self._catalog.instance(ended.service_id)
        owner = annotations.machine_at(annotations.text(ended, annotations.ORIGIN))
        if client.node or owner in ("", client.machine) or COPY_MARK in ended.metadata:
            return None
        if instance is None or instance.status in (Status.UNHEALTHY, Status.DRAINING):
            return None
        consul_id = annotations.consul_id(ended)
        return ClientTrouble(
            ENDED_BY_OTHER, client.machine, ended.name, consul_id, owner
        )

    def _note(self, trouble: ClientTrouble | None) -> None:
        if trouble is not None:
            self._context.refusals.troubles.note(trouble, self._context.clock.now_s())

    async def set_maintenance(self, consul_id: str, is_on: bool, reason: str) -> None:
        """Begin or end the maintenance of a registration."""
        found = await self._service(consul_id, must_be_recent=True)
        try:
            await self._registrar.set_maintenance(
                found.service_id,
                is_on=is_on,
                reason=reason,
                name=found.name,
                deadline_s=self._deadline_s,
            )
        except UnknownServiceId as error:
            raise _unknown_service(consul_id) from error

    # Checks

    async def change_checks(self, consul_id: str, change: ChangeChecks) -> None:
        """Give a registration other checks."""

        async def attempt() -> None:
            before = await self._service(consul_id)
            checks = change(before)
            await self._write_checks(before, checks)
            await self._take_from_node(checks)

        await repeated(attempt)

    async def remove_check(self, check_id: str) -> None:
        """Take a check from its registration, or from the client's machine."""

        async def attempt() -> None:
            await self._remove_from(await self._owner(check_id), check_id)

        try:
            await repeated(attempt)
        except UnknownCheck:
            if check_id != nodes.MAINTENANCE or not await self._end_maintenance():
                raise

    async def _remove_from(self, before: Registration, check_id: str) -> None:
        others = [check for check in before.checks if check.id != check_id]
        if before.name:
            await self._write_checks(before, others)
        elif others or nodes.is_registered(before):
            request = records.with_checks(changes.repeating(before), before, others)
            await self._write_record(request, before)
        else:
            await self._end_if_there(before)

    async def _take_from_node(self, checks: Sequence[NamedCheck]) -> None:
        """As at Consul, an id names one check on a node: registering it moves it."""

        async def attempt() -> None:
            for check in checks:
                if (record := self._record_with(check.id)) is not None:
                    await self._remove_from(record, check.id)

        if checks and self._catalog.machine_count:
            await repeated(attempt)

    async def _take_from_services(self, checks: Sequence[NamedCheck]) -> None:
        """The other direction of ``_take_from_node``."""

        async def attempt() -> None:
            for check in checks:
                if ids.own_with_check(self._scope, check.id, self._client):
                    for owner in self._guests():
                        if has_check(owner, check.id):
                            await self._remove_from(owner, check.id)

        if checks:
            await repeated(attempt)

    async def report(self, finding: Finding) -> None:
        """Store the result of a TTL check."""
        check_id = finding.check_id
        # After a 404 to its heartbeat, a replaced client would take the id back.
        is_pass = finding.state is CheckState.PASSING
        owner = await self._owner(check_id, allows_replaced=is_pass, revives=True)
        if _is_probed(owner, check_id):
            raise invalid("CheckID", f"{shown(check_id)} does not have associated TTL")
        await self._report(owner, finding)

    # The client's machine

    async def add_node_check(
        self, host: str, check_at: Callable[[str], NamedCheck]
    ) -> None:
        """Give the machine a check, which ``check_at`` aims at the machine's address.

        ``host`` is that address, if the machine has no record yet.
        """
        self._rights.permit_any()
        await self._catch_up()
        self._need_machines("checks without ServiceID")

        async def attempt() -> None:
            before = self._own_record()
            services = self._rights.services()
            request = record_request(self._client.machine, services, [host])
            if before is not None:
                request = replace(changes.repeating(before), host=before.host or host)
            new = [check_at(request.host)]
            checks = changes.merged(request.checks, new)
            request = records.with_checks(request, before, checks)
            await self._write_record(request, before)
            await self._take_from_services(new)

        await repeated(attempt)

    async def set_node_maintenance(self, is_on: bool, reason: str) -> None:
        """Begin or end the maintenance of the machine, for the client's services."""
        self._rights.permit_any()
        await self._catch_up()
        self._need_machines("the maintenance of a node")
        if is_on:
            await self._machines().begin_maintenance(
                self._client.machine, reason, deadline_s=self._deadline_s
            )
            return
        await self._end_maintenance()
        if any(map(is_maintenance, self._records_of_others())):
            raise NotPermitted(
                "the maintenance goes on: it was begun for services that this token may"
                " not register"
            )

    async def _end_maintenance(self) -> int:
        return await self._machines().end_maintenance(
            self._client.machine, deadline_s=self._deadline_s
        )

    def _machines(self) -> MachineWriter:
        return MachineWriter(self._catalog, self._registrar, self._rights.services())

    def _need_machines(self, what: str) -> None:
        if not self._catalog.separates:
            raise UpgradePending(
                f"This registry offers {what} after {_FINALIZE}. Until then, `registry"
                " drain --host HOST` takes all services of a machine off the list."
            )

    def _records(self) -> list[Registration]:
        """Return the records of the client's machine that apply to its services."""
        found = self._catalog.machine_records(self._client.machine)
        return [
            each.registration
            for each in found
            if nodes.overlaps(each.registration, self._rights.services())
        ]

    def _records_of_others(self) -> list[Registration]:
        """Return those of ``_records`` that the client may not change."""
        services = self._rights.services()
        return [record for record in self._records() if not is_within(record, services)]

    def _own_record(self) -> Registration | None:
        own_id = record_id(self._client.machine, self._rights.services())
        return self._catalog.registration(own_id)

    def _known_record(self) -> Registration | None:
        """Return the record that describes the node: the client's own, or a wider."""
        if (own := self._own_record()) is not None:
            return own
        services = self._rights.services()
        wider = (
            record
            for record in self._records()
            if all(matches(record.tags, pattern) for pattern in services)
        )
        return nodes.describing(self._client.machine, wider)

    def _record_with(self, check_id: str) -> Registration | None:
        """Return the record of the client's machine that has a check, best its own."""
        if not self._catalog.machine_count:
            return None
        found = [
            record
            for record in self._records()
            if has_check(record, check_id)
            and nodes.describing(self._client.machine, (record,))
            and is_within(record, self._rights.services())
        ]
        if not found:
            return None
        own = self._own_record()
        return own if own in found else max(found, key=lambda r: r.generation)

    # The catalog's paths

    async def register_entry(self, read: Callable[[str], CatalogEntry]) -> None:
        """Register a node, a service and the status of checks, as far as they differ.

        ``read`` returns the entry, given the address that the node has so far.
        """
        record = self._own_record()
        entry = read(record.host) if record and record.host else None
        if not (record and entry and await self._add_to_node(entry, record)):
            await self._catch_up()
            known = self._known_record()
            if not (entry and record and known and known.host == record.host):
                entry = read("" if known is None else known.host)
            await self._write_entry(entry)
        for sent in entry.checks:
            if sent.consul_id:
                owner = await self._service(sent.consul_id)
                await self._set_status(owner, sent.finding)

    async def _add_to_node(self, entry: CatalogEntry, record: Registration) -> bool:
        """Register a new service of an unchanged node; False for any other entry.

        That needs no barrier, which saves one of two round trips. The log checks that
        the plain id is unused, and then the service can have no derived id either.
        """
        node, service = entry.node, entry.service
        if (
            service is None
            or node.skips_update
            or not node.address
            or self._catalog.last_holder(ids.plain_id(service.consul_id))
            or any(sent.consul_id != service.consul_id for sent in entry.checks)
        ):
            return False
        described = records.described(node, self._rights.services(), record)
        if not changes.is_same(replace(described, checks=record.checks), record):
            return False
        self._rights.permit(service.request.name)
        try:
            await self._try_to_register(service, keeps_checks=True, must_be_new=True)
        except (RegistrationChanged, ServiceIdTaken):
            return False
        if self._catalog.registration(record.service_id) is not record:
            await self._register_node(entry, ())  # This replica was behind.
        await self._finish_registering(service)
        return True

    async def _write_entry(self, entry: CatalogEntry) -> None:
        by_service: dict[str, list[NamedCheck]] = {}
        for sent in entry.checks:
            by_service.setdefault(sent.consul_id, []).append(sent.check)
        service, of_node = entry.service, by_service.pop("", [])
        # Refuse before anything is written.
        if service is not None:
            self._rights.permit(service.request.name)
            by_service.pop(service.consul_id, None)
        if of_node:
            self._need_machines("checks without ServiceID")
        for consul_id in by_service:
            await self._service(consul_id)
        if not self._catalog.separates:
            self._warn_of_lost_node(entry)
        elif of_node or service or not (by_service and entry.node.keeps_known):
            # First, so that a failing node never lists its new service.
            await self._register_node(entry, of_node)
        if service is not None:
            await self.register(service)
        for consul_id, named in by_service.items():
            await self.change_checks(consul_id, _adding(named))

    async def _register_node(
        self, entry: CatalogEntry, checks: Sequence[NamedCheck]
    ) -> None:
        self._rights.permit_any()
        is_optional = entry.service is not None and not checks
        is_full = self._catalog.machine_count >= MAX_DESCRIBED_NODES
        if is_optional and is_full and self._own_record() is None:
            self._warn(
                f"the Node is stored with its service only, as {MAX_DESCRIBED_NODES:,}"
                " machines are known: deregister nodes that are gone"
            )
            return
        await repeated(lambda: self._try_to_register_node(entry, checks))
        await self._take_from_services(checks)
        for sent in entry.checks:
            if not sent.consul_id and (record := self._own_record()) is not None:
                await self._set_status(record, sent.finding)

    async def _try_to_register_node(
        self, entry: CatalogEntry, checks: Sequence[NamedCheck]
    ) -> None:
        node, before = entry.node, self._own_record()
        known = before or self._known_record()
        if known is not None and node.keeps_known and not checks:
            return
        request = records.described(node, self._rights.services(), known)
        checks = changes.with_statuses(() if before is None else before.checks, checks)
        request = records.with_checks(request, before, checks)
        if node.address and not node.skips_update:
            # The record comes last, so that a retry still finds the address new.
            await self._move_services(entry, "" if known is None else known.host)
        await self._write_record(request, before)

    async def _move_services(self, entry: CatalogEntry, former_host: str) -> None:
        """Give the node's address to its services that have none of their own.

        Only a request about the node alone does so. Clients of version 0.2.0 may send
        one ``Node`` with another ``Address`` for each service.
        """
        host = canonical_host(entry.node.address)
        if entry.checks and former_host in ("", host):
            return  # It only reports checks.
        if entry.service is None and not any(sent.consul_id for sent in entry.checks):
            behind = [one for one in self._guests() if _is_left_behind(one, host)]
            await _for_each(behind, lambda one: self._move(one, host), "moved")
            staying = (one.host != host for one in self._guests() if _was_at_node(one))
            if former_host != host and any(staying):
                self._warn(
                    "services stay at the node's former address if they sent it as"
                    f" their own, or are older than {_FINALIZE}: register them again"
                )
        elif former_host not in ("", host):
            self._warn(
                "the node has a new Address, but only a Service in this request gets"
                " it: to move the others, register the node by itself"
            )

    async def _move(self, guest: Registration, host: str) -> None:
        async def attempt() -> None:
            before = self._scope.exact(guest.service_id)
            if before and self._client.owns(before) and _is_left_behind(before, host):
                request = changes.moved(self._former(before), host)
                await self._register(request, may_replace=False, is_change=True)

        await repeated(attempt)

    def _guests(self) -> list[Registration]:
        """Return the registrations on the client's node that it may change."""
        found = self._client.registrations(self._catalog)
        return [guest for guest in found if self._scope.covers(guest.name)]

    def _warn_of_lost_node(self, entry: CatalogEntry) -> None:
        node = entry.node
        if entry.service is None and not entry.checks:
            self._warn(f"a Node without a Service is not stored until {_FINALIZE}")
        elif node.id or node.tagged_addresses or node.skips_update:
            self._warn(
                "a node's ID, TaggedAddresses and SkipNodeUpdate have no effect until"
                f" {_FINALIZE}"
            )

    async def _set_status(self, owner: Registration, finding: Finding) -> None:
        results = self._catalog.results(owner.service_id)
        is_known = finding in (Finding(r.check_id, r.state, r.output) for r in results)
        if _is_probed(owner, finding.check_id):
            check_id = shown(finding.check_id)
            self._warn(f"the Status of {check_id} has no effect: its probe decides")
        elif not is_known:
            await self._report(owner, finding)

    async def deregister_node(self) -> None:
        """End the client's node and its registrations, as far as the client may."""
        self._rights.permit_any()
        await self._catch_up()
        found = {guest.service_id: guest for guest in self._guests()}
        if self._context.config.consul.agent_per_machine:
            # What the machine has registered without that setting is on other nodes.
            older = Client(self._client.node).registrations(self._catalog)
            found |= {r.service_id: r for r in older if self._scope.covers(r.name)}
        await _for_each(list(found.values()), self._end_if_there, "deregistered")
        await self._machines().remove(self._client.node, deadline_s=self._deadline_s)
        if nodes.describing(self._client.node, self._records_of_others()):
            self._warn("the Node stays, as a token with more rights has registered it")

    # Look-ups

    async def _service(
        self, consul_id: str, *, must_be_recent: bool = False
    ) -> Registration:
        """``must_be_recent`` catches up first, as this replica may miss a successor."""
        found = await self._look_up(
            lambda: ids.find_service(self._scope, consul_id, self._client),
            must_be_recent=must_be_recent,
        )
        if found.registration is None:
            raise _unknown_service(consul_id, self._why_not(found))
        if ids.was_replaced(self._scope, consul_id, self._client):
            raise _unknown_service(consul_id, _REPLACED)
        return found.registration

    async def _owner(
        self, check_id: str, *, allows_replaced: bool = False, revives: bool = False
    ) -> Registration:
        """Return the registration, or the record of a machine, that has a check.

        ``revives``: the request proves that the service lives, as a heartbeat does.
        """
        found = await self._look_up(lambda: self._find_check(check_id))
        if revives and not found.is_certain:
            found = await self._revived(check_id, found)
        if found.registration is not None and not found.registration.name:
            return found.registration
        if found.registration is None:
            is_elsewhere = not found.is_ambiguous and self._is_elsewhere(check_id)
            why_not = _ELSEWHERE if is_elsewhere else self._why_not(found)
            raise _unknown_check(check_id, why_not)
        if not allows_replaced and ids.was_replaced(
            self._scope, annotations.consul_id(found.registration), self._client
        ):
            raise _unknown_check(check_id, _REPLACED)
        return found.registration

    def _is_elsewhere(self, check_id: str) -> bool:
        """True if the client could change this check, but only from another machine."""
        some = islice(self._catalog.check_owners(check_id), MAX_EXPLAINED)
        owners = map(self._catalog.registration, some)
        return any(
            not owner.name
            and is_within(owner, self._rights.services())
            and not nodes.describing(self._client.machine, (owner,))
            for owner in filter(None, owners)
        )

    def _find_check(self, check_id: str) -> Found:
        """As on an agent, the id belongs to the check that was registered last."""
        if (record := self._record_with(check_id)) is not None:
            guest = ids.own_with_check(self._scope, check_id, self._client)
            if guest is None or guest.generation < record.generation:
                return Found(record, is_certain=True)
        return ids.find_check(self._scope, check_id, self._client)

    async def _revived(self, check_id: str, present: Found) -> Found:
        """Revive the check's registration if another service has taken its address.

        Another client's is revived only if no ``present`` registration can be meant.
        """
        found = ids.find_displaced(self._scope, check_id, self._client)
        if found.registration is None or not (found.is_certain or present == Found()):
            return present
        try:
            await self._registrar.heartbeat(
                found.registration.service_id, deadline_s=self._deadline_s
            )
        except UnknownServiceId:
            return Found()
        return found

    async def _look_up(
        self, find: Callable[[], Found], *, must_be_recent: bool = False
    ) -> Found:
        """Find a registration that the client may change."""
        self._rights.permit_any()
        found = find()
        if must_be_recent or not found.is_certain:
            await self._catch_up()
            found = find()
        return found

    def _why_not(self, found: Found) -> str:
        if found.is_ambiguous:
            return _AMBIGUOUS
        narrow = "" if self._rights.covers_all() else _NARROW
        if self._client.has_own_agent:
            return _OWN_AGENT.format(machine=self._client.machine) + narrow
        return narrow

    def _former(self, registration: Registration) -> Former:
        return Former(registration, self._catalog.slot_of(registration))

    # Commands

    async def _write_checks(
        self, before: Registration, checks: Sequence[NamedCheck]
    ) -> None:
        if self._client.node and tuple(checks) == before.checks:
            return
        request = changes.with_checks(
            self._former(before), checks, separates=self._catalog.separates
        )
        await self._register(request, may_replace=before.exclusive, is_change=True)

    async def _write_record(
        self, request: RegistrationRequest, before: Registration | None
    ) -> None:
        if before is None or not changes.is_same(request, before):
            await self._register(request, may_replace=False)

    async def _report(self, owner: Registration, finding: Finding) -> None:
        try:
            await self._registrar.report_check(
                owner.service_id, finding, name=owner.name, deadline_s=self._deadline_s
            )
        except (UnknownServiceId, UnknownCheck) as error:
            raise _unknown_check(finding.check_id) from error


async def _for_each(
    found: Sequence[Registration],
    write: Callable[[Registration], Awaitable[None]],
    done: str,
) -> None:
    """Write to the services of a node together. ``done`` is for the message."""
    writes = map(write, found[:MAX_OF_A_NODE])
    for result in await asyncio.gather(*writes, return_exceptions=True):
        if result is not None:
            raise result
    if len(found) > MAX_OF_A_NODE:
        raise Overloaded(
            f"{MAX_OF_A_NODE} services of the node were {done}: send the request again"
            " for the others"
        )


def _is_left_behind(guest: Registration, node_host: str) -> bool:
    follows = annotations.text(guest, annotations.FOLLOWS_NODE)
    return bool(follows) and guest.host != node_host


def _was_at_node(guest: Registration) -> bool:
    """True if a service had the address of its node when it was registered."""
    return not annotations.text(guest, annotations.NODE_ADDRESS)


def _adding(checks: Sequence[NamedCheck]) -> ChangeChecks:
    return lambda before: changes.with_statuses(before.checks, checks)


def _is_probed(owner: Registration, check_id: str) -> bool:
    place = place_of(owner, check_id)
    return place is not None and not owner.checks[place].is_reported


# Clients match on the first words of these two errors.


def _unknown_service(consul_id: str, more: str = "") -> UnknownServiceId:
    advice = more or " Ensure that the service ID is passed, not the service name."
    return UnknownServiceId(f"Unknown service ID {shown(consul_id)}.{advice}")


def _unknown_check(check_id: str, more: str = "") -> UnknownCheck:
    advice = more or " Ensure that the check ID is passed, not the check name."
    return UnknownCheck(f"Unknown check ID {shown(check_id)}.{advice}")


def _is_repeated(request: RegistrationRequest, before: Registration) -> bool:
    """A barred registration is written again, as its name may be free by now."""
    return not before.bars and changes.is_same(request, before)
