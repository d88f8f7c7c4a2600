"""Registers and deregisters nodes, and sets their maintenance."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from registry.discovery.machines.records import is_maintenance
from registry.errors import NotPermitted, Overloaded
from registry.model import NamedCheck, Registration
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.writing import changes, check_writes, lookups
from registry.protocols.consul.writing import nodes as records
from registry.protocols.consul.writing.ids import Client
from registry.protocols.consul.writing.services import CatalogEntry
from registry.protocols.consul.writing.writer import Writer
from registry.protocols.writes import repeated
from registry.support.names.addresses import canonical_host

# A single request about a node may remove or move at most this many registrations or
# sessions. If there are more, the client is told to repeat the request.
MAX_OF_A_NODE = 1_000
# Above this many machine records, registering a service no longer creates a record for
# its node. Some registrators name a new node for each pod and never deregister it, and
# those nodes must not fill the catalog.
MAX_DESCRIBED_NODES = 100_000


async def register(
    writer: Writer, entry: CatalogEntry, checks: Sequence[NamedCheck]
) -> None:
    """Store the node of a ``catalog/register`` request as a machine record.

    ``entry`` is the parsed request. ``checks`` are those of its checks that belong to
    the node itself, and not to a service.
    """
    writer.permissions.permit_any()
    is_optional = entry.service is not None and not checks
    is_full = len(writer.catalog.machines.slots) >= MAX_DESCRIBED_NODES
    if is_optional and is_full and lookups.own_record(writer) is None:
        writer.warn(
            f"the Node is stored with its service only, as {MAX_DESCRIBED_NODES:,}"
            " machines are known: deregister nodes that are gone"
        )
        return
    await repeated(lambda: _try_to_register(writer, entry, checks))
    await check_writes.take_from_services(writer, checks)
    for sent in entry.checks:
        if not sent.consul_id and (record := lookups.own_record(writer)) is not None:
            await check_writes.set_status(writer, record, sent.finding)


async def _try_to_register(
    writer: Writer, entry: CatalogEntry, checks: Sequence[NamedCheck]
) -> None:
    node, before = entry.node, lookups.own_record(writer)
    known = before or lookups.known_record(writer)
    if known is not None and node.keeps_known and not checks:
        return
    request = records.described(node, writer.permissions.services(), known)
    checks = changes.with_statuses(() if before is None else before.checks, checks)
    request = records.with_checks(request, before, checks)
    if node.address and not node.skips_update:
        # Move the services before writing the node's record, so that a retry after a
        # failure still sees that the address has changed.
        await _move_services(writer, entry, "" if known is None else known.host)
    await writer.write_record(request, before)


async def _move_services(writer: Writer, entry: CatalogEntry, former_host: str) -> None:
    """Move the services that have no address of their own to the node's address.

    Only a request that contains no service moves them. The reason is that clients
    written for release 0.2.0 may send the same ``Node`` with a different ``Address``
    for each service.
    """
    host = canonical_host(entry.node.address)
    if entry.checks and former_host in ("", host):
        return  # The request only reports checks.
    if entry.service is None and not any(sent.consul_id for sent in entry.checks):
        behind = [one for one in lookups.guests(writer) if _is_left_behind(one, host)]
        await for_each(behind, lambda one: _move(writer, one, host), "moved")
        staying = (
            one.host != host for one in lookups.guests(writer) if _was_at_node(one)
        )
        if former_host != host and any(staying):
            writer.warn(
                "services stay at the node's former address if it is stored as"
                " their own: register them again"
            )
    elif former_host not in ("", host):
        writer.warn(
            "the node has a new Address, but only a Service in this request gets"
            " it: to move the others, register the node by itself"
        )


async def _move(writer: Writer, guest: Registration, host: str) -> None:
    async def attempt() -> None:
        before = writer.scope.exact(guest.service_id)
        if before and writer.client.owns(before) and _is_left_behind(before, host):
            request = changes.moved(writer.former(before), host)
            await writer.store(request, may_replace=False, is_change=True)

    await repeated(attempt)


async def deregister(writer: Writer) -> None:
    """Deregister the client's node and its services, as far as the token permits."""
    writer.permissions.permit_any()
    await writer.catch_up()
    found = {guest.service_id: guest for guest in lookups.guests(writer)}
    if writer.context.config.consul.agent_per_machine:
        # Also find the services that the machine registered before `agent_per_machine`
        # was enabled. Those services are shown on other nodes.
        older = Client(writer.client.node).registrations(writer.catalog)
        found |= {r.service_id: r for r in older if writer.scope.covers(r.name)}
    await for_each(list(found.values()), writer.end_if_there, "deregistered")
    machines = writer.machines()
    named = machines.named(writer.client.node)
    await machines.remove(named, deadline_s=writer.deadline_s)
    if nodes.describing(writer.client.node, lookups.records_of_others(writer)):
        writer.warn("the Node stays, as a token with more rights has registered it")


async def set_maintenance(writer: Writer, is_on: bool, reason: str) -> None:
    """Begin or end the maintenance of the client's machine.

    The maintenance affects only the services that the client may register.
    """
    writer.permissions.permit_any()
    await writer.catch_up()
    writer.need_machines("the maintenance of a node")
    if is_on:
        machines = writer.machines()
        wanted = machines.maintenance_of(writer.client.machine, nodes.BY_AGENT)
        await machines.begin_maintenance(wanted, reason, deadline_s=writer.deadline_s)
        return
    await writer.end_node_maintenance()
    if any(map(is_maintenance, lookups.records_of_others(writer))):
        raise NotPermitted(
            "the maintenance goes on: it was begun for services that this token may"
            " not register"
        )


async def for_each[T](
    found: Sequence[T],
    write: Callable[[T], Awaitable[None]],
    done: str,
    what: str = "services",
) -> None:
    """Call ``write`` concurrently for each of a node's services or sessions.

    At most MAX_OF_A_NODE items of ``found`` are handled. If there are more, raise
    Overloaded afterwards. Its message is built from ``what`` and ``done``, as in "1000
    *services* of the node were *moved*".
    """
    writes = map(write, found[:MAX_OF_A_NODE])
    for result in await asyncio.gather(*writes, return_exceptions=True):
        if result is not None:
            raise result
    if len(found) > MAX_OF_A_NODE:
        raise Overloaded(
            f"{MAX_OF_A_NODE} {what} of the node were {done}: send the request again"
            " for the others"
        )


def _is_left_behind(guest: Registration, node_host: str) -> bool:
    follows = annotations.text(guest, annotations.FOLLOWS_NODE)
    return bool(follows) and guest.host != node_host


def _was_at_node(guest: Registration) -> bool:
    """True if a service had the address of its node when it was registered."""
    return not annotations.text(guest, annotations.NODE_ADDRESS)
