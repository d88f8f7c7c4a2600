"""Builds the wire types of registrations and machines, in full detail for operators.

Only these detailed responses include the response bodies of failed health checks. Lists
and events never do.
"""

from collections.abc import Iterator
from typing import Any

from msgspec import UNSET
from msgspec.structs import asdict, replace

from registry.diagnosis.why.explainer import Why
from registry.diagnosis.why.findings import is_well
from registry.discovery.machines.records import Machine, Record
from registry.model import Instance, Registration, Status
from registry.protocols.native.messages.render import (
    cause_fields,
    check_fields,
    instance_fields,
)
from registry.state.catalog.records import key_of
from registry.support.names.leader_tag import LEADER
from registry.wire import machines as wire
from registry.wire.explanations import Probe
from registry.wire.instances import Explained, Registered
from registry.wire.times import time_of

# The most instances that the response about one machine lists.
MAX_ON_MACHINE = 1_000


def registered_as(service_id: str, why: Why) -> Instance | None:
    """Return the instance as one of its registrations describes it.

    Several registrations can share one instance. The result has the fields of the
    registration with this id, and the status and cause of the shared instance.
    """
    catalog = why.catalog
    instance, lease = catalog.instance(service_id), catalog.lease(service_id)
    if instance is None or lease is None:
        return None
    registration = catalog.elections.as_shown(lease.registration)
    return replace(
        instance,
        registration=registration,
        is_elected=instance.is_elected and LEADER in registration.tags,
        last_heartbeat_ms=lease.heartbeat_ms,
        results=catalog.results.of(service_id),
    )


def explained[E: Explained](
    kind: type[E], instance: Instance, why: Why, **more: Any
) -> E:
    """Build the detailed response object for one registration.

    ``kind`` is the class to build: ``Explained`` or a subclass. Pass the values for a
    subclass's extra fields as keyword arguments.
    """
    r = instance.registration
    at_address = why.catalog.count_at(key_of(r))
    return kind(
        **instance_fields(instance) | more,
        **cause_fields(instance.cause, instance.status),
        service_name=r.name,
        # `since_ms` is 0 if the instance was written by an older release, which did not
        # record that time.
        since=time_of(instance.since_ms) if instance.since_ms else UNSET,
        registrations=instance.registrations,
        client_id=why.client_id(r.service_id) or UNSET,
        instances_at_address=at_address if at_address > 1 else UNSET,
    )


def probes_of(r: Registration, why: Why, *, with_bodies: bool = True) -> list[Probe]:
    """Say how each check of a registration is probed."""
    bodies = dict(why.catalog.results.bodies_of(r.service_id) if with_bodies else ())
    probes = {
        plan.check_id: Probe(
            check_id=plan.check_id,
            kind=plan.kind,
            interval_seconds=plan.interval_s,
            timeout_seconds=plan.timeout_s,
            failures=plan.failures,
            successes=plan.successes,
            body=bodies.get(plan.check_id, UNSET),
        )
        for plan in why.plans(r)
    }
    return list(probes.values())


def machine_summary(machine: Machine) -> wire.MachineSummary:
    """Return the fields of a machine that every response includes."""
    records, is_healthy = machine.records, machine.status is Status.HEALTHY
    return wire.MachineSummary(
        name=machine.name,
        addresses=machine.addresses,
        status=machine.status,
        **cause_fields("" if is_healthy else records[0].shown.cause),
        services=sorted({name for record in records for name in record.services}),
        instance_count=len(machine.instances),
        taken_off=sum(map(machine.holds, machine.instances)),
    )


def machine_details(machine: Machine, why: Why) -> wire.Machine:
    """Return a machine without its instances."""
    described = (record.shown.registration for record in machine.records)
    return wire.Machine(
        **asdict(machine_summary(machine)),
        metadata={k: v for r in described for k, v in r.metadata.items()},
        checks=[one for record in machine.records for one in _checks(record, why)],
        maintenance=[
            wire.Maintenance(held.reason, time_of(held.at_ms), list(record.services))
            for record in machine.records
            if (held := record.maintenance) is not None
        ],
    )


def machine_with_instances(machine: Machine, why: Why) -> wire.MachineWithInstances:
    """Return a machine with some of its instances, those with problems first."""
    first = sorted(machine.instances, key=is_well)[:MAX_ON_MACHINE]
    return wire.MachineWithInstances(
        **asdict(machine_details(machine, why)),
        instances=[explained(Registered, instance, why) for instance in first],
    )


def _checks(record: Record, why: Why) -> Iterator[wire.MachineCheck]:
    r = record.shown.registration
    # Show a probe's response body only to a client that may see all the record's
    # services, because the body could be from any of them.
    probes = map(asdict, probes_of(r, why, with_bodies=record.is_whole))
    by_id = {probe.pop("check_id"): probe for probe in probes}
    for check, result in zip(r.checks, record.shown.results, strict=True):
        fields = check_fields(check, result) | by_id.get(check.id, {})
        yield wire.MachineCheck(**fields, services=list(record.services))
