"""The catalog's read side: one immutable view per service, and lookups in O(1).

A service's view is built at the first read after a change, and all later reads get the
same object. A reader that gets the same object again therefore knows that nothing has
changed. Building a view copies the service's ``shown`` instances into a tuple. That
takes microseconds per hundred instances, plus about one microsecond for each instance
that was renewed since the last view. Do not build the views of many services in one
iteration of the event loop.

``last_heartbeat_ms`` is always up to date: a renewal drops the view, and the next read
updates the instance. A renewal does not change the service's index. A caller may cache
an expensive rendering of a service for as long as the index is the same. If that
rendering includes ``last_heartbeat_ms``, the caller must also check ``view_number``
once a second, by its own clock. The views cannot simply lag behind the renewals by a
fixed time. The catalog has no clock apart from the log, so if renewals were rare, a
view would stay stale until the next renewal.

A service that is failed over also has *stand-ins*: instances of another datacenter (see
``failovers``). These methods include the stand-ins: ``service``, ``counts``, ``names``,
``shown``, ``instance_at``, ``instances_at`` and ``count_at``. All other methods return
only what is stored.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from registry.model import (
    BreakerState,
    Drain,
    Instance,
    Registration,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.causes.cause_kinds import is_unlisted
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.expiring import Retention
from registry.state.catalog.instances.elections import Election
from registry.state.catalog.instances.name_claims import (
    PORT,
    SPELLING,
    WITH_PORT,
    barred_by,
)
from registry.state.catalog.outages.caller_handlers import outage_of
from registry.state.catalog.outages.declarations import (
    NO_CONTACT,
    Contact,
    contact_in,
    newest_of,
)
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.records import (
    Lease,
    ServiceView,
    StoredService,
    instance_key,
    is_forced_open,
    is_machine,
    view_of,
)
from registry.state.catalog.state import State
from registry.state.catalog.stores import STORES, Stores
from registry.support.names.remote_names import is_remote, plain_name


def is_panic(service: StoredService) -> bool:
    """True if all healthy instances are ejected, at least one of them automatically.

    This ignores failovers, in which stand-ins may replace the ejected instances. Code
    that lists instances must therefore use ``Catalog.is_panic``.
    """
    return 0 < service.cut_off == service.healthy and service.ejected > 0


def is_listed(instance: Instance, *, is_panic: bool) -> bool:
    """True if an instance is listed, given whether its service is in panic mode."""
    if instance.status is not Status.HEALTHY:
        return False
    if is_panic:
        return not is_forced_open(instance)
    return not instance.is_ejected


def build(service: StoredService, state: State) -> ServiceView:
    """Build the view of a service as it is now, and store it in the service."""
    instances = tuple(service.shown.values())
    crowds = {
        key: tuple([instance for _, instance in crowd.members.values()])
        for key, crowd in service.crowds.items()
    }
    if (failover := state.failovers.entries.get(service.name)) is not None:
        source = state.services[failover.source]
        instances += tuple(failover.representatives(source))
        crowds |= failover.crowds(source)
    view = view_of(
        service.name,
        service.index,
        instances,
        crowds,
        are_healthy=service.healthy == len(service.shown),
        may_be_ejected=service.cut_off > 0,
    )
    service.view = view
    return view


class Catalog(Stores):
    """The read side: all current stores, and the reads that combine several stores.

    A ``restore`` replaces the stores, but not this object. So a reader may keep a
    reference to the catalog, but not to a store or to a store's method. A reader must
    never change a store.
    """

    def __init__(self, state: State) -> None:
        self._views_built = 0
        self.adopt(state)

    def adopt(self, state: State) -> None:
        """Switch to the stores and rules of ``state``, at the end of a restore."""
        self._state, self.rules, self.limits = state, state.rules, state.limits
        for name in STORES:
            setattr(self, name, getattr(state, name))

    @property
    def index(self) -> int:
        """The index of the last applied entry."""
        return self._state.index

    @property
    def registrations(self) -> int:
        """How many registrations the instances of this datacenter have."""
        others = len(self.machines.slots) + self.remote_copies
        return len(self.instances.leases) - others

    @property
    def remote_copies(self) -> int:
        """How many instances the links have copied from other datacenters."""
        copies_of = self.syncs.copies_of
        return sum([len(copies_of(link)) for link in self.failovers.records])

    def service(self, name: str) -> ServiceView | None:
        """Return the service; None if it has no instances."""
        service = self.instances.service(name)
        if service is None and (service := self._empty(name)) is None:
            return None
        if service.view is not None:
            return service.view
        self.instances.show_renewals(service)
        self._views_built = service.view_number = self._views_built + 1
        return build(service, self._state)

    def own_service(self, name: str) -> ServiceView | None:
        """Like ``service``, but without any instance of another datacenter."""
        service = self.instances.service(name)
        if service is None or is_remote(name):
            return None
        view = self.service(name)
        if view is None or name not in self.failovers.entries:
            return view
        crowds = {key: view.crowds[key] for key in service.crowds}
        own = view_of(view.name, view.index, tuple(service.shown.values()), crowds)
        return replace(own, listed=(), is_panic=False)

    def _empty(self, name: str) -> StoredService | None:
        """Return the empty placeholder of a service that is failed over, else None.

        The placeholder holds the service's index and view while the service has no
        instance of its own.
        """
        entries = self.failovers.entries
        return entries[ServiceName(name)].empty if name in entries else None

    def _stand_ins(self, key: Key) -> list[Instance]:
        failover = self.failovers.entries.get(key[0])
        if failover is None or key not in failover.addresses:
            return []
        return failover.at(self.instances.services[failover.source], key)

    def _stand_in(self, key: InstanceKey) -> Instance | None:
        """Return the remote instance that is listed under this key during a failover.

        ``key`` may identify one instance by its id, or may be just an address. If
        several instances share that address, return the one that lists show for it.
        """
        failover = self.failovers.entries.get(key[0])
        if failover is None or key[:3] not in failover.addresses:
            return None
        there = (failover.source, key[1], key[2])
        copy = self.instances.services[there[0]].shown[there]
        found = self.instances.get((*there, key[3])) if len(key) == 4 else copy
        is_healthy = found is not None and found.status is Status.HEALTHY
        return failover.stand_in(found) if found and is_healthy else None

    def vacated(self, name: str) -> frozenset[tuple[str, int]]:
        """Return the addresses that failovers must avoid for a service.

        These are the addresses at which an instance was lost, or ended while drained.
        """
        return self.vacated_addresses.of(name)

    def remote_failovers(self, name: str) -> list[StoredService]:
        """Return the remote services that a policy's ``failover`` can lead to.

        ``failover`` lists the services to call if the service ``name`` has no available
        instance. The result has the services of other datacenters that have one of
        those names. For example, if the list has the local service `backup`, the result
        includes `backup@west`: calls go there if `backup` itself fails over to that
        datacenter.
        """
        others = map(plain_name, self.policies.in_force(name).failover)
        names = {n for one in others for n in self.failovers.remote_spellings(one)}
        return [self.instances.services[one] for one in names]

    def view_number(self, name: str) -> int:
        """Return a number that identifies the service's current view; 0 if none.

        Readers compare this number instead of the view, because keeping an old view
        would keep all its instances in memory.
        """
        service = self.instances.service(name) or self._empty(name)
        return 0 if service is None or service.view is None else service.view_number

    def counts(self, name: str) -> tuple[int, int]:
        """Return how many addresses a service has, and how many of them are healthy."""
        service = self.instances.service(name)
        own = (0, 0) if service is None else (len(service.shown), service.healthy)
        if self.failovers.entries and (failover := self.failovers.get(name)):
            return own[0] + len(failover.addresses), own[1] + len(failover.addresses)
        return own

    def service_index(self, name: str) -> int:
        """Return the index of the service's last change, without building its view."""
        service = self.instances.service(name)
        if service is None and (service := self._empty(name)) is None:
            return self.instances.removal_index
        return service.index

    def is_panic(self, name: str) -> bool:
        """True if a service lists ejected instances because it has no others."""
        return name not in self.failovers.entries and self.is_all_ejected(name)

    def is_all_ejected(self, name: str) -> bool:
        """True if breakers have ejected all of a service's own healthy instances.

        At least one of them must have been ejected automatically. The service then
        lists the ejected instances anyway (panic mode), unless it has failed over to
        another datacenter. Unlike ``is_panic``, this method is True in both cases.
        """
        service = self.instances.service(name)
        return service is not None and is_panic(service)

    def hides_instances(self, name: str) -> bool:
        """True if the service may have healthy instances that its default list omits.

        These are instances that are ejected, or that share an address with another one.
        A lookup with a filter may still find them.
        """
        service = self.instances.service(name)
        if service is not None and (service.cut_off or service.crowds):
            return True
        failover = self.failovers.get(name) if self.failovers.entries else None
        return failover is not None and self.hides_instances(failover.source)

    def names(self) -> Sequence[ServiceName]:
        """Return the sorted names of all non-remote services, as an immutable tuple."""
        return self.instances.names.all()

    def registration(self, service_id: str) -> Registration | None:
        """Return the registration with this id, or the record of a machine."""
        lease = self.instances.leases.get(ServiceId(service_id))
        return None if lease is None else lease.registration

    def lease(self, service_id: str) -> Lease | None:
        """Return the lease of the registration with this id."""
        return self.instances.leases.get(ServiceId(service_id))

    def maintenance(self, service_id: str) -> Drain | None:
        """Return a registration's maintenance mode, or None if it has none.

        This also works for a registration that has ended because another service took
        its address.
        """
        wanted, gone = ServiceId(service_id), self.tombstones.gone
        return self.drains.maintenance.get(wanted) or gone.maintenance.get(wanted)

    def instance(self, service_id: str) -> Instance | None:
        """Return the instance of the registration with this id."""
        lease = self.instances.leases.get(ServiceId(service_id))
        if lease is None:
            return None
        return self.instances.get(instance_key(lease.registration))

    def lists(self, name: str, service_id: str) -> bool:
        """True if this registration is local, unexpired, and listed by the service.

        This decides whether the registration may be the service's leader. Failovers are
        ignored, because a remote instance cannot become the leader. An instance that a
        rollback has unlisted counts as listed here, because becoming the leader would
        list it again.
        """
        lease, instance = self.lease(service_id), self.instance(service_id)
        if lease is None or instance is None or lease.expired or is_remote(name):
            return False
        is_own = lease.registration.name == name
        if is_unlisted(instance):
            return is_own and not instance.is_ejected
        return is_own and is_listed(instance, is_panic=self.is_all_ejected(name))

    def is_replaced(self, instance: Instance) -> bool:
        """True if an instance is dead, and other instances have taken its place."""
        lease = self.lease(instance.registration.service_id)
        return bool(lease and lease.expired) and self.replacements.covers(instance)

    def barred(self, name: str) -> int:
        """Return how many registrations of a service are blocked from a name."""
        stored = self.claims.barred.get(name, 0)
        return stored + self._has_barred_lead(name, self.elections.get(name))

    @property
    def barred_count(self) -> int:
        """How many registrations of all services are blocked from a name."""
        elections = self.elections.entries.items()
        leads = sum([self._has_barred_lead(*each) for each in elections])
        return self.claims.barred.total() + leads

    def _has_barred_lead(self, name: str, election: Election | None) -> bool:
        """True if ``leader.SERVICE`` is the only name that a leader is blocked from.

        ``claims.barred`` does not count such a leader, because this block is stored in
        the election and not in the registration. A leader that is also blocked from
        another name is already counted there.
        """
        if election is None or election.end is not None or not election.bars:
            return False
        leader = self.registration(election.service_id)
        return leader is not None and leader.name == name and not leader.bars

    def instance_at(self, key: InstanceKey) -> Instance | None:
        """Return the instance with this key; None if it is missing or is a machine."""
        found = self.instances.get(key)
        return self._stand_in(key) if found is None and len(key) == 4 else found

    def instances_at(self, key: Key) -> list[Instance]:
        """Return all instances of a service at an address, oldest first."""
        own = self.instances.of_slots(self.instances.slots_at(key))
        return own or self._stand_ins(key)

    def count_at(self, key: Key) -> int:
        """Return how many instances a service has at an address."""
        if key not in self.instances.slots:
            failover = self.failovers.entries.get(key[0])
            if failover is None or key not in failover.addresses:
                return 0
            source = self.instances.services[failover.source]
            copies = source.crowds.get((source.name, key[1], key[2]))
            return 1 if copies is None else copies.healthy
        crowd = self.instances.services[key[0]].crowds.get(key)
        return 1 if crowd is None else len(crowd.members)

    def shown(self, key: Key) -> Instance | None:
        """Return the one instance that readers see for an address."""
        service = self.instances.services.get(key[0])
        found = None if service is None else self.instances.shown(service, key)
        return self._stand_in(key) if found is None else found

    def instance_keys(self) -> Iterator[InstanceKey]:
        """Yield the keys of all instances, and of all records of machines.

        The caller may pause the iteration, even across a restore. It may then miss
        instances that were added meanwhile, and get keys of instances that are gone.
        """
        for key in self.instances.own_keys():
            yield from [slot.instance_key for slot in self.instances.slots_at(key)]
        yield from list(self.machines.slots)

    def remote_keys(self) -> list[Key]:
        """Return the addresses of remote services and of stand-ins, as a new list."""
        services, names = self.instances.services, self.instances.remote_names.all()
        keys = [key for name in names for key in services[name].shown]
        for failover in self.failovers.entries.values():
            keys += sorted(failover.addresses)
        return keys

    def instance_or_machine(self, key: InstanceKey) -> Instance | None:
        """Return the instance, or the record of a machine, that has this key."""
        find = self.machines.shown.get if is_machine(key) else self.instance_at
        return find(key)

    def contact(self, name: str) -> Contact:
        """Return a service's owner and runbook, even after its last instance ended."""
        if (service := self.instances.service(name)) is not None:
            return contact_in(newest_of(service))
        return self.outages.contacts.get(ServiceName(name), NO_CONTACT)

    def oldest_of(self, term: Retention) -> int:
        """Return the log position of the oldest record that is kept for ``term``.

        This covers the records that expire after a fixed time, such as those of recent
        failures (see ``expiring``). Returns 0 if there is no such record.
        """
        oldest = [records.oldest(term) for records in self.expiring()]
        return min(filter(None, oldest), default=0)

    def senior_of(self, name: str, tag: str = SPELLING) -> str:
        """Return the service that blocks the service ``name`` from a name, or "".

        For example, if `shop` had its name first and all instances of `Shop` are
        blocked from it, then ``senior_of("Shop")`` is `shop`.

        By default, the name in question is the service's own name. ``tag`` can select
        another one, such as the DNS name of a tag. During a failover, only the remote
        instances that stand in for the service are considered, because no other
        instance is listed.
        """
        if (failover := self.failovers.get(name)) is not None:
            bars = failover.bars()
            return next((bar.senior for bar in bars if bar.tag in (SPELLING, tag)), "")
        service = self.instances.service(name)
        if service is None or self.claims.is_registered(name, tag):
            return ""
        return barred_by(next(iter(service.shown.values())).registration, tag)

    def senior_of_target(self, name: str) -> str:
        """Return the service that blocks the service ``name`` from its xDS name, or "".

        This differs from ``senior_of`` for a name with a port: xDS may read `shop:80`
        as `shop`, so a service `shop` can block a service `shop:80`.
        """
        return self.senior_of(name, WITH_PORT if PORT.search(name) else SPELLING)

    def state_of(self, name: str) -> ServiceState:
        """Return a service's state as the catalog stores it.

        This is not the state that users see, which ``service_states.verdict`` computes.
        """
        if (outage := outage_of(self, name)) is not None:
            return outage.state
        return ServiceState.UP if self.counts(name)[0] else ServiceState.UNKNOWN

    def breaker_states(self) -> dict[str, int]:
        """Return how many breakers are in each state, including states with none."""
        by_state = self.breakers.by_state
        counts = {state.value: by_state.get(state, 0) for state in BreakerState}
        # An instance without a breaker record counts as closed.
        others = sum(counts.values()) - counts[BreakerState.CLOSED]
        counts[BreakerState.CLOSED] = self.instances.count - others
        return counts

    def holder(self, service_id: str) -> Registration | None:
        """Return the registration that keeps others from using this id.

        An expired registration still holds its id, as a heartbeat can revive it.
        """
        gone = self.tombstones.gone.get(service_id)
        return self.registration(service_id) if gone is None else gone.registration

    def last_holder(self, service_id: str) -> Registration | None:
        """Return the registration that has this id, or that had it until recently."""
        wanted = ServiceId(service_id)
        last = (
            self.instances.leases.get(wanted)
            or self.tombstones.gone.entries.get(wanted)
            or self.tombstones.ended.entries.get(wanted)
        )
        return None if last is None else last.registration

    def substitutes(self, wanted: str) -> tuple[ServiceId, ...]:
        """Return the ids given to registrations that could not get the id ``wanted``.

        A registration gets a substitute id if the id that it asks for is in use by a
        service of another token. The result includes registrations that have expired or
        ended.
        """
        return (
            *self.instances.substitutes.ids.get(wanted, ()),
            *self.tombstones.gone.substitutes.ids.get(wanted, ()),
            *self.tombstones.ended.substitutes.ids.get(wanted, ()),
        )

    def oldest_gone(self) -> int:
        """Return the log position of the oldest record that Forget can remove, or 0."""
        drains, slots = self.drains.entries, self.instances.slots
        oldest = [one.idle_since for key, one in drains.items() if key not in slots]
        oldest += [self.tombstones.gone.oldest(), self.tombstones.ended.oldest()]
        oldest += [self.outages.oldest(), self.callers.oldest()]
        oldest += [self.vacated_addresses.oldest()]
        oldest += [self.claims.oldest(), self.policies.history.oldest()]
        return min(filter(None, oldest), default=0)
