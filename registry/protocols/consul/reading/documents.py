"""Consul's JSON objects for nodes, services and checks. No I/O.

The objects are built with ``CreateIndex`` and ``ModifyIndex`` set to 0, as on Consul's
agent paths. That way, comparing two objects ignores their indexes. ``stamped`` writes
the real indexes into the serialized JSON.
"""

from functools import lru_cache
from typing import Any
from uuid import NAMESPACE_DNS, uuid5

import orjson

from registry.discovery.reads import as_text
from registry.model import Registration
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.durations import duration
from registry.protocols.consul.reading.checks import (
    ShownCheck,
    checks_of,
    machine_checks,
)
from registry.protocols.consul.reading.entries import ServiceEntry
from registry.protocols.schemes import scheme_of
from registry.support.names.labels import labels_of

Document = dict[str, Any]

_INDEXES = {"CreateIndex": 0, "ModifyIndex": 0}
# It is safe to search and replace these bytes in serialized JSON. They cannot occur
# inside a client's string, because JSON escapes the quotes there.
_STAMP = b'"CreateIndex":%d,"ModifyIndex":%d'
_NO_STAMP = _STAMP % (0, 0)


def stamped(text: bytes, created: int, modified: int) -> bytes:
    """Write the real ``CreateIndex`` and ``ModifyIndex`` into serialized JSON.

    This module builds its documents with both fields set to 0.
    """
    return text.replace(_NO_STAMP, _STAMP % (created, modified))


@lru_cache(4_096)
def node_id(name: str) -> str:
    """Derive a node's UUID from its name.

    Traefik uses it to distinguish services that have the same id on different nodes.
    """
    return str(uuid5(NAMESPACE_DNS, name))


def node(entry: ServiceEntry, datacenter: str) -> Document:
    """Return the node document for an instance or for a machine record."""
    source = entry.node
    name = annotations.node_name(source)
    address = annotations.text(source, annotations.NODE_ADDRESS) or source.host
    address = address or entry.instance.registration.host or name
    own_id, tagged = "", {}
    if source.is_machine:
        address = annotations.as_spelled(source, address)
        own_id = annotations.text(source, annotations.NODE_ID)
        tagged = annotations.json_object(source, annotations.NODE_TAGGED_ADDRESSES)
    return {
        "ID": own_id or node_id(name),
        "Node": name,
        "Address": address,
        "Datacenter": source.datacenter or datacenter,
        "TaggedAddresses": tagged or {"lan": address, "wan": address},
        "Meta": nodes.meta_of(source),
        **_INDEXES,
    }


def agent_service(registration: Registration, datacenter: str) -> Document:
    """Return a registration as the agent's paths show it."""
    return {**_service(registration), "Datacenter": datacenter}


def node_service(registration: Registration) -> Document:
    """Return a registration in the format of responses that also show its node."""
    return {**_service(registration), "Proxy": {}, "Connect": {}, **_INDEXES}


def catalog_service(entry: ServiceEntry, datacenter: str) -> Document:
    """Return an element of `catalog/service`: node and service in one flat object."""
    host, service = node(entry, datacenter), _service(entry.instance.registration)
    return {
        "ID": host["ID"],
        "Node": host["Node"],
        "Address": host["Address"],
        "Datacenter": host["Datacenter"],
        "TaggedAddresses": host["TaggedAddresses"],
        "NodeMeta": host["Meta"],
        "ServiceKind": "",
        "ServiceID": service["ID"],
        "ServiceName": service["Service"],
        "ServiceTags": service["Tags"],
        "ServiceAddress": service["Address"],
        "ServiceTaggedAddresses": service["TaggedAddresses"],
        "ServiceWeights": service["Weights"],
        "ServiceMeta": service["Meta"],
        "ServicePort": service["Port"],
        **({"ServicePorts": service["Ports"]} if "Ports" in service else {}),
        "ServiceEnableTagOverride": service["EnableTagOverride"],
        "ServiceProxy": {},
        "ServiceConnect": {},
        **_INDEXES,
    }


def checks(entry: ServiceEntry) -> list[Document]:
    """Return the checks of an instance, without those of its node."""
    registration = entry.instance.registration
    node_name = annotations.node_name(entry.node)
    service = (annotations.consul_id(registration), registration.name)
    return [
        _check(check, node_name, *service, registration.tags)
        for check in checks_of(entry)
    ]


def node_checks(machine: ServiceEntry, node_name: str) -> list[Document]:
    """Return a machine record's checks, labelled with the given node name."""
    return [_check(check, node_name, "", "", ()) for check in machine_checks(machine)]


def all_checks(entry: ServiceEntry) -> list[Document]:
    """Return the checks of an instance's node, followed by the instance's checks."""
    if not entry.machines:
        return checks(entry)
    name = annotations.node_name(entry.node)
    return [c for m in entry.machines for c in node_checks(m, name)] + checks(entry)


def service_health(entry: ServiceEntry, datacenter: str) -> Document:
    """Return an element of `health/service`."""
    return {
        "Node": node(entry, datacenter),
        "Service": node_service(entry.instance.registration),
        "Checks": all_checks(entry),
    }


def _check(
    check: ShownCheck, node_name: str, consul_id: str, name: str, tags: tuple[str, ...]
) -> Document:
    return {
        "Node": node_name,
        "CheckID": check.id,
        "Name": check.name,
        "Status": check.status,
        "Notes": check.notes,
        "Output": check.output,
        "ServiceID": consul_id,
        "ServiceName": name,
        "ServiceTags": tags,
        "Type": check.kind,
        "Interval": duration(check.interval_s),
        "Timeout": duration(check.timeout_s),
        "ExposedPort": 0,
        "Definition": {},
        **_INDEXES,
    }


def _service(registration: Registration) -> Document:
    meta = {key: as_text(value) for key, value in registration.metadata.items()}
    for name, text in labels_of(registration).items():
        meta.setdefault(name, text)
    # Spring Cloud Consul reads the metadata key `secure` to choose HTTPS. That key is
    # not added for services that were registered through Consul's API, whose clients
    # expect their metadata back unchanged.
    if scheme_of(registration) == "https" and registration.protocol != "consul":
        meta.setdefault("secure", "true")
    warning = annotations.text(registration, annotations.WARNING_WEIGHT)
    tagged = annotations.json_object(registration, annotations.TAGGED_ADDRESSES)
    overrides = annotations.text(registration, annotations.TAG_OVERRIDE) == "true"
    ports = annotations.text(registration, annotations.PORTS)
    return {
        "ID": annotations.consul_id(registration),
        "Service": registration.name,
        "Tags": registration.tags,
        "Address": annotations.as_spelled(registration, registration.host),
        "TaggedAddresses": tagged,
        # Sort the metadata, so that re-registering with the keys in another order does
        # not count as a change.
        "Meta": dict(sorted(meta.items())),
        "Port": registration.port,
        **({"Ports": orjson.loads(ports)} if ports else {}),
        "Weights": {"Passing": registration.weight, "Warning": int(warning or 1)},
        "EnableTagOverride": overrides,
    }
