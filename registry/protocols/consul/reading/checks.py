"""The checks that Consul's clients see for an instance. No I/O.

Invariant: an instance has a critical check if and only if our own lookups leave the
instance out. This matters because gateways such as Traefik rely on checks alone.

    what the instance has   the check that clients see
    a named check           that check, with its result
    maintenance             `_service_maintenance:ID`
    a machine record        the machine's checks, and `_node_maintenance`
    no named checks         `service:ID`, which follows the instance's status
    another reason not      `_registry_status:ID`, while that reason lasts
      to be listed

Fabio uses any instance that has a passing check, unless the instance also has a
maintenance check. So whenever we show `_registry_status:ID`, we also show
`_service_maintenance:ID`, to stop Fabio from using the instance.
"""

from collections.abc import Iterable
from typing import NamedTuple

from registry.model import Check, CheckState, Instance, NamedCheck, Status
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.reading.entries import ServiceEntry
from registry.protocols.registrations.shared_annotations import WARNS
from registry.state.catalog.causes import cause_kinds, cause_texts
from registry.state.catalog.causes.cause_kinds import SAID, CauseKind, kind_of

PASSING, WARNING, CRITICAL = "passing", "warning", "critical"

_STATES = {
    CheckState.PASSING: PASSING,
    CheckState.WARNING: WARNING,
    CheckState.FAILING: CRITICAL,
}
# Consul's text for a maintenance without a reason.
_NO_REASON = (
    "Maintenance mode is enabled for this node, but no reason was provided. This is a"
    " default message."
)
_OF_CHECKS = (CauseKind.CHECK_FAILED, CauseKind.WAITING)


class ShownCheck(NamedTuple):
    """The fields of a check that clients see, apart from its node and service.

    The probe's headers and body are left out, because they may contain secrets.
    """

    id: str
    name: str
    status: str
    output: str
    kind: str = ""
    notes: str = ""
    interval_s: float = 0.0
    timeout_s: float = 0.0


def checks_of(entry: ServiceEntry) -> list[ShownCheck]:
    """Return the checks of an instance; there is at least one."""
    instance = entry.instance
    registration = instance.registration
    own_id = annotations.consul_id(registration)
    usual_name = f"Service '{registration.name}' check"
    checks = []
    for check, result in zip(registration.checks, instance.results, strict=True):
        status = _STATES[result.state]
        if entry.is_listed and status == CRITICAL:
            # The instance has reported itself healthy, and that report overrides the
            # results of its probes.
            status = PASSING
        checks.append(_shown(check.id, usual_name, status, result.output, check))
    status, cause = (PASSING if entry.is_listed else CRITICAL), cause_of(entry)
    if not checks:
        is_listed_copy = registration.datacenter and entry.is_listed
        if is_listed_copy and annotations.text(registration, WARNS) == "true":
            status = WARNING
        probed = registration.probed
        checks.append(_shown(f"service:{own_id}", usual_name, status, cause, probed))
    elif not entry.is_listed and not _is_explained(entry, checks):
        name = "Status in the registry"
        checks.append(ShownCheck(f"_registry_status:{own_id}", name, status, cause))
        if entry.maintenance is None:
            checks.append(_maintenance(own_id, cause, cause))
    if (maintenance := entry.maintenance) is not None:
        output = cause_texts.in_maintenance(maintenance)
        checks.append(_maintenance(own_id, output, maintenance.reason))
    return checks


def _maintenance(consul_id: str, output: str, reason: str) -> ShownCheck:
    check_id, name = nodes.SERVICE_MAINTENANCE + consul_id, "Service Maintenance Mode"
    return ShownCheck(check_id, name, CRITICAL, output, "maintenance", reason)


def machine_checks(machine: ServiceEntry) -> list[ShownCheck]:
    """Return the checks of a machine's record."""
    record = machine.instance
    checks = [
        _shown(check.id, check.id, _STATES[result.state], result.output, check)
        for check, result in zip(
            record.registration.checks, record.results, strict=True
        )
    ]
    if machine.maintenance is not None:
        name, notes = "Node Maintenance Mode", machine.maintenance.reason or _NO_REASON
        checks.append(
            ShownCheck(nodes.MAINTENANCE, name, CRITICAL, "", "maintenance", notes)
        )
    return checks


def cause_of(entry: ServiceEntry) -> str:
    """Return the text that explains why an instance is or is not listed."""
    instance = entry.instance
    if entry.is_listed or instance.status is not Status.HEALTHY:
        return instance.cause
    assert instance.breaker is not None
    return f"cut off by its circuit breaker: {instance.breaker.cause}"


def worst(statuses: Iterable[str]) -> str:
    """Return the worst of several checks' statuses."""
    return max(statuses, key=(PASSING, WARNING, CRITICAL).index, default=PASSING)


def _is_explained(entry: ServiceEntry, checks: list[ShownCheck]) -> bool:
    """True if a check already shows the reason why the instance is not listed.

    That can be one of the instance's ``checks``, or a check of its machine.
    """
    instance = entry.instance
    if instance.is_ejected and entry.maintenance is None:
        return False
    for machine in entry.machines:
        if cause_kinds.is_from_machine(instance.cause, machine.instance):
            return True
    if entry.maintenance is not None:
        return cause_kinds.is_from_maintenance(instance.cause, entry.maintenance)
    return _is_due_to_checks(instance) and any(c.status == CRITICAL for c in checks)


def _is_due_to_checks(instance: Instance) -> bool:
    if instance.status is Status.STARTING:
        return kind_of(instance.cause) not in SAID
    return instance.status is Status.UNHEALTHY and kind_of(instance.cause) in _OF_CHECKS


def _shown(
    check_id: str, name: str, status: str, output: str, check: Check | None
) -> ShownCheck:
    if check is None:
        return ShownCheck(check_id, name, status, output, "ttl")
    kind, notes = check.kind, ""
    if isinstance(check, NamedCheck):
        kind = "ttl" if check.is_reported else kind
        name, notes = check.name or name, check.notes
    interval_s, timeout_s = check.interval_seconds, check.timeout_seconds
    return ShownCheck(
        check_id, name, status, output, kind, notes, interval_s, timeout_s
    )
