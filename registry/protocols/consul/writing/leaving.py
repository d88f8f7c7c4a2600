"""`consul leave` and `consul force-leave`: a machine leaves and frees its address.

In Consul, the agent stops, and its services, checks and maintenance disappear with it.
Here the machine's programs can still reach the registry, and a proxy may hide many
machines behind one address. We therefore deregister a service immediately only if it is
certain to belong to the machine that leaves.
"""

from functools import partial

from msgspec.structs import replace

from registry.discovery.machines.left_machines import is_vacant
from registry.discovery.machines.records import is_maintenance
from registry.model import CheckState, NamedCheck, Registration, Status
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.writing import changes, lookups
from registry.protocols.consul.writing.checks import MIN_REMOVE_AFTER_S
from registry.protocols.consul.writing.ids import Client
from registry.protocols.consul.writing.node_writes import for_each
from registry.protocols.consul.writing.nodes import with_checks
from registry.protocols.consul.writing.writer import Writer
from registry.protocols.writes import repeated
from registry.state.catalog.indexes import LEFT, host_value


async def leave(writer: Writer) -> str:
    """Deregister the machine's services and checks, as far as the token permits.

    Only registrations that were made through the ``agent/`` paths are removed. Return a
    reason why the machine's programs may still be running, or "" if there is no sign of
    that.
    """
    writer.permissions.permit_any()
    await writer.catch_up()
    machine, doubt = writer.client.machine, _sign_of_life(writer)
    records = [
        r for r in writer.machines().records(machine) if _is_of_agent(r, machine)
    ]
    due = [r for r in _services(writer) if _is_due(writer, records, r)]
    await for_each(due, partial(_end_service, writer, records), "ended")
    await for_each(records, partial(_end_record, writer), "ended")
    if count := len(_services(writer)):
        writer.warn(
            f"{count} of the machine's services may still run, and stay registered:"
            " to end them now, use agent/service/deregister"
        )
    left = (each.registration for each in writer.catalog.machines.find(machine))
    for record in filter(is_maintenance, left):
        if LEFT in record.annotations:
            writer.warn("the maintenance ends when the machine's last instance is gone")
        elif nodes.overlaps(record, writer.permissions.services()):
            writer.warn(
                "a maintenance stays, as `registry machine maintenance` or a token for"
                " other services has begun it"
            )
    return doubt


def _sign_of_life(writer: Writer) -> str:
    """Return a reason why the machine's programs may still be running, or "".

    This looks at all services, whatever the token's permissions are. Otherwise a
    machine could look dead to a token that covers only some of its services.
    """
    client, catalog = writer.client, writer.catalog
    machine = host_value(client.machine)
    sent = list(Client(client.origin or machine).registrations(catalog))
    if not writer.context.config.consul.agent_per_machine and any(
        host_value(annotations.node_name(r)) != machine for r in sent
    ):
        return "its services have other addresses, so a proxy may hide other machines"
    if client.node:
        records = (each.registration for each in catalog.machines.find(machine))
        for r in (*sent, *client.registrations(catalog), *records):
            # Checks from `catalog/register` are never run, so a passing status does not
            # show that the machine is alive.
            if not annotations.is_of_catalog(r) and _passes(writer, r):
                return "its checks pass, so it may still run"
    return ""


def _passes(writer: Writer, r: Registration) -> bool:
    states = {result.state for result in writer.catalog.results.of(r.service_id)}
    return bool(states) and CheckState.FAILING not in states


def _is_of_agent(record: Registration, machine: str) -> bool:
    if is_maintenance(record):
        return nodes.BY_AGENT in record.service_id
    is_own = nodes.describing(machine, (record,)) is not None
    return is_own and not nodes.is_registered(record)


def _services(writer: Writer) -> list[Registration]:
    """Return the machine's registrations that were made under ``agent/``."""
    found = {r.service_id: r for r in lookups.guests(writer)}
    if writer.client.node:
        of_client = Client(writer.client.node).registrations(writer.catalog)
        found |= {r.service_id: r for r in of_client if writer.scope.covers(r.name)}
    return [r for r in found.values() if annotations.text(r, annotations.ORIGIN)]


def _is_due(writer: Writer, records: list[Registration], r: Registration) -> bool:
    """True if leaving requires a write for this service.

    The write either deregisters the service, or sets a removal time on its checks.
    """
    if _waits_for_checks(writer, records, r):
        return _checks_with_removal_time(r) != r.checks
    client = writer.client
    if client.node and _passes(writer, r):
        return False  # As in Consul, force-leave spares a machine that is alive.
    node = annotations.node_name(r)
    return client.has_own_agent or host_value(node) == host_value(client.machine)


def _waits_for_checks(
    writer: Writer, records: list[Registration], service: Registration
) -> bool:
    """True if a service must not be deregistered yet when its machine leaves.

    That is so if the service has checks, and the service is currently unlisted because
    one of the machine's ``records`` is not healthy. The service then stays until its
    own failing checks remove it.

    The reason is that the machine's records are removed together with its last
    instance. If we deregistered the service now, its program could register it again
    after the records are gone, and the service would then be listed.
    """
    ids = {record.service_id for record in records}
    return bool(service.checks) and any(
        over.status is not Status.HEALTHY and over.registration.service_id in ids
        for over in writer.catalog.machines.over(service)
    )


def _checks_with_removal_time(service: Registration) -> tuple[NamedCheck, ...]:
    return tuple(
        replace(check, remove_after_seconds=MIN_REMOVE_AFTER_S)
        for check in service.checks
    )


async def _end_service(
    writer: Writer, records: list[Registration], service: Registration
) -> None:
    async def attempt() -> None:
        before = writer.scope.exact(service.service_id)
        if before is None:
            return
        if _waits_for_checks(writer, records, before):
            request = changes.with_checks(
                writer.former(before),
                _checks_with_removal_time(before),
                rules=writer.catalog.rules,
            )
            await writer.store(request, may_replace=before.exclusive, is_change=True)
        else:
            await writer.end_if_there(before)

    await repeated(attempt)


async def _end_record(writer: Writer, record: Registration) -> None:
    """Remove a machine record, or mark it ``LEFT`` if the machine has instances.

    The leader removes a marked record once the machine's last instance is gone.
    """

    async def attempt() -> None:
        before = writer.catalog.registration(record.service_id)
        if before is None:
            return
        if is_vacant(writer.catalog, before):
            await writer.end_if_there(before)
        elif LEFT not in before.annotations:
            request = with_checks(changes.repeating(before), before, before.checks)
            marked = replace(request, annotations=(*before.annotations, LEFT))
            await writer.store(marked, may_replace=False)

    await repeated(attempt)
