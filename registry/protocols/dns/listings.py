"""Renders a service's listed instances as DNS records, cached until they change."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from heapq import nsmallest
from random import randrange
from sys import getsizeof
from typing import NamedTuple

from registry.limits.budgets.cache import Cache
from registry.model import Instance, Registration
from registry.protocols.dns.records import AAAA, ANY, SRV, A, RecordSet, Renderer
from registry.protocols.host_addresses import Addresses, HostAddresses, packed_address
from registry.state.catalog.instances.name_claims import SPELLING, barred_by
from registry.state.catalog.views import Catalog

MAX_RECORDS_BYTES = 64 * 1024**2
MAX_TAGS_BYTES = 16 * 1024**2
# The memory overhead of a cache entry, assuming a long name as its key.
_ENTRY_BYTES = 1_024
# An answer is built from at most this many instances. More would not fit into a
# message: 64 KiB hold about 4,090 A records.
MAX_INSTANCES = 4_096
# An instance's host can be a name in our own DNS zone, such as `db.service.consul`.
# That name leads to the hosts of other instances, which can again be such names. To
# resolve one host, we follow at most this many names and addresses.
MAX_FOLLOWED = 64

# Maps a query type to the lengths of the addresses that it asks for.
_ADDRESS_BYTES = {A: (4,), AAAA: (16,), ANY: (4, 16)}
TYPES = frozenset((*_ADDRESS_BYTES, SRV))

# The names of services that differ only in letter case. DNS treats them as one service.
Names = tuple[str, ...]
# IP addresses or host names.
Hosts = tuple[str, ...]


class NamedInstances(NamedTuple):
    """Selects the instances that a DNS name refers to."""

    names: Names
    # If empty, all instances match.
    tag: str = ""
    # Says which of the service's DNS names the client asked for. The value is a tag for
    # `TAG.SERVICE`, WHOLE for the service's whole name in front of `.service`, and
    # SPELLING for the RFC 2782 form `_SERVICE._TAG`. An instance is left out of the
    # answer if it is blocked from that DNS name, because another service had the name
    # first. See ``name_claims``.
    claim: str = SPELLING


@dataclass(slots=True)
class ServiceRecords:
    """The records of one type that a service or a node has."""

    # None if there is no record of this type.
    records: RecordSet | None
    # True if we know no IP address of any instance yet, but a name server may still
    # resolve one of the instances' hosts. The query then gets SERVFAIL.
    #
    # If we know one address, whether IPv4 or IPv6, this is false for A queries and for
    # AAAA queries alike. The reason: nginx and musl send both queries, and if one gets
    # SERVFAIL, they discard the answer to the other one too.
    is_unknown: bool
    # The hosts (IP addresses or names) of the instances. At most ``MAX_FOLLOWED`` hosts
    # are stored here.
    hosts: Hosts = ()
    # `named` has the hosts that are names rather than IP addresses. `resolved` has the
    # addresses of those names, as of version `hosts_version` of `HostAddresses`.
    named: Hosts = ()
    resolved: tuple[Addresses | None, ...] = ()
    hosts_version: int = 0
    # The services' change counter (see ``_index_of``) at the time when the records were
    # rendered. If the counter has changed since then, the records must be rendered
    # again.
    index: int = 0

    @property
    def size_bytes(self) -> int:
        own = sum(map(getsizeof, (self.hosts, self.named, self.resolved)))
        return own + (0 if self.records is None else self.records.size_bytes)


_NO_RECORDS = ServiceRecords(None, is_unknown=False)
# A cache key: the instances (or the hosts of a node), and the record type.
_Key = tuple[NamedInstances | Hosts, int]


class Listings:
    """Renders and caches the records and the tags of services."""

    def __init__(
        self, catalog: Catalog, hosts: HostAddresses, renderer: Renderer
    ) -> None:
        self._catalog = catalog
        self._hosts = hosts
        self._renderer = renderer
        self._listings: Cache[_Key, ServiceRecords] = Cache(
            MAX_RECORDS_BYTES, overhead=_ENTRY_BYTES
        )
        # Caches the tags of services. Each value is a pair: the services' change
        # counter (see ``_index_of``), and their tags. An entry is valid until that
        # counter changes.
        self._tags: Cache[Names, tuple[int, frozenset[str]]] = Cache(
            MAX_TAGS_BYTES, overhead=_ENTRY_BYTES
        )

    @property
    def size_bytes(self) -> int:
        """An estimate of the memory that the caches take."""
        return self._listings.size + self._tags.size

    def restored(self) -> None:
        """Drop everything that was rendered from the former catalog."""
        self._listings.clear()
        self._tags.clear()

    def of(self, instances: NamedInstances, kind: int) -> ServiceRecords:
        """Return the instances' records of type ``kind``, which is one of ``TYPES``.

        Instances that are blocked from the DNS name are left out.
        """
        found = self._listings.get((instances, kind))
        if (
            found is None
            or found.index != self._index_of(instances.names)
            or (found.named and not self._has_same_addresses(found))
        ):
            found = self._render(self._chosen(*instances, kind), kind)
            found.index = self._index_of(instances.names)
            self._listings.put((instances, kind), found, found.size_bytes)
        return found

    def hosts(self, instances: NamedInstances) -> Hosts:
        """Return the hosts of the listed instances, whether resolved yet or not."""
        found = self._listings.get((instances, A))
        if found is not None and found.index == self._index_of(instances.names):
            return found.hosts
        return self.of(instances, A).hosts

    def of_hosts(self, hosts: Hosts, kind: int) -> ServiceRecords:
        """Return the address records of a node."""
        if kind not in _ADDRESS_BYTES:
            return _NO_RECORDS
        cached = self._listings.get((hosts, kind))
        # The cached records are valid if the node's hosts still resolve to the same
        # addresses. Compare the addresses themselves, and do not rely on
        # ``HostAddresses.version``: if the node was removed and then added again,
        # ``HostAddresses`` has dropped the addresses of the node's host in between.
        if cached is not None and self._resolve(cached.named) == cached.resolved:
            return cached
        every = self._resolve(hosts)
        named = tuple(host for host in hosts if packed_address(host) is None)
        found = ServiceRecords(
            records=self._addresses(filter(None, every), kind),
            is_unknown=None in every and not any(every),
            named=named,
            resolved=self._resolve(named),
        )
        self._listings.put((hosts, kind), found, found.size_bytes)
        return found

    def tags(self, names: Names) -> frozenset[str]:
        """Return the tags of all instances, listed or not, in lower case."""
        index = self._index_of(names)
        cached = self._tags.get(names)
        found = cached[1] if cached and cached[0] == index else None
        if found is None:
            views = filter(None, map(self._catalog.service, names))
            distinct = {i.registration.tags for view in views for i in view.every()}
            found = frozenset().union(*map(_in_lower_case, distinct))
            size_bytes = getsizeof(found) + sum(map(getsizeof, found))
            self._tags.put(names, (index, found), size_bytes)
        return found

    def _index_of(self, names: Names) -> int:
        """Return a number that rises with each change of one of these services."""
        total = 0
        for name in names:
            total += self._catalog.service_index(name)
        return total

    def _resolve(self, hosts: Hosts) -> tuple[Addresses | None, ...]:
        return tuple(map(self._hosts.of, hosts)) if hosts else ()

    def _has_same_addresses(self, found: ServiceRecords) -> bool:
        if found.hosts_version != self._hosts.version:
            if self._resolve(found.named) != found.resolved:
                return False
            found.hosts_version = self._hosts.version
        return True

    def _chosen(
        self, names: Names, tag: str, claim: str, kind: int
    ) -> list[Registration]:
        """Return the instances for an answer.

        If there are more than ``MAX_INSTANCES``, take that many, starting at a random
        position.
        """

        def is_wanted(instance: Instance) -> bool:
            registration = instance.registration
            if kind == SRV and not registration.port:
                return False
            if registration.bars and barred_by(registration, claim):
                return False
            return not tag or tag in _in_lower_case(registration.tags)

        listed: list[Instance] = []
        for view in filter(None, map(self._catalog.service, names)):
            listed += view.listed_of(is_wanted)
        if len(listed) > MAX_INSTANCES:
            first = randrange(len(listed))
            listed = listed[first:] + listed[:first]
        # Instances with weight 0 are a reserve, as in our own load balancing. They are
        # left out unless there are no other instances, because DNS clients would call
        # them: A records have no weight, and for SRV records, RFC 2782 gives weight 0 a
        # small share of the calls.
        weighted: list[Registration] = []
        reserve: list[Registration] = []
        for instance in filter(is_wanted, listed):
            registration = instance.registration
            (weighted if registration.weight else reserve).append(registration)
            if len(weighted) == MAX_INSTANCES:
                break
        return weighted or reserve[:MAX_INSTANCES]

    def _render(self, listed: list[Registration], kind: int) -> ServiceRecords:
        found: list[tuple[Registration, Addresses]] = []
        named: dict[str, Addresses | None] = {}
        numeric: set[str] = set()
        for each in listed:
            if (address := packed_address(each.host)) is not None:
                found.append((each, (address,)))
                numeric.add(each.host)
                continue
            host = self._hosts.name_of(each.host, each.datacenter)
            addresses = named[host] = self._hosts.of(host)
            if addresses is not None:
                found.append((each, addresses))
        if kind == SRV:
            records = self._services(found)
        else:
            records = self._addresses((each for _, each in found), kind)
        is_unknown = len(found) < len(listed) and not any(each for _, each in found)
        hosts = nsmallest(MAX_FOLLOWED, numeric.union(named))
        return ServiceRecords(
            records,
            is_unknown,
            tuple(hosts),
            tuple(named),
            tuple(named.values()),
            self._hosts.version,
        )

    def _addresses(self, found: Iterable[Addresses], kind: int) -> RecordSet | None:
        sizes = _ADDRESS_BYTES[kind]
        distinct = {a: None for each in found for a in each if len(a) in sizes}
        return self._renderer.addresses(distinct) if distinct else None

    def _services(
        self, found: Sequence[tuple[Registration, Addresses]]
    ) -> RecordSet | None:
        weights: dict[tuple[bytes, int], float] = {}
        for registration, addresses in found:
            # Use only the IPv4 addresses if there are any. A host with both IPv4 and
            # IPv6 addresses is one instance, and must not count twice.
            usable = [a for a in addresses if len(a) == 4] or addresses
            for address in usable:
                target = (address, registration.port)
                share = (registration.weight or 1) / len(usable)
                weights[target] = weights.get(target, 0.0) + share
            if len(weights) >= MAX_INSTANCES:
                break
        return self._renderer.services(weights) if weights else None


@lru_cache(1_024)
def _in_lower_case(tags: tuple[str, ...]) -> frozenset[str]:
    # Lower-case only ASCII letters, as DNS does with the names in queries.
    return frozenset(tag.encode().lower().decode() for tag in tags)
