"""Failovers: services that list the instances of another datacenter (since schema 12).

A link stores copies of the service ``shop`` from the datacenter ``west`` as
``shop@west``. While ``shop`` is failed over, readers get the healthy copies as
instances of ``shop``. These renamed copies are called *stand-ins*. They are derived,
and never stored.

1. A service is failed over exactly while three conditions hold. First, the service
   lists no instance of its own. Second, no other spelling of its name (such as
   ``Shop``) lists an instance either. Third, some link allows the service to fail over,
   and has a stand-in for it. The second condition ignores services whose instances are
   all blocked from the name. Since schema 13, a failover is not prevented by ejected
   instances that the service would list only in panic mode. If a service was in panic
   mode before that upgrade, this rule takes effect at the service's next change.
2. If several links qualify, the first in the operator's order is used. But a link's
   datacenter may be gone. Therefore a link ranks lower if its last report is more than
   ``GONE_S`` older than another link's. A link ranks last if it has ended, or has been
   unable to read its source for ``TAKE_OVER_S``. A link keeps its rank even if the
   source has rolled back or retired the versions of all its copies.
3. No stand-in has the address of one of the service's own instances. Since schema 13, a
   stand-in also cannot have an address at which a local instance was lost, or at which
   a drained instance ended (see ``vacated``). A call to such an address would arrive in
   this datacenter, not in the other.
4. No stand-in has the tag ``leader``, as the other datacenter has its own elections.
5. When the stand-ins change, the service's index increases, and listeners get the keys
   of the changed stand-ins.
6. Stand-ins are blocked from names that other local services have; see ``name_claims``.
   A cluster without tokens blocks nothing. The catalog recognizes such a cluster by the
   empty ``client`` in the link's report.
"""

from collections.abc import Collection, Iterable, Mapping

import msgspec
from msgspec.structs import replace

from registry.model import (
    MARK,
    Bar,
    Instance,
    Registration,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.name_claims import NameClaims
from registry.state.catalog.records import StoredService
from registry.state.catalog.store import Store, free, getter
from registry.state.catalog.syncs.syncs import GONE_S, TAKE_OVER_S, SyncRecord
from registry.support.names.leader_tag import without_leader_tag
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import (
    datacenter_of,
    is_remote,
    link_name,
    plain_name,
    remote_name,
)

# The values that a service's history records when a failover begins and when it ends.
FAILED_OVER, AT_HOME = "failover:on", "failover:off"


class StoredFailover(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The part of a ``Failover`` that snapshots store."""

    datacenter: str
    since_ms: int
    index: int


class Failover:
    """One service that is failed over."""

    __slots__ = (
        "_claims", "_links", "_renamed", "addresses", "datacenter", "empty", "since_ms",
        "source",
    )  # fmt: skip

    def __init__(
        self,
        name: ServiceName,
        stored: StoredFailover,
        claims: NameClaims,
        links: Mapping[str, SyncRecord],
    ) -> None:
        self._claims, self._links = claims, links
        self.datacenter = stored.datacenter
        # Wall time at which the failover began, for display only.
        self.since_ms = stored.since_ms
        # The service name under which the copies are stored, such as ``shop@west``.
        self.source = remote_name(name, stored.datacenter)
        # A placeholder that holds the service's index and view while the service has no
        # instance of its own.
        self.empty = StoredService(name, stored.index, {})
        # The key (service, host, port) of each address that has a stand-in. The keys
        # have the local service name: ``shop``, not ``shop@west``.
        self.addresses: set[Key] = set()
        # A cache by registration id: the remote copy, and the stand-in made from it.
        # The same stand-in object must be returned each time, because readers' caches
        # compare instances with ``is``.
        self._renamed: dict[ServiceId, tuple[Instance, Instance]] = {}

    def stored(self) -> StoredFailover:
        """Return the part of this failover that snapshots store."""
        return StoredFailover(self.datacenter, self.since_ms, self.empty.index)

    def bars(self, copy: Registration | None = None) -> tuple[Bar, ...]:
        """Return the names under which lookups must not find a stand-in.

        A stand-in is *blocked* from a name if that name belongs to another service in
        this datacenter. Nothing is blocked if the cluster runs without tokens.

        ``copy`` is the stand-in's registration. If it is None, the result has the names
        that every stand-in is blocked from.
        """
        link = self._links.get(link_name(self.datacenter))
        if link is not None and not link.report.client:
            return ()
        return self._claims.stand_in_bars(self.empty.name, copy)

    def stand_in(self, copy: Instance) -> Instance:
        """Return a healthy copy as an instance of this service."""
        registration = copy.registration
        known = self._renamed.get(registration.service_id)
        if known is None or known[0] is not copy:
            tags = without_leader_tag(registration.tags)
            bars = self.bars(registration)
            renamed = replace(registration, name=self.empty.name, tags=tags, bars=bars)
            known = copy, replace(copy, registration=renamed)
            self._renamed[registration.service_id] = known
        return known[1]

    def forget(self, service_id: ServiceId) -> None:
        """Drop the stand-in of a copy that has changed or ended."""
        self._renamed.pop(service_id, None)

    def forget_all(self) -> None:
        """Drop all cached stand-ins, so that they are built again.

        Each stand-in stores the names that it is blocked from, and those may have
        changed.
        """
        self._renamed.clear()

    def at(self, source: StoredService, key: Key) -> list[Instance]:
        """Return all stand-ins at ``key``, oldest first.

        ``key`` must be in ``self.addresses``.
        """
        copies = copies_at(source, key)
        return [self.stand_in(one) for one in copies if one.status is Status.HEALTHY]

    def representatives(self, source: StoredService) -> list[Instance]:
        """Return one stand-in for each address, oldest first."""
        name, addresses = self.empty.name, self.addresses
        return [
            self.stand_in(copy)
            for (_, host, port), copy in source.shown.items()
            if (name, host, port) in addresses
        ]

    def crowds(self, source: StoredService) -> dict[Key, tuple[Instance, ...]]:
        """Map each address that has several stand-ins to those stand-ins."""
        keys = ((self.empty.name, host, port) for _, host, port in source.crowds)
        found = {k: tuple(self.at(source, k)) for k in keys if k in self.addresses}
        return {key: crowd for key, crowd in found.items() if len(crowd) > 1}


def copies_at(source: StoredService, key: Key) -> list[Instance]:
    """Return the instances of a remote service at the host and port of a key."""
    there = (source.name, key[1], key[2])
    if (crowd := source.crowds.get(there)) is not None:
        return [instance for _, instance in crowd.members.values()]
    return [source.shown[there]] if there in source.shown else []


class Failovers(Store):
    """The services that are failed over, and indexes for deciding on failovers.

    The indexes are not stored in snapshots, but rebuilt from the stored state (I8).
    """

    def __init__(self) -> None:
        self.entries: dict[ServiceName, Failover] = {}
        self.get = getter(self.entries)
        # The last report of each datacenter link. While this map is empty, commands
        # skip all failover work.
        self.records: dict[str, SyncRecord] = {}
        # The links that allow failover, most preferred first. Each entry has the link's
        # datacenter and the patterns of the services that may fail over to it.
        self.links: list[tuple[str, tuple[str, ...]]] = []
        # True if the current command has changed ``links``, so that all failovers must
        # be decided again.
        self.is_relinked = False
        # Maps a lower-case service name, such as ``shop``, to its remote services, such
        # as ``shop@west``.
        self.sources: dict[str, set[ServiceName]] = {}
        # A cache of the remote services that are known to have no usable stand-in.
        self.barren: set[ServiceName] = set()
        self.concerns_while = self.sources

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        return MARK in key[0] or (bool(self.entries) and key[0].lower() in self.sources)

    def remote_spellings(self, name: str) -> Collection[ServiceName]:
        """Return the remote services (``NAME@DATACENTER``) for a name, ignoring case.

        Do not change the result: it is the set that ``sources`` stores.
        """
        return self.sources.get(name.lower(), ())

    def datacenters(self) -> list[str]:
        """Return the datacenters that have a link, sorted."""
        links = self.records.items()
        return sorted([datacenter_of(n) for n, one in links if not one.is_removed])

    def has_link(self, datacenter: str) -> bool:
        """True if there is a link to ``datacenter``, and that link was not removed."""
        links = self.records
        record = links.get(link_name(datacenter)) if links else None
        return record is not None and not record.is_removed

    def relink(self, name: str, record: SyncRecord | None) -> None:
        """Update the links after a link has reported or ended.

        A ``record`` of None removes the link's record.
        """
        if record is None:
            del self.records[name]
        else:
            self.records[name] = record
        former, self.links = self.links, _in_order(self.records)
        self.is_relinked |= bool(self.sources) and former != self.links

    def load_links(self, syncs: Mapping[str, SyncRecord]) -> None:
        """Load the datacenter links from the sync records of a snapshot."""
        self.records = {name: one for name, one in syncs.items() if is_remote(name)}
        self.links = _in_order(self.records)

    def datacenters_for(self, name: str) -> Iterable[str]:
        """Return the datacenters to which a service may fail over, in order."""
        return (there for there, services in self.links if matches(services, name))

    def spelled(self, name: str) -> set[ServiceName]:
        """Return the matching remote services' names, without ``@DATACENTER``.

        The match ignores letter case.
        """
        return set(map(plain_name, self.sources.get(name.lower(), ())))

    def add_source(self, name: ServiceName) -> None:
        """Add a remote service."""
        self.sources.setdefault(plain_name(name).lower(), set()).add(name)

    def remove_source(self, name: ServiceName) -> None:
        """Remove a remote service."""
        lower = plain_name(name).lower()
        self.barren.discard(name)
        self.sources[lower].remove(name)
        if not self.sources[lower]:
            del self.sources[lower]

    def discard(self, count: int) -> bool:
        return free(count, self.entries, self.sources)


def _in_order(records: Mapping[str, SyncRecord]) -> list[tuple[str, tuple[str, ...]]]:
    """Return each link's datacenter and failover services, most preferred first.

    The operator's order decides, but links that have stopped reporting rank lower, and
    links that have ended or cannot read their source rank last.
    """
    now_ms = max([one.at_ms for one in records.values() if one.term], default=0)

    def rank(name: str) -> tuple[bool, bool, int, str]:
        record = records[name]
        is_lost = not record.term or record.report.source_age_s >= TAKE_OVER_S
        is_silent = now_ms - record.at_ms > GONE_S * 1000
        return is_lost, is_silent, record.report.order, name

    names = sorted([n for n, one in records.items() if one.report.failover], key=rank)
    return [(datacenter_of(name), records[name].report.failover) for name in names]
