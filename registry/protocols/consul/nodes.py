"""Maps Consul's nodes to machine records (see ``catalog.instances.machines``).

A machine record is a registration that represents a machine instead of a service. A
``catalog/register`` request names its node explicitly. On the ``agent/`` paths, the
node is the client's machine, and the node's name is the client's address. This module
does no I/O.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from registry.discovery.machines.records import is_maintenance
from registry.discovery.reads import as_text
from registry.model import Registration
from registry.protocols.consul import annotations
from registry.state.catalog.commands import Key
from registry.state.catalog.indexes import host_value
from registry.state.catalog.views import Catalog
from registry.support.names import prefix_patterns

# The id of the check that shows the maintenance of a node.
MAINTENANCE = "_node_maintenance"
# The prefix of the check id that shows a service's maintenance. The service id follows.
SERVICE_MAINTENANCE = "_service_maintenance:"
# When `agent/maintenance` puts a machine into maintenance, the id of the resulting
# machine record contains this text. That tells it apart from other maintenance records.
BY_AGENT = "/agent"


def registrations_at(catalog: Catalog, key: Key) -> Iterator[Registration]:
    """Yield all registrations of a service at an address."""
    slots = catalog.instances.slots_at(key)
    ids = (service_id for slot in slots for service_id in slot.ids)
    return filter(None, map(catalog.registration, ids))


def at_host(catalog: Catalog, host: str) -> Iterator[Registration]:
    """Yield the registrations of all services at a host."""
    for key in catalog.instances.keys_of_host(host):
        yield from registrations_at(catalog, key)


def annotated(catalog: Catalog, key: str, value: str) -> Iterator[Registration]:
    """Yield the service registrations whose annotation ``key`` is ``value``."""
    found = map(catalog.registration, catalog.instances.annotated.of(key, value))
    return (each for each in found if each is not None and each.name)


def services_on(catalog: Catalog, node: str) -> Iterator[Registration]:
    """Yield the registrations shown on a node. Do not await while iterating."""
    yield from annotated(catalog, annotations.NODE, node)
    for each in at_host(catalog, node):
        has_node = annotations.text(each, annotations.NODE)
        if not has_node and each.host.lower() == node.lower():
            yield each


def is_known(catalog: Catalog, node: str) -> bool:
    """True if a node has a machine record or a service."""
    return bool(catalog.machines.find(node)) or any(services_on(catalog, node))


def overlaps(record: Registration, services: Collection[str]) -> bool:
    """True if a machine record applies to any of these service names or prefixes."""
    return any(prefix_patterns.overlaps(services, one) for one in record.tags)


def describing(name: str, records: Iterable[Registration]) -> Registration | None:
    """Return the machine record that best describes a node.

    Records from ``catalog/register`` are preferred, and then the newest record wins.
    """
    named = (
        record
        for record in records
        if host_value(record.machine[0]) == host_value(name)
        and not is_maintenance(record)
    )
    return max(named, key=lambda r: (is_registered(r), r.generation), default=None)


def is_registered(record: Registration) -> bool:
    """True if a machine record was created by ``catalog/register``.

    Other machine records exist only to hold checks.
    """
    return bool(annotations.text(record, annotations.NODE))


def meta_of(source: Registration) -> dict[str, str]:
    """Return a node's metadata.

    ``source`` is the node's machine record, or a service on the node. Such a service
    stores the node's metadata in an annotation.
    """
    meta: Mapping[str, Any] = source.metadata
    if not source.is_machine:
        meta = annotations.json_object(source, annotations.NODE_META)
    return {key: as_text(value) for key, value in sorted(meta.items())}
