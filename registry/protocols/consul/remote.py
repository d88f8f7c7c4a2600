"""How Consul's clients see the instances of other datacenters. No I/O.

A link copies the instances of another datacenter, say west, into our catalog. A client
that reads with ``?dc=west`` sees each copy with its original name, id and node.

During a failover, such an instance is also listed among our own instances, as a
*stand-in*. Gateways match checks to services by node and id. If a stand-in kept its
original node and id, it would inherit the failure or maintenance of a local instance
with the same node and id. We therefore append ``.west`` to both, as Consul does with
the names of its WAN members. The suffix ``@west`` would not work: templates name
HAProxy's servers after nodes and ids, and HAProxy refuses to start if a server name
contains ``@``.
"""

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from registry.errors import RemoteInstance
from registry.model import Registration
from registry.protocols.consul import annotations, nodes
from registry.protocols.plain_errors import shown
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import is_remote, plain_name


def as_seen(registration: Registration) -> Registration:
    """Return another datacenter's instance with the names that Consul's clients see."""
    ending = "" if is_remote(registration.name) else f".{registration.datacenter}"
    said = dict(registration.annotations)
    consul_id = said.get(annotations.ID) or plain_name(registration.service_id)
    said[annotations.ID] = consul_id + ending
    said[annotations.NODE] = annotations.node_name(registration) + ending
    name = plain_name(registration.name)
    return replace(registration, name=name, annotations=tuple(said.items()))


def refuse_id(catalog: Catalog, consul_id: str, may_see: Callable[[str], bool]) -> None:
    """Raise RemoteInstance if an id belongs to an instance of another datacenter.

    Call this after the id was not found among our own datacenter's registrations.
    ``may_see`` says whether the client may see a service.
    """
    copy = catalog.registration(consul_id) if is_remote(consul_id) else None
    if copy is not None and may_see(copy.name):
        raise _refusal(consul_id, copy)
    for each in _stand_ins(catalog, consul_id, may_see):
        if annotations.consul_id(each) == consul_id:
            raise _refusal(consul_id, each)


def refuse_node(catalog: Catalog, node: str, may_see: Callable[[str], bool]) -> None:
    """Raise RemoteInstance if this node has only instances of another datacenter."""
    for each in _stand_ins(catalog, node.lower(), may_see):
        if annotations.node_name(each).lower() == node.lower():
            if nodes.is_known(catalog, node):
                return
            raise _refusal(node, each)


def _stand_ins(
    catalog: Catalog, name: str, may_see: Callable[[str], bool]
) -> Iterator[Registration]:
    """Yield the stand-ins (failover instances) whose id or node may be ``name``.

    Each is yielded with the names that Consul's clients see (``as_seen``).
    """
    base, _, there = name.rpartition(".")
    if not (base and catalog.failovers.has_link(there)):
        return
    base = base.lower()
    for service in filter(may_see, catalog.failovers.entries):
        view = catalog.service(service)
        for instance in () if view is None else view.every():
            each = instance.registration
            own = annotations.consul_id(each), annotations.node_name(each)
            if each.datacenter == there and base in f"{own[0]} {own[1]}".lower():
                yield as_seen(each)


def _refusal(name: str, copy: Registration) -> RemoteInstance:
    return RemoteInstance(
        f"{shown(name)} is in the datacenter {copy.datacenter}, and only its link"
        " changes it here: ask the registry of that datacenter"
    )
