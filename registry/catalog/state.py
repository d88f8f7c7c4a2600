"""The catalog's state, and the few ways in which it changes. Pure.

These maps decide everything, and a snapshot holds exactly them:

    leases    service_id         -> Lease    a registration and its last renewal
    slots     (name, host, port) -> Slot     the instance that speaks for the address
    services  name               -> Service  the index of its last change, and all slots
                                             of addresses with several instances
    machines  instance key       -> Slot     the records of machines
    gone      service_id         -> Gone     a heartbeat can revive them
    ended     service_id         -> Gone     ended otherwise; kept for `registry why`
    drains    (name, host, port) -> Drain    also while the instance is away
    results   service_id         -> Results  of its named checks
    bodies    service_id         -> Bodies   of the answers to its failing checks
    maintenance  service_id      -> Drain    a drain that ends with the registration
    breakers  (name, host, port) -> Breaker  of instances that were cut off once
    policies  name               -> Policy   also of services without instances
    policy_history  name         -> its last policies, who set them, their releases
    syncs     name               -> SyncRecord, and the copies that wait
    reservations  sync, service  -> its owner, such as a namespace
    outages   name               -> Outage   of services that list no instance
    setbacks  name               -> what has lately gone wrong with it
    expectations  name           -> Expectation
    callers   (service, caller)  -> Dependency
    claims    (name, tag)        -> since when it has a rival, or has no registration
    elections name               -> its leader, or its last one
    failovers name               -> the datacenter whose instances it lists
    history   the last transitions of each service; remote_history likewise
    events    those that may not be in a shipped log yet

Everything else is derived from them (I8).

The values are immutable and replaced whole. So a snapshot is a shallow copy of each
map, which takes milliseconds for 100,000 registrations. Rejected: mutable leases, which
are cheaper to renew, but a snapshot would have to copy them one by one on the event
loop. (A Service is mutable: it holds what is derived for readers.)

No value refers back: a slot holds ids, not leases. So there are no cycles, and the
garbage collector can ignore all of it (``gc=False``).
"""

from collections import OrderedDict
from collections.abc import Iterable, MutableMapping, Sized
from itertools import islice
from typing import Any

from msgspec.structs import replace

from registry.catalog import event_log
from registry.catalog.causes.cause_kinds import EXPIRIES, CauseKind, kind_of
from registry.catalog.causes.cause_texts import (
    ALL_EXPIRED,
    DISPLACED,
    ELSEWHERE,
    GAVE_WAY,
    REGISTERED,
    SEPARATED,
    by_source,
    drained,
    in_maintenance,
    lead_ended,
    lead_taken,
)
from registry.catalog.commands import (
    InstanceKey,
    Key,
)
from registry.catalog.event_log import DEREGISTERED, STATUS, EventLog
from registry.catalog.expiring import ExpiringMap
from registry.catalog.failovers.failovers import Failovers
from registry.catalog.indexes import (
    Addresses,
    Annotated,
    BreakerRecords,
    SortedNames,
    Substitutes,
    recount,
)
from registry.catalog.instances.elections import (
    ELECTED,
    VACANT,
    Election,
    Elections,
    LockEnd,
    is_leader_tag,
)
from registry.catalog.instances.history import History
from registry.catalog.instances.machines import Machines, reach_of
from registry.catalog.instances.name_claims import NameClaims
from registry.catalog.instances.named_checks import (
    CheckResults,
    Results,
    failing_probes,
    first_results,
    passing_results,
    shown_status,
    starts_by_results,
    status_by_results,
)
from registry.catalog.instances.tombstones import Gone, GoneList, gone_of
from registry.catalog.limits import Limits
from registry.catalog.outages.callers import Callers
from registry.catalog.outages.declarations import Expectations, contact_in
from registry.catalog.outages.outages import Outages
from registry.catalog.outages.setbacks import Setbacks
from registry.catalog.policies.policy_history import PolicyHistory
from registry.catalog.records import (
    POSITION_BITS,
    Crowd,
    Lease,
    PolicyRecord,
    SeparateSlot,
    Service,
    Slot,
    When,
    instance_key,
    is_machine,
    key_of,
)
from registry.catalog.rules import rules_of
from registry.catalog.syncs.reservations import Reservations
from registry.catalog.syncs.syncs import Syncs
from registry.model import (
    COPY_MARK,
    MARK,
    Drain,
    Instance,
    InstanceDescription,
    Registration,
    ServiceId,
    ServiceName,
    Status,
    Transition,
)
from registry.names.addresses import canonical_host, host_port
from registry.names.prefix_patterns import matches
from registry.names.remote_names import is_remote

# How many renewals of a service are left to its next reader: a millisecond or two.
MAX_UNSHOWN = 1_000
# The oldest registrations at an address tell a restart from a shared address.
SHARERS_LOOKED_AT = 16

# The id of each failing check, and how the body of its answer began.
Bodies = tuple[tuple[str, str], ...]


class State:
    """Every registration, and what is derived from them.

    ``tests/support/oracles/catalog_invariants.py`` lists what holds between two
    commands.
    """

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        # The rules of the schema that all replicas have agreed on.
        self.rules = rules_of(0)
        # The log index up to which everything is applied.
        self.index = 0
        # The log index of the last removal of a service.
        self.removal_index = 0
        self.leases: dict[ServiceId, Lease] = {}
        self.slots: dict[Key, Slot] = {}
        self.services: dict[ServiceName, Service] = {}
        self.machines = Machines()
        self.syncs = Syncs()
        self.reservations = Reservations()
        self.outages = Outages(limits.outages)
        self.expectations = Expectations(limits.expectations)
        self.callers = Callers(limits)
        self.claims = NameClaims(limits)
        self.elections = Elections(self.claims)
        self.failovers = Failovers()
        self.gone = GoneList(max_count=limits.gone, max_bytes=limits.gone_bytes)
        self.ended = GoneList(max_count=limits.ended, max_bytes=limits.ended_bytes)
        self.drains: OrderedDict[Key, Drain] = OrderedDict()
        self.results = CheckResults()
        self.bodies: dict[ServiceId, Bodies] = {}
        self.maintenance: dict[ServiceId, Drain] = {}
        self.breakers = BreakerRecords()
        self.policies: dict[ServiceName, PolicyRecord] = {}
        self.policy_history = PolicyHistory(limits.past_policy_bytes)
        self.history = History(
            max_in_all=limits.history, max_of_service=limits.history_of_service
        )
        # It is apart, so that another datacenter cannot push our own lines out.
        self.remote_history = History(
            max_in_all=limits.remote_history, max_of_service=limits.history_of_service
        )
        self.setbacks = Setbacks(limits.setbacks, self.history)
        self.events = EventLog(max_events=limits.events)
        # It lacks remote instances: their private addresses may be ours, too.
        self.addresses = Addresses()
        self.substitutes = Substitutes()
        self.annotated = Annotated()
        self.healthy = 0
        # Sum of ``size_bytes`` of all leases, with those of waiting copies.
        self.bytes = 0
        # What has changed since the listeners were last called.
        self.changed: list[Key] = []
        self.changed_separately: list[InstanceKey] = []
        self.changed_policies: list[ServiceName] = []
        self.changed_outputs: list[InstanceKey] = []
        # The leads that the present command ends by a move: see ``elections``.
        self.moved_leads: list[tuple[ServiceName, When]] = []
        # Our own services, and those that are failed over.
        self.names = SortedNames()
        # The services of other datacenters, their addresses, and the healthy ones.
        self.remote_names = SortedNames()
        self.remote_addresses = self.remote_healthy = 0

    def begin_cluster_at(self, index: int) -> None:
        """Mark every service as changed at ``index``; see ``CatalogMachine``."""
        self.index = self.removal_index = index
        empty = [failover.empty for failover in self.failovers.entries.values()]
        for service in (*self.services.values(), *empty):
            service.index = index
            service.view = None
        for name, election in list(self.elections.entries.items()):
            if election.end is None:
                self.end_lead(name, LockEnd.RESTORED, When(index << POSITION_BITS, 0))

    def history_of(self, name: str) -> History:
        """Return the history that has the transitions of a service."""
        return self.remote_history if MARK in name else self.history

    def slot(self, key: InstanceKey) -> Slot | None:
        """Return the slot of an instance, or of a machine's record."""
        slot = self.slots.get(key[:3])
        if slot is None:
            return self.machines.slots.get(key)
        if slot.instance_key == key:
            return slot
        crowd = self.services[key[0]].crowds.get(slot.key)
        member = None if crowd is None else crowd.members.get(key)
        return None if member is None else member[0]

    def slot_of(self, registration: Registration) -> Slot:
        """Return the slot of a present registration."""
        slot = self.slot(instance_key(registration))
        assert slot is not None
        return slot

    def slots_at(self, key: Key) -> list[Slot]:
        """Return the slots of all instances at an address, oldest first."""
        slot = self.slots.get(key)
        if slot is None:
            return []
        crowd = self.services[key[0]].crowds.get(key)
        return [slot] if crowd is None else [slot for slot, _ in crowd.members.values()]

    def instance(self, key: InstanceKey) -> Instance | None:
        """Return an instance as readers see it, with the time of its last renewal."""
        slot = self.slot(key)
        if slot is None or is_machine(key):
            return None
        service = self.services[key[0]]
        self._show_renewals_of(service, slot)
        crowd = service.crowds.get(slot.key)
        return service.shown[slot.key] if crowd is None else crowd.members[key][1]

    def shown(self, service: Service, key: Key) -> Instance | None:
        """Return an address's representative, with the time of its last renewal."""
        if service.renewed and (slot := self.slots.get(key)) is not None:
            self._show_renewals_of(service, slot)
        return service.shown.get(key)

    def _show_renewals_of(self, service: Service, slot: Slot) -> None:
        for service_id in slot.ids:
            if service_id in service.renewed:
                service.renewed.remove(service_id)
                self._show_renewal(service, self.leases[service_id])

    def slots_on(self, names: Iterable[str]) -> list[Slot]:
        """Return the instances on a machine with these names, sorted by their keys."""
        keys = set(self.machines.guests.of(names))
        for name in names:
            for key in self.addresses.of_host(name):
                keys.update(
                    slot.instance_key
                    for slot in self.slots_at(key)
                    if not self.leases[slot.ids[-1]].registration.machine
                )
        return [slot for slot in map(self.slot, sorted(keys)) if slot is not None]

    def note_renewal(self, registration: Registration) -> None:
        """Note a heartbeat, or a report that changes no status, for the next reader."""
        service = self.services.get(registration.name)
        if service is None:  # A record of a machine shows no heartbeat.
            return
        service.view = None
        service.renewed.add(registration.service_id)
        if len(service.renewed) > MAX_UNSHOWN:
            self.show_renewals(service)

    def show_renewals(self, service: Service) -> None:
        """Update ``last_heartbeat_ms`` and ``results`` of all instances of a service.

        A renewal leaves that to the next reader, as most are followed by another one
        before the next read.
        """
        for service_id in service.renewed:
            if (lease := self.leases.get(service_id)) is not None:
                self._show_renewal(service, lease)
        service.renewed.clear()

    def _show_renewal(self, service: Service, lease: Lease) -> None:
        key = key_of(lease.registration)
        crowd = service.crowds.get(key) if service.crowds else None
        if crowd is not None:
            slot, member = crowd.members[instance_key(lease.registration)]
            crowd.put(slot, self._renewed(member, lease.heartbeat_ms))
            service.shown[key] = crowd.representative()[1]
        # The id may belong to another service by now.
        elif (former := service.shown.get(key)) is not None:
            service.shown[key] = self._renewed(former, lease.heartbeat_ms)

    def _renewed(self, former: Instance, heartbeat_ms: int) -> Instance:
        return Instance(
            former.registration,
            former.status,
            former.cause,
            max(heartbeat_ms, former.last_heartbeat_ms),
            former.registrations,
            former.since_ms,
            former.breaker,
            former.results and self.results.entries[former.registration.service_id],
            former.is_elected,
        )

    def place(
        self, lease: Lease, status: Status, cause: str, when: When,
        *, has_passed: bool = False,
    ) -> None:  # fmt: skip
        """Add a registration as the newest of its instance, and set the status.

        It replaces the registration with the same id, which may have had another
        instance. If the instance has too many registrations, its oldest one ends, as if
        it had been deregistered. ``has_passed``: a new one's checks begin as passing.
        """
        registration = lease.registration
        service_id, own = registration.service_id, instance_key(registration)
        former = self.leases.get(service_id)
        slot = self.slot(own)
        ids: tuple[ServiceId, ...] = (service_id,)
        if slot is not None:
            ids = (*self._others(slot, service_id, when), service_id)
        self.leases[service_id] = lease
        self.bytes += lease.size_bytes
        self.claims.add(registration, self._claims_at(when))
        if former is not None:
            if self.would_wait(former, registration):
                self.keep_waiting(former, when.position)
            self.claims.remove(former.registration, self._claims_at(when))
            self.substitutes.remove(former.registration)
            self.annotated.remove(former.registration)
            self.syncs.remove(former.registration)
        if registration.copy is not None:
            self.syncs.add(registration)
        if registration.annotations:
            self.substitutes.add(registration)
            self.annotated.add(registration)
        if self.bodies:
            for other in ids:
                self.bodies.pop(other, None)
        if has_passed and registration.checks:
            self.results.add(service_id, passing_results(registration, when))
        elif registration.checks or former is not None:
            status, cause = self.begin_results(
                registration, former, slot, status, cause, when
            )
        since_ms = when.at_ms
        if slot is not None and slot.status is status and slot.cause == cause:
            since_ms = slot.since_ms
        kind = SeparateSlot if registration.is_separate else Slot
        key = own[:3] if slot is None else slot.key
        # First, so that the service does not disappear when a registration moves.
        self.show(kind(key, ids, status, cause, since_ms), when)
        if former is not None:
            self.bytes -= former.size_bytes
            if instance_key(former.registration) != own:
                self._bring_back(former, when, ELSEWHERE)
                self._leave(former.registration, when, ELSEWHERE)
        if self.elections.entries and self.rules.lead_stays_at_address:
            self._note_move(registration, when)
        if self.syncs.at and registration.copy is None:
            for copy in sorted(self.syncs.at.get(key, ())):
                if self.rules.waiting_copies:
                    self.keep_waiting(self.leases[copy], when.position)
                self.end_copy(copy, when, GAVE_WAY)

    def _note_move(self, new: Registration, when: When) -> None:
        election = self.elections.entries.get(new.name)
        if election is None or not election.is_led_by((new.service_id,)):
            return
        host, _, port = election.address.rpartition(":")
        if (canonical_host(host), int(port)) != (canonical_host(new.host), new.port):
            self.moved_leads.append((new.name, when))

    def would_wait(self, former: Lease, new: InstanceDescription) -> bool:
        """True if a copy begins to wait because a registration takes its id."""
        is_taken = former.registration.copy is not None and new.copy is None
        return is_taken and self.rules.waiting_copies

    def keep_waiting(self, lease: Lease, position: int) -> None:
        """Add a waiting copy, or replace the one with its id."""
        registration, waiting = lease.registration, self.syncs.waiting
        self.claims.add(registration, position)
        self.drop_waiting(registration.service_id, position)
        waiting.leases[registration.service_id] = lease
        waiting.add(registration)
        self.bytes += lease.size_bytes

    def drop_waiting(self, service_id: ServiceId, position: int) -> None:
        """Remove the waiting copy with this id, if there is one."""
        if (lease := self.syncs.waiting.leases.pop(service_id, None)) is not None:
            self.syncs.waiting.remove(lease.registration)
            self.claims.remove(lease.registration, position)
            self.bytes -= lease.size_bytes

    def _bring_back(self, ended: Lease, when: When, cause: str) -> None:
        """Show the copies that have waited only for this registration.

        Its instance must still be there, so that the address is never empty.
        """
        left, waiting = ended.registration, self.syncs.waiting
        if not waiting.leases or left.copy is not None:
            return
        ids = {*waiting.at.get((left.name, canonical_host(left.host), left.port), ())}
        ids |= {left.service_id} & waiting.leases.keys()
        keys = {key_of(waiting.leases[one].registration) for one in ids}
        free = {key for key in keys if not self._has_own(key)}
        if not free:
            return
        is_expiry = kind_of(cause) in EXPIRIES
        alive_ms = ended.heartbeat_ms if is_expiry else when.at_ms
        # The end of an import's copy does not say that the instance shuts down.
        is_handover = COPY_MARK in left.metadata and self._is_healthy(left)
        for service_id in sorted(ids):
            lease = waiting.leases[service_id]
            copy = lease.registration.copy
            assert copy is not None
            if key_of(lease.registration) not in free or service_id in self.leases:
                continue
            if self.syncs.records[copy.sync].vouches(left.name, alive_ms, when.at_ms):
                has_passed = is_handover and key_of(lease.registration) == key_of(left)
                self._show_again(lease, when, has_passed=has_passed and not is_expiry)
            self.drop_waiting(service_id, when.position)

    def _has_own(self, key: Key) -> bool:
        """True if a present registration at an address is no copy."""
        return any(
            lease.registration.copy is None and key_of(lease.registration) == spelled
            for spelled in self.addresses.at(key[1], key[2])
            if spelled[0] == key[0]
            for slot in self.slots_at(spelled)
            for lease in filter(None, map(self.leases.get, slot.ids))
        )

    def _is_healthy(self, registration: Registration) -> bool:
        service, key = self.services[registration.name], key_of(registration)
        if (crowd := service.crowds.get(key)) is not None:
            return crowd.members[instance_key(registration)][1].status is Status.HEALTHY
        return service.shown[key].status is Status.HEALTHY

    def _show_again(self, waited: Lease, when: When, *, has_passed: bool) -> None:
        position, at_ms = when.position, when.at_ms
        new = replace(waited.registration, generation=position, registered_at_ms=at_ms)
        status, cause = Status.HEALTHY if has_passed else new.initial_status, REGISTERED
        if new.copy is not None and new.copy.trouble:
            status, cause = Status.UNHEALTHY, by_source(new.copy.trouble)
        self.gone.forget(new.service_id)
        self.ended.forget(new.service_id)
        if self.events.needs_registrations:
            self.log_event(event_log.REGISTERED, new, when)
        lease = Lease(new, position, at_ms, waited.size_bytes)
        self.place(lease, status, cause, when, has_passed=has_passed)

    def remember(self, tombstones: GoneList, gone: Gone) -> None:
        """Add the tombstone of a removed registration, unless a copy has its id now."""
        if gone.registration.service_id not in self.leases:
            tombstones.remember(gone)

    def has_undrained_copy(self, sync: str) -> bool:
        """True if a sync has a copy that is neither drained nor in maintenance."""
        own = (self.leases[one].registration for one in self.syncs.copies_of(sync))
        shown = (self.instance(instance_key(registration)) for registration in own)
        return any(one and one.status is not Status.DRAINING for one in shown)

    def end_copy(self, service_id: ServiceId, when: When, cause: str) -> None:
        """End a copy. No heartbeat revives it."""
        registration = self.leases[service_id].registration
        status = self.slot_of(registration).status
        self.log_event(DEREGISTERED, registration, when, cause)
        lease = self.remove(service_id, when, cause)
        if not is_remote(service_id):  # Its own datacenter keeps the tombstone.
            self.ended.remember(gone_of(lease, status, cause, when))

    def begin_results(
        self,
        registration: Registration,
        former: Lease | None,
        slot: Slot | None,
        status: Status,
        cause: str,
        when: When,
    ) -> tuple[Status, str]:
        """Set a registration's first results. Return the status and cause to show."""
        service_id, before, known = registration.service_id, registration, []
        found = self.results.entries.get(service_id, ())
        if former is not None:
            before = former.registration
            known = [
                (check, result)
                for check, result in zip(before.checks, found, strict=True)
                # What probes found at another address says nothing here.
                if check.is_reported or slot is not None
            ]
            self.results.drop(service_id)
        results = first_results(registration, status, when, known)
        if results:
            self.results.add(service_id, results)
        if not starts_by_results(registration):
            return status, cause
        failing = failing_probes(registration, results)
        status, cause = status_by_results(failing)
        if slot is None or slot.status is not status:
            return status, cause
        were_failing = [result.check_id for result in failing_probes(before, found)]
        is_same = were_failing == [result.check_id for result in failing]
        if (
            status is Status.UNHEALTHY
            and kind_of(slot.cause) is not CauseKind.CHECK_FAILED
        ):
            is_same = False
        return status, slot.cause if is_same else cause

    def separate(
        self, lease: Lease, machine: tuple[str, ...], when: When, *, keeps_status: bool
    ) -> None:
        """Make a registration an instance of its own, with the same generation.

        Unless it ``keeps_status``, it begins as if its checks had never run.
        """
        former = lease.registration
        service_id, slot = former.service_id, self.slot_of(former)
        shared = self.instance(slot.key)
        registration = replace(former, is_separate=True, machine=machine)
        self.leases[service_id] = replace(lease, registration=registration)
        status, cause, since_ms = slot.status, slot.cause, slot.since_ms
        if not keeps_status:
            status, cause, since_ms = Status.HEALTHY, SEPARATED, when.at_ms
            if lease.expired:
                status, cause = Status.UNHEALTHY, ALL_EXPIRED
            elif registration.is_probed:
                status = Status.STARTING
            if results := self.results.entries.get(service_id):
                known = zip(former.checks, results, strict=True)
                begun = first_results(former, status, when, known)
                # The times of reports go on.
                each = zip(former.checks, results, begun, strict=True)
                results = tuple([old if c.is_reported else new for c, old, new in each])
                self.results.update(service_id, results)
        own = SeparateSlot(slot.key, (service_id,), status, cause, since_ms)
        self.show(own, when, split_from=shared)
        self._leave(former, when, "")

    def _claims_at(self, when: When) -> int:
        return when.position if self.rules.guarded_names else 0

    def _pop_lease(self, service_id: ServiceId, when: When) -> Lease:
        lease = self.leases.pop(service_id)
        self.bytes -= lease.size_bytes
        self.claims.remove(lease.registration, self._claims_at(when))
        if lease.registration.annotations:
            self.substitutes.remove(lease.registration)
            self.annotated.remove(lease.registration)
        if lease.registration.copy is not None:
            self.syncs.remove(lease.registration)
        self.results.drop(service_id)
        self.bodies.pop(service_id, None)
        self.maintenance.pop(service_id, None)
        return lease

    def _others(
        self, slot: Slot, service_id: ServiceId, when: When
    ) -> tuple[ServiceId, ...]:
        """Return the instance's other registrations, after making room for this one."""
        ids = slot.ids
        if service_id in ids:
            return tuple([other for other in ids if other != service_id])
        if len(ids) < self.limits.registrations_per_instance:
            return ids
        self.displace(ids[0], slot.status, when)
        return ids[1:]

    def displace(self, service_id: ServiceId, status: Status, when: When) -> None:
        """End a registration because its instance has too many.

        The caller takes it off the instance, which has this ``status``.
        """
        lease = self._pop_lease(service_id, when)
        self.log_event(DEREGISTERED, lease.registration, when, DISPLACED)
        self.ended.remember(gone_of(lease, status, DISPLACED, when))

    def remove(self, service_id: ServiceId, when: When, cause: str) -> Lease:
        """Remove a registration; its instance disappears with the last one."""
        lease = self._pop_lease(service_id, when)
        was_renewed = lease.renewed_at > lease.registration.generation
        self._bring_back(lease, when, cause)
        copy, key = self.leases.get(service_id), instance_key(lease.registration)
        if copy is not None and instance_key(copy.registration) == key:
            return lease  # The copy with its id has taken over the instance.
        self._leave(lease.registration, when, cause, lease.heartbeat_ms * was_renewed)
        if self.rules.service_states and self._was_restarted(lease, cause):
            service = self.services[lease.registration.name]
            self.setbacks.follow_restart(service, lease.registration, when, cause)
        return lease

    def _was_restarted(self, ended: Lease, cause: str) -> bool:
        """True if a program was killed, and listed again before anything showed that.

        A client without heartbeats may just register again and again.
        """
        r = ended.registration
        service, key = self.services.get(r.name), (r.name, r.host, r.port)
        if service is None or key not in service.shown:
            return False
        if service.shown[key].status is not Status.HEALTHY or key in self.syncs.at:
            return False
        is_expiry = kind_of(cause) is CauseKind.LEASE_EXPIRED
        if not is_expiry or ended.renewed_at == r.generation:
            return False
        crowd = service.crowds.get(key)
        slots = (s for s, _ in crowd.members.values()) if crowd else (self.slots[key],)
        oldest = islice((one for slot in slots for one in slot.ids), SHARERS_LOOKED_AT)
        restart = min(self.leases[one].registration.generation for one in oldest)
        if restart < ended.renewed_at or self.may_be_empty(r.name):
            return False
        return not self.setbacks.was_off(key, restart)

    def set_status(self, slot: Slot, status: Status, cause: str, when: When) -> None:
        """Change the status of an instance, or only its cause."""
        self.show(replace(slot, status=status, cause=cause, since_ms=when.at_ms), when)

    def refresh(self, key: Key, when: When, why: str = "") -> None:
        """Update all instances at an address after a change of its drain.

        ``why`` is for the history, if it differs from the cause that readers see.
        """
        if key not in self.slots:
            self.changed.append(key)
        for slot in self.slots_at(key):
            self.show(slot, when, why)

    def elect(
        self, service_id: ServiceId, rights: tuple[str, ...] | None, when: When
    ) -> None:
        """Show a registration as the leader. ``rights`` are as in ``Register``."""
        leader = self.leases[service_id].registration
        name, address = leader.name, host_port(leader.host, leader.port)
        elections = self.elections
        hides = name not in elections.entries and elections.may_have_own_tags(name)
        bars = elections.bars_of(leader, rights)
        elected = Election(service_id, address, when.at_ms, bars)
        elections.put(name, elected, when.position)
        if hides:
            self._show_own_leader_tags(name, when)
        self.show(self.slot_of(leader), when)
        cause = lead_taken(address, service_id, when.position)
        self.history.note((name, "", 0), ServiceId(""), when, VACANT, ELECTED, cause)

    def end_lead(self, name: ServiceName, end: LockEnd, when: When) -> None:
        """Take the tag from the leader of a service."""
        election = replace(self.elections.entries[name], end=end, since_ms=when.at_ms)
        lease = self.leases.get(election.service_id)
        leader = lease and lease.registration.name == name and lease.registration
        if leader and not self.rules.lead_stays_at_address:  # It may have moved.
            election = replace(election, address=host_port(leader.host, leader.port))
        self.elections.put(name, election, when.position)
        if leader:
            self.show(self.slot_of(leader), when)
        if end is not LockEnd.RESTORED:  # A restore has no wall time.
            cause = lead_ended(election.address, end)
            self.history.note(
                (name, "", 0), ServiceId(""), when, ELECTED, VACANT, cause
            )
        if name not in self.services:
            self._suspend_election(name, when)

    def _suspend_election(self, name: ServiceName, when: When) -> None:
        """End the elections of an empty service. If it is down, they resume with it."""
        if self.elections.is_vacant(name) and name in self.outages.down:
            self.outages.elections[name] = self.elections.entries[name]
        self.end_election(name, when)

    def end_election(self, name: ServiceName, when: When) -> None:
        """Let a service without a leader hold no more elections."""
        if self.elections.is_vacant(name):
            self.elections.drop(name, when.position)
            if self.elections.may_have_own_tags(name):
                self._show_own_leader_tags(name, when)

    def _show_own_leader_tags(self, name: ServiceName, when: When) -> None:
        """Hide or show the tag on the instances that have registered with it."""
        service = self.services.get(name)
        for key in list(service.shown) if service else ():
            for slot in self.slots_at(key):
                if any(map(is_leader_tag, self.leases[slot.ids[-1]].registration.tags)):
                    self.show(slot, when)

    def open_service(self, name: ServiceName, index: int) -> Service:
        """Add a service. The caller adds its first instance at once."""
        service = Service(name, index, {})
        self.services[name] = service
        if is_remote(name):
            self.remote_names.add(name)
            self.failovers.add_source(name)
        elif name not in self.failovers.entries:
            self.names.add(name)
        return service

    def put_slot(self, slot: Slot) -> tuple[Instance | None, Instance]:
        """Set an instance, and derive what readers see of it. No listener is told.

        Its service and leases must be set before. Returns what readers saw, and what
        they see now.
        """
        key, instance = slot.key, self._derived(slot)
        if is_machine(key):
            return self.machines.put(slot, instance), instance
        service, representative = self.services[key[0]], self.slots.get(key)
        crowd = service.crowds.get(key) if service.crowds else None
        if representative is None:
            if MARK in key[0]:
                self.remote_addresses += 1
            else:
                self.addresses.add_all((key,))
        elif crowd is None and representative.instance_key != slot.instance_key:
            crowd = service.crowds[key] = Crowd()
            crowd.put(representative, service.shown[key])
        if crowd is None:
            former = self._speak(service, slot, instance)
        else:
            former = crowd.put(slot, instance)
            self._speak(service, *crowd.representative())
        if former is None or former.registration is not instance.registration:
            self.machines.follow(former, instance)
        return former, instance

    def _derived(self, slot: Slot) -> Instance:
        key, leases = slot.key, self.leases
        newest = leases[slot.ids[-1]]
        heartbeat_ms = newest.heartbeat_ms
        if len(slot.ids) > 1:
            heartbeat_ms = max([leases[other].heartbeat_ms for other in slot.ids])
        status, cause, since_ms = slot.status, slot.cause, slot.since_ms
        registration, count = newest.registration, len(slot.ids)
        results: Results = ()
        if registration.checks:
            results = self.results.entries[registration.service_id]
            status, cause, since_ms = shown_status(slot, registration, results)
        if self.machines.blocking.entries and not is_machine(key):
            verdict = self.machines.verdict(registration, status)
            status, cause, since_ms = verdict or (status, cause, since_ms)
        if self.maintenance and (own := self.maintenance.get(registration.service_id)):
            status, cause, since_ms = Status.DRAINING, in_maintenance(own), own.at_ms
        drain = self.drains.get(key) if self.drains else None
        if drain is not None:
            status, cause, since_ms = Status.DRAINING, drained(drain), drain.at_ms
            if drain.left_at:  # The instance is back.
                self.drains[key] = replace(drain, left_at=0)
        is_elected = False
        if (elections := self.elections.entries) and key[0] in elections:
            registration = elections[key[0]].shown(registration, slot.ids)
            is_elected = elections[key[0]].is_led_by(slot.ids)
        return Instance(
            registration, status, cause, heartbeat_ms, count, since_ms,
            self.breakers.get(key), results, is_elected,
        )  # fmt: skip

    def _speak(self, service: Service, slot: Slot, shown: Instance) -> Instance | None:
        """Let an instance speak for its address; return the former representative."""
        key = slot.key
        former = service.shown.get(key)
        was_healthy = former is not None and former.status is Status.HEALTHY
        change = (shown.status is Status.HEALTHY) - was_healthy
        if change:
            self._count_healthy(service, change)
        self.slots[key], service.shown[key] = slot, shown
        if self.breakers.by_state:
            recount(service, former, shown)
        service.view = None
        return former

    def _count_healthy(self, service: Service, change: int) -> None:
        service.healthy += change
        if MARK in service.name:
            self.remote_healthy += change
        else:
            self.healthy += change

    def show(
        self, slot: Slot, when: When, why: str = "", split_from: Instance | None = None
    ) -> None:
        """Set an instance, and note the change that readers see.

        ``why``: see ``refresh``. An instance that is ``split_from`` another one is not
        new to readers, so the history shows only how the two differ.
        """
        key = slot.key
        if is_machine(key):
            self._show_machine(slot, when, *self.put_slot(slot))
            return
        index = when.index
        service = self.services.get(key[0])
        if service is None:
            service = self.open_service(key[0], index)
            self.expectations.left.drop(key[0])
            if election := self.outages.elections.pop(key[0], None):
                self.elections.put(key[0], election, when.position)
        service.index = index
        before, after = self.put_slot(slot)
        was_off = before is not None and before.status is not Status.HEALTHY
        is_back = was_off and after.status is Status.HEALTHY
        if is_back and self.rules.since_follows_return and after.since_ms < when.at_ms:
            # A drain or its machine has kept it off the list until now.
            _, after = self.put_slot(replace(slot, since_ms=when.at_ms))
        self.announce(slot)
        was, cause = "", why or after.cause
        if (before := before or split_from) is not None:
            if before.status is after.status and before.cause == after.cause:
                return  # Readers see no change.
            was = before.status._value_
        service_id, now = after.registration.service_id, after.status._value_
        transition = self.history_of(key[0]).note(
            key, service_id, when, was, now, cause
        )
        self.follow_outage(service, transition, before)
        if was and was != now:
            self.events.add(STATUS, key[0], transition)

    def follow_outage(
        self,
        service: Service,
        line: Transition,
        before: Instance | None = None,
        alive_ms: int = 0,
    ) -> None:
        """Update the outage and the setbacks of a service after a transition.

        ``before`` is the instance as it was, if its status has changed or it has ended.
        """
        if MARK in service.name:  # Its own datacenter judges it.
            return
        if not self.rules.service_states:
            if self.rules.outages:
                self.outages.follow(service, line)
            return
        name, outages, setbacks = service.name, self.outages, self.setbacks
        if before is not None:
            is_job = self.may_be_empty(name)
            setbacks.follow_instance(service, line, before, alive_ms, is_job=is_job)
        setbacks.follow_size(service, line.position)
        if service.lists_any:
            setbacks.follow_listed(name, outages.down.get(name), line.position)
            outages.drop(name)
            return
        is_drained = line.after == Status.DRAINING
        if before is not None and before.status is Status.DRAINING and not line.after:
            line, is_drained = replace(line, cause=before.cause), True
        if self.may_be_empty(name):
            outages.follow_excused(service, line)
        elif is_drained:
            outages.follow_drained(service, line)
        elif not line.after:
            outages.follow_end(service, line)
        else:
            outages.follow(service, line)

    def may_be_empty(self, name: ServiceName) -> bool:
        """True if an operator or the metadata of a service says so."""
        if not self.rules.service_states:
            return False
        expectation = self.expectations.of(name, self.services.get(name))
        return expectation is not None and not expectation.instances

    def expiring(self) -> tuple[ExpiringMap[Any], ...]:
        """Return the maps whose records ``Lapse`` ends."""
        return (*self.setbacks.maps, self.expectations.left)

    def announce(self, slot: Slot) -> None:
        """Have the listeners told that an instance came, changed or went."""
        if type(slot) is SeparateSlot:
            self.changed_separately.append(slot.instance_key)
            if self.changed and self.changed[-1] == slot.key:
                return  # A drain or a breaker changes all instances at the address.
        self.changed.append(slot.key)

    def _show_machine(
        self, slot: Slot, when: When, before: Instance | None, after: Instance | None
    ) -> None:
        """Update the instances that a record applied to, or applies to now."""
        self.changed_separately.append(slot.instance_key)
        records = [each for each in (before, after) if each is not None]
        for guest in self.slots_on({n for each in records for n in reach_of(each)}):
            if any(matches(each.registration.tags, guest.key[0]) for each in records):
                self.show(guest, when)

    def log_event(
        self, what: str, registration: Registration, when: When, cause: str = ""
    ) -> None:
        """Add an event about a service's registration to the event log."""
        if registration.is_machine:
            return
        service_id, host = registration.service_id, registration.host
        position, at_ms, port = when.position, when.at_ms, registration.port
        transition = Transition(position, at_ms, service_id, host, port, "", "", cause)
        self.events.add(what, registration.name, transition)

    def _leave(
        self, registration: Registration, when: When, cause: str, alive_ms: int = 0
    ) -> None:
        slot = self.slot_of(registration)
        service_id = registration.service_id
        ids = tuple([other for other in slot.ids if other != service_id])
        if ids:
            status, cause, since_ms = slot.status, slot.cause, slot.since_ms
            are_expired = [self.leases[other].expired for other in ids]
            if all(are_expired) and status is not Status.UNHEALTHY:
                # Only expired ones are left. A passing check makes it healthy again.
                status, cause = Status.UNHEALTHY, ALL_EXPIRED
                since_ms = when.at_ms
            self.show(Slot(slot.key, ids, status, cause, since_ms), when)
            return
        self.take_away(slot, service_id, when, cause, alive_ms)

    def take_away(
        self,
        slot: Slot,
        service_id: ServiceId,
        when: When,
        cause: str,
        alive_ms: int = 0,
    ) -> None:
        """Remove an instance whose last registration, ``service_id``, has left.

        Without a ``cause`` the history does not show it. ``alive_ms`` is the last
        renewal of that registration; 0: there was none.
        """
        key = slot.key
        if is_machine(key):
            self._show_machine(
                slot, when, self.machines.remove(slot.instance_key), None
            )
            return
        service = self.services[key[0]]
        crowd = service.crowds.get(key)
        if crowd is None:
            shown = self._vacate(service, key, when)
        else:
            shown = crowd.pop(slot.instance_key)
            self._speak(service, *crowd.representative())
            if len(crowd.members) == 1:
                del service.crowds[key]
        self.machines.follow(shown, None)
        service.view = None
        service.index = when.index
        was_last = (
            not service.shown and self.rules.service_states and not is_remote(key[0])
        )
        if was_last:
            self.expectations.outlive(shown, when.position)
        if cause:
            was = shown.status._value_
            line = self.history_of(key[0]).note(key, service_id, when, was, "", cause)
            self.follow_outage(service, line, shown, alive_ms)
        if was_last:
            self.outages.keep_contact(service.name, contact_in((shown,)))
        if not service.shown:
            self._close_service(service, when.index)
            self._suspend_election(service.name, when)
        self.announce(slot)

    def _vacate(self, service: Service, key: Key, when: When) -> Instance:
        """Remove an address with its only instance; return the instance."""
        del self.slots[key]
        if MARK in key[0]:
            self.remote_addresses -= 1
        else:
            self.addresses.remove(key)
        if key in self.drains:
            drain = self.drains[key]
            self.drains[key] = replace(drain, left_at=when.position)
        shown = service.shown.pop(key)
        if shown.status is Status.HEALTHY:
            self._count_healthy(service, -1)
        if shown.breaker is not None:
            self.breakers.drop(key)
            recount(service, shown, None)
        return shown

    def _close_service(self, service: Service, index: int) -> None:
        del self.services[service.name]
        if is_remote(service.name):
            self.remote_names.remove(service.name)
            self.failovers.remove_source(service.name)
        elif service.name not in self.failovers.entries:
            self.names.remove(service.name)
        self.removal_index = index

    def discard(self, count: int) -> bool:
        """Free about ``count`` entries of each map; return True once all are freed.

        Freeing 100,000 registrations at once would block the event loop for a tenth of
        a second. The state must not be used any more.
        """
        maps: tuple[MutableMapping[Any, Any], ...] = (
            self.leases,
            self.gone.entries,
            self.gone.maintenance,
            self.ended.entries,
            self.drains,
            self.bodies,
            self.maintenance,
            self.policies,
        )
        for _ in range(count):
            if self.slots:
                key, _slot = self.slots.popitem()
                service = self.services[key[0]]
                service.shown.pop(key)
                service.view = None
            elif self.services:
                self.services.popitem()
            for entries in maps:
                if entries:
                    entries.popitem()
        indexes = (
            self.addresses, self.breakers, self.history, self.names, self.events,
            self.results, self.substitutes, self.annotated, self.machines, self.syncs,
            self.outages, self.callers, self.claims, self.setbacks, self.expectations,
            self.reservations, self.policy_history, self.elections, self.failovers,
            self.remote_names, self.remote_history,
        )  # fmt: skip
        for index in indexes:
            index.discard(count)
        parts: tuple[Sized, ...] = (self.slots, self.services, *maps, *indexes)
        return not any(len(part) for part in parts)
