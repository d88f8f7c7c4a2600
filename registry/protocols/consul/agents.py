"""Names the nodes that appear as Consul agents: replicas and clients' machines.

To learn whether they hold a lock, programs compare a session's node with their agent's
node. So different machines must get different names even on the shared agent, and a
machine should get the same name from every replica.
"""

from urllib.parse import urlsplit

from registry.ports import MemberView
from registry.protocols.consul.writing.ids import Client
from registry.protocols.consul.writing.origin import own_machine
from registry.protocols.frontend import Context
from registry.state.catalog.indexes import host_value


def node_of(client: Client, context: Context) -> str:
    """Return the node name of a client's agent, which its sessions also use.

    The name is the client's address. On the shared agent, a client that runs on a
    member's machine gets that member's name instead.
    """
    machine = client.machine
    if client.has_own_agent:
        return machine
    is_member = not context.config.cluster.read_replica
    if is_member and machine == own_machine(context.config):
        return context.node_id
    there = (name for name, host in replicas(context) if host_value(host) == machine)
    return next(there, machine)


def replicas(context: Context) -> tuple[tuple[str, str], ...]:
    """Return the name and the host of each replica."""
    members = context.view().members
    return tuple(sorted((m.node_id, address_of(m, context)[0]) for m in members))


def is_replica(node: str, context: Context) -> bool:
    """True if a node has the name of a replica."""
    return any(m.node_id.lower() == node.lower() for m in context.view().members)


def address_of(member: MemberView, context: Context) -> tuple[str, int]:
    """Return a member's HTTP host and port, or a guess if it advertises none."""
    url = urlsplit(member.advertise)
    if not url.hostname:
        return member.node_id, context.config.bind_address.port
    return url.hostname, url.port or (443 if url.scheme == "https" else 80)
