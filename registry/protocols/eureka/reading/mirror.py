"""A mirror of the catalog as Eureka entries, including recently deleted ones.

The mirror is idle until the first read. From then on it records every state of every
instance, even a state that lasts for only one log entry. A client may have seen that
state on another replica, and then needs a delta that corrects it.

The mirror includes *stand-ins*: instances of another datacenter that serve a service
during a failover. A stand-in cannot be looked up by id. While a local instance is
listed under one of a stand-in's application or VIP names, the stand-in is not listed
under that name.
"""

import asyncio
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import islice
from math import inf

from msgspec.structs import replace

from registry.limits.budgets.pacer import Pacer
from registry.model import Instance, Registration, ServiceName, Status, Transition
from registry.ports import Clock
from registry.protocols.eureka.reading.entries import (
    Mirrored,
    Names,
    Sighting,
    entry_of,
    sighting_at,
)
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.failovers.failovers import FAILED_OVER
from registry.state.catalog.instances.name_claims import barred_by
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import instance_key, is_machine, key_of
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import (
    datacenter_of,
    is_remote,
    plain_name,
    remote_name,
)

# How long a change stays in the delta, as in Netflix's server.
DELTA_S = 180.0
MAX_DELETED = 20_000
# If more changes than this are waiting, the mirror rereads the catalog instead.
MAX_WAITING = 100_000
# The mirror also rereads the catalog if one log entry changes more instances than this,
# because queueing them all at once would block the event loop.
MAX_CHANGES_AT_ONCE = 50_000
# How far back the catalog's history is searched for deleted instances. This is much
# longer than ``DELTA_S``, because the history's timestamps come from other machines'
# clocks.
RECALLED_MS = 900_000


class By(StrEnum):
    """The kinds of name by which a client can look up instances."""

    APP = "application"
    ID = "instance"
    VIP = "VIP address"
    SECURE_VIP = "secure VIP address"


# A lookup term, such as "application:SHOP". See ``term_of``.
Term = str


@dataclass(frozen=True, slots=True)
class State:
    """The mirror, or a part of it, at one moment."""

    entries: list[Mirrored]
    version: int
    # The following fields are used only for deltas. `deleted` has the deleted entries,
    # oldest first. A delta includes the changes since `since_s`.
    deleted: Sequence[Mirrored] = ()
    since_s: float = inf
    is_complete: bool = True


class Mirror(Listener):
    """Keeps the mirror up to date with the catalog. Await ``settle`` before a read."""

    def __init__(
        self,
        catalog: Catalog,
        clock: Clock,
        pacer: Pacer,
        max_deleted: int = MAX_DELETED,
    ) -> None:
        self._catalog = catalog
        self._clock = clock
        self._lane = pacer.lane("Eureka mirror")
        self._max_deleted = max_deleted
        self._is_used = False
        self._entries: dict[InstanceKey, Mirrored] = {}
        # Maps a lookup term, such as an application's name, to its entries by revision,
        # oldest first. The inner keys are ints, because with tuples the garbage
        # collector would have to visit all these dicts.
        self._found: dict[Term, dict[int, Mirrored]] = {}
        # The recently deleted entries, oldest first. The key is the entry's Eureka
        # names (application, id and so on), because clients know an instance only by
        # those names. The catalog's key for the instance would not work here: an
        # instance can change its Eureka names while its catalog key stays the same, and
        # the other way round.
        self._deleted: OrderedDict[Names, Mirrored] = OrderedDict()
        # These two maps decide whether instances with weight 0 are used. As in DNS,
        # such instances are a reserve: they are used only if their group has no listed
        # instance with a positive weight. A group is roughly a service; see
        # ``_group_of``.
        #
        # `_weighted` counts each group's listed instances with a positive weight.
        # `_reserves` holds each group's listed instances with weight 0.
        self._weighted: dict[str, int] = {}
        self._reserves: dict[str, set[InstanceKey]] = {}
        # Counts our own listed instances for each application and each VIP address.
        self._served: Counter[Term] = Counter()
        # Maps a lookup term, such as an application's name, to the stand-ins (failover
        # instances) that have that name in their own datacenter.
        self._stand_ins: dict[Term, set[InstanceKey]] = {}
        # ``_work`` does three kinds of pending work, in this order. First it applies
        # the changes of instances that are queued in `_waiting`. Then it continues
        # `_scan`, which rereads the whole catalog. Last, it recomputes the entries in
        # `_due`.
        self._waiting: deque[tuple[InstanceKey, Sighting | None]] = deque()
        self._scan: Iterator[None] | None = None
        # The entries to recompute, because entries that they depend on have changed.
        self._due: set[InstanceKey] = set()
        self._has_work = asyncio.Event()
        self._is_settled = asyncio.Event()
        self.is_settled = self._is_settled.is_set
        # The mirror may have missed changes that happened before this time.
        self._known_since_s = inf
        # The Raft index of the last change of an instance. It is the same on every
        # replica.
        self._version = 0
        # Rises with every change of the mirror.
        self._revision = 0

    async def settle(self) -> None:
        """Wait until the mirror shows the catalog as it is now."""
        if not self._is_used:
            self._is_used = True
            self.restored()
        while not self._is_settled.is_set():
            await self._is_settled.wait()

    @property
    def is_complete(self) -> bool:
        """True if the mirror knows all changes of the last ``DELTA_S``."""
        return self._known_since_s <= self._clock.now_s() - DELTA_S

    def stamp(self, term: Term | None) -> Hashable:
        """Return a value that changes whenever the result of ``find(term)`` changes.

        If ``term`` is None, the value changes whenever any entry does.
        """
        if term is None:
            return self._revision
        found = self._found.get(term, {})
        return len(found), next(reversed(found), 0)

    def size(self, term: Term | None) -> int:
        """Return how many entries match this lookup term.

        With None, count all entries.
        """
        return len(self._entries if term is None else self._found.get(term, ()))

    def find(self, term: Term) -> list[Mirrored]:
        """Return the entries for a lookup term: an application, id or VIP address."""
        return list(self._found.get(term, {}).values())

    def services(self, term: Term, may_read: Callable[[str], bool]) -> set[str]:
        """Return the visible services that have an entry for a lookup term.

        ``may_read`` decides which services the client may see. Only the first 20
        entries are examined.
        """
        first = islice(self._found.get(term, {}).values(), 20)
        return {e.names.service for e in first if e.names.is_shown_to(may_read)}

    def state(self) -> State:
        """Copy the whole mirror, which takes a millisecond for 50,000 entries."""
        entries, deleted = list(self._entries.values()), list(self._deleted.values())
        since_s = self._clock.now_s() - DELTA_S
        return State(entries, self._version, deleted, since_s, self.is_complete)

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        if not self._is_used:
            return
        distinct = [key for key in dict.fromkeys(keys) if self._follows(key)]
        if not distinct:
            return
        catalog = self._catalog
        if len(distinct) > MAX_CHANGES_AT_ONCE or len(self._waiting) > MAX_WAITING:
            self.restored()
            return
        self._waiting.extend([(key, sighting_at(catalog, key)) for key in distinct])
        indexes = map(catalog.service_index, {key[0] for key in distinct})
        self._version = max(self._version, *indexes)
        if self._is_settled.is_set():
            self._work(self._lane.grace())

    def restored(self) -> None:
        """Reread the whole catalog, because the mirror may have missed changes."""
        if self._is_used:
            self._known_since_s = self._clock.now_s()
            self._version = self._catalog.instances.removal_index
            self._revision += 1
            self._waiting.clear()
            self._scan = self._read_catalog()
            self._work(self._lane.grace())

    async def run(self) -> None:
        """Do the work that ``instances_changed`` and ``restored`` had no time for.

        Runs until cancelled.
        """
        while True:
            await self._has_work.wait()
            await self._lane.pause()
            self._work(self._lane.has_time)

    def _work(self, has_time: Callable[[], bool]) -> None:
        while has_time():
            if self._waiting:
                self._put(*self._waiting.popleft(), self._clock.now_s())
            elif self._scan is not None:
                if next(self._scan, True):
                    self._scan = None
            elif self._due:
                key = self._due.pop()
                if (entry := self._entries.get(key)) is not None:
                    self._put(key, entry.sighting, self._clock.now_s())
            else:
                self._has_work.clear()
                self._is_settled.set()
                return
        self._is_settled.clear()
        self._has_work.set()

    def _follows(self, key: InstanceKey) -> bool:
        return not (is_machine(key) or is_remote(key[0]))

    def _keys(self) -> Iterator[InstanceKey]:
        yield from self._catalog.instance_keys()
        yield from self._remote_keys()

    def _remote_keys(self) -> Iterator[InstanceKey]:
        for key in filter(self._follows, self._catalog.remote_keys()):
            instances = self._catalog.instances_at(key)
            yield from [instance_key(each.registration) for each in instances]

    def _read_catalog(self) -> Iterator[None]:
        catalog = self._catalog
        for key in list(self._entries):
            if catalog.instance_at(key) is None:
                self._put(key, None, self._clock.now_s())
            yield
        for key in filter(self._follows, self._keys()):
            sighting = sighting_at(catalog, key)
            self._put(key, sighting, self._changed_s(sighting))
            self._version = max(self._version, catalog.service_index(key[0]))
            yield
        yield from self._recall_deletions()

    def _recall_deletions(self) -> Iterator[None]:
        """Fill the list of deleted entries from the catalog's history.

        Only eureka-js-client needs these older deletions, because it never fetches the
        full list again.
        """
        catalog, after_ms = self._catalog, self._clock.wall_ms() - RECALLED_MS
        failed_over = set(catalog.failovers.entries)
        # Scan local services first. Their history shows which services failed over, and
        # only those services' remote instances matter.
        for name in sorted(catalog.history.names(), key=is_remote):
            if is_remote(name) and plain_name(name) not in failed_over:
                continue
            for line in catalog.history.of(name):
                if line.at_ms > after_ms and line.before == FAILED_OVER:
                    failed_over.add(name)
                elif line.at_ms > after_ms and line.port and not line.after:
                    self._recall(self._departed(name, line))
                yield
        for name in catalog.instances.remote_names.all():
            view = catalog.service(name) if plain_name(name) in failed_over else None
            for copy in view.every() if view else ():
                self._recall(copy)
                yield

    def _recall(self, instance: Instance) -> None:
        """Record an instance as deleted.

        An instance from another datacenter is recorded under the local service's name,
        because clients may have seen the instance under that name during a failover.
        """
        names = (entry := entry_of(Sighting(instance), -inf)).names
        if is_remote(names.service):
            service = plain_name(names.service)
            there = datacenter_of(names.service)
            entry.names = replace(names, service=service, datacenter=there)
        self._delete(entry)

    def _changed_s(self, sighting: Sighting | None) -> float:
        """Estimate when an instance last changed, converting wall to monotonic time.

        A wrong estimate is harmless.
        """
        age_ms = self._clock.wall_ms() - sighting.changed_ms if sighting else 0
        return self._clock.now_s() - max(0, age_ms) / 1000

    def _departed(self, name: ServiceName, line: Transition) -> Instance:
        gone = self._catalog.tombstones.get(line.service_id)
        if gone and key_of(gone.registration) == (name, line.host, line.port):
            registration = gone.registration
        else:
            registration = Registration(
                name,
                line.host,
                line.port,
                service_id=line.service_id,
                generation=line.position,
                registered_at_ms=line.at_ms,
                ttl_seconds=0,
            )
        return Instance(registration, Status.UNHEALTHY, line.cause, 0, 1)

    def _put(
        self, key: InstanceKey, sighting: Sighting | None, changed_s: float
    ) -> None:
        former = self._entries.get(key)
        if former is None and sighting is None:
            return
        self._revision += 1
        sightings = (None if former is None else former.sighting, sighting)
        groups = {_group_of(each) for each in sightings if each is not None}
        had_weighted = {group: group in self._weighted for group in groups}
        if former is not None:
            self._count(key, former, -1)
            if former.names.is_stand_in:
                self._forget_stand_in(key, former)
        entry = None
        if sighting is not None:
            is_spare = _is_reserve(sighting) and _group_of(sighting) in self._weighted
            entry = entry_of(sighting, changed_s, is_spare=is_spare)
            entry.is_new = former is None and self._scan is None
            entry.revision = self._revision
            if entry.names.is_stand_in:
                self._admit_stand_in(key, entry)
            self._count(key, entry, 1)
            self._add(key, entry)
        if former is not None:
            self._remove(key, former)
        if former is not None and (entry is None or entry.names != former.names):
            self._delete(former)
        for group, had in had_weighted.items():
            if had != (group in self._weighted):
                self._due.update(self._reserves.get(group, ()))

    def _add(self, key: InstanceKey, entry: Mirrored) -> None:
        self._entries[key] = entry
        called = _called_terms(entry.names)
        for term in called | _id_terms(entry.names):
            self._found.setdefault(term, {})[entry.revision] = entry
        self._count_served(entry, called, 1)

    def _remove(self, key: InstanceKey, entry: Mirrored) -> None:
        if self._entries[key] is entry:
            del self._entries[key]
        called = _called_terms(entry.names)
        for term in called | _id_terms(entry.names):
            del self._found[term][entry.revision]
            if not self._found[term]:
                del self._found[term]
        self._count_served(entry, called, -1)

    def _count_served(
        self, entry: Mirrored, terms: Iterable[Term], change: int
    ) -> None:
        if not entry.sighting.is_listed or entry.names.datacenter or entry.names.senior:
            return
        for term in terms:
            before = self._served.pop(term, 0)
            if after := before + change:
                self._served[term] = after
            if not (before and after):
                self._due.update(self._stand_ins.get(term, ()))

    def _admit_stand_in(self, key: InstanceKey, entry: Mirrored) -> None:
        """Index a new failover instance.

        If a local instance is already using one of the failover instance's names, take
        that name away from the failover instance.
        """
        names, served = entry.names, self._served
        for term in _called_terms(names):
            self._stand_ins.setdefault(term, set()).add(key)

        def free(by: By, vips: str) -> str:
            words = vips.split(",")
            return ",".join(w for w in words if term_of(by, w.strip()) not in served)

        app, instance_id = names.identity
        if term_of(By.APP, app) in served:
            # A local instance already uses this application name, so the failover
            # instance must give the name up. But every instance needs an application
            # name, so we rename the application, for example to `SHOP@WEST`. Callers
            # can still find the instance by its other names.
            app = remote_name(app, names.datacenter).upper()
        entry.names = replace(
            names,
            identity=(app, instance_id),
            vips=free(By.VIP, names.vips),
            secure_vips=free(By.SECURE_VIP, names.secure_vips),
        )

    def _forget_stand_in(self, key: InstanceKey, entry: Mirrored) -> None:
        for term in _called_terms(entry_of(entry.sighting, entry.changed_s).names):
            self._stand_ins[term].remove(key)
            if not self._stand_ins[term]:
                del self._stand_ins[term]

    def _count(self, key: InstanceKey, entry: Mirrored, change: int) -> None:
        """Update the record of which listed instances an entry's group has.

        ``change`` is 1 if the entry is added, and -1 if it is removed. An instance with
        weight 0 is recorded in ``_reserves``. Any other listed instance is counted in
        ``_weighted``.
        """
        service = _group_of(entry.sighting)
        if _is_reserve(entry.sighting):
            reserves = self._reserves.setdefault(service, set())
            reserves ^= {key}
            if not reserves:
                del self._reserves[service]
        elif entry.sighting.is_listed:
            self._weighted[service] = self._weighted.get(service, 0) + change
            if not self._weighted[service]:
                del self._weighted[service]

    def _delete(self, entry: Mirrored) -> None:
        deleted, now_s = self._deleted, self._clock.now_s()
        deleted[entry.names] = replace(entry, changed_s=now_s)
        deleted.move_to_end(entry.names)
        # Expire at most two old entries per new one, to keep each call short.
        for _ in range(2):
            oldest = next(iter(deleted.values()))
            if len(deleted) > self._max_deleted or oldest.changed_s < now_s - DELTA_S:
                del deleted[oldest.names]
                self._known_since_s = max(self._known_since_s, oldest.changed_s)


class RemoteMirror(Mirror):
    """A mirror of the services that were copied from other datacenters.

    Eureka's clients can ask for the instances of other *regions*, which for us are the
    linked datacenters. This mirror serves those clients. It is separate from the main
    mirror, so that changes in other datacenters cause no work for the remaining
    clients.
    """

    def _follows(self, key: InstanceKey) -> bool:
        return is_remote(key[0])

    def _keys(self) -> Iterator[InstanceKey]:
        return self._remote_keys()

    def _recall_deletions(self) -> Iterator[None]:
        # Unlike the main mirror, this one does not load old deletions from the
        # catalog's history. Only eureka-js-client needs those, and that client cannot
        # ask for regions, so it does not use this mirror.
        return iter(())


def term_of(by: By, text: str) -> Term:
    """Return the lookup term for a name, ignoring letter case."""
    return f"{by}:{text.upper()}"


def _id_terms(names: Names) -> set[Term]:
    ids = () if names.datacenter else (names.identity[1], names.alias)
    return {term_of(By.ID, each) for each in ids if each}


def _called_terms(names: Names) -> set[Term]:
    terms = {term_of(By.APP, names.identity[0])}
    for by, vips in ((By.VIP, names.vips), (By.SECURE_VIP, names.secure_vips)):
        terms.update([term_of(by, vip.strip()) for vip in vips.split(",") if vip])
    return terms


def _group_of(sighting: Sighting) -> str:
    """Return a key that is equal for the instances that share calls.

    We call such instances a group. A group normally consists of the instances whose
    service has the same name, ignoring letter case. Instances that are blocked from
    that name form a separate group.
    """
    registration = sighting.instance.registration
    is_barred = registration.bars and barred_by(registration)
    return f"barred {registration.name}" if is_barred else registration.name.lower()


def _is_reserve(sighting: Sighting) -> bool:
    return sighting.is_listed and not sighting.instance.registration.weight
