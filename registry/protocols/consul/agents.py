"""Chooses the Consul node names of replicas and of clients' machines.

To learn whether it holds a lock, a program compares the node name of the lock's session
with the node name of its own agent. Different machines must therefore get different
names, even if they all use the registry as one shared agent. A machine should also get
the same name from every replica.
"""

from urllib.parse import urlsplit

from registry.ports import MemberView
from registry.protocols.consul.writing.ids import Client
from registry.protocols.consul.writing.origin import own_machine
from registry.protocols.frontend import Context
from registry.state.catalog.indexes import host_value


def node_of(client: Client, context: Context) -> str:
    """Return the Consul node name that a client sees as its local agent's name.

    The client's sessions use this name too. Normally the name is the client's address.
    But if the client runs on the machine of a cluster member, it gets that member's
    name, unless each machine counts as a separate agent (the setting
    ``consul.agent_per_machine``).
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
