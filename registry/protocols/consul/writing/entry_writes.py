"""Carries out ``catalog/register``, which can write a node, a service and checks."""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from registry.errors import RegistrationChanged, ServiceIdTaken
from registry.model import NamedCheck, Registration
from registry.protocols.consul.writing import (
    changes,
    check_writes,
    ids,
    lookups,
    node_writes,
    service_writes,
)
from registry.protocols.consul.writing import nodes as records
from registry.protocols.consul.writing.services import CatalogEntry
from registry.protocols.consul.writing.writer import FINALIZE, Writer


async def register(writer: Writer, read: Callable[[str], CatalogEntry]) -> None:
    """Register a node, a service and check statuses, skipping unchanged parts.

    ``read(address)`` parses the request's body. It is given the address that is
    currently stored for the node, or "" if there is none.
    """
    record = lookups.own_record(writer)
    entry = read(record.host) if record and record.host else None
    if not (record and entry and await _add_to_node(writer, entry, record)):
        await writer.catch_up()
        known = lookups.known_record(writer)
        if not (entry and record and known and known.host == record.host):
            entry = read("" if known is None else known.host)
        await _write_entry(writer, entry)
    for sent in entry.checks:
        if sent.consul_id:
            owner = await lookups.service(writer, sent.consul_id)
            await check_writes.set_status(writer, owner, sent.finding)


async def _add_to_node(
    writer: Writer, entry: CatalogEntry, record: Registration
) -> bool:
    """Register a new service on an unchanged node, without catching up first.

    Return False if the request does not qualify for this shortcut.

    Normally the replica catches up with the leader before it writes, which takes two
    round trips to the leader in total. The shortcut needs only one. It is safe even if
    this replica is behind, because the write succeeds only if the id that
    ``ids.plain_id`` gives the service is unused. And if that id is unused, the service
    cannot be registered under a derived id either (see ``ids``).
    """
    node, service = entry.node, entry.service
    if (
        service is None
        or node.skips_update
        or not node.address
        or writer.catalog.last_holder(ids.plain_id(service.consul_id))
        or any(sent.consul_id != service.consul_id for sent in entry.checks)
    ):
        return False
    described = records.described(node, writer.permissions.services(), record)
    if not changes.is_same(replace(described, checks=record.checks), record):
        return False
    writer.permissions.permit(service.request.name)
    try:
        await service_writes.try_to_register(
            writer, service, keeps_checks=True, must_be_new=True
        )
    except RegistrationChanged, ServiceIdTaken:
        return False
    if writer.catalog.registration(record.service_id) is not record:
        # The node's record has changed since this replica read it.
        await node_writes.register(writer, entry, ())
    await service_writes.finish_registering(writer, service)
    return True


async def _write_entry(writer: Writer, entry: CatalogEntry) -> None:
    by_service: dict[str, list[NamedCheck]] = {}
    for sent in entry.checks:
        by_service.setdefault(sent.consul_id, []).append(sent.check)
    service, of_node = entry.service, by_service.pop("", [])
    # Do all validation before the first write, so that a refused entry changes nothing.
    if service is not None:
        writer.permissions.permit(service.request.name)
        by_service.pop(service.consul_id, None)
    if of_node:
        writer.need_machines("checks without ServiceID")
    for consul_id in by_service:
        await lookups.service(writer, consul_id)
    if not writer.context.write_rules().machines:
        _warn_of_lost_node(writer, entry)
    elif of_node or service or not (by_service and entry.node.keeps_known):
        # Write the node before the service. If a check of the node is failing, the new
        # service is then never listed, not even for a moment.
        await node_writes.register(writer, entry, of_node)
    if service is not None:
        await service_writes.register(writer, service)
    for consul_id, named in by_service.items():
        await check_writes.change_checks(writer, consul_id, _adding(named))


def _warn_of_lost_node(writer: Writer, entry: CatalogEntry) -> None:
    node = entry.node
    if entry.service is None and not entry.checks:
        writer.warn(f"a Node without a Service is not stored until {FINALIZE}")
    elif node.id or node.tagged_addresses or node.skips_update:
        writer.warn(
            "a node's ID, TaggedAddresses and SkipNodeUpdate have no effect until"
            f" {FINALIZE}"
        )


def _adding(checks: Sequence[NamedCheck]) -> check_writes.ChangeChecks:
    return lambda before: changes.with_statuses(before.checks, checks)
