"""The catalog's write side: changes of registrations that affect several stores.

``stores`` lists the stores. A snapshot holds only their primary maps, and everything
else is rebuilt from those after a restore (invariant I8).

Stored values are immutable, and are replaced instead of modified. Taking a snapshot
therefore needs only a shallow copy of each map, which takes milliseconds for 100,000
registrations. Mutable leases would be cheaper to renew, but a snapshot would have to
copy them one by one on the event loop. (``StoredService`` is an exception: it is
mutable, and holds what is derived for readers.)

Stored values never form reference cycles. For example, an instance's ``Slot`` holds
registration ids, not leases. The garbage collector can therefore ignore them
(``gc=False``).
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from registry.model import (
    Instance,
    InstanceDescription,
    Registration,
    ServiceId,
    ServiceName,
    Status,
    Transition,
)
from registry.state.catalog import event_log
from registry.state.catalog.causes.cause_kinds import LOSSES, kind_of
from registry.state.catalog.causes.cause_texts import (
    ALL_EXPIRED,
    DISPLACED,
    ELSEWHERE,
    GAVE_WAY,
    REGISTERED,
    UNLISTED,
    by_source,
    drained,
    in_maintenance,
)
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.event_log import DEREGISTERED, STATUS
from registry.state.catalog.instances.machines import reach_of
from registry.state.catalog.instances.named_checks import (
    Results,
    passing_results,
    shown_status,
)
from registry.state.catalog.instances.tombstones import gone_of
from registry.state.catalog.limits import Limits, with_reserves
from registry.state.catalog.outages import following
from registry.state.catalog.outages.declarations import contact_in
from registry.state.catalog.policies.unlistings import Unlisting
from registry.state.catalog.records import (
    POSITION_BITS,
    Changes,
    Lease,
    SeparateSlot,
    Slot,
    StoredService,
    When,
    instance_key,
    is_machine,
)
from registry.state.catalog.stores import Stores
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import is_remote


class State(Stores):
    """The write side of the catalog.

    ``tests/support/oracles/catalog_invariants.py`` lists the invariants that hold
    between two commands.
    """

    def __init__(self, limits: Limits) -> None:
        super().__init__(limits)
        self.limits = limits
        # The log index up to which everything is applied.
        self.index = 0
        self.changes = Changes()
        # The maps of ``instances`` that nearly every command reads.
        self.leases, self.slots = self.instances.leases, self.instances.slots
        self.services = self.instances.services
        # ``concerned`` lists the stores that can affect a new instance, such as the
        # drains. ``concerned_while`` has one map for each of these stores. While a
        # store's map is empty, that store cannot affect a new instance.
        self.concerned = [s for s in self.stores() if s.concerns_while is not None]
        self.concerned_while = [store.concerns_while for store in self.concerned]

    def limits_for(self, uses_reserve: bool) -> Limits:
        """Return the catalog's size limits that apply to a command.

        If the command has ``uses_reserve`` set, and the cluster's schema has reserves,
        the cluster-wide limits are a little higher; see ``with_reserves``.
        """
        has_reserve = uses_reserve and self.rules.reserves
        return with_reserves(self.limits) if has_reserve else self.limits

    def place(
        self, lease: Lease, status: Status, cause: str, when: When,
        *, has_passed: bool = False,
    ) -> None:  # fmt: skip
        """Add a registration as the newest of its instance, and set the status.

        The registration replaces the one with the same id, which may have belonged to
        another instance. If the instance has too many registrations, its oldest one
        ends, as if it had been deregistered. With ``has_passed``, the checks of a new
        registration begin as passing.
        """
        registration = lease.registration
        service_id, own = registration.service_id, instance_key(registration)
        former = self.leases.get(service_id)
        slot = self.instances.slot(own)
        ids: tuple[ServiceId, ...] = (service_id,)
        if slot is not None:
            ids = (*self._others(slot, service_id, when), service_id)
        self.leases[service_id] = lease
        self.instances.weigh(lease, 1)
        self.claims.add(registration, self._claims_at(when))
        if former is not None:
            if self.would_wait(former, registration):
                self.copies.keep_waiting(former, when.position)
            self.claims.remove(former.registration, self._claims_at(when))
            self.instances.substitutes.remove(former.registration)
            self.instances.annotated.remove(former.registration)
            self.syncs.remove(former.registration)
        if registration.copy is not None:
            self.syncs.add(registration)
        if registration.annotations:
            self.instances.substitutes.add(registration)
            self.instances.annotated.add(registration)
        if self.results.bodies:
            for other in ids:
                self.results.bodies.pop(other, None)
        if has_passed and registration.checks:
            self.results.add(service_id, passing_results(registration, when))
        elif registration.checks or former is not None:
            status, cause = self.results.begin(
                registration, former, slot, status, cause, when
            )
        since_ms = when.at_ms
        if slot is not None and slot.status is status and slot.cause == cause:
            since_ms = slot.since_ms
        kind = SeparateSlot if registration.is_separate else Slot
        key = own[:3] if slot is None else slot.key
        # Show the registration's new instance before removing the registration from its
        # old instance, so that the service does not disappear when a registration
        # moves.
        self.show(kind(key, ids, status, cause, since_ms), when)
        if former is not None:
            self.instances.weigh(former, -1)
            if instance_key(former.registration) != own:
                self._bring_back(former, when, ELSEWHERE)
                self.leave(former.registration, when, ELSEWHERE)
        if self.elections.entries and self.rules.lead_stays_at_address:
            self.elections.note_move(registration, when)
        if self.syncs.at and registration.copy is None:
            for copy in sorted(self.syncs.at.get(key, ())):
                if self.rules.waiting_copies:
                    self.copies.keep_waiting(self.leases[copy], when.position)
                self.end_copy(copy, when, GAVE_WAY)

    def would_wait(self, former: Lease, new: InstanceDescription) -> bool:
        """True if a new registration takes a sync copy's id, and so hides the copy."""
        is_taken = former.registration.copy is not None and new.copy is None
        return is_taken and self.rules.waiting_copies

    def _bring_back(self, ended: Lease, when: When, cause: str) -> None:
        if self.copies.waiting:
            for waited, has_passed in self.copies.returning(ended, when, cause):
                self._show_again(waited, when, has_passed=has_passed)

    def _show_again(self, waited: Lease, when: When, *, has_passed: bool) -> None:
        position, at_ms = when.position, when.at_ms
        new = replace(waited.registration, generation=position, registered_at_ms=at_ms)
        status, cause = Status.HEALTHY if has_passed else new.initial_status, REGISTERED
        if new.copy is not None and new.copy.trouble:
            status, cause = Status.UNHEALTHY, by_source(new.copy.trouble)
        self.tombstones.gone.forget(new.service_id)
        self.tombstones.ended.forget(new.service_id)
        if self.events.needs_registrations:
            self.events.note(event_log.REGISTERED, new, when)
        lease = Lease(new, position, at_ms, waited.size_bytes)
        self.place(lease, status, cause, when, has_passed=has_passed)

    def end_copy(self, service_id: ServiceId, when: When, cause: str) -> None:
        """End a sync's copy. A heartbeat cannot revive it."""
        registration = self.leases[service_id].registration
        status = self.instances.slot_of(registration).status
        self.events.note(DEREGISTERED, registration, when, cause)
        lease = self.remove(service_id, when, cause)
        # A copy from another datacenter gets no tombstone here. The original gets one
        # in its own datacenter.
        if not is_remote(service_id):
            self.tombstones.ended.remember(gone_of(lease, status, cause, when))

    def _claims_at(self, when: When) -> int:
        return when.position if self.rules.guarded_names else 0

    def _pop_lease(self, service_id: ServiceId, when: When) -> Lease:
        lease = self.leases.pop(service_id)
        self.instances.weigh(lease, -1)
        self.claims.remove(lease.registration, self._claims_at(when))
        if lease.registration.annotations:
            self.instances.substitutes.remove(lease.registration)
            self.instances.annotated.remove(lease.registration)
        if lease.registration.copy is not None:
            self.syncs.remove(lease.registration)
        self.results.drop(service_id)
        self.results.bodies.pop(service_id, None)
        self.drains.maintenance.pop(service_id, None)
        return lease

    def _others(
        self, slot: Slot, service_id: ServiceId, when: When
    ) -> tuple[ServiceId, ...]:
        """Return the ids of an instance's registrations, except ``service_id``.

        The caller is about to add ``service_id`` to the instance. If that would exceed
        the limit per instance, this method first ends the oldest registration, and
        leaves it out of the result.
        """
        ids = slot.ids
        if service_id in ids:
            return tuple([other for other in ids if other != service_id])
        if len(ids) < self.limits.registrations_per_instance:
            return ids
        self.displace(ids[0], slot.status, when)
        return ids[1:]

    def displace(self, service_id: ServiceId, status: Status, when: When) -> None:
        """End a registration because its instance has too many registrations.

        The caller must remove the id from the instance. ``status`` is the instance's
        current status.
        """
        lease = self._pop_lease(service_id, when)
        self.events.note(DEREGISTERED, lease.registration, when, DISPLACED)
        self.tombstones.ended.remember(gone_of(lease, status, DISPLACED, when))

    def remove(self, service_id: ServiceId, when: When, cause: str) -> Lease:
        """Remove a registration, and its instance if no other registration is left."""
        lease = self._pop_lease(service_id, when)
        was_renewed = lease.renewed_at > lease.registration.generation
        self._bring_back(lease, when, cause)
        copy, key = self.leases.get(service_id), instance_key(lease.registration)
        if copy is not None and instance_key(copy.registration) == key:
            # This registration had hidden a sync's copy with the same id. That copy has
            # now taken over the instance.
            return lease
        self.leave(lease.registration, when, cause, lease.heartbeat_ms * was_renewed)
        if self.rules.service_states and following.was_restarted(self, lease, cause):
            service = self.services[lease.registration.name]
            self.setbacks.follow_restart(service, lease, when, cause, self.rules)
        return lease

    def set_status(
        self, slot: Slot, status: Status, cause: str, when: When, alive_ms: int = 0
    ) -> None:
        """Change the status of an instance, or only its cause."""
        slot = replace(slot, status=status, cause=cause, since_ms=when.at_ms)
        self.show(slot, when, alive_ms=alive_ms)

    def refresh(self, key: Key, when: When, why: str = "") -> None:
        """Recompute all instances at an address after its drain has changed.

        ``why`` is the cause to write to the history. If it is empty, the history gets
        the cause that readers see.
        """
        if key not in self.slots:
            self.changes.addresses.append(key)
        for slot in self.instances.slots_at(key):
            self.show(slot, when, why)

    def open_service(self, name: ServiceName, index: int) -> StoredService:
        """Add a service. The caller must add its first instance right away."""
        service = StoredService(name, index, {})
        self.services[name] = service
        if is_remote(name):
            self.instances.remote_names.add(name)
            self.failovers.add_source(name)
        elif name not in self.failovers.entries:
            self.instances.names.add(name)
        return service

    def put_slot(self, slot: Slot) -> tuple[Instance | None, Instance]:
        """Store an instance's record (its slot), without notifying any listener.

        This also computes the ``Instance`` that readers see. The instance's service and
        leases must already be stored. Returns a pair: what readers saw before (None for
        a new instance), and what they see now.
        """
        key, instance = slot.key, self._derived(slot)
        if is_machine(key):
            return self.machines.put(slot, instance), instance
        return self.instances.put(slot, instance), instance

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
        drains, maintenance = self.drains.entries, self.drains.maintenance
        if maintenance and (own := maintenance.get(registration.service_id)):
            status, cause, since_ms = Status.DRAINING, in_maintenance(own), own.at_ms
        drain = drains.get(key) if drains else None
        if drain is not None:
            status, cause, since_ms = Status.DRAINING, drained(drain), drain.at_ms
            # ``left_at`` marks a drained address without an instance. It has one now.
            if drain.left_at:
                drains[key] = replace(drain, left_at=0)
        is_elected = False
        if (elections := self.elections.entries) and key[0] in elections:
            registration = elections[key[0]].shown(registration, slot.ids)
            is_elected = elections[key[0]].is_led_by(slot.ids)
        instance = Instance(
            registration, status, cause, heartbeat_ms, count, since_ms,
            self.breakers.get(key), results, is_elected,
        )  # fmt: skip
        if key[0] in self.unlistings.entries:
            return self.unlistings.changing(key[0]).put(slot.instance_key, instance)
        return instance

    def follow_release(self, name: ServiceName) -> None:
        """Set up the hiding of rolled-back versions again, after a policy change.

        The service's canary release says which versions to hide. Readers see no change
        until ``relist`` is called.
        """
        if former := self.unlistings.entries.pop(name, None):
            self.unlistings.due[name] = dict.fromkeys(former.hidden)
        if (release := self.policies.release(name)) and release.unlisted:
            policy, service = self.policies.in_force(name), self.services.get(name)
            shown = service.every() if service else ()
            self.unlistings.entries[name] = Unlisting(release.unlisted, policy, shown)
            self.unlistings.changing(name)

    def relist(self, when: When | None) -> None:
        """Update which instances of rolled-back versions are hidden from lookups.

        A command may have made it necessary to hide some, or to list some again. So
        call this after a command, with that command's ``when``. After loading a
        snapshot, call it with None.
        """
        keys = self.unlistings.settle()
        if when is not None:
            self._show_all(self._relisted(keys, when.at_ms), when)
        else:
            for slot in map(self.instances.slot, keys):
                assert slot is not None
                self.put_slot(slot)
        self.unlistings.due.clear()

    def _relisted(
        self, keys: list[InstanceKey], at_ms: int
    ) -> Iterator[tuple[Slot, Instance]]:
        """Flip each of these healthy instances between listed and hidden."""
        healthy, draining = Status.HEALTHY, Status.DRAINING
        for key in keys:
            slot = self.instances.slot(key)
            assert slot is not None
            slot = replace(slot, since_ms=max(slot.since_ms, at_ms))
            service = self.services[key[0]]
            if service.crowds and slot.key in service.crowds:
                yield slot, self._derived(slot)
                continue
            before = service.shown[slot.key]
            own, cause, since_ms = before.registration, slot.cause, slot.since_ms
            if own.checks:
                results = self.results.entries[own.service_id]
                _, cause, since_ms = shown_status(slot, own, results)
            status, unlisting = healthy, self.unlistings.entries.get(key[0])
            if before.status is healthy:
                status, cause = draining, UNLISTED
                self.unlistings.entries[key[0]].hidden[key] = own.version
            elif unlisting is not None:
                del unlisting.hidden[key]
            yield slot, replace(before, status=status, cause=cause, since_ms=since_ms)

    def _show_all(self, changes: Iterable[tuple[Slot, Instance]], when: When) -> None:
        """Store many changed instances, with the same effect as ``show`` for each.

        Each item of ``changes`` has an instance's stored record (slot), and the
        ``Instance`` that readers will see. One command can drain or list thousands of
        instances, so this method skips ``show`` for simple changes that cannot affect
        the outages of their service.
        """
        position, at_ms = when.position, when.at_ms
        healthy, draining = Status.HEALTHY, Status.DRAINING
        lines: list[tuple[ServiceName, Transition]] = []
        # The last service for which ``is_settled`` was true: draining or relisting one
        # of its instances does not affect its outage or failure records. Remembering
        # the service avoids repeating that test for each instance.
        settled = None
        for slot, after in changes:
            name, host, port = key = slot.key
            service = self.services[name]
            before = service.shown[key]
            was, now = before.status, after.status
            is_back = was is draining and now is healthy
            is_same = was is now and before.cause == after.cause
            is_plain = is_same or (
                (is_back or (was is healthy and now is draining))
                and service.healthy > service.cut_off + 1
                and (service is settled or following.is_settled(self, service))
            )
            is_other = after.registration is not before.registration
            if not is_plain or is_other or key in service.crowds:
                self._note_statuses(lines)
                self.show(slot, when)
                settled = None
                continue
            if is_back and after.since_ms < at_ms and self.rules.since_follows_return:
                slot = replace(slot, since_ms=at_ms)
                after = self._derived(slot)
            service.index = position >> POSITION_BITS
            self.instances.represent(service, slot, after)
            self.changes.announce(slot)
            if is_same:
                continue
            settled, service_id = service, after.registration.service_id
            line = Transition(
                position, at_ms, service_id, host, port,
                was._value_, now._value_, after.cause,
            )  # fmt: skip
            lines.append((name, line))
        self._note_statuses(lines)

    def _note_statuses(self, lines: list[tuple[ServiceName, Transition]]) -> None:
        if lines:
            self.history.own.add_all(lines)
            self.events.add_all(STATUS, lines)
            lines.clear()

    def show(
        self, slot: Slot, when: When, why: str = "", split_from: Instance | None = None,
        alive_ms: int = 0,
    ) -> None:  # fmt: skip
        """Store an instance, and record the change for listeners and the history.

        ``why`` is the cause to write to the history. If it is empty, the history gets
        the cause that readers see. ``alive_ms`` is when the instance was last known to
        be alive, or 0; see ``SetStatus``.

        Pass ``split_from`` when a registration leaves an instance that it may have
        shared with others, to become an instance of its own. ``split_from`` is the
        instance that it leaves. To readers this is not a new instance, so the history
        gets an entry only if the status or cause differs from that of ``split_from``.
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
            # A drain or an unhealthy machine has kept the instance unlisted until now.
            # Set ``since_ms`` to the time at which it is listed again.
            _, after = self.put_slot(replace(slot, since_ms=when.at_ms))
        self.changes.announce(slot)
        was, cause = "", why or after.cause
        if (before := before or split_from) is not None:
            if before.status is after.status and before.cause == after.cause:
                return  # Readers see no change.
            was = before.status._value_
        service_id, now = after.registration.service_id, after.status._value_
        transition = self.history.note(key, service_id, when, was, now, cause)
        following.follow_outage(self, service, transition, before, alive_ms)
        if was and was != now:
            self.events.add(STATUS, key[0], transition)

    def _show_machine(
        self, slot: Slot, when: When, before: Instance | None, after: Instance | None
    ) -> None:
        """Update the instances on a machine after the machine's record has changed.

        ``before`` and ``after`` are the old and the new record, or None if there is
        none. An instance is updated if either record applies to it.
        """
        self.changes.separate.append(slot.instance_key)
        records = [each for each in (before, after) if each is not None]
        names = {name for each in records for name in reach_of(each)}
        guests = self.instances.slots_on(names)
        covered = {
            name
            for name in {guest.key[0] for guest in guests}
            if any(matches(each.registration.tags, name) for each in records)
        }
        changes = ((g, self._derived(g)) for g in guests if g.key[0] in covered)
        self._show_all(changes, when)

    def leave(
        self, registration: Registration, when: When, cause: str, alive_ms: int = 0
    ) -> None:
        """Remove a registration from its instance.

        If the instance has no other registration, end the instance.
        """
        slot = self.instances.slot_of(registration)
        service_id = registration.service_id
        ids = tuple([other for other in slot.ids if other != service_id])
        if ids:
            status, cause, since_ms = slot.status, slot.cause, slot.since_ms
            are_expired = [self.leases[other].expired for other in ids]
            if all(are_expired) and status is not Status.UNHEALTHY:
                # All remaining registrations have expired, so mark the instance as
                # unhealthy. It becomes healthy again if its check passes later.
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
        """Remove an instance whose last registration, ``service_id``, has ended.

        If ``cause`` is empty, the removal is not written to the history. ``alive_ms``
        is the wall time of that registration's last renewal, or 0 if it was never
        renewed.
        """
        key = slot.key
        if is_machine(key):
            self._show_machine(
                slot, when, self.machines.remove(slot.instance_key), None
            )
            return
        service = self.services[key[0]]
        shown = self.instances.pop(service, slot)
        if key[0] in self.unlistings.entries:
            self.unlistings.changing(key[0]).drop(slot.instance_key)
        if key in (drains := self.drains.entries) and key not in self.slots:
            drains[key] = replace(drains[key], left_at=when.position)
        self.vacate(key, when, cause)
        service.index = when.index
        was_last = (
            not service.shown and self.rules.service_states and not is_remote(key[0])
        )
        if was_last:
            self.expectations.outlive(shown, when.position)
        if cause:
            was = shown.status._value_
            line = self.history.note(key, service_id, when, was, "", cause)
            following.follow_outage(self, service, line, shown, alive_ms)
        if was_last:
            self.outages.keep_contact(service.name, contact_in((shown,)))
        if not service.shown:
            self._close_service(service, when.index)
            following.suspend_election(self, service.name, when)
        self.changes.announce(slot)

    def vacate(self, key: Key, when: When, cause: str) -> None:
        """If an address has no instance left, record whether failovers must avoid it.

        Failovers must avoid the address if its instance was lost, or if the address is
        drained.
        """
        if key in self.slots or is_remote(key[0]) or not self.rules.vacated_addresses:
            return
        is_lost = kind_of(cause) in LOSSES
        if is_lost or key in self.drains.entries:
            self.vacated_addresses.add(key, when.position, is_lost=is_lost)
        else:
            self.vacated_addresses.drop(key)

    def _close_service(self, service: StoredService, index: int) -> None:
        del self.services[service.name]
        if is_remote(service.name):
            self.instances.remote_names.remove(service.name)
            self.failovers.remove_source(service.name)
        elif service.name not in self.failovers.entries:
            self.instances.names.remove(service.name)
        self.instances.removal_index = index

    def discard(self, count: int) -> bool:
        """Free about ``count`` entries of each map; return True once all are freed.

        Freeing 100,000 registrations at once would block the event loop for a tenth of
        a second. The state must not be used any more.
        """
        are_done = [store.discard(count) for store in self.stores()]
        return all(are_done)
