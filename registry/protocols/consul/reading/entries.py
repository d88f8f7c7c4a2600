"""An instance at one moment, with all that Consul's documents say of it."""

import msgspec

from registry.catalog import cause_texts, named_checks
from registry.catalog.commands import InstanceKey
from registry.catalog.records import instance_key
from registry.catalog.views import Catalog, is_listed
from registry.model import Drain, Instance, Registration, Status


class ServiceEntry(msgspec.Struct, frozen=True, gc=False):
    """An instance at one moment. It never changes, so it may be rendered later."""

    instance: Instance
    maintenance: Drain | None
    is_listed: bool
    # The index of the service's last change.
    index: int


def entry_at(catalog: Catalog, key: InstanceKey) -> ServiceEntry | None:
    """Return an instance as readers see it now; None if there is none."""
    instance = catalog.instance_at(key)
    return None if instance is None else _entry(catalog, instance)


def entry_of(catalog: Catalog, registration: Registration) -> ServiceEntry:
    """Return a present registration as if it were the newest one of its instance."""
    key, service_id = instance_key(registration), registration.service_id
    instance, slot = catalog.instance_at(key), catalog.slot_of(registration)
    assert instance is not None
    if instance.registration.service_id == service_id:
        return _entry(catalog, instance)
    status, cause = slot.status, slot.cause
    if results := catalog.results(service_id):
        status, cause, _ = named_checks.shown_status(slot, registration, results)
    if (drain := catalog.drain(slot.key)) is not None:
        status, cause = Status.DRAINING, cause_texts.drained(drain)
    elif (maintenance := catalog.maintenance(service_id)) is not None:
        status, cause = Status.DRAINING, cause_texts.in_maintenance(maintenance)
    own = msgspec.structs.replace(
        instance, registration=registration, status=status, cause=cause, results=results
    )
    return _entry(catalog, own)


def _entry(catalog: Catalog, instance: Instance) -> ServiceEntry:
    registration = instance.registration
    return ServiceEntry(
        instance,
        catalog.maintenance(registration.service_id),
        is_listed(instance, is_panic=catalog.is_panic(registration.name)),
        catalog.service_index(registration.name),
    )
