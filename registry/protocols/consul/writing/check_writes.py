"""Adds and removes the checks of services and nodes, and stores their results."""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from registry.discovery.machines.records import record_request
from registry.errors import UnknownCheck, UnknownServiceId
from registry.health.leases.batch_delay import Sender
from registry.model import CheckFinding, CheckState, NamedCheck, Registration
from registry.protocols.consul import nodes
from registry.protocols.consul.writing import changes, ids, lookups
from registry.protocols.consul.writing import nodes as records
from registry.protocols.consul.writing.ids import has_check
from registry.protocols.consul.writing.writer import Writer
from registry.protocols.plain_errors import shown
from registry.protocols.writes import repeated
from registry.state.catalog.instances.named_checks import awaits_report, place_of
from registry.wire.fields import invalid

# Returns the new checks for a registration.
ChangeChecks = Callable[[Registration], Sequence[NamedCheck]]


async def change_checks(writer: Writer, consul_id: str, change: ChangeChecks) -> None:
    """Replace a registration's checks."""

    async def attempt() -> None:
        before = await lookups.service(writer, consul_id)
        checks = change(before)
        await _write_checks(writer, before, checks)
        await take_from_node(writer, checks)

    await repeated(attempt)


async def _write_checks(
    writer: Writer, before: Registration, checks: Sequence[NamedCheck]
) -> None:
    if writer.client.node and tuple(checks) == before.checks:
        return
    request = changes.with_checks(
        writer.former(before), checks, rules=writer.catalog.rules
    )
    await writer.store(request, may_replace=before.exclusive, is_change=True)


async def add_to_node(
    writer: Writer, host: str, check_at: Callable[[str], NamedCheck]
) -> None:
    """Add a check to the client's machine.

    ``check_at`` takes the machine's address and builds the check. ``host`` is used as
    that address if the machine has no record yet.
    """
    writer.permissions.permit_any()
    await writer.catch_up()
    writer.need_machines("checks without ServiceID")

    async def attempt() -> None:
        before = lookups.own_record(writer)
        services = writer.permissions.services()
        request = record_request(writer.client.machine, services, [host])
        if before is not None:
            request = replace(changes.repeating(before), host=before.host or host)
        new = [check_at(request.host)]
        checks = changes.merged(request.checks, new)
        request = records.with_checks(request, before, checks)
        await writer.write_record(request, before)
        await take_from_services(writer, new)

    await repeated(attempt)


async def remove(writer: Writer, check_id: str) -> None:
    """Remove a check from its registration, or from the client's machine."""

    async def attempt() -> None:
        owner = await lookups.check_owner(writer, check_id)
        await _remove_from(writer, owner, check_id)

    try:
        await repeated(attempt)
    except UnknownCheck:
        if check_id != nodes.MAINTENANCE or not await writer.end_node_maintenance():
            raise


async def _remove_from(writer: Writer, before: Registration, check_id: str) -> None:
    others = [check for check in before.checks if check.id != check_id]
    if not before.is_machine:
        await _write_checks(writer, before, others)
    elif others or nodes.is_registered(before):
        request = records.with_checks(changes.repeating(before), before, others)
        await writer.write_record(request, before)
    else:
        await writer.end_if_there(before)


async def take_from_node(writer: Writer, checks: Sequence[NamedCheck]) -> None:
    """Remove these checks from the node's record.

    As in Consul, a check id is unique on a node, so registering a check for a service
    moves the check from the node to the service.
    """

    async def attempt() -> None:
        for check in checks:
            if (record := lookups.record_with(writer, check.id)) is not None:
                await _remove_from(writer, record, check.id)

    if checks and writer.catalog.machines.slots:
        await repeated(attempt)


async def take_from_services(writer: Writer, checks: Sequence[NamedCheck]) -> None:
    """Remove these checks from the node's services.

    Call this after the checks have been moved to the node itself.
    """

    async def attempt() -> None:
        for check in checks:
            if ids.own_with_check(writer.scope, check.id, writer.client):
                for owner in lookups.guests(writer):
                    if has_check(owner, check.id):
                        await _remove_from(writer, owner, check.id)

    if checks:
        await repeated(attempt)


async def report(writer: Writer, finding: CheckFinding, sender: Sender) -> None:
    """Store the result of a TTL check."""
    check_id = finding.check_id
    # If another client has taken over the id, still accept a passing result from the
    # previous client. If it got a 404, the previous client would register again and
    # take the id back.
    is_pass = finding.state is CheckState.PASSING
    owner = await lookups.check_owner(
        writer, check_id, allows_replaced=is_pass, revives=True
    )
    if _is_probed(owner, check_id):
        raise invalid("CheckID", f"{shown(check_id)} does not have associated TTL")
    await _report(writer, owner, finding, sender)


async def set_status(
    writer: Writer, owner: Registration, finding: CheckFinding
) -> None:
    """Store the status that ``catalog/register`` sent for a check.

    The status is ignored if it is unchanged, or if a probe decides the check's status.
    """
    if _is_probed(owner, finding.check_id):
        check_id = shown(finding.check_id)
        writer.warn(f"the Status of {check_id} has no effect: its probe decides")
    elif not _is_known(writer, owner, finding):
        await _report(writer, owner, finding)


def _is_known(writer: Writer, owner: Registration, finding: CheckFinding) -> bool:
    """True if a status sent to ``catalog/register`` is not new, and can be ignored.

    That is so if the check already has exactly this status and output, as when a tool
    reads a check and writes it back. Such a request does not count as a result of the
    check, even if the check is still waiting for its first result.

    There is one exception. If ``catalog/register`` itself created the check, and the
    check is still waiting, the request does count as its first result. This function
    then returns False.
    """
    results = writer.catalog.results.of(owner.service_id)
    is_native = not (owner.annotations or owner.is_machine)
    for check, result in zip(owner.checks, results, strict=False):
        if finding == CheckFinding(result.check_id, result.state, result.output):
            is_from_entry = not (is_native or check.ttl_seconds)
            lacks_report = is_from_entry and awaits_report(result)
            return not (lacks_report and writer.catalog.rules.any_note_fails)
    return False


async def _report(
    writer: Writer,
    owner: Registration,
    finding: CheckFinding,
    sender: Sender | None = None,
) -> None:
    try:
        await writer.registrar.report_check(
            owner.service_id,
            finding,
            name=owner.name,
            deadline_s=writer.deadline_s,
            sender=sender,
        )
    except (UnknownServiceId, UnknownCheck) as error:
        raise lookups.unknown_check(finding.check_id) from error


def _is_probed(owner: Registration, check_id: str) -> bool:
    place = place_of(owner, check_id)
    return place is not None and not owner.checks[place].is_reported
