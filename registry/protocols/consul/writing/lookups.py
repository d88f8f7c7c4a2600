"""Finds the registration, check or node record that a write refers to.

This replica's catalog may be behind, so it may lack the best match. Unless the result
is certain, a lookup of a service or a check is repeated after the replica has caught up
with the leader. A lookup finds only what the client's token may register.
"""

from collections.abc import Callable
from itertools import islice

from registry.discovery.machines.records import is_within
from registry.errors import UnknownCheck, UnknownServiceId
from registry.model import Registration
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.writing import ids
from registry.protocols.consul.writing.ids import IdLookup, has_check
from registry.protocols.consul.writing.writer import Writer
from registry.protocols.plain_errors import shown
from registry.state.catalog.instances.machines import record_id
from registry.support.names.prefix_patterns import matches

# To explain a refusal, we inspect at most this many registrations that have the check.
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
_NARROW = " Only services that the token may register were searched."


async def service(
    writer: Writer, consul_id: str, *, must_be_recent: bool = False
) -> Registration:
    """Return the registration that an id refers to. Raises UnknownServiceId.

    With ``must_be_recent``, always catch up with the leader first, because this replica
    may lack a newer registration.
    """
    found = await _look_up(
        writer,
        lambda: ids.find_service(writer.scope, consul_id, writer.client),
        must_be_recent=must_be_recent,
    )
    if found.registration is None:
        raise unknown_service(consul_id, _why_not(writer, found))
    if ids.was_replaced(writer.scope, consul_id, writer.client):
        raise unknown_service(consul_id, _REPLACED)
    return found.registration


async def check_owner(
    writer: Writer,
    check_id: str,
    *,
    allows_replaced: bool = False,
    revives: bool = False,
) -> Registration:
    """Return the registration or machine record that has the check ``check_id``.

    Set ``revives`` if the request proves that the service is alive, like a heartbeat.
    If the check's registration has ended because another service registered at the same
    host and port, it is then restored.
    """
    found = await _look_up(writer, lambda: _find_check(writer, check_id))
    if revives and not found.is_certain:
        found = await _revived(writer, check_id, found)
    if found.registration is not None and found.registration.is_machine:
        return found.registration
    if found.registration is None:
        is_elsewhere = not found.is_ambiguous and _is_elsewhere(writer, check_id)
        why_not = _ELSEWHERE if is_elsewhere else _why_not(writer, found)
        raise unknown_check(check_id, why_not)
    if not allows_replaced and ids.was_replaced(
        writer.scope, annotations.consul_id(found.registration), writer.client
    ):
        raise unknown_check(check_id, _REPLACED)
    return found.registration


def _is_elsewhere(writer: Writer, check_id: str) -> bool:
    """True if a machine other than the client's has a machine check with this id.

    Machine records that the client has no permission to change are ignored.
    """
    some = islice(writer.catalog.results.owners(check_id), MAX_EXPLAINED)
    owners = map(writer.catalog.registration, some)
    return any(
        owner.is_machine
        and is_within(owner, writer.permissions.services())
        and not nodes.describing(writer.client.machine, (owner,))
        for owner in filter(None, owners)
    )


def _find_check(writer: Writer, check_id: str) -> IdLookup:
    """Find the service registration or machine record that has a check.

    If both the client's machine and one of its services have a check with this id,
    choose the one that was registered last, as Consul's agent does.
    """
    if (record := record_with(writer, check_id)) is not None:
        guest = ids.own_with_check(writer.scope, check_id, writer.client)
        if guest is None or guest.generation < record.generation:
            return IdLookup(record, is_certain=True)
    return ids.find_check(writer.scope, check_id, writer.client)


async def _revived(writer: Writer, check_id: str, present: IdLookup) -> IdLookup:
    """Restore an ended registration that has this check, and return it.

    This applies to a registration that ended because another service registered at the
    same host and port. ``present`` is the result of the lookup among the live
    registrations, and is returned if there is nothing to restore. A registration of
    another client is restored only if that lookup found no candidate.
    """
    found = ids.find_displaced(writer.scope, check_id, writer.client)
    if found.registration is None or not (found.is_certain or present == IdLookup()):
        return present
    try:
        await writer.registrar.heartbeat(
            found.registration.service_id, deadline_s=writer.deadline_s
        )
    except UnknownServiceId:
        return IdLookup()
    return found


async def _look_up(
    writer: Writer, find: Callable[[], IdLookup], *, must_be_recent: bool = False
) -> IdLookup:
    """Find a registration that the client may change."""
    writer.permissions.permit_any()
    found = find()
    if must_be_recent or not found.is_certain:
        await writer.catch_up()
        found = find()
    return found


def _why_not(writer: Writer, found: IdLookup) -> str:
    if found.is_ambiguous:
        return _AMBIGUOUS
    narrow = "" if writer.permissions.covers_all() else _NARROW
    if writer.client.has_own_agent:
        return _OWN_AGENT.format(machine=writer.client.machine) + narrow
    return narrow


def _records(writer: Writer) -> list[Registration]:
    """Return the records of the client's machine that concern this client.

    Each machine record applies to certain services. It concerns the client if the
    client may register at least one of them.
    """
    found = writer.catalog.machines.find(writer.client.machine)
    return [
        each.registration
        for each in found
        if nodes.overlaps(each.registration, writer.permissions.services())
    ]


def records_of_others(writer: Writer) -> list[Registration]:
    """Return the machine's records that the client is not allowed to change."""
    services = writer.permissions.services()
    return [record for record in _records(writer) if not is_within(record, services)]


def own_record(writer: Writer) -> Registration | None:
    """Return the machine record that was written with this client's permissions.

    A machine has one record for each set of permissions.
    """
    own_id = record_id(writer.client.machine, writer.permissions.services())
    return writer.catalog.registration(own_id)


def known_record(writer: Writer) -> Registration | None:
    """Return the machine record that describes the node for this client.

    That is the client's own record, or else a record that a client with wider
    permissions has written.
    """
    if (own := own_record(writer)) is not None:
        return own
    services = writer.permissions.services()
    wider = (
        record
        for record in _records(writer)
        if all(matches(record.tags, pattern) for pattern in services)
    )
    return nodes.describing(writer.client.machine, wider)


def record_with(writer: Writer, check_id: str) -> Registration | None:
    """Return the record of the client's machine that has a check, or None.

    A machine has one record for each set of permissions. Records that the client may
    not change are ignored. If several of the others have the check, prefer the record
    that was written with this client's permissions (``own_record``). Otherwise take the
    newest.
    """
    if not writer.catalog.machines.slots:
        return None
    found = [
        record
        for record in _records(writer)
        if has_check(record, check_id)
        and nodes.describing(writer.client.machine, (record,))
        and is_within(record, writer.permissions.services())
    ]
    if not found:
        return None
    own = own_record(writer)
    return own if own in found else max(found, key=lambda r: r.generation)


def guests(writer: Writer) -> list[Registration]:
    """Return the registrations that the client may change on its node."""
    found = writer.client.registrations(writer.catalog)
    return [guest for guest in found if writer.scope.covers(guest.name)]


# Clients look for the words "Unknown service ID" and "Unknown check ID" in these error
# messages.


def unknown_service(consul_id: str, more: str = "") -> UnknownServiceId:
    advice = more or " Ensure that the service ID is passed, not the service name."
    return UnknownServiceId(f"Unknown service ID {shown(consul_id)}.{advice}")


def unknown_check(check_id: str, more: str = "") -> UnknownCheck:
    advice = more or " Ensure that the check ID is passed, not the check name."
    return UnknownCheck(f"Unknown check ID {shown(check_id)}.{advice}")
