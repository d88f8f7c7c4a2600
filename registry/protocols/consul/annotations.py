"""The keys in ``Registration.annotations`` for values that Consul's clients send and
expect back, but that have no field in the catalog.

The keys are stored in the log, so they never change. A key is left out if its value is
the default.
"""

import orjson

from registry.model import InstanceDescription, Registration
from registry.support.names.addresses import canonical_host

# The id as the client knows it, if it differs from ours.
ID = "consul.id"
# The node, as `catalog/register` gave it, or the machine of a client with an agent of
# its own. Its metadata is a JSON object.
NODE = "consul.node"
NODE_ADDRESS = "consul.node_address"
NODE_META = "consul.node_meta"
# "true" if a service of a node has sent no address, and so moves with its node.
FOLLOWS_NODE = "consul.follows_node"
# The address as `catalog/register` spelled it, if that is not its canonical form.
# Terraform replaces a node whose address comes back in another letter case.
SPELLING = "consul.spelling"
# Only on the record of a node: its ID, and its tagged addresses as a JSON object.
NODE_ID = "consul.node_id"
NODE_TAGGED_ADDRESSES = "consul.node_tagged_addresses"
# The service's tagged addresses, as a JSON object:
# {"lan": {"Address": "10.0.0.1", "Port": 80}}.
TAGGED_ADDRESSES = "consul.tagged_addresses"
# Ports, as a JSON list: [{"Name": "http", "Port": 80, "Default": true}].
PORTS = "consul.ports"
# Weights.Warning, as a decimal number.
WARNING_WEIGHT = "consul.warning_weight"
# "true" if the client has set EnableTagOverride.
TAG_OVERRIDE = "consul.tag_override"
# The address of the client that registered. It is never shown.
ORIGIN = "consul.origin"
# The addresses of the last few clients that had the id before, newest first, with
# spaces between them. They are never shown.
FORMER_ORIGINS = "consul.former_origins"

# The origin of a client that uses `admin.sock`.
SOCKET = "socket"


def text(described: InstanceDescription, key: str) -> str:
    """Return an annotation; empty if there is none."""
    for found, value in described.annotations:
        if found == key:
            return value
    return ""


def json_object(described: InstanceDescription, key: str) -> dict[str, object]:
    """Return an annotation that is a JSON object; empty if there is none."""
    try:
        found = orjson.loads(text(described, key) or "{}")
    except orjson.JSONDecodeError:
        return {}
    return found if isinstance(found, dict) else {}


def spelling_of(address: str) -> str:
    """Return the value of ``SPELLING`` for an address that a client has sent."""
    bare = address.strip("[]")
    return "" if bare == canonical_host(bare) else bare


def as_spelled(described: InstanceDescription, host: str) -> str:
    """Return a host as the client has spelled it."""
    spelled = text(described, SPELLING)
    return spelled if spelled and canonical_host(spelled) == host else host


def consul_id(registration: Registration) -> str:
    """Return the id by which Consul's clients know a registration."""
    return text(registration, ID) or registration.service_id


def node_name(described: InstanceDescription) -> str:
    """Return the node of an instance: its host, unless the client has named one."""
    if described.is_machine:
        return described.machine[0]
    return text(described, NODE) or described.host


def is_of_catalog(described: InstanceDescription) -> bool:
    """True if ``catalog/register`` has made a registration, and not an agent's path."""
    return bool(text(described, NODE)) and not text(described, ORIGIN)


def machine_at(origin: str) -> str:
    """Return the name of a client's machine, however it has connected to localhost."""
    return "127.0.0.1" if origin in ("::1", SOCKET) else origin


def machine_of(described: InstanceDescription) -> tuple[str, ...]:
    """Return the field ``machine`` for a registration with these annotations.

    A service with a node is on that node. Any other is on the machine of its client,
    and on that of its host, which is shown as its node.
    """
    if node := text(described, NODE):
        return (node,)
    origin, host = machine_at(text(described, ORIGIN)), canonical_host(described.host)
    return (host, origin) if origin and origin != host else ()
