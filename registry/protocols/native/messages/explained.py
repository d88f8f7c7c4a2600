"""Renders registrations and machines with all that an operator may want to know.

Only these forms have the bodies of failed checks. Lists and events never do.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from registry.catalog.instances.elections import LEADER
from registry.catalog.records import key_of
from registry.diagnosis.why.explainer import Why
from registry.diagnosis.why.findings import is_well
from registry.machines.records import Machine, Record
from registry.model import Instance, Registration, Status
from registry.protocols.native.messages.render import (
    cause_fields,
    check_fields,
    instance_fields,
    timestamp,
)

# How many of its instances the answer about one machine has.
MAX_ON_MACHINE = 1_000


def registered_as(service_id: str, why: Why) -> Instance | None:
    """Return an instance with the fields of the registration that has this id.

    Only status and cause belong to the instance.
    """
    catalog = why.catalog
    instance, lease = catalog.instance(service_id), catalog.lease(service_id)
    if instance is None or lease is None:
        return None
    registration = catalog.as_shown(lease.registration)
    return replace(
        instance,
        registration=registration,
        is_elected=instance.is_elected and LEADER in registration.tags,
        last_heartbeat_ms=lease.heartbeat_ms,
        results=catalog.results(service_id),
    )


def listed_fields(instance: Instance, why: Why) -> dict[str, object]:
    """Return the fields of an instance in a list of registrations."""
    r = instance.registration
    fields = instance_fields(instance)
    fields["service_name"] = r.name
    fields |= cause_fields(instance.cause, instance.status)
    if instance.since_ms:  # 0 if an older version has written it.
        fields["since"] = timestamp(instance.since_ms)
    fields["registrations"] = instance.registrations
    if client_id := why.client_id(r.service_id):
        fields["client_id"] = client_id
    if (count := why.catalog.count_at(key_of(r))) > 1:
        fields["instances_at_address"] = count
    return fields


def explained_fields(instance: Instance, why: Why) -> dict[str, object]:
    """Return ``listed_fields``, and how each check is probed."""
    fields = listed_fields(instance, why)
    probes = _probes(instance.registration, why, with_bodies=True)
    if probes:
        fields["probes"] = [{"check_id": i, **probe} for i, probe in probes.items()]
    return fields


def _probes(
    registration: Registration, why: Why, *, with_bodies: bool
) -> dict[str, dict[str, object]]:
    bodies = dict(why.catalog.bodies(registration.service_id) if with_bodies else ())
    return {
        plan.check_id: {
            "kind": plan.kind,
            "interval_seconds": plan.interval_s,
            "timeout_seconds": plan.timeout_s,
            "failures": plan.failures,
            "successes": plan.successes,
            **({"body": bodies[plan.check_id]} if plan.check_id in bodies else {}),
        }
        for plan in why.plans(registration)
    }


def machine_summary(machine: Machine) -> dict[str, object]:
    """Return the fields of a machine in the list of all."""
    records, is_healthy = machine.records, machine.status is Status.HEALTHY
    return {
        "name": machine.name,
        "addresses": machine.addresses,
        "status": machine.status.value,
        **cause_fields("" if is_healthy else records[0].shown.cause),
        "services": sorted({name for record in records for name in record.services}),
        "instance_count": len(machine.instances),
        "taken_off": sum(map(machine.holds, machine.instances)),
    }


def machine_fields(machine: Machine, why: Why) -> dict[str, object]:
    """Return a machine without its instances."""
    described = (record.shown.registration for record in machine.records)
    return machine_summary(machine) | {
        "metadata": {k: v for r in described for k, v in r.metadata.items()},
        "checks": [one for record in machine.records for one in _checks(record, why)],
        "maintenance": [
            {
                "reason": record.maintenance.reason,
                "since": timestamp(record.maintenance.at_ms),
                "services": record.services,
            }
            for record in machine.records
            if record.maintenance is not None
        ],
    }


def machine_instances(machine: Machine, why: Why) -> list[dict[str, object]]:
    """Return some of a machine's instances, those with problems first."""
    first = sorted(machine.instances, key=is_well)[:MAX_ON_MACHINE]
    return [listed_fields(instance, why) for instance in first]


def _checks(record: Record, why: Why) -> Iterator[dict[str, object]]:
    r = record.shown.registration
    # A body may tell of any service that the record's writer may register.
    probes = _probes(r, why, with_bodies=record.is_whole)
    for check, result in zip(r.checks, record.shown.results, strict=True):
        fields = check_fields(check, result) | probes.get(check.id, {})
        yield fields | {"services": record.services}
