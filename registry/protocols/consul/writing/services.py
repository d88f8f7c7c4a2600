"""Translates the bodies that describe a service into registrations. No I/O.

The results have no ``service_id`` yet, because that id depends on the catalog.
"""

from typing import Any

import orjson
from msgspec import Struct
from msgspec.structs import replace

from registry.errors import InvalidField
from registry.http.reading.hosts import HOST_RULE, is_host
from registry.model import CheckFinding, MetadataValue, NamedCheck, RegistrationRequest
from registry.protocols.consul import annotations
from registry.protocols.consul.writing import checks
from registry.protocols.consul.writing.document import Document, key_set
from registry.protocols.probe_urls import Address
from registry.protocols.writes import by_our_rule, labels_in
from registry.state.catalog import limits
from registry.support.names.addresses import is_wildcard
from registry.support.parsing import scalars

# The maximum length of a service's id. A check that has no id of its own gets a default
# id such as `service:SERVICE_ID:2`. This limit leaves room for the added prefix and
# number, so that the default id does not exceed MAX_CHECK_ID_LENGTH.
MAX_ID_LENGTH = limits.MAX_CHECK_ID_LENGTH - len(
    f"{checks.ID_PREFIX}:{limits.MAX_CHECKS}"
)
MAX_NODE_LENGTH = 255
MAX_NODE_ADDRESSES = 12
MAX_PORTS = 32
DEFAULT_WEIGHT = 1
# If this key of Meta is "false", the service may share its address with other services.
EXCLUSIVE_KEY = "registry-exclusive"
_EUREKAS_KEY = "registry.exclusive"

_NO_MESH = "is not supported, as this registry has no service mesh"
# The fields that become annotations.
_ANNOTATED = key_set(("EnableTagOverride", "Ports", "TaggedAddresses", "Weights"))


class SentService(Struct, frozen=True, gc=False):
    """What a client wants to register."""

    # The id by which the client knows the service.
    consul_id: str
    request: RegistrationRequest


class CatalogCheck(Struct, frozen=True, gc=False):
    """A check in the body of ``catalog/register``, and the check's current status."""

    # The id of its service; empty for a check of the node.
    consul_id: str
    check: NamedCheck
    finding: CheckFinding


class Node(Struct, frozen=True, gc=False):
    """The node in the body of ``catalog/register``. Absent fields are empty strings."""

    name: str
    address: str
    id: str
    # A JSON object.
    tagged_addresses: str
    metadata: dict[str, MetadataValue]
    # True if an existing node must be left unchanged.
    skips_update: bool

    @property
    def keeps_known(self) -> bool:
        """True if the request leaves an existing node unchanged.

        That is the case if the request sets ``SkipNodeUpdate``, or if it gives only the
        node's name.
        """
        said = (self.address, self.id, self.tagged_addresses, self.metadata)
        return self.skips_update or not any(said)


class CatalogEntry(Struct, frozen=True, gc=False):
    """The body of ``catalog/register``."""

    node: Node
    service: SentService | None
    checks: tuple[CatalogCheck, ...]


def of_agent(body: Document, default_host: str) -> SentService:
    """Parse ``agent/service/register``. ``Address`` defaults to ``default_host``."""
    service = _service(body, "Name", _host(body) or default_host)
    request = service.request
    address = Address(request.host, request.port)
    named = checks.of_service(body, service.consul_id, address)
    return SentService(service.consul_id, replace(request, checks=named))


def of_catalog(body: Document, known_address: str = "") -> CatalogEntry:
    """Parse ``catalog/register``. ``known_address`` is the node's current address."""
    node = _node(body)
    found: dict[tuple[str, str], CatalogCheck] = {}
    for definition in checks.definitions(body):
        consul_id, check_id = checked_service(definition), checks.own_id(definition)
        definition.skip_if("Node", node.name)
        definition.skip_if("Type", "ttl")
        found[consul_id, check_id] = CatalogCheck(
            consul_id,
            checks.of_catalog(definition, check_id),
            checks.finding(definition, check_id),
        )
    sent = body.child("Service")
    service = None if sent.is_empty() else _on_node(sent, node, known_address)
    if service is not None and found:
        own = [c.check for c in found.values() if c.consul_id == service.consul_id]
        service = replace(service, request=replace(service.request, checks=tuple(own)))
    return CatalogEntry(node, service, tuple(found.values()))


def node_of(body: Document) -> str:
    """Return the node that a request to the catalog is about."""
    return body.text("Node", MAX_NODE_LENGTH, is_required=True)


def checked_service(definition: Document) -> str:
    """Return the id of the service that a check belongs to, or "" for a node check."""
    consul_id = definition.text("ServiceID", MAX_ID_LENGTH)
    if not consul_id and definition.peek("ServiceName"):
        raise definition.invalid(
            "ServiceID",
            "is missing: ServiceName does not choose a service, so this check would"
            " count for all services of the machine",
        )
    return consul_id


def _node(body: Document) -> Node:
    # Release 0.2.0 accepted any value for `ID` and `TaggedAddresses`, so an invalid
    # value must not be an error. We just do not mark the field as read, and unread
    # fields cause a warning.
    node_id, tagged = body.peek("ID"), body.peek("TaggedAddresses")
    if _is_short_text(node_id):
        body.skip("ID")
    if isinstance(tagged, dict) and _are_addresses(tagged):
        body.skip("TaggedAddresses")
    else:
        tagged = None
    return Node(
        node_of(body),
        _host(body),
        str(node_id) if _is_short_text(node_id) else "",
        _json(tagged),
        _metadata(body, "NodeMeta"),
        skips_update=bool(scalars.flag(body.get("SkipNodeUpdate") or False)),
    )


def _is_short_text(value: object) -> bool:
    return (
        isinstance(value, str)
        and len(value) <= limits.MAX_HOST_LENGTH
        and value.isprintable()
    )


def _are_addresses(tagged: dict[str, object]) -> bool:
    texts = (*tagged, *tagged.values())
    return len(tagged) <= MAX_NODE_ADDRESSES and all(map(_is_short_text, texts))


def _on_node(sent: Document, node: Node, known_address: str) -> SentService:
    node_address = node.address
    if known_address and (node.skips_update or not node_address):
        node_address = known_address
    # If no address of the node is known, use the node's name as the host. Tools that
    # register services with `SkipNodeUpdate` send no address for the node.
    default_host = node_address or (node.name if is_host(node.name) else "")
    own_host = _host(sent)
    service = _service(sent, "Service", own_host or default_host)
    request = service.request
    more = {
        annotations.NODE: node.name,
        annotations.NODE_ADDRESS: "" if node_address == request.host else node_address,
        annotations.NODE_META: _json(node.metadata),
        annotations.FOLLOWS_NODE: "" if own_host else "true",
        annotations.SPELLING: annotations.spelling_of(own_host),
    }
    pairs = request.annotations + tuple(pair for pair in more.items() if pair[1])
    return SentService(service.consul_id, replace(request, annotations=pairs))


def _service(sent: Document, name_key: str, host: str) -> SentService:
    if sent.free_text("Kind") not in ("", "typical"):
        raise sent.invalid("Kind", _NO_MESH)
    # Even an empty SidecarService asks for a sidecar, with default settings.
    if (connect := sent.child("Connect")).has("SidecarService"):
        raise connect.invalid("SidecarService", _NO_MESH)
    if not sent.get(name_key):
        raise sent.invalid(name_key, "is missing: it is the name of the service")
    name = _by_our_rule("name", sent, name_key)
    if not is_host(host):
        raise sent.invalid("Address", "is missing")
    metadata = _metadata(sent, "Meta")
    weights = sent.child("Weights")
    weight = weights.integer("Passing", limits.MAX_WEIGHT)
    if not weight and not weights.is_empty():
        weights.changed("Passing", f"was raised to {DEFAULT_WEIGHT}")
    port, ports = _ports(sent)
    request = RegistrationRequest(
        name=name,
        host=host,
        port=port,
        metadata=metadata,
        tags=_tags(sent),
        **labels_in(metadata),
        weight=weight or DEFAULT_WEIGHT,
        annotations=_annotations(sent, weights, ports),
        shares_address=_shares_address(sent, metadata),
        ttl_seconds=0.0,
    )
    consul_id = sent.text("ID" if sent.get("ID") else name_key, MAX_ID_LENGTH)
    return SentService(consul_id, request)


def _by_our_rule(field: str, sent: Document, key: str) -> Any:
    return by_our_rule(field, sent.get(key), sent.name(key), sent.warn)


def _ports(sent: Document) -> tuple[int, str]:
    """Return the port of a service, and its named ports as JSON."""
    port = sent.integer("Port", limits.MAX_PORT)
    if not sent.peek("Ports"):
        return port, ""
    try:
        named = _named_ports(sent)
        default = next((one["Port"] for one in named if one["Default"]), port)
        if port not in (0, default):
            raise sent.invalid("Ports", "must have Port as its Default")
    except InvalidField as error:
        if not port:
            raise
        # Release 0.2.0 ignored Ports if Port was set, so only warn.
        sent.warn(f"{error.detail}, so only Port is stored")
        return port, ""
    return default, _json(named)


def _named_ports(sent: Document) -> list[dict[str, Any]]:
    named: dict[str, dict[str, Any]] = {}
    for one in sent.children("Ports", MAX_PORTS):
        name = one.text("Name", limits.MAX_TAG_LENGTH, is_required=True)
        if name in named:
            raise one.invalid("Name", "is already used by another port")
        if not (port := one.integer("Port", limits.MAX_PORT)):
            raise one.invalid("Port", "is missing")
        named[name] = {"Name": name, "Port": port, "Default": one.flag("Default")}
    if named and sum(one["Default"] for one in named.values()) != 1:
        raise sent.invalid("Ports", 'must have exactly one port with "Default": true')
    return list(named.values())


def _tags(sent: Document) -> tuple[str, ...]:
    listed = sent.get("Tags")
    tags: tuple[str, ...] = _by_our_rule("tags", sent, "Tags") if listed else ()
    if isinstance(listed, list) and len(tags) < len(listed):
        sent.changed("Tags", "has empty or repeated tags, which are left out")
    return tags


def _shares_address(sent: Document, metadata: dict[str, MetadataValue]) -> bool:
    if EXCLUSIVE_KEY not in metadata:
        remedy = f'to share an address, send "Meta": {{"{EXCLUSIVE_KEY}": "false"}}'
        if sent.has("exclusive"):
            sent.changed("exclusive", f"has no effect here: {remedy}")
        if _EUREKAS_KEY in metadata:
            sent.changed("Meta", f"has {_EUREKAS_KEY}, which has no effect: {remedy}")
        return False
    is_exclusive = scalars.flag(metadata[EXCLUSIVE_KEY])
    if is_exclusive is None:
        sent.changed("Meta", f'has {EXCLUSIVE_KEY}, which only counts as "false"')
    return is_exclusive is False


def _metadata(sent: Document, key: str) -> dict[str, MetadataValue]:
    return _by_our_rule("metadata", sent, key) if sent.get(key) else {}


def _host(sent: Document) -> str:
    """Return ``Address``, or "" if it is absent or a wildcard."""
    host = sent.text("Address", limits.MAX_HOST_LENGTH).strip()
    if not host:
        return ""
    if is_wildcard(host):
        sent.changed("Address", f"{host} names no machine, so it counts as empty")
        return ""
    if not is_host(host):
        raise sent.invalid("Address", HOST_RULE)
    return host


def _annotations(
    sent: Document, weights: Document, ports: str
) -> tuple[tuple[str, str], ...]:
    if not sent.has_any(_ANNOTATED):
        return ()
    warning = DEFAULT_WEIGHT
    if not weights.is_empty():
        warning = weights.integer("Warning", limits.MAX_WEIGHT)
    pairs = (
        (annotations.TAGGED_ADDRESSES, _json(_tagged_addresses(sent))),
        (annotations.PORTS, ports),
        (annotations.WARNING_WEIGHT, "" if warning == DEFAULT_WEIGHT else str(warning)),
        (annotations.TAG_OVERRIDE, "true" if sent.flag("EnableTagOverride") else ""),
    )
    return tuple(pair for pair in pairs if pair[1])


def _tagged_addresses(sent: Document) -> dict[str, object]:
    found: dict[str, object] = {}
    for tag, value in sent.mapping("TaggedAddresses").items():
        if len(tag) > limits.MAX_TAG_LENGTH or not tag.isprintable():
            rule = f"keys may have at most {limits.MAX_TAG_LENGTH} printable characters"
            raise sent.invalid("TaggedAddresses", rule)
        prefix = f"{sent.name('TaggedAddresses')}."
        one = Document({tag: value}, prefix, sent.warn).child(tag)
        found[tag] = {
            "Address": one.text("Address", limits.MAX_HOST_LENGTH),
            "Port": one.integer("Port", limits.MAX_PORT),
        }
        one.warn_of_unread()
    return found


def _json(value: object) -> str:
    return orjson.dumps(value).decode() if value else ""
