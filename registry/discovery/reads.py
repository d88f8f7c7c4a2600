"""Reads one service, all services or the counts, at the requested consistency.

A plain read waits for nothing: it uses the views of this replica's catalog. Invariant
I10 in docs/internals/architecture.md defines what a replica may return in that case.
A read can ask for more:

    min_index   wait until this replica has applied that index (read your writes)
    consistent  see every write that was acknowledged before the read began (a barrier)
    stale       accept the state on the disk of a replica that has not caught up
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

import orjson
from msgspec import UNSET

from registry.discovery.departures import departure
from registry.errors import IndexNotReached
from registry.model import Drain, Instance, MetadataValue, Status
from registry.ports import Consensus
from registry.replication.readiness import answer_age_ms, not_caught_up
from registry.selection.subsets import has_tags
from registry.state.catalog.commands import Key
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.policies.policy import Policy, for_callers
from registry.state.catalog.records import ServiceView, key_of
from registry.support.names.parts import Part
from registry.support.names.remote_names import datacenter_of, is_among
from registry.wire.instances import ServiceCounts, Services


@dataclass(frozen=True, slots=True)
class Consistency:
    """The consistency that a read requires."""

    consistent: bool = False
    min_index: int = 0
    stale: bool = False


@dataclass(frozen=True, slots=True)
class InstanceFilter:
    """Which instances a list or a pick accepts; all conditions must hold."""

    # If None, instances of every status are accepted.
    status: Status | None = Status.HEALTHY
    tags: tuple[str, ...] = ()
    # Pairs of name and value; an empty value asks for instances without that label.
    labels: tuple[tuple[str, str], ...] = ()
    # Pairs of key and value. Values that are not strings are compared as JSON.
    metadata: tuple[tuple[str, str], ...] = ()

    @property
    def is_empty(self) -> bool:
        """True if every instance matches."""
        return self == EVERY

    def matches(self, instance: Instance) -> bool:
        registration = instance.registration
        if self.status is not None and instance.status is not self.status:
            return False
        for name, value in self.labels:
            if getattr(registration, name) != value:
                return False
        if self.tags and not has_tags(registration.tags, self.tags):
            return False
        return _has_metadata(registration.metadata, self.metadata)


PLAIN = Consistency()
# A read that sees every acknowledged write.
CONSISTENT = Consistency(consistent=True)
HEALTHY = InstanceFilter()
EVERY = InstanceFilter(status=None)


@dataclass(frozen=True, slots=True)
class Provenance:
    """How outdated a response may be. It is sent with the response.

    See invariant I10 in docs/internals/architecture.md.
    """

    # How far this replica may be behind the leader. None if the lag is negligible.
    age_ms: int | None = None
    # True if this replica has not caught up, and the reader accepts that.
    stale: bool = False


@dataclass(frozen=True, slots=True)
class ServiceAnswer:
    """The listed instances of one service, and the index of its last change."""

    name: str
    index: int
    instances: tuple[Instance, ...]


@dataclass(frozen=True, slots=True)
class CatalogCounts:
    """The number of instances in the whole catalog."""

    instances: int
    healthy: int


class Discovery:
    """Serves reads from this replica's own catalog.

    Call ``reach`` first. The other methods do not wait, so everything that is read
    between ``reach`` and the next ``await`` comes from the same state.
    """

    def __init__(self, *, consensus: Consensus, machine: CatalogMachine) -> None:
        self._consensus = consensus
        self._catalog = machine.catalog
        # Returns the index of a service's last change. Bound directly instead of
        # wrapped in a method, because every read calls it.
        self.service_index = machine.catalog.service_index
        self.hides_instances = machine.catalog.hides_instances

    async def reach(self, wanted: Consistency, *, deadline_s: float) -> Provenance:
        """Wait until this replica may answer with the wanted consistency.

        Raises NotCaughtUp, IndexNotReached, or, for a consistent read, a subclass of
        NotReplicated.
        """
        if wanted.consistent:
            await self._consensus.barrier(deadline_s=deadline_s)
        if wanted.min_index > self._catalog.index:
            await self._wait_for(wanted.min_index, deadline_s)
        view = self._consensus.view()
        if view.caught_up:
            age_ms = answer_age_ms(view)
            return _FRESH if age_ms is None else Provenance(age_ms=age_ms)
        if not wanted.stale or not view.recovered:
            raise not_caught_up(view)
        return Provenance(age_ms=answer_age_ms(view), stale=True)

    def is_fresh(self) -> bool:
        """True if this replica is current, so responses need not state their age.

        See invariant I10 in docs/internals/architecture.md.
        """
        view = self._consensus.view()
        return view.caught_up and answer_age_ms(view) is None

    def silent_ms(self) -> int:
        """Return how outdated this replica's data may be, in milliseconds.

        This is the time since the leader's last message, or longer if the data is older
        than that message.
        """
        return int(self._consensus.view().age_s * 1000)

    def is_known(self, name: str) -> bool:
        """Return whether a service has instances."""
        return self._catalog.counts(name)[0] > 0

    def none_healthy(self, names: Iterable[str]) -> list[str]:
        """Return the services in ``names`` that have no healthy local instance.

        Services without any local instance are left out.
        """
        found = filter(None, map(self._catalog.instances.service, names))
        return sorted(service.name for service in found if not service.healthy)

    def size(self, names: Collection[str] | None, *, with_remote: bool = False) -> int:
        """Estimate the instance count of these services; None means all services."""
        if names is None:
            remote = self._catalog.instances.remote_counts[0] if with_remote else 0
            return self._catalog.instances.count + remote
        return sum(self._catalog.counts(name)[0] for name in names)

    @property
    def index(self) -> int:
        """The log index up to which this replica has applied everything."""
        return self._catalog.index

    def service(self, name: str, wanted: InstanceFilter) -> ServiceAnswer:
        """List the instances of one service.

        For an unknown service, the list is empty, and the result's index is the log
        index of the most recent removal of any service.
        """
        view = self._catalog.service(name)
        if view is None:
            return ServiceAnswer(name, self._catalog.instances.removal_index, ())
        return ServiceAnswer(name, view.index, listed_in(view, wanted))

    def candidates(self, name: str, wanted: InstanceFilter) -> ServiceAnswer:
        """Return the instances of a service that may match the filter ``wanted``.

        If ``wanted`` is HEALTHY or EVERY, the result is already filtered. Any other
        filter must still be applied by the calling code. For a large service, that code
        can filter a slice at a time, because the result does not change later.

        If the filter asks for healthy instances, ejected ones are left out, unless no
        other instance matches.
        """
        view = self._catalog.service(name)
        if view is None:
            return ServiceAnswer(name, self._catalog.instances.removal_index, ())
        return ServiceAnswer(name, view.index, _candidates_in(view, wanted))

    def every_candidate(self, name: str, wanted: InstanceFilter) -> Iterable[Instance]:
        """Like ``candidates``, but include all instances that share an address.

        The calling code must still apply the filter ``wanted`` to the result.
        """
        view = self._catalog.service(name)
        representatives = self.candidates(name, wanted)
        if view is None or not view.crowds:
            return representatives.instances
        return (
            instance
            for representative in representatives.instances
            for instance in view.crowds.get(
                key_of(representative.registration), (representative,)
            )
        )

    def name_of(self, service_id: str) -> str | None:
        """Return the service name of an id, even if its registration ended recently."""
        catalog = self._catalog
        found = catalog.copies.get(service_id) or catalog.last_holder(service_id)
        # A machine record has no service name, and clients do not see it as a
        # registration.
        return None if found is None else found.name or None

    def holder_of(self, service_id: str) -> str | None:
        """Return the service that holds this id. No other service can use the id."""
        found = self._catalog.holder(service_id)
        return None if found is None else found.name

    def drain(self, instance: Instance) -> Drain | None:
        """Return the drain that keeps an instance out of the list, if there is one."""
        registration = instance.registration
        # A local drain of the same address does not apply to a stand-in.
        if registration.datacenter:
            return None
        drain = self._catalog.drains.get(key_of(registration))
        return drain or self._catalog.maintenance(registration.service_id)

    def instance(self, key: Key) -> Instance | None:
        """Return the instance at an address, whatever its status is."""
        return self._catalog.shown(key)

    def crowd(self, key: Key) -> Sequence[Instance]:
        """Return all instances at an address if there are several, and otherwise ()."""
        catalog = self._catalog
        return catalog.instances_at(key) if catalog.count_at(key) > 1 else ()

    def crowds(self, name: str) -> Mapping[Key, Sequence[Instance]]:
        """Like ``crowd``, for a whole service. The result does not change later."""
        view = self._catalog.service(name)
        return {} if view is None else view.crowds

    def policy_in_force(self, name: str) -> Policy:
        """Return a service's own policy, or else the default."""
        return self._catalog.policies.in_force(name)

    def policy(self, name: str) -> Policy | None:
        """Return the policy that the callers of a service follow, if it has one."""
        record = self._catalog.policies.get(name)
        return None if record is None else for_callers(record.policy)

    def policy_position(self, name: str) -> int:
        """Return the log position at which ``policy(name)`` was set, or 0 if none."""
        record = self._catalog.policies.get(name)
        return record.position if record and for_callers(record.policy) else 0

    def is_panic(self, name: str) -> bool:
        """True if all healthy instances are ejected, and therefore listed anyway."""
        return self._catalog.is_panic(name)

    def departure(self, key: Key) -> str:
        """Return why an instance has gone; empty if that is no longer known."""
        return departure(self._catalog, key)

    def names(
        self, datacenters: Collection[str] = (), part: Part | None = None
    ) -> Sequence[str]:
        """Return the sorted names of our services and those of ``datacenters``.

        The calling code must not change the result.
        """
        if part:
            return list(filter(part.has, self.names(datacenters)))
        own = self._catalog.names()
        if not datacenters:
            return own
        remote = self._catalog.instances.remote_names.all()
        return sorted([*own, *(name for name in remote if is_among(name, datacenters))])

    def services(
        self, *, after: str, limit: int, datacenters: Collection[str] = (),
        part: Part | None = None,
    ) -> Services:  # fmt: skip
        """List at most ``limit`` services with names after ``after``, sorted."""
        names = self.names(datacenters, part)
        start = bisect_right(names, after) if after else 0
        page = names[start : start + limit]
        has_more = page and start + limit < len(names)
        counts = [self._count(name, part) for name in page]
        return Services(counts, page[-1] if has_more else UNSET, bool(part) or UNSET)

    def cluster_id(self) -> str:
        """Return the id of the cluster; empty before it is founded."""
        return self._consensus.view().cluster_id

    def counts(self) -> CatalogCounts | None:
        """Return the numbers of all instances and of healthy ones, for `/health`.

        Returns None until the replica has caught up, because the numbers may be
        outdated until then (invariant I10 in docs/internals/architecture.md).
        """
        if not self._consensus.view().caught_up:
            return None
        instances = self._catalog.instances
        return CatalogCounts(instances.count, instances.healthy)

    def _count(self, name: str, part: Part | None) -> ServiceCounts:
        instances, healthy = self._catalog.counts(name)
        barred = self._catalog.barred(name)
        failover = self._catalog.failovers.get(name)
        senior = self._catalog.senior_of_target(name) if barred or failover else ""
        return ServiceCounts(
            name,
            instances,
            healthy,
            barred=barred or UNSET,
            barred_by=senior if senior and (not part or part.has(senior)) else UNSET,
            datacenter=datacenter_of(name) or UNSET,
            failed_over_to=UNSET if failover is None else failover.datacenter,
        )

    async def _wait_for(self, index: int, deadline_s: float) -> None:
        if not await self._consensus.wait_applied(index, deadline_s=deadline_s):
            applied = self._consensus.view().applied_index
            raise IndexNotReached(
                f"index {index} is not applied here; this replica is at {applied}"
            )


_FRESH = Provenance()


def listed_in(view: ServiceView, wanted: InstanceFilter) -> tuple[Instance, ...]:
    """Return the instances of a service that a list with this filter shows."""
    candidates = _candidates_in(view, wanted)
    if wanted is HEALTHY or wanted is EVERY:
        return candidates
    return tuple(filter(wanted.matches, candidates))


def _candidates_in(view: ServiceView, wanted: InstanceFilter) -> tuple[Instance, ...]:
    if wanted is HEALTHY:
        return view.listed
    if wanted is EVERY:
        return view.instances
    if wanted.status is Status.HEALTHY:
        return view.listed_of(wanted.matches)
    return view.preferring(wanted.matches).instances


def _has_metadata(
    metadata: Mapping[str, MetadataValue], wanted: Iterable[tuple[str, str]]
) -> bool:
    """Return True if the metadata has all wanted values.

    Values that are not strings are compared as JSON. Booleans ignore case, because
    Python clients send ``True``.
    """
    return all(
        key in metadata and _is_written(metadata[key], text) for key, text in wanted
    )


def _is_written(value: MetadataValue, text: str) -> bool:
    written = as_text(value)
    return written == text or (isinstance(value, bool) and written == text.lower())


def as_text(value: object) -> str:
    """Return a metadata value as the text that a query must give to match it."""
    return value if isinstance(value, str) else orjson.dumps(value).decode()
