"""The keys under which Consul's extra values are stored in ``annotations``.

Consul's clients send some values and expect them back, but the catalog has no fields
for them. These values go into ``Registration.annotations``. The annotation keys are
stored in the Raft log, so they must never change. An annotation is left out if its
value is the default.
"""

import orjson

from registry.model import InstanceDescription, Registration
from registry.support.names.addresses import canonical_host

# The id that the Consul client sent, if it differs from our `service_id`.
ID = "consul.id"
# NODE is the name of the service's node, as sent to `catalog/register`. With the
# setting `consul.agent_per_machine`, a registration through the `agent/` paths can have
# it too: it then holds the name of the client's machine. NODE_META is the node's
# metadata as a JSON object.
NODE = "consul.node"
NODE_ADDRESS = "consul.node_address"
NODE_META = "consul.node_meta"
# "true" if the service was registered without an address, and therefore uses the
# address of its node.
FOLLOWS_NODE = "consul.follows_node"
# The address as `catalog/register` spelled it, if that is not its canonical form.
# Terraform replaces a node whose address comes back in another letter case.
SPELLING = "consul.spelling"
# The node's ID, and its tagged addresses as a JSON object. Only the registration that
# represents the node itself has these two annotations.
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
# The address of the client that made the registration. No response includes it.
ORIGIN = "consul.origin"
# The addresses of the last few clients that owned this id before, newest first and
# separated by spaces. No response includes them.
FORMER_ORIGINS = "consul.former_origins"

# The value of ORIGIN for a client that connects through the Unix socket `admin.sock`.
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
    """Return a host in the spelling that the client used when it registered."""
    spelled = text(described, SPELLING)
    return spelled if spelled and canonical_host(spelled) == host else host


def consul_id(registration: Registration) -> str:
    """Return the id by which Consul's clients know a registration."""
    return text(registration, ID) or registration.service_id


def node_name(described: InstanceDescription) -> str:
    """Return an instance's node name: the name the client gave, or else the host."""
    if described.is_machine:
        return described.machine[0]
    return text(described, NODE) or described.host


def is_of_catalog(described: InstanceDescription) -> bool:
    """True if the registration came from ``catalog/register``, not from ``agent/``."""
    return bool(text(described, NODE)) and not text(described, ORIGIN)


def machine_at(origin: str) -> str:
    """Return a client's machine name. Every form of localhost becomes 127.0.0.1."""
    return "127.0.0.1" if origin in ("::1", SOCKET) else origin


def machine_of(described: InstanceDescription) -> tuple[str, ...]:
    """Return the names of the machines that a Consul service counts as running on.

    The result is the value for the registration's field ``machine``. If the service was
    registered with a node name, it runs on that node. Otherwise it counts as running on
    two machines: its own host, which Consul's API shows as its node, and the machine of
    the client that registered it. If these two are the same, or the client is unknown,
    the result is empty, which stands for the host.
    """
    if node := text(described, NODE):
        return (node,)
    origin, host = machine_at(text(described, ORIGIN)), canonical_host(described.host)
    return (host, origin) if origin and origin != host else ()
