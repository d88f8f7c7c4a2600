"""A sync's copies that are hidden ("wait") because their instance registered itself.

See rule 5 in ``syncs``.
"""

from collections.abc import Iterator

from registry.model import (
    COPY_MARK,
    InstanceDescription,
    Registration,
    ServiceId,
    Status,
)
from registry.state.catalog.causes.cause_kinds import (
    EXPIRIES,
    kind_of,
    status_if_listed,
)
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.instances import Instances
from registry.state.catalog.instances.name_claims import NameClaims
from registry.state.catalog.interning import share_lease
from registry.state.catalog.records import Lease, When, instance_key, key_of
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free
from registry.state.catalog.syncs.syncs import Syncs
from registry.support.names.addresses import canonical_host


class Copies(Store):
    """Keeps the waiting copies, and decides when a copy is hidden or shown again.

    A sync's copy *waits* (is hidden) while a self-registered instance of its service
    has its address or its id.
    """

    def __init__(self, syncs: Syncs, instances: Instances, claims: NameClaims) -> None:
        self._syncs, self._instances, self._claims = syncs, instances, claims
        self._leases = instances.leases
        # The copies that are hidden ("waiting") while a self-registered instance has
        # their address or id. Readers do not see them, and they are not probed.
        self.waiting: dict[ServiceId, Lease] = {}
        self.concerns_while = self.waiting

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        return service_id in self.waiting

    def get(self, service_id: str) -> Registration | None:
        """Return the copy with this id, even if it is hidden (waiting)."""
        wanted = ServiceId(service_id)
        lease = self.waiting.get(wanted) or self._leases.get(wanted)
        return lease.registration if lease and lease.registration.copy else None

    def must_wait(self, service_id: ServiceId, copy: InstanceDescription) -> bool:
        """True if a self-registered instance has the copy's address or its id."""
        has_lent_id = service_id in self.waiting and service_id in self._leases
        return has_lent_id or self.is_registered(copy)

    def is_registered(self, copy: InstanceDescription) -> bool:
        """True if the service has a self-registered instance at the copy's address."""
        keys = self._instances.addresses.at(copy.host, copy.port)
        return any(key[0] == copy.name and key not in self._syncs.at for key in keys)

    def has_undrained(self, sync: str) -> bool:
        """True if a sync has a copy that is neither drained nor in maintenance."""
        own = (self._leases[one].registration for one in self._syncs.copies_of(sync))
        shown = (self._instances.get(instance_key(one)) for one in own)
        return any(i and status_if_listed(i) is not Status.DRAINING for i in shown)

    def keep_waiting(self, lease: Lease, position: int) -> None:
        """Add a waiting copy, or replace the one with its id."""
        registration = lease.registration
        self._claims.add(registration, position)
        self.drop_waiting(registration.service_id, position)
        self.waiting[registration.service_id] = lease
        self._syncs.waiting.add(registration)
        self._instances.weigh(lease, 1)

    def drop_waiting(self, service_id: ServiceId, position: int) -> None:
        """Remove the waiting copy with this id, if there is one."""
        if (lease := self.waiting.pop(service_id, None)) is not None:
            self._syncs.waiting.remove(lease.registration)
            self._claims.remove(lease.registration, position)
            self._instances.weigh(lease, -1)

    def returning(
        self, ended: Lease, when: When, cause: str
    ) -> Iterator[tuple[Lease, bool]]:
        """Yield the hidden copies that can be shown again when a registration ends.

        ``ended`` is the lease of that registration. A copy stays hidden if another
        registration still has its address or id. Otherwise the copy is yielded, and the
        caller must show it. It comes with a flag that says whether its checks begin as
        passing. But if the copy's sync cannot confirm that the instance is alive (see
        ``vouches``), the copy is dropped instead.

        Call this before removing the ended registration's instance, so that the address
        is never without an instance.
        """
        left, waiting = ended.registration, self._syncs.waiting
        if left.copy is not None:
            return
        ids = {*waiting.at.get((left.name, canonical_host(left.host), left.port), ())}
        ids |= {left.service_id} & self.waiting.keys()
        keys = {key_of(self.waiting[one].registration) for one in ids}
        vacant = {key for key in keys if not self._instances.has_own(key)}
        if not vacant:
            return
        is_expiry = kind_of(cause) in EXPIRIES
        alive_ms = ended.heartbeat_ms if is_expiry else when.at_ms
        # COPY_MARK means that an import from Eureka or Consul made the ended
        # registration. If that registration was still healthy, the instance is not
        # shutting down: the sync's waiting copy just takes its place.
        is_handover = COPY_MARK in left.metadata and self._instances.is_healthy(left)
        for service_id in sorted(ids):
            lease = self.waiting[service_id]
            copy = lease.registration.copy
            assert copy is not None
            if key_of(lease.registration) not in vacant or service_id in self._leases:
                continue
            if self._syncs.records[copy.sync].vouches(left.name, alive_ms, when.at_ms):
                has_passed = is_handover and key_of(lease.registration) == key_of(left)
                yield lease, has_passed and not is_expiry
            self.drop_waiting(service_id, when.position)

    def _load(self, lease: Lease) -> None:
        self.keep_waiting(share_lease(lease), 0)

    def sections(self) -> Iterator[Section]:
        leases = self.waiting.values
        yield Section("waiting_copies", Lease, SchemaOf.sync_rights, leases, self._load)

    def discard(self, count: int) -> bool:
        return free(count, self.waiting)
