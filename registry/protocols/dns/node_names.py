"""Looks up nodes by DNS name. These are the nodes of Consul's ``catalog/nodes``.

Nodes are derived from the instances and the machine records in the catalog. Each of
those gives a node's name and address, which we call a *description* of the node. One
node can have many descriptions, for example if many instances run on it.

For most instances, both the node's name and its address are simply the instance's host.
To save memory, we build no ``Node`` object for such an instance. We just count how many
of these instances each host has.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from enum import IntEnum
from typing import NamedTuple
from urllib.parse import urlsplit

import orjson

from registry.http.access.grants import EVERY
from registry.limits.budgets.pacer import Pacer
from registry.model import Registration
from registry.ports import MemberView
from registry.protocols.catalog_scan import CatalogScan
from registry.protocols.dns.dotted_names import DottedNames
from registry.protocols.host_addresses import HostAddresses, packed_address
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.indexes import host_value
from registry.state.catalog.records import instance_key
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import is_remote, link_name

# The keys of annotations that Consul's API writes. These keys are stored in the Raft
# log, so they must never change.
_NODE = "consul.node"
_NODE_ADDRESS = "consul.node_address"
_TAGGED_ADDRESSES = "consul.node_tagged_addresses"
# In Consul, a node can have extra addresses under names such as `lan_ipv4`, called
# tagged addresses. Consul's DNS prefers these two to the node's main address. Each
# value is the length of such an address in bytes.
_PREFERRED = {"lan_ipv4": 4, "lan_ipv6": 16}


class Rank(IntEnum):
    """Decides which source wins if several give an address for the same node.

    The sources are machine records, instances and replicas. The lowest rank wins, in
    the same order as in our Consul API.

    The order also protects a node that was registered with a token for all services.
    That node's record has the lowest rank, so a client whose token covers only some
    services cannot change the node's address.
    """

    RECORD_FOR_ALL = 0
    RECORD_FOR_SOME = 1
    INSTANCE = 2
    # A machine's record that holds only checks or a maintenance, or has no address.
    OTHER_RECORD = 3
    REPLICA = 4


class Node(NamedTuple):
    rank: Rank
    # Normalized by ``dns_name``.
    name: str
    # IP addresses or host names.
    hosts: tuple[str, ...]
    # `@west` for a node of the datacenter west. Empty for a local node.
    link: str = ""


def dns_name(host: str) -> str:
    """Normalize a host or node name to the form that it has in a query."""
    return host_value(host).removesuffix(".")


class NodeNames:
    """An index of all nodes. It is complete while ``scan.is_done``."""

    def __init__(self, catalog: Catalog, hosts: HostAddresses, pacer: Pacer) -> None:
        self._catalog = catalog
        self._hosts = hosts
        # Maps the key of each instance or machine record to the node that it describes.
        # If the node's name and its address both equal the instance's host, the value
        # is just that host, as a string.
        self._by_key: dict[InstanceKey, Node | str] = {}
        self._plain: Counter[str] = Counter()
        # Maps a node to its descriptions (``Node`` objects), and counts how many
        # instances or records give each description. The key is the node's name and its
        # datacenter suffix, as in ``Node.link``.
        self._described: dict[tuple[str, str], Counter[Node]] = {}
        self._replicas: set[Node] = set()
        # The node names that contain dots. With them we can tell that `example.com`
        # exists in DNS because there is a node `db.example.com`. A node of another
        # datacenter is stored here with that datacenter's suffix, as in `NAME@west`.
        self.dotted = DottedNames()
        self.scan = CatalogScan(self._visit, pacer.lane("DNS names"))
        # Each callback gets the name of a node that may have been added, changed or
        # removed.
        self.on_change: list[Callable[[str], None]] = []

    def hosts_of(self, name: str, link: str = "") -> tuple[str, ...]:
        """Return the IP addresses or host names of a node; none if it is unknown."""
        name = host_value(name)
        nodes = list(self._described.get((name, link), ()))
        if not link and name in self._plain:
            nodes.append(Node(Rank.INSTANCE, name, (name,)))
        return min(nodes).hosts if nodes else ()

    def restored(self) -> None:
        """Rebuild the index after the catalog was replaced by a snapshot."""
        catalog = self._catalog
        records = [instance_key(r.registration) for r in catalog.machines.find()]
        # The scan starts at the end of this list, so it adds the new catalog's
        # instances before it removes the old catalog's. A host that is in both catalogs
        # therefore keeps its resolved addresses.
        own = catalog.instances.own_keys()
        self.scan.begin([*self._by_key, *own, *catalog.remote_keys(), *records])

    def follow(self, key: InstanceKey) -> None:
        """Update the index for an instance or machine record that may have changed."""
        catalog = self._catalog
        found = catalog.instance_or_machine(key)
        node = None if found is None else self._node_at(key, found.registration)
        former = self._by_key.get(key)
        if node == former:
            return
        if node is None:
            del self._by_key[key]
        else:
            self._by_key[key] = node
            self.count(node, 1)
        if former is not None:
            self.count(former, -1)

    def _node_at(
        self, key: InstanceKey, registration: Registration
    ) -> Node | str | None:
        if not (datacenter := registration.datacenter):
            return _node_of(registration)
        # Skip a failover instance from another datacenter: it has no local node.
        if not is_remote(key[0]):
            return None
        name, address = _name_and_address(registration)
        host = self._hosts.name_of(address, datacenter)
        return Node(Rank.INSTANCE, name, (host,), link_name(datacenter))

    def follow_replicas(self, members: Iterable[MemberView]) -> None:
        """Update the nodes that represent the cluster's replicas."""
        former = self._replicas
        self._replicas = {
            Node(Rank.REPLICA, dns_name(member.node_id), (host,))
            for member in members
            if (host := urlsplit(member.advertise).hostname)
        }
        for node in former ^ self._replicas:
            self.count(node, -1 if node in former else 1)

    def count(self, node: Node | str, change: int) -> None:
        """Add a node's name and address to the index, or remove them.

        ``change`` is 1 to add, and -1 to remove. Several instances or records can
        describe the same node, so the index counts them. The node exists until the last
        one is removed.
        """
        if isinstance(node, str):
            name, link = node, ""
            _add(self._plain, name, change)
        else:
            name, link = node.name, node.link
            _add(self._described.setdefault((name, link), Counter()), node, change)
            if not self._described[name, link]:
                del self._described[name, link]
            for host in node.hosts:
                self._hosts.count_node(host, change)
        exists = (name, link) in self._described or (not link and name in self._plain)
        self.dotted.update(name + link, exists=exists)
        for notify in self.on_change:
            notify(name)

    def _visit(self, key: InstanceKey) -> None:
        self.follow(key)
        if len(key) == 3:
            for slot in self._catalog.instances.slots_at(key):
                self.follow(slot.instance_key)


def _add[V, T](counts: Counter[V], key: V, change: int) -> None:
    counts[key] += change
    if not counts[key]:
        del counts[key]


def _name_and_address(instance: Registration) -> tuple[str, str]:
    said, host = dict(instance.annotations), instance.host
    return dns_name(said.get(_NODE) or host), said.get(_NODE_ADDRESS) or host


def _node_of(registration: Registration) -> Node | str:
    host = registration.host
    if not registration.is_machine:
        name, address = _name_and_address(registration)
        if name == address == host:
            return host
        return Node(Rank.INSTANCE, name, (address,))
    name = dns_name(registration.machine[0])
    annotations = dict(registration.annotations)
    if not host or _NODE not in annotations:
        return Node(Rank.OTHER_RECORD, name, (host or name,))
    rank = Rank.RECORD_FOR_ALL if EVERY in registration.tags else Rank.RECORD_FOR_SOME
    return Node(rank, name, _with_tagged(host, annotations.get(_TAGGED_ADDRESSES, "")))


def _with_tagged(host: str, tagged_json: str) -> tuple[str, ...]:
    """Return a node's main address ``host``, merged with its tagged addresses.

    Tagged addresses are the extra addresses that Consul lets a node have. We use those
    in ``_PREFERRED``. A tagged IPv4 address replaces ``host`` if ``host`` is an IPv4
    address too, and likewise for IPv6. Otherwise the tagged address is returned in
    addition to ``host``.
    """
    try:
        tagged = orjson.loads(tagged_json)
    except orjson.JSONDecodeError:
        return (host,)
    by_size = {len(packed_address(host) or b""): host}
    for tag, size in _PREFERRED.items():
        text = tagged.get(tag) if isinstance(tagged, dict) else None
        if isinstance(text, str) and len(packed_address(text) or b"") == size:
            by_size[size] = text
    return tuple(by_size.values())
