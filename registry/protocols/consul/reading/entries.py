"""An instance at one moment, with everything that Consul's documents show about it."""

from collections.abc import Iterator

import msgspec

from registry.model import NO_SERVICE, Drain, Instance, Registration, ServiceId, Status
from registry.protocols.consul import annotations, nodes, remote
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.instances import named_checks
from registry.state.catalog.records import POSITION_BITS, instance_key, is_machine
from registry.state.catalog.views import Catalog, is_listed


class ServiceEntry(msgspec.Struct, frozen=True, gc=False):
    """An instance's state at one moment. It is immutable, and can be rendered later.

    A machine's record is also represented as an entry, without a service.
    """

    instance: Instance
    maintenance: Drain | None
    is_listed: bool
    # The index of the service's last change.
    index: int
    # The records of the instance's machine, each as an entry. A record is included only
    # if it covers the instance's service (see `catalog.instances.machines`).
    machines: tuple[ServiceEntry, ...] = ()

    @property
    def is_machine(self) -> bool:
        """True if this is the record of a machine."""
        return self.instance.registration.is_machine

    @property
    def node(self) -> Registration:
        """The registration that supplies the node's fields.

        That is the node's machine record if there is one, or else this instance's
        registration.
        """
        registration = self.instance.registration
        if not self.machines:
            return registration
        records = (machine.instance.registration for machine in self.machines)
        name = annotations.node_name(registration)
        return nodes.describing(name, records) or registration

    @property
    def outputs(self) -> tuple[str, ...]:
        """The outputs of the named checks of the instance and its machine."""
        entries = (self, *self.machines)
        return tuple([r.output for entry in entries for r in entry.instance.results])


def entry_at(catalog: Catalog, key: InstanceKey) -> ServiceEntry | None:
    """Return an instance as readers see it now; None if there is none."""
    if is_machine(key):
        record = catalog.machines.shown.get(key)
        return None if record is None else machine_entry(catalog, record)
    instance = catalog.instance_at(key)
    return None if instance is None else _entry(catalog, instance)


def entry_of(catalog: Catalog, registration: Registration) -> ServiceEntry:
    """Return the entry that shows one particular live registration.

    Several registrations can share one instance. The instance's normal entry
    (``entry_at``) shows only the newest of them. This function shows the given
    registration instead, even if it is an older one.
    """
    key, service_id = instance_key(registration), registration.service_id
    instance, slot = catalog.instance_at(key), catalog.instances.slot_of(registration)
    assert instance is not None
    registration = catalog.elections.as_shown(registration)
    if instance.registration.service_id == service_id:
        own = msgspec.structs.replace(instance, registration=registration)
        return _entry(catalog, own)
    status, cause = slot.status, slot.cause
    if results := catalog.results.of(service_id):
        status, cause, _ = named_checks.shown_status(slot, registration, results)
    if (drain := catalog.drains.get(slot.key)) is not None:
        status, cause = Status.DRAINING, cause_texts.drained(drain)
    elif (maintenance := catalog.maintenance(service_id)) is not None:
        status, cause = Status.DRAINING, cause_texts.in_maintenance(maintenance)
    own = msgspec.structs.replace(
        instance, registration=registration, status=status, cause=cause, results=results
    )
    return _entry(catalog, own)


def machine_entry(catalog: Catalog, record: Instance) -> ServiceEntry:
    """Return the record of a machine as readers see it now."""
    registration = record.registration
    position = max([registration.generation, *[r.position for r in record.results]])
    return ServiceEntry(
        record,
        catalog.maintenance(registration.service_id),
        record.status is Status.HEALTHY,
        position >> POSITION_BITS,
    )


def agent_entry(name: str, address: str) -> ServiceEntry:
    """Return a made-up entry for a node that must be listed without a stored record.

    Such a node is a replica, or the machine of the client that asks. The entry holds a
    machine record that is not in the catalog, and that affects no service.
    """
    record = Registration(
        NO_SERVICE,
        address,
        0,
        is_separate=True,
        machine=(name,),
        service_id=ServiceId(f"agent/{name}"),
        generation=1 << POSITION_BITS,
        registered_at_ms=0,
        ttl_seconds=0.0,
    )
    instance = Instance(record, Status.HEALTHY, cause_texts.REGISTERED, 0, 1)
    return ServiceEntry(instance, None, is_listed=True, index=1)


def keys_on(catalog: Catalog, node: str) -> Iterator[InstanceKey]:
    """Yield the catalog keys of a node's instances and machine records.

    The result may also have keys of other nodes, such as an instance whose host is
    ``node`` but which was registered with another node name.

    The calling code may await while iterating, but may then miss keys that change
    meanwhile.
    """
    named: set[InstanceKey] = set()
    for service_id in list(catalog.instances.annotated.of(annotations.NODE, node)):
        if (r := catalog.registration(service_id)) is not None and r.name:
            named.add(instance_key(r))
            yield instance_key(r)
    for key in catalog.instances.keys_of_host(node):
        for slot in catalog.instances.slots_at(key):
            if slot.instance_key not in named:
                yield slot.instance_key
    for record in catalog.machines.find(node):
        yield instance_key(record.registration)


def _entry(catalog: Catalog, instance: Instance) -> ServiceEntry:
    registration = instance.registration
    records = catalog.machines.over(registration)
    if registration.datacenter:
        seen = remote.as_seen(registration)
        instance = msgspec.structs.replace(instance, registration=seen)
    return ServiceEntry(
        instance,
        catalog.maintenance(registration.service_id),
        is_listed(instance, is_panic=catalog.is_panic(registration.name)),
        catalog.service_index(registration.name),
        tuple([machine_entry(catalog, record) for record in records]),
    )
