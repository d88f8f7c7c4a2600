"""Carries out one write of a Consul client with our own use cases.

Most writes read the catalog of this replica first, which may be behind. So a look-up
that is not certain is repeated behind a barrier, and a registration is written only if
what it replaces is still there (compare-and-set).

A look-up finds only what the client's token may register.
"""

import asyncio
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from registry.addresses import canonical_host
from registry.errors import Overloaded, UnknownCheck, UnknownServiceId
from registry.fields import invalid
from registry.http.warnings import Warn
from registry.model import (
    CheckState,
    Finding,
    NamedCheck,
    Registration,
    RegistrationRequest,
)
from registry.protocols.consul import annotations
from registry.protocols.consul.writing import changes, ids
from registry.protocols.consul.writing.changes import Former
from registry.protocols.consul.writing.ids import Client, Found
from registry.protocols.consul.writing.services import CatalogEntry, Service
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.protocols.writes import BaseWriter, Rights, repeated

# Registrations that one request for a whole node ends.
MAX_OF_A_NODE = 1_000

_AMBIGUOUS = (
    " Several machines have registered it: send the request from the right machine."
)
_REPLACED = " Another client has since registered the service's ID."
_NARROW = " Only services that the token may register were searched."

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
        # This replica has caught up by now, and may see an older registration.
        own = ids.own_registrations(self._scope, service.consul_id, self._client)
        for older in own[1:]:
            await self._end_if_there(older)

    async def _try_to_register(self, service: Service, keeps_checks: bool) -> None:
        chosen = ids.id_to_register(self._scope, service, self._client)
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
        if before is not None and is_renamed:  # An id cannot change its service.
            await self._end_if_there(before)
        elif before and self._client.node and changes.is_same(request, before):
            return  # Registrators repeat everything at intervals.
        await self._register(request)
        if before is not None and not self._client.owns(before):
            self._warn_if_elsewhere(before, request)

    def _warn_if_elsewhere(
        self, replaced: Registration, new: RegistrationRequest
    ) -> None:
        """The service has moved, or two machines take the id from each other."""
        if canonical_host(replaced.host) != canonical_host(new.host):
            # A registration of our own API gives way even if it has a check.
            is_consuls = annotations.text(replaced, annotations.ORIGIN)
            remedy = "an ID of its own" + (", or a check" if is_consuls else "")
            self._warn(
                "this replaced another client's registration with the same ID, at"
                f" {replaced.host}: if both still run, give each {remedy}"
            )

    async def deregister(self, consul_id: str) -> None:
        """End a registration."""
        found = await self._service(consul_id, must_be_recent=True)
        try:
            await self._end(found)
        except UnknownServiceId as error:
            raise _unknown_service(consul_id) from error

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
            await self._write_checks(before, change(before))

        await repeated(attempt)

    async def remove_check(self, check_id: str) -> None:
        """Take a check from its registration."""

        async def attempt() -> None:
            before = await self._owner(check_id)
            others = [check for check in before.checks if check.id != check_id]
            await self._write_checks(before, others)

        await repeated(attempt)

    async def report(self, finding: Finding) -> None:
        """Store the result of a TTL check."""
        check_id = finding.check_id
        # After a 404 to its heartbeat, a replaced client would take the id back.
        is_pass = finding.state is CheckState.PASSING
        owner = await self._owner(check_id, allows_replaced=is_pass)
        if _is_probed(owner, check_id):
            raise invalid("CheckID", f"{shown(check_id)} does not have associated TTL")
        await self._report(owner, finding)

    # The catalog's paths

    async def register_entry(self, entry: CatalogEntry) -> None:
        """Register a service and set the status of checks, as far as they differ."""
        await self._catch_up()
        by_service: dict[str, list[NamedCheck]] = {}
        for sent in entry.checks:
            by_service.setdefault(sent.consul_id, []).append(sent.check)
        service = entry.service
        own = [] if service is None else by_service.pop(service.consul_id, [])
        for consul_id in by_service:  # Refuse before anything is written.
            await self._service(consul_id)
        if service is not None:
            request = replace(service.request, checks=tuple(own))
            await self.register(Service(service.consul_id, request))
        for consul_id, named in by_service.items():
            await self.change_checks(consul_id, _adding(named))
        for sent in entry.checks:
            await self._set_status(await self._service(sent.consul_id), sent.finding)

    async def _set_status(self, owner: Registration, finding: Finding) -> None:
        results = self._catalog.results(owner.service_id)
        is_known = finding in (Finding(r.check_id, r.state, r.output) for r in results)
        if not is_known and not _is_probed(owner, finding.check_id):
            await self._report(owner, finding)

    async def deregister_node(self) -> None:
        """End all registrations of the client's node that it may end."""
        self._rights.permit_any()
        await self._catch_up()
        found = await self._on_node()
        ends = [self._end_if_there(one) for one in found[:MAX_OF_A_NODE]]
        for result in await asyncio.gather(*ends, return_exceptions=True):
            if result is not None:
                raise result
        if len(found) > MAX_OF_A_NODE:
            raise Overloaded(
                f"{MAX_OF_A_NODE} services of the node were deregistered: send the"
                " request again for the others"
            )

    async def _on_node(self) -> list[Registration]:
        """Search the whole catalog, which has no index of nodes."""
        catalog = self._catalog
        found: list[Registration] = []
        lane = self._context.pacer.lane("Consul nodes")
        async for keys in lane.slices(catalog.keys()):
            for key in keys:
                if self._scope.covers(key[0]):
                    found += filter(
                        self._client.owns, ids.registrations_at(catalog, key)
                    )
            if len(found) > MAX_OF_A_NODE:
                break
            if self._context.clock.now_s() > self._deadline_s:
                raise Overloaded(
                    "the node's services were not found in time: name each by its"
                    " ServiceID"
                )
        return found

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
        self, check_id: str, *, allows_replaced: bool = False
    ) -> Registration:
        found = await self._look_up(
            lambda: ids.find_check(self._scope, check_id, self._client)
        )
        if found.registration is None:
            raise _unknown_check(check_id, self._why_not(found))
        consul_id = annotations.consul_id(found.registration)
        if not allows_replaced and ids.was_replaced(
            self._scope, consul_id, self._client
        ):
            raise _unknown_check(check_id, _REPLACED)
        return found.registration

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
        return "" if self._rights.covers_all() else _NARROW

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
        await self._register(request, may_replace=before.exclusive)

    async def _report(self, owner: Registration, finding: Finding) -> None:
        try:
            await self._registrar.report_check(
                owner.service_id, finding, name=owner.name, deadline_s=self._deadline_s
            )
        except (UnknownServiceId, UnknownCheck) as error:
            raise _unknown_check(finding.check_id) from error


def _adding(checks: Sequence[NamedCheck]) -> ChangeChecks:
    return lambda before: changes.with_statuses(before.checks, checks)


def _is_probed(owner: Registration, check_id: str) -> bool:
    return any(check.id == check_id and not check.is_reported for check in owner.checks)


# Clients match on the first words of these two errors.


def _unknown_service(consul_id: str, more: str = "") -> UnknownServiceId:
    advice = more or " Ensure that the service ID is passed, not the service name."
    return UnknownServiceId(f"Unknown service ID {shown(consul_id)}.{advice}")


def _unknown_check(check_id: str, more: str = "") -> UnknownCheck:
    advice = more or " Ensure that the check ID is passed, not the check name."
    return UnknownCheck(f"Unknown check ID {shown(check_id)}.{advice}")
