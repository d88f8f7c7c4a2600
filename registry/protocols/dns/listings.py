"""The listed instances of a service as records, rendered once for each change."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from heapq import nsmallest
from random import randrange
from sys import getsizeof

from registry.cache import Cache
from registry.catalog.name_claims import SPELLING, barred_by
from registry.catalog.views import Catalog
from registry.model import Instance, Registration
from registry.protocols.dns.records import AAAA, ANY, SRV, A, RecordSet, Renderer
from registry.protocols.host_addresses import Addresses, HostAddresses, packed_address

MAX_RECORDS_BYTES = 32 * 1024**2
MAX_TAGS_BYTES = 8 * 1024**2
# What a cached value takes beside its own size, with a long name as its key.
_ENTRY_BYTES = 1_024
# More instances do not fit into any message: 64 KiB hold about 4,090 A records.
MAX_INSTANCES = 4_096
# The names and addresses that are followed from one host in our own zone.
MAX_FOLLOWED = 64

# The lengths of the addresses that a type of question asks for.
_ADDRESS_BYTES = {A: (4,), AAAA: (16,), ANY: (4, 16)}
TYPES = frozenset((*_ADDRESS_BYTES, SRV))

# Services that differ only in letter case: DNS treats them as one.
Names = tuple[str, ...]
# The arguments of ``Listings.of``.
_Key = tuple[Names, str, int, str]


@dataclass(frozen=True, slots=True)
class ServiceRecords:
    """The records of one type that a service has."""

    # None: there is no record of this type.
    records: RecordSet | None
    # True if no instance has an address, but a name server may still give one. An
    # address of either family counts: nginx and musl ask for both, and drop the answer
    # for one family if the other gets SERVFAIL.
    is_unknown: bool
    # The version of ``HostAddresses``; None if no instance has a host name.
    hosts_version: int | None
    # The hosts of the instances, up to ``MAX_FOLLOWED``.
    hosts: tuple[str, ...]


class Listings:
    """Renders and caches the records and the tags of services."""

    def __init__(
        self, catalog: Catalog, hosts: HostAddresses, renderer: Renderer
    ) -> None:
        self._catalog = catalog
        self._hosts = hosts
        self._renderer = renderer
        # Each value is valid while its services have the indexes that stand beside it.
        self._listings: Cache[_Key, tuple[list[int], ServiceRecords]] = Cache(
            MAX_RECORDS_BYTES, overhead=_ENTRY_BYTES
        )
        self._tags: Cache[Names, tuple[list[int], frozenset[str]]] = Cache(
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

    def of(
        self, names: Names, tag: str, kind: int, claim: str = SPELLING
    ) -> ServiceRecords:
        """Return the records of one of ``TYPES``; an empty ``tag`` means all.

        Instances that are barred from the ``claim`` are left out.
        """
        key = (names, tag, kind, claim)
        stamp = [*map(self._catalog.service_index, names)]
        cached = self._listings.get(key)
        found = cached[1] if cached and cached[0] == stamp else None
        if found is None or found.hosts_version not in (None, self._hosts.version):
            found = self._render(self._chosen(*key), kind)
            size_bytes = 0 if found.records is None else found.records.size_bytes
            size_bytes += getsizeof(found.hosts)
            self._listings.put(key, (stamp, found), size_bytes)
        return found

    def hosts(self, names: Names, tag: str, claim: str) -> tuple[str, ...]:
        """Return the hosts of listed instances, which need not be resolved."""
        cached = self._listings.get((names, tag, A, claim))
        if cached and cached[0] == [*map(self._catalog.service_index, names)]:
            return cached[1].hosts
        return self.of(names, tag, A, claim).hosts

    def of_hosts(self, hosts: tuple[str, ...], kind: int) -> ServiceRecords:
        """Return the address records of a node. They are not cached."""
        found = [*map(self._hosts.of, hosts)] if kind in _ADDRESS_BYTES else []
        records = self._addresses(filter(None, found), kind) if found else None
        is_unknown = None in found and not any(found)
        return ServiceRecords(records, is_unknown, self._hosts.version, hosts)

    def tags(self, names: Names) -> frozenset[str]:
        """Return the tags of all instances, listed or not, in lower case."""
        stamp = [*map(self._catalog.service_index, names)]
        cached = self._tags.get(names)
        found = cached[1] if cached and cached[0] == stamp else None
        if found is None:
            views = filter(None, map(self._catalog.service, names))
            distinct = {i.registration.tags for view in views for i in view.every()}
            found = frozenset().union(*map(_in_lower_case, distinct))
            size_bytes = getsizeof(found) + sum(map(getsizeof, found))
            self._tags.put(names, (stamp, found), size_bytes)
        return found

    def _chosen(
        self, names: Names, tag: str, kind: int, claim: str
    ) -> list[Registration]:
        """Return the instances to answer with. If there are too many, a random run."""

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
        # Weight 0 is the reserve, as for picks. Clients would not leave it alone: A
        # records have no weight, and RFC 2782 gives a small share to 0.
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
        version = None
        for each in listed:
            if (address := packed_address(each.host)) is not None:
                found.append((each, (address,)))
                continue
            version = self._hosts.version
            if (addresses := self._hosts.of(each.host)) is not None:
                found.append((each, addresses))
        if kind == SRV:
            records = self._services(found)
        else:
            records = self._addresses((each for _, each in found), kind)
        is_unknown = len(found) < len(listed) and not any(each for _, each in found)
        hosts = nsmallest(MAX_FOLLOWED, {each.host for each in listed})
        return ServiceRecords(records, is_unknown, version, tuple(hosts))

    def _addresses(self, found: Iterable[Addresses], kind: int) -> RecordSet | None:
        sizes = _ADDRESS_BYTES[kind]
        distinct = {a: None for each in found for a in each if len(a) in sizes}
        return self._renderer.addresses(distinct) if distinct else None

    def _services(
        self, found: Sequence[tuple[Registration, Addresses]]
    ) -> RecordSet | None:
        weights: dict[tuple[bytes, int], float] = {}
        for registration, addresses in found:
            # A host with both families is one instance, and must not count twice.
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
    # As in questions: DNS knows the case of ASCII letters only.
    return frozenset(tag.encode().lower().decode() for tag in tags)
