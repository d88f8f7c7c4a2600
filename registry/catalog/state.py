"""The catalog's state, and the few ways in which it changes. Pure.

These maps decide everything, and a snapshot holds exactly them:

    leases    service_id         -> Lease    a registration and its last renewal
    slots     (name, host, port) -> Slot     an instance: its registrations and status
    services  name               -> Service  the index of its last change
    gone      service_id         -> Gone     expired; a heartbeat can revive them
    ended     service_id         -> Gone     ended otherwise; kept for `registry why`
    drains    (name, host, port) -> Drain    also while the instance is away
    results   service_id         -> Results  of its named checks
    maintenance  service_id      -> Drain    a drain that ends with the registration
    breakers  (name, host, port) -> Breaker  of instances that were cut off once
    policies  name               -> Policy   also of services without instances
    history   the last transitions of each service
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
from collections.abc import MutableMapping, Sized
from typing import Any

from msgspec.structs import replace

from registry.catalog.cause_texts import (
    ALL_EXPIRED,
    DISPLACED,
    ELSEWHERE,
    drained,
    in_maintenance,
)
from registry.catalog.commands import Key
from registry.catalog.event_log import DEREGISTERED, STATUS, EventLog
from registry.catalog.history import History
from registry.catalog.indexes import (
    Addresses,
    BreakerRecords,
    SortedNames,
    Substitutes,
    recount,
)
from registry.catalog.limits import Limits
from registry.catalog.named_checks import (
    CheckResults,
    Results,
    first_results,
    shown_status,
)
from registry.catalog.records import (
    Lease,
    PolicyRecord,
    Service,
    Slot,
    When,
    key_of,
)
from registry.catalog.tombstones import GoneList, gone_of
from registry.model import (
    Drain,
    Instance,
    Registration,
    ServiceId,
    ServiceName,
    Status,
    Transition,
)


class State:
    """Every registration, and what is derived from them.

    ``tests/support/oracles/catalog_invariants.py`` lists what holds between two
    commands.
    """

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        # Whether the agreed schema is ADDRESSES_BY_VALUE or newer: then only canonical
        # hosts are added. ``merging`` moves those that were there before.
        self.by_value = False
        # The log index up to which everything is applied.
        self.index = 0
        # The log index of the last removal of a service.
        self.removal_index = 0
        self.leases: dict[ServiceId, Lease] = {}
        self.slots: dict[Key, Slot] = {}
        self.services: dict[ServiceName, Service] = {}
        self.gone = GoneList(max_count=limits.gone, max_bytes=limits.gone_bytes)
        self.ended = GoneList(max_count=limits.ended, max_bytes=limits.ended_bytes)
        self.drains: OrderedDict[Key, Drain] = OrderedDict()
        self.results = CheckResults()
        self.maintenance: dict[ServiceId, Drain] = {}
        self.breakers = BreakerRecords()
        self.policies: dict[ServiceName, PolicyRecord] = {}
        self.history = History(
            max_in_all=limits.history, max_of_service=limits.history_of_service
        )
        self.events = EventLog(max_events=limits.events)
        self.addresses = Addresses()
        self.substitutes = Substitutes()
        self.healthy = 0
        # Sum of ``size_bytes`` of all leases.
        self.bytes = 0
        # What has changed since the listeners were last called.
        self.changed: list[Key] = []
        self.changed_policies: list[ServiceName] = []
        self.names = SortedNames()

    def begin_cluster_at(self, index: int) -> None:
        """Mark every service as changed at ``index``; see ``CatalogMachine``."""
        self.index = self.removal_index = index
        for service in self.services.values():
            service.index = index
            service.view = None

    def instance(self, service_id: ServiceId) -> Instance | None:
        """Return the instance behind a registration, as readers see it."""
        lease = self.leases.get(service_id)
        if lease is None:
            return None
        key = key_of(lease.registration)
        return self.shown(self.services[key[0]], key)

    def shown(self, service: Service, key: Key) -> Instance | None:
        """Return one instance of a service, with the time of its last renewal."""
        if service.renewed and (slot := self.slots.get(key)) is not None:
            for service_id in slot.ids:
                if service_id in service.renewed:
                    service.renewed.remove(service_id)
                    _show_renewal(service, self.leases[service_id])
        return service.shown.get(key)

    def show_renewals(self, service: Service) -> None:
        """Bring ``last_heartbeat_ms`` of all instances of a service up to date.

        A renewal leaves that to the next reader, as most are followed by another one
        before the next read.
        """
        for service_id in service.renewed:
            if (lease := self.leases.get(service_id)) is not None:
                _show_renewal(service, lease)
        service.renewed.clear()

    def place(
        self, key: Key, lease: Lease, status: Status, cause: str, when: When
    ) -> None:
        """Add a registration as the newest of its instance, and set the status.

        It replaces the registration with the same id, which may have had another
        address. If the instance has too many registrations, its oldest one ends, as if
        it had been deregistered.
        """
        service_id = lease.registration.service_id
        former = self.leases.get(service_id)
        slot = self.slots.get(key)
        ids: tuple[ServiceId, ...] = (service_id,)
        since_ms = when.at_ms
        if slot is not None:
            ids = (*self._others(slot, service_id, when), service_id)
            if slot.status is status and slot.cause == cause:
                since_ms = slot.since_ms
        self.leases[service_id] = lease
        self.bytes += lease.size_bytes
        if former is not None:
            self.substitutes.remove(former.registration)
        self.substitutes.add(lease.registration)
        if lease.registration.checks or former is not None:
            self._begin_results(lease.registration, former, status, when)
        # First, so that the service does not disappear when a registration moves.
        self.show(Slot(key, ids, status, cause, since_ms), when)
        if former is not None:
            self.bytes -= former.size_bytes
            if key_of(former.registration) != key:
                self._leave(former.registration, when, ELSEWHERE)

    def _begin_results(
        self,
        registration: Registration,
        former: Lease | None,
        status: Status,
        when: When,
    ) -> None:
        service_id = registration.service_id
        checks = () if former is None else former.registration.checks
        known = zip(checks, self.results.entries.get(service_id, ()), strict=True)
        results = first_results(registration, status, when, known)
        self.results.drop(service_id)
        if results:
            self.results.add(service_id, results)

    def _pop_lease(self, service_id: ServiceId) -> Lease:
        lease = self.leases.pop(service_id)
        self.bytes -= lease.size_bytes
        self.substitutes.remove(lease.registration)
        self.results.drop(service_id)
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
        lease = self._pop_lease(service_id)
        self.log_event(DEREGISTERED, lease.registration, when, DISPLACED)
        self.ended.remember(gone_of(lease, status, DISPLACED, when))

    def remove(self, service_id: ServiceId, when: When, cause: str) -> Lease:
        """Remove a registration; its instance disappears with the last one."""
        lease = self._pop_lease(service_id)
        self._leave(lease.registration, when, cause)
        return lease

    def set_status(self, key: Key, status: Status, cause: str, when: When) -> None:
        """Change the status of an instance, or only its cause."""
        slot = Slot(key, self.slots[key].ids, status, cause, when.at_ms)
        self.show(slot, when)

    def refresh(self, key: Key, when: When, why: str = "") -> None:
        """Update what readers see after a change of a drain, maintenance or check.

        ``why`` is for the history, if it differs from the cause that readers see.
        """
        slot = self.slots.get(key)
        if slot is None:
            self.changed.append(key)
        else:
            self.show(slot, when, why)

    def open_service(self, name: ServiceName, index: int) -> Service:
        """Add a service. The caller adds its first instance at once."""
        service = Service(name, index, {})
        self.services[name] = service
        self.names.add(name)
        return service

    def put_slot(
        self, slot: Slot, service: Service
    ) -> tuple[Instance | None, Instance]:
        """Set an instance, and derive what readers see of it.

        Its leases must be set before. Returns what readers saw, and what they see now.
        """
        key = slot.key
        leases = self.leases
        newest = leases[slot.ids[-1]]
        heartbeat_ms = newest.heartbeat_ms
        if len(slot.ids) > 1:
            heartbeat_ms = max([leases[other].heartbeat_ms for other in slot.ids])
        former = service.shown.get(key)
        if former is None:
            self.addresses.add_all((key,))
        status, cause, since_ms = slot.status, slot.cause, slot.since_ms
        registration, count = newest.registration, len(slot.ids)
        results: Results = ()
        if registration.checks:
            results = self.results.entries[registration.service_id]
            status, cause, since_ms = shown_status(slot, registration, results)
        if self.maintenance and (own := self.maintenance.get(registration.service_id)):
            status, cause, since_ms = Status.DRAINING, in_maintenance(own), own.at_ms
        drain = self.drains.get(key) if self.drains else None
        if drain is not None:
            status, cause, since_ms = Status.DRAINING, drained(drain), drain.at_ms
            if drain.left_at:  # The instance is back.
                self.drains[key] = replace(drain, left_at=0)
        was_healthy = former is not None and former.status is Status.HEALTHY
        change = (status is Status.HEALTHY) - was_healthy
        self.healthy += change
        service.healthy += change
        self.slots[key] = slot
        breaker = self.breakers.get(key) if self.breakers else None
        shown = service.shown[key] = Instance(
            registration, status, cause, heartbeat_ms, count, since_ms, breaker, results
        )
        if breaker is not None:
            recount(service, former, shown)
        service.view = None
        return former, shown

    def show(self, slot: Slot, when: When, why: str = "") -> None:
        """Set an instance, and note the change that readers see.

        ``why``: see ``refresh``.
        """
        key = slot.key
        index = when.index
        service = self.services.get(key[0])
        if service is None:
            service = self.open_service(key[0], index)
        service.index = index
        before, after = self.put_slot(slot, service)
        self.changed.append(key)
        was, cause = "", why or after.cause
        if before is not None:
            if before.status is after.status and before.cause == after.cause:
                return  # Readers see no change.
            was = before.status._value_
        service_id, now = after.registration.service_id, after.status._value_
        transition = self.history.note(key, service_id, when, was, now, cause)
        if was and was != now:
            self.events.add(STATUS, key[0], transition)

    def log_event(
        self, what: str, registration: Registration, when: When, cause: str = ""
    ) -> None:
        """Add an event about a registration to the event log."""
        service_id, host = registration.service_id, registration.host
        position, at_ms, port = when.position, when.at_ms, registration.port
        transition = Transition(position, at_ms, service_id, host, port, "", "", cause)
        self.events.add(what, registration.name, transition)

    def _leave(self, registration: Registration, when: When, cause: str) -> None:
        key = key_of(registration)
        slot = self.slots[key]
        service_id = registration.service_id
        ids = tuple([other for other in slot.ids if other != service_id])
        if ids:
            status, cause, since_ms = slot.status, slot.cause, slot.since_ms
            are_expired = [self.leases[other].expired for other in ids]
            if all(are_expired) and status is not Status.UNHEALTHY:
                # Only expired ones are left. A passing check makes it healthy again.
                status, cause = Status.UNHEALTHY, ALL_EXPIRED
                since_ms = when.at_ms
            self.show(Slot(key, ids, status, cause, since_ms), when)
            return
        self.take_away(key, service_id, when, cause)

    def take_away(
        self, key: Key, service_id: ServiceId, when: When, cause: str
    ) -> None:
        """Remove an instance whose last registration, ``service_id``, has left."""
        del self.slots[key]
        self.addresses.remove(key)
        if key in self.drains:
            drain = self.drains[key]
            self.drains[key] = replace(drain, left_at=when.position)
        service = self.services[key[0]]
        shown = service.shown.pop(key)
        if shown.status is Status.HEALTHY:
            self.healthy -= 1
            service.healthy -= 1
        if shown.breaker is not None:
            self.breakers.drop(key)
            recount(service, shown, None)
        service.view = None
        service.index = when.index
        before = shown.status._value_
        self.history.note(key, service_id, when, before, "", cause)
        if not service.shown:
            self._close_service(service, when.index)
        self.changed.append(key)

    def _close_service(self, service: Service, index: int) -> None:
        del self.services[service.name]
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
            self.ended.entries,
            self.drains,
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
            self.results, self.substitutes,
        )  # fmt: skip
        for index in indexes:
            index.discard(count)
        parts: tuple[Sized, ...] = (self.slots, self.services, *maps, *indexes)
        return not any(len(part) for part in parts)


def _show_renewal(service: Service, lease: Lease) -> None:
    key = key_of(lease.registration)
    former = service.shown.get(key)  # The id may belong to another service by now.
    if former is not None and lease.heartbeat_ms > former.last_heartbeat_ms:
        service.shown[key] = Instance(
            former.registration,
            former.status,
            former.cause,
            lease.heartbeat_ms,
            former.registrations,
            former.since_ms,
            former.breaker,
            former.results,
        )
