"""Resolves the DNS names in our zone. The table shows the answer for each name.

    ZONE                                SOA, NS
    ns.ZONE                             the address at which this replica was asked
    HEX.addr[.DC].ZONE                  that address: the target of an SRV record
    NODE.node[.DC].ZONE                 the address of a node, whatever its health
    [TAG.]NAME.service[.DC].ZONE        listed instances
    _NAME._TAG[.service][.DC].ZONE      the same by RFC 2782; the tag ``tcp`` means all

DC is our own datacenter or a linked one, in any form that ``scopes`` reads. The
parameter ``link`` is the suffix of that datacenter's names in the catalog: `@west`, or
empty for our own.

A name without records still exists if there are names below it (RFC 8020). For example,
resolvers ask for ``service.consul`` first. If they got NXDOMAIN, they would conclude
that no service exists.
"""

import re
from collections.abc import Callable, Sequence
from enum import Enum
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple

from registry.protocols.dns import listings, scopes
from registry.protocols.dns.known_names import KnownNames
from registry.protocols.dns.listings import Listings, NamedInstances, Names
from registry.protocols.dns.node_names import NodeNames, dns_name
from registry.protocols.dns.questions import labels_of
from registry.protocols.dns.records import (
    AAAA,
    ADDRESSES_LABEL,
    ANY,
    NS,
    SERVER_LABEL,
    SOA,
    A,
    RecordSet,
    Renderer,
)
from registry.protocols.dns.service_names import ServiceNames
from registry.state.catalog.indexes import host_value
from registry.state.catalog.instances.name_claims import SPELLING, WHOLE
from registry.support.names.remote_names import (
    UNNAMED,
    datacenter_of,
    link_name,
    plain_name,
)
from registry.wire.fields import NAME

SERVICES_LABEL = "service"
NODES_LABEL = "node"

_BRANCHES = (SERVICES_LABEL, NODES_LABEL, ADDRESSES_LABEL)
_ANY_TAG = ("_tcp", "_udp")
# Never report these names as mistyped service names. `consul` means Consul's own
# servers, and operating systems try the other two with each domain of their search
# path.
_NO_TYPOS = ("consul", "localhost", "wpad")
_HEX_ADDRESS = re.compile(r"[0-9a-f]{8}|[0-9a-f]{32}")
# The size of two LRU caches: one for parsed names, and one for address records. Unlike
# `KnownNames`, they also hold names that do not exist.
_LATEST = 256


class Lack(Enum):
    """Why there are no records."""

    # The name exists, but has no record of this type.
    NO_DATA = "no data"
    NO_NAME = "no name"
    # This replica does not know yet whether there are records.
    UNKNOWN = "unknown"


class _Node(NamedTuple):
    hosts: tuple[str, ...]


class _Apex:
    """The name of the zone itself."""


Found = RecordSet | Lack
# What a DNS name refers to. A `bytes` value is a packed IP address.
Meaning = NamedInstances | _Node | _Apex | bytes | Lack


class Zone:
    """Resolves the names in our DNS zone. All names are in lower case.

    Only the names of existing services and nodes are cached. Any client can make up
    other names, which would evict the real ones.
    """

    def __init__(
        self,
        *,
        name: str,
        datacenter: str,
        services: ServiceNames,
        nodes: NodeNames,
        listings: Listings,
        renderer: Renderer,
    ) -> None:
        self._labels = tuple(name.split("."))
        self._datacenter = datacenter
        self._services = services
        self._nodes = nodes
        self._listings = listings
        self._renderer = renderer
        soa = RecordSet([renderer.soa])
        self._apex = {SOA: soa, ANY: soa, NS: RecordSet([renderer.ns])}
        self._address = lru_cache(_LATEST)(self._render_address)
        # A cached function that takes a name in DNS wire format, and returns its labels
        # without our DNS zone: `web.service.consul` gives ("web", "service"). It
        # returns None for a name outside the zone.
        self.labels = lru_cache(_LATEST)(self._relative_labels)
        self.names: KnownNames[NamedInstances | _Node] = KnownNames()
        # Returns the cached result of ``look_up`` for a name, if it is still valid.
        self.known: Callable[[bytes], Meaning | None] = self.names.get

    def relative(self, labels: tuple[str, ...]) -> tuple[str, ...] | None:
        """Return a name's labels without our DNS zone.

        Return None if the name is outside the zone.
        """
        own = self._labels
        return labels[: -len(own)] if labels[-len(own) :] == own else None

    def look_up(self, name: bytes, own_address: bytes) -> Meaning:
        """Find out what a name in our DNS zone refers to, such as a service.

        Call this if the cache ``known`` has no entry for the name.
        """
        labels = self.labels(name)
        if not labels:
            return _Apex()
        if labels == (SERVER_LABEL,):
            return own_address
        sources: set[str] = set()
        meaning = self._meaning(labels, sources)
        has_bars = self._services.has_bars
        if isinstance(meaning, (NamedInstances, _Node)) and not any(
            map(has_bars, sources)
        ):
            self.names.put(name, meaning, sources)
        return meaning

    def records(self, meaning: Meaning, kind: int) -> Found:
        """Return the records of type ``kind`` for an already resolved name."""
        if isinstance(meaning, NamedInstances):
            if kind not in listings.TYPES:
                return Lack.NO_DATA
            listing = self._listings.of(meaning, kind)
        elif isinstance(meaning, Lack):
            return meaning
        elif isinstance(meaning, _Node):
            listing = self._listings.of_hosts(meaning.hosts, kind)
        elif isinstance(meaning, bytes):
            return self._address(meaning, kind)
        else:
            return self._apex.get(kind, Lack.NO_DATA)
        return listing.records or (Lack.UNKNOWN if listing.is_unknown else Lack.NO_DATA)

    def tag_and_service(self, name: bytes) -> tuple[tuple[str, ...], str]:
        """Return the labels of a DNS name that hold the tag and the service's name.

        For example, ``primary.db.service.consul`` gives the labels ``primary.db``. The
        labels are empty if the name is not about a service.

        Such labels can be read in two ways: as the tag ``primary`` of the service
        ``db``, or as one service named ``primary.db``. The second reading counts only
        if that service holds a claim on the name (see ``name_claims``). The second
        return value says which kind of claim it needs: WHOLE or SPELLING.
        """
        labels = scopes.without_scope(self.labels(name) or (), (self._datacenter,))
        if is_service := labels[-1:] == (SERVICES_LABEL,):
            labels = labels[:-1]
        if len(labels) > 1 and labels[0][:1] == labels[-1][:1] == "_":
            return (labels[0][1:], *labels[1:-1]), SPELLING
        return labels if is_service else (), WHOLE

    def tag_in(self, name: bytes, service: str) -> str:
        """Return the tag that the DNS name ``name`` asks for, or "" if it has none.

        Where the tag ends depends on the service's name, which may contain dots. So
        pass as ``service`` one of the services that ``services_in`` found for this DNS
        name.
        """
        labels, claim = self.tag_and_service(name)
        if claim == WHOLE:
            return ".".join(labels[: -1 - service.count(".")])
        protocol = [one for one in self.labels(name) or () if one[:1] == "_"][-1]
        return "" if protocol in _ANY_TAG else protocol[1:]

    def services_in(self, labels: tuple[str, ...], claim: str) -> Sequence[str]:
        """Return the services that these labels name, even if they are now down."""
        for cut in range(len(labels)):
            if names := self._services.meant_by(".".join(labels[cut:]), claim):
                return names
            claim = SPELLING
        return ()

    def typos_in(self, labels: tuple[str, ...]) -> Sequence[str]:
        """Return the queried service name if it may be a typo, or else return ().

        ``labels`` holds the tag and the service's name, as ``tag_and_service`` returns
        them. We suspect a typo in only two cases:

        - There is a single label, such as ``shpo``.
        - There is a tag and then a single label, such as ``blue.shpo``, and a service
          with a similar name has that tag.

        Other names with several labels are not typos. They arise when a resolver
        appends its search domain to a name, as in ``example.com.service.consul``.
        """
        if len(labels) > 1 and (similar := self._services.similar_to(labels[-1])):
            has_tag = ".".join(labels[:-1]) in self._listings.tags(similar)
            labels = labels[-1:] if has_tag else labels
        if len(labels) != 1 or labels[0][:1] == "_" or labels[0] in _NO_TYPOS:
            return ()
        is_parent = self._services.dotted.is_parent(labels[0])
        return labels if NAME.fullmatch(labels[0]) and not is_parent else ()

    def own_labels(self, host: str) -> tuple[str, ...] | None:
        """Return a host's labels if it names a service, node or address in our DNS.

        The datacenter and our DNS zone are cut off the end. For example,
        ``db1.node.consul`` gives the labels ``db1.node``.

        Return None for any other host, even if it is inside our zone. If our zone is
        ``example.com``, then ``db.example.com`` is none of our names, but another name
        server may know it.

        ``host`` can have a suffix such as ``@west``. It is then the host of an instance
        in the datacenter west, and we read it as west would.
        """
        labels = self.relative(tuple(dns_name(plain_name(host)).split("."))) or ()
        datacenters = [datacenter_of(host) or self._datacenter]
        # A host can name a datacenter, as in `db1.node.west.consul`. We accept the
        # datacenter that the host's instance belongs to. If our own datacenter still
        # has the default name (`dc1`), we also accept that name, even in the host of a
        # remote instance.
        if self._datacenter == UNNAMED:
            datacenters.append(UNNAMED)
        inner = scopes.without_scope(labels, datacenters)
        if len(inner) < 2 or not (inner[-1] in _BRANCHES or inner[-1][:1] == "_"):
            return None
        return inner

    def hosts_at(self, labels: tuple[str, ...], datacenter: str) -> tuple[str, ...]:
        """Return the IP addresses and host names that one of our DNS names points to.

        ``labels`` is a result of ``own_labels``.
        """
        match self._in_datacenter(labels, set(), datacenter and link_name(datacenter)):
            case bytes() as address:
                return (str(ip_address(address)),)
            case _Node(hosts):
                return hosts
            case NamedInstances() as instances:
                return self._listings.hosts(instances)
        return ()

    def _relative_labels(self, name: bytes) -> tuple[str, ...] | None:
        return self.relative(labels_of(name))

    def _meaning(self, labels: tuple[str, ...], sources: set[str]) -> Meaning:
        """Return what a name's labels refer to, such as a service or a node.

        The names of all services and nodes that we look for are added to the set
        ``sources``. The cache uses that set to drop the result when one of them
        changes.
        """
        found = self._in_datacenter(labels, sources)
        for inner, datacenter in scopes.splits(labels):
            if found is not Lack.NO_NAME:
                break
            if datacenter in ("", self._datacenter):
                found = self._in_datacenter(inner, sources)
            elif self._services.has_link(datacenter):
                found = self._in_datacenter(inner, sources, link_name(datacenter))
        return found

    def _in_datacenter(
        self, labels: tuple[str, ...], sources: set[str], link: str = ""
    ) -> Meaning:
        if not labels or (len(labels) == 1 and labels[0] in _BRANCHES):
            return Lack.NO_DATA
        last = labels[-1]
        if last == SERVICES_LABEL:
            return self._service(labels[:-1], sources, link)
        if last == NODES_LABEL:
            return self._node(".".join(labels[:-1]), sources, link)
        if last == ADDRESSES_LABEL:
            if len(labels) == 2 and _HEX_ADDRESS.fullmatch(labels[0]):
                return bytes.fromhex(labels[0])
        elif last.startswith("_"):
            return self._by_rfc_2782(labels, sources, link)
        return Lack.NO_NAME

    def _node(self, name: str, sources: set[str], link: str) -> Meaning:
        sources.add(host_value(name))
        if not self._nodes.scan.is_done:
            return Lack.UNKNOWN
        if hosts := self._nodes.hosts_of(name, link):
            return _Node(hosts)
        is_parent = self._nodes.dotted.is_parent(name + link)
        return Lack.NO_DATA if is_parent else Lack.NO_NAME

    def _service(
        self, labels: tuple[str, ...], sources: set[str], link: str
    ) -> Meaning:
        """Resolve the labels in front of ``.service`` to instances.

        Service names and tags may contain dots, so the labels can be split in several
        ways. The longest service name that matches wins, unless that service is blocked
        from the DNS name.
        """
        whole, have_claim = ".".join(labels), self._services.have_claim
        names = self._spellings(whole, sources, link)
        if names and have_claim(names, WHOLE, sources):
            return NamedInstances(names, "", WHOLE)
        is_parent = self._services.dotted.is_parent(whole + link)
        for cut in range(1, len(labels)):
            if names := self._spellings(".".join(labels[cut:]), sources, link):
                tag, tags = ".".join(labels[:cut]), self._listings.tags(names)
                if tag in tags and have_claim(names, tag, sources):
                    return NamedInstances(names, tag, tag)
                ending = f".{tag}"
                is_parent = is_parent or any(each.endswith(ending) for each in tags)
        found = self._by_rfc_2782(labels, sources, link)
        return Lack.NO_DATA if found is Lack.NO_NAME and is_parent else found

    def _by_rfc_2782(
        self, labels: tuple[str, ...], sources: set[str], link: str
    ) -> Meaning:
        name, protocol = ".".join(labels[:-1]), labels[-1]
        if not protocol.startswith("_") or protocol == "_":
            return Lack.NO_NAME
        if name.startswith("_") and (names := self._spellings(name[1:], sources, link)):
            if protocol in _ANY_TAG:
                return NamedInstances(names)
            if protocol[1:] in self._listings.tags(names):
                return NamedInstances(names, protocol[1:])
        is_parent = not name or self._services.dotted.is_parent(name + link)
        return Lack.NO_DATA if is_parent else Lack.NO_NAME

    def _spellings(self, name: str, sources: set[str], link: str) -> Names:
        sources.add(name + link)
        return self._services.spellings(name, link)

    def _render_address(self, address: bytes, kind: int) -> Found:
        if address and kind in (ANY, A if len(address) == 4 else AAAA):
            return self._renderer.addresses([address])
        return Lack.NO_DATA
