"""Consul's nodes, as records of machines (see ``catalog.machines``). Pure.

``catalog/register`` names its node. On the agent's paths the node is the client's
machine, and its name is the client's address.
"""

from collections.abc import Collection, Iterable

from registry.catalog.indexes import host_value
from registry.catalog.machines import matches
from registry.model import Registration
from registry.protocols.consul import annotations
from registry.services.discovery import as_text
from registry.services.machines import is_maintenance

# The id of the check that shows the maintenance of a node.
MAINTENANCE = "_node_maintenance"


def overlaps(record: Registration, services: Collection[str]) -> bool:
    """True if a record applies to any of these names or prefixes."""
    return any(matches(record.tags, pattern) for pattern in services) or any(
        matches(services, pattern) for pattern in record.tags
    )


def describing(name: str, records: Iterable[Registration]) -> Registration | None:
    """Return the record that says last what the node with this name is like."""
    named = (
        record
        for record in records
        if host_value(record.machine[0]) == host_value(name)
        and not is_maintenance(record)
    )
    return max(named, key=lambda r: (is_registered(r), r.generation), default=None)


def is_registered(record: Registration) -> bool:
    """True if ``catalog/register`` has made a record. Others only hold checks."""
    return bool(annotations.text(record, annotations.NODE))


def meta_of(source: Registration) -> dict[str, object]:
    """Return the metadata of a record, or what a service has stored of its node's."""
    if source.name:
        return annotations.json_object(source, annotations.NODE_META)
    return {key: as_text(value) for key, value in sorted(source.metadata.items())}
