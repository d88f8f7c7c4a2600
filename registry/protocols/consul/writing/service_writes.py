"""Registers and deregisters services, and sets their maintenance."""

from msgspec.structs import replace

from registry.diagnosis.client_troubles import ENDED_BY_OTHER, trouble_of
from registry.errors import RegistrationChanged, UnknownServiceId
from registry.model import COPY_MARK, Registration, RegistrationRequest, Status
from registry.protocols.consul import annotations
from registry.protocols.consul.writing import changes, check_writes, ids, lookups
from registry.protocols.consul.writing.services import EXCLUSIVE_KEY, SentService
from registry.protocols.consul.writing.writer import FINALIZE, Writer
from registry.protocols.writes import repeated
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.commands import UNUSED_ID
from registry.support.names.addresses import canonical_host
from registry.support.wording.enumerations import listed
from registry.wire.explanations import ClientTrouble

_OR_AGENTS = ", or a check, or set SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE=true"


async def register(
    writer: Writer, service: SentService, *, keeps_checks: bool = True
) -> None:
    """Create or replace a registration."""
    writer.permissions.permit(service.request.name)
    await repeated(lambda: try_to_register(writer, service, keeps_checks))
    await finish_registering(writer, service)


async def finish_registering(writer: Writer, service: SentService) -> None:
    """Clean up after registering a service.

    Remove the client's older registrations of the same id. Also remove a check from the
    node if one of the service's checks has the same id.
    """
    # The write made this replica catch up, so it may now see an older registration that
    # it lacked before.
    own = ids.own_registrations(writer.scope, service.consul_id, writer.client)
    for older in own[1:]:
        await writer.end_if_there(older)
    await check_writes.take_from_node(writer, service.request.checks)
    if service.request.shares_address and not writer.catalog.rules.address_sharing:
        writer.warn(f"Meta {EXCLUSIVE_KEY} has no effect until {FINALIZE}")


async def try_to_register(
    writer: Writer,
    service: SentService,
    keeps_checks: bool,
    *,
    must_be_new: bool = False,
) -> None:
    """Make one attempt to register a service.

    Raises RegistrationChanged or ServiceIdTaken if a concurrent write came first.
    """
    chosen = ids.id_to_register(writer.scope, service, writer.client)
    if must_be_new and chosen.service_id != ids.plain_id(service.consul_id):
        raise RegistrationChanged("the service has a derived id")
    before = writer.catalog.registration(chosen.service_id)
    is_renamed = before is not None and before.name != service.request.name
    former = None if before is None or is_renamed else writer.former(before)
    request = changes.registered(
        service,
        chosen,
        writer.client,
        former,
        keeps_checks=keeps_checks,
        rules=writer.context.write_rules(),
        last_holder=writer.scope.last_holder(chosen.wanted),
    )
    if must_be_new:
        request = replace(request, expected=UNUSED_ID)
    holder = writer.catalog.holder(chosen.service_id)
    if holder is not None and holder.name != request.name:
        # An id cannot move to another service, so end its old registration first.
        await writer.end_if_there(holder)
    elif before and writer.client.node and _is_repeated(request, before):
        writer.warn_about(before)
        return  # Skip the write: registrators resend everything periodically.
    neighbours = _neighbours(writer, request)
    ending = None
    # If two clients keep taking one id from each other, record that for `registry
    # doctor`. So record it only when this client takes back an id that it had lost. A
    # single takeover may just mean that the service has moved.
    if (
        before is not None
        and before.host != canonical_host(request.host)
        and ids.was_replaced(writer.scope, service.consul_id, writer.client)
    ):
        ending = _takeover_trouble(writer, before)
    await writer.store(request)
    _note(writer, ending)
    if neighbours:
        _warn_of_ended(writer, neighbours - _neighbours(writer, request))
    if before is not None and not writer.client.owns(before):
        _warn_if_elsewhere(writer, before, request)


def _neighbours(writer: Writer, request: RegistrationRequest) -> set[str]:
    """Return the other services that the request may replace at its address."""
    if not (writer.registrar.settings.exclusive and writer.permissions.covers_all()):
        return set()
    names = writer.catalog.instances.addresses.services_at(request.host, request.port)
    return {name for name in names if name != request.name}


def _warn_of_ended(writer: Writer, left: set[str]) -> None:
    """Warn the client if its registration has displaced other services.

    Registering at a host and port can end the registrations that other services have
    there. ``left`` names the services that were at this address before the write, and
    are no longer there.
    """
    ended = [
        name
        for name in sorted(left)
        for line in writer.catalog.history.of(name)[-1:]
        if kind_of(line.cause) is CauseKind.REPLACED
    ]
    if ended:
        writer.warn(
            f"this ended the registration of {listed(ended, 3)} at its address:"
            f' to share it, send "Meta": {{"{EXCLUSIVE_KEY}": "false"}}'
        )


def _warn_if_elsewhere(
    writer: Writer, replaced: Registration, new: RegistrationRequest
) -> None:
    """Warn if the host changed: the service moved, or two machines share an id."""
    if canonical_host(replaced.host) != canonical_host(new.host):
        # The text `_OR_AGENTS` gives more advice, such as adding a check. A check
        # protects a registration from being replaced only if it came from Consul's API.
        # So leave that advice out if the replaced registration came from the native
        # API.
        is_consuls = annotations.text(replaced, annotations.ORIGIN)
        remedy = "an ID of its own" + (_OR_AGENTS if is_consuls else "")
        writer.warn(
            "this replaced another client's registration with the same ID, at"
            f" {replaced.host}: if both still run, give each {remedy}"
        )


async def deregister(writer: Writer, consul_id: str) -> None:
    """End a registration."""
    try:
        found = await lookups.service(writer, consul_id, must_be_recent=True)
    except UnknownServiceId:
        # Also deregister a registration that lost its address to another service, so
        # that a late TTL report cannot revive it.
        displaced = ids.own_displaced(writer.scope, consul_id, writer.client)
        if not displaced:
            raise
        found = displaced[0]
    ending = _takeover_trouble(writer, found)
    try:
        await writer.end(found)
    except UnknownServiceId as error:
        raise lookups.unknown_service(consul_id) from error
    _note(writer, ending)


def _takeover_trouble(writer: Writer, ended: Registration) -> ClientTrouble | None:
    """Describe the problem if a client ends a registration made by another machine.

    The result is recorded for ``registry doctor``. Return None if there is no problem,
    for example because the instance is unhealthy, draining or already gone.
    """
    client, instance = writer.client, writer.catalog.instance(ended.service_id)
    owner = annotations.machine_at(annotations.text(ended, annotations.ORIGIN))
    if client.node or owner in ("", client.machine) or COPY_MARK in ended.metadata:
        return None
    if instance is None or instance.status in (Status.UNHEALTHY, Status.DRAINING):
        return None
    consul_id = annotations.consul_id(ended)
    return trouble_of(ENDED_BY_OTHER, client.machine, ended.name, consul_id, owner)


def _note(writer: Writer, trouble: ClientTrouble | None) -> None:
    if trouble is not None:
        writer.context.refusals.troubles.note(trouble, writer.context.clock.now_s())


async def set_maintenance(
    writer: Writer, consul_id: str, is_on: bool, reason: str
) -> None:
    """Begin or end the maintenance of a registration."""
    found = await lookups.service(writer, consul_id, must_be_recent=True)
    try:
        await writer.registrar.set_maintenance(
            found.service_id,
            is_on=is_on,
            reason=reason,
            name=found.name,
            deadline_s=writer.deadline_s,
        )
    except UnknownServiceId as error:
        raise lookups.unknown_service(consul_id) from error


def _is_repeated(request: RegistrationRequest, before: Registration) -> bool:
    """True if a request changes nothing, so that the write can be skipped.

    The result is always False for a *blocked* registration, which lookups of a name
    omit because another service had that name first. That name may have become free, so
    the registration must be written again.
    """
    return not before.bars and changes.is_same(request, before)
