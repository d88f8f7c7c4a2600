"""What readers see: one immutable view per service, and lookups in O(1).

A view is built at the first read after a change, and all later reads get the same
object. So a reader that gets the same object again knows that nothing changed. Building
one copies the service's ``shown`` instances into a tuple. The state keeps the instances
ready, so this takes microseconds per hundred instances, and about one more for each
that was renewed since. Do not build the views of many services in one turn of the loop.

``last_heartbeat_ms`` is always up to date: a renewal drops the view, and the next read
replaces the instance. The service's index stays. A caller may keep an expensive
rendering while the index is the same. If it shows ``last_heartbeat_ms``, it must also
compare ``view_number`` once a second, by its own clock. Rejected: to let the views lag
behind by log time. Nothing here has a clock, and where renewals are rare the lag would
last until the next one.

A service that is failed over also has *stand-ins* (see ``failovers``). The methods for
callers include them: ``service``, ``counts``, ``names``, ``shown``, ``instance_at``,
``instances_at`` and ``count_at``. All others know only what is stored.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from heapq import nlargest
from itertools import islice, takewhile

from registry.catalog.commands import InstanceKey, Key, Register
from registry.catalog.expiring import Retention
from registry.catalog.failovers.failovers import Failover
from registry.catalog.indexes import host_value
from registry.catalog.instances.elections import Election
from registry.catalog.instances.machines import names_of
from registry.catalog.instances.name_claims import (
    PORT,
    SPELLING,
    WITH_PORT,
    NameClaims,
    barred_by,
)
from registry.catalog.instances.tombstones import Gone
from registry.catalog.outages.caller_handlers import missed_outage, outage_of
from registry.catalog.outages.callers import Callers
from registry.catalog.outages.declarations import (
    NO_CONTACT,
    Contact,
    Expectation,
    Expectations,
    contact_in,
    newest_of,
)
from registry.catalog.outages.outage_kinds import ServiceState
from registry.catalog.outages.outages import Outage, Outages
from registry.catalog.outages.setbacks import Setbacks
from registry.catalog.outcomes import Code
from registry.catalog.policies.policy import DEFAULT, Policy
from registry.catalog.policies.policy_history import (
    PolicyChange,
    PolicyHistory,
    Release,
)
from registry.catalog.records import (
    POSITION_BITS,
    Lease,
    PolicyRecord,
    Service,
    ServiceView,
    Slot,
    instance_key,
    is_forced_open,
    is_machine,
    view_of,
)
from registry.catalog.rules import SchemaRules
from registry.catalog.state import Bodies, State
from registry.catalog.syncs.reservations import Reservations
from registry.catalog.syncs.sync_handlers import must_wait, obstacle
from registry.catalog.syncs.syncs import Syncs
from registry.model import (
    BreakerState,
    CheckResult,
    Drain,
    Instance,
    Registration,
    ServiceId,
    ServiceName,
    Status,
    Transition,
)
from registry.names.addresses import canonical_host
from registry.names.remote_names import datacenter_of, is_remote, link_name


def is_panic(service: Service) -> bool:
    """True if all healthy instances are cut off, not all of them by an operator."""
    return 0 < service.cut_off == service.healthy and service.ejected > 0


def is_listed(instance: Instance, *, is_panic: bool) -> bool:
    """True if a service lists this instance; ``is_panic`` is that of the service."""
    if instance.status is not Status.HEALTHY:
        return False
    if is_panic:
        return not is_forced_open(instance)
    return not instance.is_cut_off


def build(service: Service, state: State) -> ServiceView:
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
        may_be_cut_off=service.cut_off > 0,
    )
    service.view = view
    return view


# How many instances at one address are looked at to name its services.
MAX_AT_AN_ADDRESS = 1_000
# How many ended registrations of each list are searched for an address: this takes some
# milliseconds.
MAX_LOOKED_AT = 10_000


class Catalog:
    """The read side of the catalog. Readers may keep it: it outlives a ``restore``."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._views_built = 0

    def adopt(self, state: State) -> None:
        """Switch to another state: the last step of a restore."""
        self._state = state

    @property
    def index(self) -> int:
        """The index of the last applied entry."""
        return self._state.index

    @property
    def rules(self) -> SchemaRules:
        """The rules of the schema that is agreed at ``index``."""
        return self._state.rules

    @property
    def instances(self) -> int:
        """How many addresses our own services have, whatever their status."""
        return len(self._state.slots) - self._state.remote_addresses

    @property
    def healthy(self) -> int:
        """How many of these addresses have a healthy instance."""
        return self._state.healthy

    @property
    def services(self) -> int:
        """How many of our own services have an instance."""
        return len(self._state.services) - len(self._state.remote_names)

    @property
    def remote_instances(self) -> tuple[int, int]:
        """How many addresses the remote services have, and how many are healthy."""
        return self._state.remote_addresses, self._state.remote_healthy

    @property
    def size_bytes(self) -> int:
        """The size of all registrations, as their commands in the log."""
        return self._state.bytes

    @property
    def registrations(self) -> int:
        """How many registrations stand behind our own instances."""
        others = len(self._state.machines.slots) + self.remote_copies
        return len(self._state.leases) - others

    @property
    def remote_copies(self) -> int:
        """How many copies all links keep."""
        copies_of = self._state.syncs.copies_of
        return sum([len(copies_of(link)) for link in self._state.failovers.records])

    def service(self, name: str) -> ServiceView | None:
        """Return the service; None if it has no instances."""
        service: Service | None = self._state.services.get(name)  # type: ignore[call-overload]
        if service is None and (service := self._empty(name)) is None:
            return None
        if service.view is not None:
            return service.view
        self._state.show_renewals(service)
        self._views_built = service.view_number = self._views_built + 1
        return build(service, self._state)

    def own_service(self, name: str) -> ServiceView | None:
        """Like ``service``, but without any instance of another datacenter."""
        service = self._state.services.get(ServiceName(name))
        if service is None or is_remote(name):
            return None
        view = self.service(name)
        if view is None or name not in self._state.failovers.entries:
            return view
        crowds = {key: view.crowds[key] for key in service.crowds}
        return view_of(view.name, view.index, tuple(service.shown.values()), crowds)

    def _empty(self, name: str) -> Service | None:
        """Return what holds the index and view of a service with only stand-ins."""
        entries = self._state.failovers.entries
        return entries[ServiceName(name)].empty if name in entries else None

    def failover(self, name: str) -> Failover | None:
        """Return the failover of a service. Read-only; valid until the next entry."""
        return self._state.failovers.entries.get(ServiceName(name))

    def failed_over(self) -> Collection[ServiceName]:
        """Return the services that are failed over; no copy."""
        return self._state.failovers.entries.keys()

    def remote_names(self) -> Sequence[ServiceName]:
        """Return the services of other datacenters, sorted; an immutable sequence."""
        return self._state.remote_names.all()

    def remote_spellings(self, name: str) -> Collection[ServiceName]:
        """Return the remote services with this plain name, in any case; no copy."""
        return self._state.failovers.sources.get(name.lower(), ())

    def datacenters(self) -> list[str]:
        """Return the datacenters that have a link, sorted."""
        links = self._state.failovers.records.items()
        return sorted([datacenter_of(n) for n, one in links if not one.is_removed])

    def has_link(self, datacenter: str) -> bool:
        """True if this is one of ``datacenters``."""
        links = self._state.failovers.records
        record = links.get(link_name(datacenter)) if links else None
        return record is not None and not record.is_removed

    def _stand_ins(self, key: Key) -> list[Instance]:
        failover = self._state.failovers.entries.get(key[0])
        if failover is None or key not in failover.addresses:
            return []
        return failover.at(self._state.services[failover.source], key)

    def _stand_in(self, key: InstanceKey) -> Instance | None:
        """The key of an address names its representative."""
        state = self._state
        failover = state.failovers.entries.get(key[0])
        if failover is None or key[:3] not in failover.addresses:
            return None
        there = (failover.source, key[1], key[2])
        copy = state.services[there[0]].shown[there]
        found = state.instance((*there, key[3])) if len(key) == 4 else copy
        is_healthy = found is not None and found.status is Status.HEALTHY
        return failover.stand_in(found) if found and is_healthy else None

    def view_number(self, name: str) -> int:
        """Return a number that only the service's present view has; 0: none is built.

        A reader that kept the view to compare it would keep all its instances alive.
        """
        service: Service | None = self._state.services.get(name)  # type: ignore[call-overload]
        service = service or self._empty(name)
        return 0 if service is None or service.view is None else service.view_number

    def counts(self, name: str) -> tuple[int, int]:
        """Return how many addresses a service has, and how many of them are healthy."""
        state = self._state
        service: Service | None = state.services.get(name)  # type: ignore[call-overload]
        own = (0, 0) if service is None else (len(service.shown), service.healthy)
        if state.failovers.entries and (failover := self.failover(name)):
            return own[0] + len(failover.addresses), own[1] + len(failover.addresses)
        return own

    def service_index(self, name: str) -> int:
        """Return the index of the service's last change, without building its view."""
        # Without the call of ServiceName, as each read comes here.
        service: Service | None = self._state.services.get(name)  # type: ignore[call-overload]
        if service is None and (service := self._empty(name)) is None:
            return self._state.removal_index
        return service.index

    @property
    def has_breakers(self) -> bool:
        """True if the breaker of any present instance ever changed."""
        return bool(self._state.breakers)

    def is_panic(self, name: str) -> bool:
        """True if a service lists instances that are cut off, as it has no others."""
        service = self._state.services.get(ServiceName(name))
        return service is not None and is_panic(service)

    def hides_instances(self, name: str) -> bool:
        """True if a filter may find healthy instances that the plain list lacks."""
        service = self._state.services.get(ServiceName(name))
        if service is not None and (service.cut_off or service.crowds):
            return True
        failover = self.failover(name) if self._state.failovers.entries else None
        return failover is not None and self.hides_instances(failover.source)

    def removal_index(self, name: str) -> int:
        """Return the index of a service without instances.

        It is the index at which any service was last removed; 0 if none was. So the
        index of a name never goes back, and removed names need not be remembered.
        """
        return self._state.removal_index

    def names(self) -> Sequence[ServiceName]:
        """Return the names of all services but remote ones, sorted; immutable."""
        return self._state.names.all()

    def registration(self, service_id: str) -> Registration | None:
        """Return the registration with this id, or the record of a machine."""
        lease = self._state.leases.get(ServiceId(service_id))
        return None if lease is None else lease.registration

    def lease(self, service_id: str) -> Lease | None:
        """Return the lease of the registration with this id."""
        return self._state.leases.get(ServiceId(service_id))

    def newest_lease(self, slot: Slot) -> Lease:
        """Return the lease of the registration that speaks for a present instance."""
        return self._state.leases[slot.ids[-1]]

    def results(self, service_id: str) -> tuple[CheckResult, ...]:
        """Return the results of a registration's named checks, in their order."""
        return self._state.results.entries.get(ServiceId(service_id), ())

    def bodies(self, service_id: str) -> Bodies:
        """Return how the answers to a registration's failing checks began.

        Each pair is the id of a check (empty if it has none) and a text. The text
        comes from the service: it belongs in no cause, event or log.
        """
        return self._state.bodies.get(ServiceId(service_id), ())

    def check_owners(self, check_id: str) -> Iterable[ServiceId]:
        """Return the registrations with a check of this id, newest first; no copy."""
        return self._state.results.owners(check_id)

    def annotated(self, key: str, value: str) -> Collection[ServiceId]:
        """Return the registrations with one of the annotations ``INDEXED``; no copy.

        Records of machines count, too. The letter case of the value is ignored.
        """
        return self._state.annotated.of(key, value)

    def replaced_with(self, check_id: str) -> list[Registration]:
        """Return the registrations with this reported check that lost their address.

        A heartbeat can revive them.
        """
        gone = self._state.gone
        return [gone.entries[i].registration for i in gone.by_check.get(check_id, ())]

    def maintenance(self, service_id: str) -> Drain | None:
        """Return the maintenance of a registration, also if it has lost its address."""
        state, wanted = self._state, ServiceId(service_id)
        return state.maintenance.get(wanted) or state.gone.maintenance.get(wanted)

    def instance(self, service_id: str) -> Instance | None:
        """Return the instance of the registration with this id."""
        lease = self._state.leases.get(ServiceId(service_id))
        if lease is None:
            return None
        return self._state.instance(instance_key(lease.registration))

    def lists(self, name: str, service_id: str) -> bool:
        """True if a service lists this registration, which is ours and lives."""
        lease, instance = self.lease(service_id), self.instance(service_id)
        if lease is None or instance is None or lease.expired or is_remote(name):
            return False
        is_own = lease.registration.name == name
        return is_own and is_listed(instance, is_panic=self.is_panic(name))

    def election(self, name: str) -> Election | None:
        """Return the leader of a service, or its last one; None: it elects none."""
        return self._state.elections.entries.get(ServiceName(name))

    def as_shown(self, registration: Registration) -> Registration:
        """Return a present registration with the tags that its election gives it."""
        election = self.election(registration.name)
        if election is None:
            return registration
        return election.shown(registration, (registration.service_id,))

    def barred(self, name: str) -> int:
        """Return how many registrations of a service are barred from a name."""
        stored = self._state.claims.barred.get(name, 0)
        return stored + self._has_barred_lead(name, self.election(name))

    @property
    def barred_count(self) -> int:
        """The same number for all services."""
        elections = self._state.elections.entries.items()
        leads = sum([self._has_barred_lead(*each) for each in elections])
        return self._state.claims.barred.total() + leads

    def _has_barred_lead(self, name: str, election: Election | None) -> bool:
        """True if a leader has a bar only by its election."""
        if election is None or election.end is not None or not election.bars:
            return False
        leader = self.registration(election.service_id)
        return leader is not None and leader.name == name and not leader.bars

    def instance_at(self, key: InstanceKey) -> Instance | None:
        """Return the instance with this key; None also for a record of a machine."""
        found = self._state.instance(key)
        return self._stand_in(key) if found is None and len(key) == 4 else found

    def instances_at(self, key: Key) -> list[Instance]:
        """Return all instances of a service at an address, oldest first."""
        return self._instances(self._state.slots_at(key)) or self._stand_ins(key)

    def count_at(self, key: Key) -> int:
        """Return how many instances a service has at an address."""
        if key not in self._state.slots:
            failover = self._state.failovers.entries.get(key[0])
            if failover is None or key not in failover.addresses:
                return 0
            source = self._state.services[failover.source]
            copies = source.crowds.get((source.name, key[1], key[2]))
            return 1 if copies is None else copies.healthy
        crowd = self._state.services[key[0]].crowds.get(key)
        return 1 if crowd is None else len(crowd.members)

    def _instances(self, slots: list[Slot]) -> list[Instance]:
        found = (self._state.instance(slot.instance_key) for slot in slots)
        return [instance for instance in found if instance is not None]

    def shown(self, key: Key) -> Instance | None:
        """Return the instance that speaks for an address."""
        service = self._state.services.get(key[0])
        found = None if service is None else self._state.shown(service, key)
        return self._stand_in(key) if found is None else found

    def keys_of(self, name: str, host: str, port: int) -> list[Key]:
        """Return the keys of a service's instance, by any spelling of its host.

        There is one at most, or before schema 6 one for each spelling: then the one
        that is written like this comes first.
        """
        if is_remote(name):
            key = (ServiceName(name), canonical_host(host), port)
            return [key] if key in self._state.slots else []
        keys = [key for key in self._state.addresses.at(host, port) if key[0] == name]
        return sorted(keys, key=lambda key: key[1] != host) if len(keys) > 1 else keys

    def slot(self, key: InstanceKey) -> Slot | None:
        """Return an instance's own record, with the status under a drain."""
        slot = self._state.slots.get(key)  # type: ignore[arg-type]
        return slot if type(slot) is Slot else self._state.slot(key)

    def slot_of(self, registration: Registration) -> Slot:
        """Return the record of a present registration's instance."""
        return self._state.slot_of(registration)

    def slots_at(self, key: Key) -> list[Slot]:
        """Return the records of all instances at an address, oldest first."""
        return self._state.slots_at(key)

    def is_healthy_unprobed(self, key: InstanceKey) -> bool:
        """True if an instance is healthy, and its newest registration has no probe."""
        slot = self.slot(key)
        if slot is None or slot.status is not Status.HEALTHY:
            return False
        return not self._state.leases[slot.ids[-1]].registration.is_probed

    def keys(self) -> list[Key]:
        """Return the addresses of all services; a copy."""
        keys = list(self._state.slots)
        if self._state.remote_addresses:
            return [key for key in keys if not is_remote(key[0])]
        return keys

    def remote_keys(self) -> list[Key]:
        """Return the addresses of remote services, and then of stand-ins; a copy."""
        state = self._state
        services = (state.services[name] for name in self.remote_names())
        keys = [key for service in services for key in service.shown]
        for failover in state.failovers.entries.values():
            keys += sorted(failover.addresses)
        return keys

    def keys_of_host(self, host: str) -> list[Key]:
        """Return the addresses of all services at a host, in any spelling; sorted."""
        return sorted(self._state.addresses.of_host(host))

    def instance_keys(self) -> Iterator[InstanceKey]:
        """Yield the keys of all instances, and of all records of machines.

        The caller may pause. A key that changes meanwhile may be missed, or be there
        although its instance is gone.
        """
        for key in self.keys():
            yield from [slot.instance_key for slot in self._state.slots_at(key)]
        yield from list(self._state.machines.slots)

    def machine_records(self, name: str | None = None) -> list[Instance]:
        """Return the records that have a name or address; None: all records.

        See ``catalog.machines``.
        """
        machines = self._state.machines
        if name is None:
            return list(machines.shown.values())
        keys = machines.records.entries.get(host_value(name))
        return [machines.shown[key] for key in sorted(keys)] if keys else []

    @property
    def machine_count(self) -> int:
        """How many records of machines there are."""
        return len(self._state.machines.slots)

    @property
    def has_troubled_machines(self) -> bool:
        """True if a machine is in maintenance, or its checks do not pass."""
        return bool(self._state.machines.blocking.entries)

    def hosts(self) -> list[str]:
        """Return the hosts of instances, and the machines that they name; a copy.

        Each is a ``host_value``, and may be there twice.
        """
        return [*self._state.addresses.hosts(), *self._state.machines.guests.entries]

    def instance_or_machine(self, key: InstanceKey) -> Instance | None:
        """Return the instance, or the record of a machine, that has this key."""
        return self.machine_record(key) if is_machine(key) else self.instance_at(key)

    def machine_record(self, key: InstanceKey) -> Instance | None:
        """Return the record of a machine with this key."""
        return self._state.machines.shown.get(key)

    def machine_records_over(self, registration: Registration) -> list[Instance]:
        """Return the records that apply to a registration's instance."""
        machines = self._state.machines
        return machines.over(registration) if machines.slots else []

    def instances_on(self, machine: str | Registration) -> list[Instance]:
        """Return the instances on a machine, by one name or by those of a record."""
        names = [host_value(machine)] if isinstance(machine, str) else names_of(machine)
        return self._instances(self._state.slots_on(names))

    @property
    def syncs(self) -> Syncs:
        """The syncs and their copies. Read-only, and valid until the next entry."""
        return self._state.syncs

    @property
    def reservations(self) -> Reservations:
        """The names that syncs have reserved. Read-only, like ``syncs``."""
        return self._state.reservations

    @property
    def outages(self) -> Outages:
        """The stored outages. Read-only, and valid until the next entry."""
        return self._state.outages

    @property
    def setbacks(self) -> Setbacks:
        """What has lately gone wrong. Read-only, and valid until the next entry."""
        return self._state.setbacks

    @property
    def expectations(self) -> Expectations:
        """The stored expectations. Read-only, and valid until the next entry."""
        return self._state.expectations

    def service_record(self, name: str) -> Service | None:
        """Return a service without building its view. Read-only; heartbeats may lag."""
        return self._state.services.get(ServiceName(name))

    def expectation(self, name: str) -> Expectation | None:
        """Return how many instances an operator, or else the metadata, expects."""
        state, wanted = self._state, ServiceName(name)
        if not state.rules.service_states:
            return None
        return state.expectations.of(wanted, state.services.get(wanted))

    def may_be_empty(self, name: str) -> bool:
        """True if a service is declared to need no instance."""
        return self._state.may_be_empty(ServiceName(name))

    def contact(self, name: str) -> Contact:
        """Return the owner and the runbook of a service, also after its end."""
        if (service := self.service_record(name)) is not None:
            return contact_in(newest_of(service))
        return self._state.outages.contacts.get(ServiceName(name), NO_CONTACT)

    def outage_of(self, name: str) -> Outage | None:
        """Return why a service lists nothing; None if it does list, or is unknown."""
        return outage_of(self._state, ServiceName(name))

    def oldest_of(self, term: Retention) -> int:
        """Return the position of the oldest record with this term; 0: none."""
        oldest = [records.oldest(term) for records in self._state.expiring()]
        return min(filter(None, oldest), default=0)

    @property
    def callers(self) -> Callers:
        """Who calls whom. Read-only, and valid until the next entry."""
        return self._state.callers

    @property
    def claims(self) -> NameClaims:
        """Which service had each name first. Read-only; valid until the next entry."""
        return self._state.claims

    def senior_of(self, name: str, tag: str = SPELLING) -> str:
        """Return the service that bars all instances from a claim; empty: none does.

        In a failover only the stand-ins count, as no other instance is listed.
        """
        if (failover := self.failover(name)) is not None:
            bars = failover.bars()
            return next((bar.senior for bar in bars if bar.tag in (SPELLING, tag)), "")
        service = self._state.services.get(ServiceName(name))
        if service is None or self._state.claims.is_registered(name, tag):
            return ""
        return barred_by(next(iter(service.shown.values())).registration, tag)

    def senior_of_target(self, name: str) -> str:
        """Like ``senior_of``, for a client that may add a port to a name."""
        return self.senior_of(name, WITH_PORT if PORT.search(name) else SPELLING)

    def state_of(self, name: str) -> ServiceState:
        """Return what is stored of a service. Users get the state from ``verdict``."""
        if (outage := outage_of(self._state, ServiceName(name))) is not None:
            return outage.state
        return ServiceState.UP if self.counts(name)[0] else ServiceState.UNKNOWN

    def missed_outage(self, name: str, index: int) -> Outage | None:
        """Return the present outage if a look-up at ``index`` counts as its miss."""
        return missed_outage(self._state, ServiceName(name), index)

    def services_on(self, host: str) -> set[ServiceName]:
        """Return the services of the first instances at a host."""
        keys = islice(self._state.addresses.of_host(host), MAX_AT_AN_ADDRESS)
        return {key[0] for key in keys}

    def obstacle_of(self, command: Register) -> Code | None:
        """Return why another registration would keep this copy out."""
        assert command.copy is not None
        return obstacle(self._state, command.copy.sync, command.service_id, command)

    def would_wait(self, command: Register) -> bool:
        """True if this copy would wait, as its instance has registered itself."""
        return must_wait(self._state, command.service_id, command)

    def has_undrained_copy(self, sync: str) -> bool:
        """True if a sync has a copy that is neither drained nor in maintenance."""
        return self._state.has_undrained_copy(sync)

    def copy(self, service_id: str) -> Registration | None:
        """Return the copy with this id, also if it waits."""
        lease = self._state.syncs.waiting.leases.get(ServiceId(service_id))
        one = self.registration(service_id) if lease is None else lease.registration
        return one if one and one.copy else None

    def drain(self, key: Key) -> Drain | None:
        """Return the drain of an instance, which may be away."""
        return self._state.drains.get(key)

    def drains(self) -> list[tuple[Key, Drain]]:
        """Return all drains, oldest first; a copy."""
        return list(self._state.drains.items())

    def policy(self, name: str) -> PolicyRecord | None:
        """Return a service's own policy. The service may have no instances."""
        return self._state.policies.get(ServiceName(name))

    def policy_in_force(self, name: str) -> Policy:
        """Return a service's own policy, or else the default."""
        record = self._state.policies.get(ServiceName(name))
        return DEFAULT if record is None else record.policy

    @property
    def policy_history(self) -> PolicyHistory:
        """The last policies of each service. Read-only."""
        return self._state.policy_history

    def policy_changes(self, name: str) -> tuple[PolicyChange, ...]:
        """Return the last changes of a service's policy, oldest first."""
        if kept := self._state.policy_history.entries.get(ServiceName(name)):
            return kept
        record = self.policy(name)
        return () if record is None else (record.as_change(),)

    def release(self, name: str) -> Release | None:
        """Return the release that the split of a service's policy is for."""
        return self._state.policy_history.releases.get(ServiceName(name))

    def policies(self) -> list[ServiceName]:
        """Return the names that have a policy of their own, oldest first; a copy."""
        return list(self._state.policies)

    def breakers(self) -> list[Key]:
        """Return the instances with a breaker that ever changed; a copy."""
        return list(self._state.breakers)

    def breaker_states(self) -> dict[str, int]:
        """Return how many breakers are in each state, also for a count of 0."""
        by_state = self._state.breakers.by_state
        counts = {state.value: by_state.get(state, 0) for state in BreakerState}
        # An instance without a record was always closed.
        others = sum(counts.values()) - counts[BreakerState.CLOSED]
        counts[BreakerState.CLOSED] = self.instances - others
        return counts

    def gone(self, service_id: str) -> Gone | None:
        """Return the ended registration with this id, if it is still remembered."""
        wanted = ServiceId(service_id)
        return self._state.gone.get(wanted) or self._state.ended.get(wanted)

    def holder(self, service_id: str) -> Registration | None:
        """Return the registration that keeps others from using this id.

        An expired one does, as a heartbeat can revive it.
        """
        gone = self._state.gone.get(ServiceId(service_id))
        return self.registration(service_id) if gone is None else gone.registration

    def last_holder(self, service_id: str) -> Registration | None:
        """Return the registration that has this id, or that had it until recently."""
        state, wanted = self._state, ServiceId(service_id)
        last = (
            state.leases.get(wanted)
            or state.gone.entries.get(wanted)
            or state.ended.entries.get(wanted)
        )
        return None if last is None else last.registration

    def substitutes(self, wanted: str) -> tuple[ServiceId, ...]:
        """Return the present and ended registrations that stand for this id."""
        state = self._state
        return (
            *state.substitutes.ids.get(wanted, ()),
            *state.gone.substitutes.ids.get(wanted, ()),
            *state.ended.substitutes.ids.get(wanted, ()),
        )

    def oldest_gone(self) -> int:
        """Return the position of the oldest entry that Forget can remove; 0: none."""
        state = self._state
        idle = (d.idle_since for k, d in state.drains.items() if k not in state.slots)
        oldest = [state.gone.oldest(), state.ended.oldest(), min(idle, default=0)]
        oldest += [state.outages.oldest(), state.callers.oldest()]
        oldest += [state.claims.oldest(), state.policy_history.oldest()]
        return min(filter(None, oldest), default=0)

    def history(self, name: str) -> tuple[Transition, ...]:
        """Return the last transitions of a service's instances, oldest first."""
        return self._state.history_of(name).of(ServiceName(name))

    def latest(
        self,
        count: int,
        names: Iterable[str] | None = None,
        datacenters: Collection[str] = (),
    ) -> list[tuple[ServiceName, Transition]]:
        """Return the last transitions, newest first; see ``History.latest``."""
        wanted = None if names is None else list(map(ServiceName, names))
        lines = self._state.history.latest(count, wanted)
        if not (wanted or datacenters):
            return lines
        lines += self._state.remote_history.latest(count, wanted, datacenters)
        return nlargest(count, lines, key=lambda line: line[1].position)

    def historic_names(self) -> tuple[ServiceName, ...]:
        """Return the names of all services that have a history."""
        return self._state.history.names() + self._state.remote_history.names()

    def has_had_instances(self) -> bool:
        """True if the history has a line about an instance of our own."""
        return any(line.host for _, line in self._state.history.entries.values())

    def gone_lately(self) -> list[Gone]:
        """Return the registrations that ended last, a bounded number; a copy."""
        found: list[Gone] = []
        for gone_list in (self._state.gone, self._state.ended):
            found += islice(reversed(gone_list.entries.values()), MAX_LOOKED_AT)
        return found

    def gone_after(self, index: int, limit: int) -> list[Gone]:
        """Return up to ``limit`` of each list's tombstones since then, oldest first."""
        found: list[Gone] = []
        for gone_list in (self._state.gone, self._state.ended):
            newest = islice(reversed(gone_list.entries.values()), limit)
            found += takewhile(lambda g: g.position >> POSITION_BITS > index, newest)
        return sorted(found, key=lambda gone: gone.position)

    def gone_from(self, host: str, port: int | None = None) -> list[Gone]:
        """Return the registrations that ended lately at an address, newest first.

        Without a port: at all ports of the host.
        """
        wanted = canonical_host(host)
        found = [
            gone
            for gone in self.gone_lately()
            if port in (None, gone.registration.port)
            and canonical_host(gone.registration.host) == wanted
        ]
        return sorted(found, key=lambda gone: gone.position, reverse=True)

    def services_at(self, host: str, port: int) -> tuple[ServiceName, ...]:
        """Return the services that have an instance at an address, a bounded number."""
        keys = islice(self._state.addresses.at(host, port), MAX_AT_AN_ADDRESS)
        return tuple(dict.fromkeys(key[0] for key in keys))

    def keys_at(self, host: str, port: int) -> tuple[Key, ...]:
        """Return the keys of the instances at an address."""
        return tuple(self._state.addresses.at(host, port))

    @property
    def shared_addresses(self) -> int:
        """How many addresses have more than one instance."""
        return self._state.addresses.shared

    @property
    def drained(self) -> int:
        """How many drains there are."""
        return len(self._state.drains)

    @property
    def gone_count(self) -> int:
        """How many expired registrations can be revived."""
        return len(self._state.gone)
