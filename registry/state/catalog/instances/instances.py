"""Stores registrations, instances and services, with their indexes.

The status that readers see for an instance depends on several stores, so ``State``
computes it. This store only keeps the result ready for readers. It knows nothing about
the remote instances that are listed during a failover.
"""

from collections.abc import Iterable

from registry.model import MARK, Instance, Registration, ServiceId, ServiceName, Status
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.indexes import (
    Addresses,
    Annotated,
    BreakerRecords,
    SortedNames,
    Substitutes,
    host_value,
    recount,
)
from registry.state.catalog.instances.footprint import Footprint
from registry.state.catalog.instances.machines import Machines, names_of
from registry.state.catalog.instances.named_checks import CheckResults
from registry.state.catalog.records import (
    Crowd,
    Lease,
    Slot,
    StoredService,
    instance_key,
    is_machine,
    key_of,
)
from registry.state.catalog.store import Store, free, getter
from registry.support.names.addresses import canonical_host
from registry.support.names.remote_names import is_remote

# Lease renewals are copied into a service's instances lazily, at the next read. Once
# more than this many are pending, they are copied at once, which takes 1 or 2 ms.
MAX_UNSHOWN = 1_000


class Instances(Store):
    """All registrations, instances and services.

    Snapshots store ``leases``, ``slots`` and ``services``. The other attributes are
    rebuilt from those (I8).
    """

    def __init__(
        self, machines: Machines, results: CheckResults, breakers: BreakerRecords
    ) -> None:
        self._machines, self._results, self._breakers = machines, results, breakers
        # Each registration with its last renewal.
        self.leases: dict[ServiceId, Lease] = {}
        # Maps each address to the instance that is shown for it. If an address has
        # several instances, all of them are in the service's ``crowds``.
        self.slots: dict[Key, Slot] = {}
        self.services: dict[ServiceName, StoredService] = {}
        # Looks up the stored service by name. The ``last_heartbeat_ms`` of the
        # service's instances may be out of date, because heartbeats are copied into the
        # instances only when a reader needs them.
        self.service = getter(self.services)
        # The log index at which a service was last removed. Every service without
        # instances reports this value as its own index. This way, a service's index
        # never decreases, although the names of removed services are not stored.
        self.removal_index = 0
        # The instances by host and port. Those of other datacenters are left out, as
        # their private addresses may also be in use here.
        self.addresses = Addresses()
        self.substitutes = Substitutes()
        self.annotated = Annotated()
        # How many addresses of our own services have a healthy instance.
        self.healthy = 0
        # Sum of ``size_bytes`` of all leases. It also includes a sync's hidden copies.
        # A copy is hidden if its instance has registered itself (see ``Copies``).
        self.bytes = 0
        self.footprint = Footprint()
        # The names of this datacenter's services, and of services that are failed over.
        self.names = SortedNames()
        # The names of the remote services, their total number of addresses, and the
        # number of those addresses that are healthy.
        self.remote_names = SortedNames()
        self.remote_addresses = self.remote_healthy = 0

    @property
    def count(self) -> int:
        """How many addresses our own services have, whatever their status."""
        return len(self.slots) - self.remote_addresses

    @property
    def service_count(self) -> int:
        """How many of our own services have an instance."""
        return len(self.services) - len(self.remote_names)

    @property
    def remote_counts(self) -> tuple[int, int]:
        """How many addresses the remote services have, and how many are healthy."""
        return self.remote_addresses, self.remote_healthy

    def weigh(self, lease: Lease, change: int) -> None:
        """Add a lease to the size totals (``change`` 1), or subtract it (-1)."""
        self.bytes += change * lease.size_bytes
        self.footprint.count(lease.registration, change)

    def slot(self, key: InstanceKey) -> Slot | None:
        """Return the stored record (slot) of an instance or a machine, or None."""
        slot = self.slots.get(key)  # type: ignore[arg-type]
        # The usual case. It avoids the cost of slicing the key below.
        if type(slot) is Slot:
            return slot
        if (slot := self.slots.get(key[:3])) is None:
            return self._machines.slots.get(key)
        if slot.instance_key == key:
            return slot
        crowd = self.services[key[0]].crowds.get(slot.key)
        member = None if crowd is None else crowd.members.get(key)
        return None if member is None else member[0]

    def slot_of(self, registration: Registration) -> Slot:
        """Return the stored instance record (slot) of an existing registration."""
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

    def slots_on(self, names: Iterable[str]) -> list[Slot]:
        """Return the instances that run on a machine, sorted by their keys.

        ``names`` has the names under which the machine is known.
        """
        found = {key: self.slot(key) for key in self._machines.guests.of(names)}
        for name in names:
            for key in self.addresses.of_host(name):
                for slot in self.slots_at(key):
                    if not self.leases[slot.ids[-1]].registration.machine:
                        found[slot.instance_key] = slot
        return [slot for slot in map(found.get, sorted(found)) if slot is not None]

    def get(self, key: InstanceKey) -> Instance | None:
        """Return an instance as readers see it, with the time of its last renewal."""
        slot = self.slot(key)
        return None if slot is None or is_machine(key) else self._of_slot(slot)

    def _of_slot(self, slot: Slot) -> Instance:
        service = self.services[slot.key[0]]
        if service.renewed:
            self._show_renewals_of(service, slot)
        if (crowd := service.crowds.get(slot.key)) is None:
            return service.shown[slot.key]
        return crowd.members[slot.instance_key][1]

    def of_slots(self, slots: list[Slot]) -> list[Instance]:
        """Return the instances of these slots, as readers see them."""
        return list(map(self._of_slot, slots))

    def on_machine(self, machine: str | Registration) -> list[Instance]:
        """Return the instances on a machine.

        ``machine`` is one name of the machine, or its record with all its names.
        """
        names = [host_value(machine)] if isinstance(machine, str) else names_of(machine)
        return self.of_slots(self.slots_on(names))

    def newest_lease(self, slot: Slot) -> Lease:
        """Return the lease of an existing instance's newest registration."""
        return self.leases[slot.ids[-1]]

    def is_healthy_unprobed(self, key: InstanceKey) -> bool:
        """True if an instance is healthy, and its newest registration has no probe."""
        slot = self.slot(key)
        if slot is None or slot.status is not Status.HEALTHY:
            return False
        return not self.leases[slot.ids[-1]].registration.is_probed

    def own_keys(self) -> list[Key]:
        """Return a new list of all addresses, except those of remote services."""
        keys = list(self.slots)
        if self.remote_addresses:
            return [key for key in keys if not is_remote(key[0])]
        return keys

    def keys_of(self, name: str, host: str, port: int) -> list[Key]:
        """Return the keys of a service's instance, given any spelling of its host.

        Since schema 6, there is at most one key. Before schema 6, there can be one key
        for each spelling. In that case, the key that is spelled like ``host`` comes
        first.
        """
        if is_remote(name):
            key = (ServiceName(name), canonical_host(host), port)
            return [key] if key in self.slots else []
        keys = [key for key in self.addresses.at(host, port) if key[0] == name]
        return sorted(keys, key=lambda key: key[1] != host) if len(keys) > 1 else keys

    def keys_of_host(self, host: str) -> list[Key]:
        """Return the addresses of all services at a host, in any spelling; sorted."""
        return sorted(self.addresses.of_host(host))

    def hosts(self) -> list[str]:
        """Return a new list of the hosts and machine names of all instances.

        Each entry is normalized by ``host_value``, and may appear twice.
        """
        return [*self.addresses.hosts(), *self._machines.guests.entries]

    def has_own(self, key: Key) -> bool:
        """True if an address has a current registration that is not a sync's copy."""
        return any(
            lease.registration.copy is None and key_of(lease.registration) == spelled
            for spelled in self.addresses.at(key[1], key[2])
            if spelled[0] == key[0]
            for slot in self.slots_at(spelled)
            for lease in filter(None, map(self.leases.get, slot.ids))
        )

    def is_healthy(self, registration: Registration) -> bool:
        """True if readers see the instance of a registration as healthy."""
        service, key = self.services[registration.name], key_of(registration)
        if (crowd := service.crowds.get(key)) is not None:
            return crowd.members[instance_key(registration)][1].status is Status.HEALTHY
        return service.shown[key].status is Status.HEALTHY

    def shown(self, service: StoredService, key: Key) -> Instance | None:
        """Return the instance shown for an address, with its latest renewal time."""
        if service.renewed and (slot := self.slots.get(key)) is not None:
            self._show_renewals_of(service, slot)
        return service.shown.get(key)

    def _show_renewals_of(self, service: StoredService, slot: Slot) -> None:
        for service_id in slot.ids:
            if service_id in service.renewed:
                service.renewed.remove(service_id)
                self._show_renewal(service, self.leases[service_id])

    def note_renewal(self, registration: Registration) -> None:
        """Record a lease renewal, or a check result that changes no status.

        The instance is updated when it is next read.
        """
        service = self.services.get(registration.name)
        if service is None:  # A machine's record belongs to no service.
            return
        service.view = None
        service.renewed.add(registration.service_id)
        if len(service.renewed) > MAX_UNSHOWN:
            self.show_renewals(service)

    def show_renewals(self, service: StoredService) -> None:
        """Update ``last_heartbeat_ms`` and ``results`` of all instances of a service.

        A renewal leaves this work to the next reader, because most renewals are
        followed by another renewal before the next read.
        """
        for service_id in service.renewed:
            if (lease := self.leases.get(service_id)) is not None:
                self._show_renewal(service, lease)
        service.renewed.clear()

    def _show_renewal(self, service: StoredService, lease: Lease) -> None:
        key = key_of(lease.registration)
        crowd = service.crowds.get(key) if service.crowds else None
        if crowd is not None:
            slot, member = crowd.members[instance_key(lease.registration)]
            crowd.put(slot, self._renewed(member, lease.heartbeat_ms))
            service.shown[key] = crowd.representative()[1]
        # The service may have no instance at this address: since the renewal, the id
        # may have been registered again under another service.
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
            former.results and self._results.entries[former.registration.service_id],
            former.is_elected,
        )

    def put(self, slot: Slot, instance: Instance) -> Instance | None:
        """Add or replace an instance of an existing service.

        Return the old instance.
        """
        key = slot.key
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
            former = self.represent(service, slot, instance)
        else:
            former = crowd.put(slot, instance)
            self.represent(service, *crowd.representative())
        if former is None or former.registration is not instance.registration:
            self._machines.follow(former, instance)
        return former

    def pop(self, service: StoredService, slot: Slot) -> Instance:
        """Remove an instance, and return it.

        If it was the last instance at its address, the address's breaker is removed
        too.
        """
        key = slot.key
        crowd = service.crowds.get(key)
        if crowd is None:
            shown = self._vacate(service, key)
        else:
            shown = crowd.pop(slot.instance_key)
            self.represent(service, *crowd.representative())
            if len(crowd.members) == 1:
                del service.crowds[key]
        self._machines.follow(shown, None)
        service.view = None
        return shown

    def _vacate(self, service: StoredService, key: Key) -> Instance:
        """Remove an address and its only instance; return that instance."""
        del self.slots[key]
        if MARK in key[0]:
            self.remote_addresses -= 1
        else:
            self.addresses.remove(key)
        shown = service.shown.pop(key)
        if shown.status is Status.HEALTHY:
            self._count_healthy(service, -1)
        if shown.breaker is not None:
            self._breakers.drop(key)
            recount(service, shown, None)
        return shown

    def represent(
        self, service: StoredService, slot: Slot, shown: Instance
    ) -> Instance | None:
        """Make this the instance shown for its address. Return the previous one."""
        key = slot.key
        former = service.shown.get(key)
        was_healthy = former is not None and former.status is Status.HEALTHY
        change = (shown.status is Status.HEALTHY) - was_healthy
        if change:
            self._count_healthy(service, change)
        self.slots[key], service.shown[key] = slot, shown
        if self._breakers.by_state:
            recount(service, former, shown)
        service.view = None
        return former

    def _count_healthy(self, service: StoredService, change: int) -> None:
        service.healthy += change
        if MARK in service.name:
            self.remote_healthy += change
        else:
            self.healthy += change

    def discard(self, count: int) -> bool:
        for _ in range(min(count, len(self.slots))):
            key, _slot = self.slots.popitem()
            service = self.services[key[0]]
            del service.shown[key]
            service.view = None
        self.addresses.discard(count)
        is_done = free(count, self.leases, self.names, self.remote_names)
        is_done &= free(count, self.footprint)
        is_done &= free(count, self.substitutes.ids, *self.annotated.by_key.values())
        is_done &= not self.slots and free(count, self.services)
        return is_done and not self.addresses
