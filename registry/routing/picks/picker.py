"""Picks an instance for a call: on any replica, from memory, without waiting. Hot path.

trial     a half-open instance that may get a trial call comes first  (trial_calls)
part      of the service, by its routes and splits                    (routes)
pool      of the part, by status, filters, breakers and weights       (pools)
side      the caller's zone, or the other zones                       (choosing)
policy    picks one; again if that one is not allowed                 (balancing)
failover  the same for each service that the policy names
"""

from collections.abc import Callable, Collection
from dataclasses import replace

import msgspec

from registry.balancing import POLICIES
from registry.catalog.commands import Key
from registry.catalog.policies.policy import ZoneUse, attribute_name
from registry.catalog.records import key_of
from registry.discovery.reads import EVERY
from registry.errors import (
    InvalidField,
    NoAvailableInstance,
    Overloaded,
    UnknownService,
)
from registry.model import Instance, ServiceName
from registry.names.addresses import canonical_host, split_host_port
from registry.names.remote_names import plain_name
from registry.replication.context import ReplicaContext
from registry.routing.picks.explain import IN_WORDS, candidacies, reasons
from registry.routing.picks.leases import PickLease, PickLeases, epoch_of
from registry.routing.picks.pools import Pools
from registry.routing.picks.request import Picked, PickRequest
from registry.routing.picks.slow_start import SlowStart
from registry.routing.picks.trial_calls import TrialPermits
from registry.selection.choosing import NEED_KEYS, Choice, Chooser
from registry.selection.pools import ROUND_ROBIN, PickPool, ServicePools, address_of
from registry.selection.routes import (
    UNROUTED,
    WHOLE,
    Part,
    Parts,
    asks_for_leader,
    may_fail_over,
    subset_of,
    trial_parts,
)
from registry.selection.steps import is_in

# Policies that use the calls in flight. Their answers show the number.
BY_LOAD = frozenset(("least_connections", "p2c"))
# How often plain picks look for skipped instances.
LOOK_EACH_S = 0.25

_NONE: frozenset[str] = frozenset()


class _Trial(Choice, frozen=True, gc=False):
    """The choice of a half-open instance, with its permit."""

    lease: PickLease


class Picker:
    """Makes the picks of one replica. Owned by the event loop."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        leases: PickLeases,
        permits: TrialPermits,
        slow_start: SlowStart,
        strategy: str,
        is_skipped: Callable[[Key], bool],
    ) -> None:
        """``strategy``: the balancing policy where the service's policy names none.

        ``is_skipped(key)``: whether this replica saw an instance fail, and the cluster
        has not decided yet.
        """
        self._catalog = catalog = context.catalog
        self._leases = leases
        self._permits = permits
        self._clock = context.clock
        self._strategy = strategy
        self._is_skipped = is_skipped
        self._observer = context.observer
        self.pools = Pools(catalog, slow_start, context.random, leases.load)
        self._chooser = Chooser(context.random, is_skipped)
        leases.released = self.pools.released

    def pick(self, wanted: PickRequest) -> Picked:
        """Pick an instance.

        Raises UnknownService, NoAvailableInstance, InvalidField (the policy needs a
        key), or Overloaded (too many leases).
        """
        choice = self._choose(wanted.name, wanted)
        if choice is None:
            choice = self._fail_over(wanted)
        picked = self._picked(choice, wanted)
        self._observer.observe_pick(picked.service, picked.policy)
        if picked.is_panic:
            self._observer.observe_panic()
        return picked

    def plain(self, name: str) -> PickPool | None:
        """Return the instances that take turns at plain picks; None if more must be
        decided.

        That is while an instance gets trial calls, starts slowly or is skipped, while
        all are cut off, and where routes or another policy decide.
        """
        if name in self._permits:
            return None
        now_s = self._clock.now_s()
        service = self.pools.of(name, now_s)
        if service is None or service.is_stale or service.policy.routes:
            return None
        if self._policy_of(service) != ROUND_ROBIN:
            return None
        pool = service.pool(WHOLE, EVERY, "", now_s)
        if pool is None or pool.is_panic or pool.since_s:
            return None
        if now_s >= service.looked_for_skipped_s + LOOK_EACH_S:
            service.looked_for_skipped_s = now_s
            service.has_skipped = any(map(self._is_skipped, pool.keys))
        return None if service.has_skipped else pool

    def picked_plainly(self, name: str, index: int, instance: Instance) -> Picked:
        """Return the pick of an instance from ``plain``."""
        weight = float(instance.registration.weight or 1)
        retry = self._catalog.policies.in_force(name).retry
        return Picked(name, index, ROUND_ROBIN, instance, weight, retry)

    def permit_ahead(self, name: str, instances: Collection[str]) -> PickLease | None:
        """Lease a trial call to one of these instances, for a client that picks itself.

        Returns None if this replica has no permit now. Raises Overloaded.
        """
        if name not in self._permits:
            return None
        now_s, wanted = self._clock.now_s(), self._addresses(name, instances)
        found = self._permits.find_at(name, now_s, wanted)
        if found is None:
            return None
        deal, instance = found
        lease_s = deal.lease_s(now_s)
        lease = self._lease(instance, lease_s, now_s, is_permit=True, is_ahead=True)
        self._permits.use(deal, is_ahead=True)
        return lease

    def _choose(
        self, name: str, wanted: PickRequest, *, is_failover: bool = False
    ) -> Choice | None:
        now_s = self._clock.now_s()
        is_fresh = wanted.is_fresh or wanted.is_explained
        service = self.pools.of(name, now_s, is_fresh=is_fresh)
        if service is None:
            return None
        policy = wanted.policy or self._policy_of(service)
        if policy in NEED_KEYS and not wanted.key:
            if not is_failover:
                raise InvalidField(f"key is missing: {policy} needs it", field="key")
            policy = ROUND_ROBIN  # The caller asked another service, without a key.
        parts, excluded = UNROUTED, _NONE
        if service.policy.routes:
            parts = self._parts(service, wanted)
        if wanted.exclude:
            excluded = self._addresses(name, wanted.exclude)
        if name in self._permits and not wanted.is_explained:
            trial = self._trial(service, parts, wanted, policy, excluded, now_s)
            if trial is not None:
                return trial
        choice = self._chooser.choose(
            service, parts, wanted, policy=policy, excluded=excluded, now_s=now_s
        )
        if choice is None and service.is_stale:
            again = replace(wanted, is_fresh=True)
            return self._choose(name, again, is_failover=is_failover)
        return choice

    def _trial(
        self,
        service: ServicePools,
        parts: Parts,
        wanted: PickRequest,
        policy: str,
        excluded: frozenset[str],
        now_s: float,
    ) -> Choice | None:
        """Use a trial call for this request, if one is left for a suitable instance."""
        routes = service.policy.routes
        subsets = {
            part: subset_of(routes, part)
            for part in trial_parts(routes, parts, wanted.key)
        }
        zone = wanted.zone
        if service.policy.balancing.zone is not ZoneUse.REQUIRE:
            zone = ""

        def parts_of(instance: Instance) -> list[Part]:
            one = instance.registration
            return [p for p, s in subsets.items() if s is None or is_in(one, s)]

        def is_suitable(instance: Instance) -> bool:
            registration = instance.registration
            return (
                bool(parts_of(instance))
                and wanted.filters.matches(instance)
                and (not zone or registration.zone == zone)
                and address_of(key_of(registration)) not in excluded
            )

        found = self._permits.find(service.name, now_s, is_suitable)
        if found is None:
            return None
        deal, instance = found
        try:
            lease = self._lease(instance, deal.lease_s(now_s), now_s, is_permit=True)
        except Overloaded:
            return None  # A trial call must be counted as in flight.
        self._permits.use(deal)
        part = parts_of(instance)[0]
        pool = service.pool(part, wanted.filters, wanted.zone, now_s)
        weight = float(instance.registration.weight or 1)
        return _Trial(
            service, parts, part, pool, pool, policy, instance, weight, False, lease
        )

    def _fail_over(self, wanted: PickRequest) -> Choice:
        """Choose from another service, or raise why there is no instance."""
        for other in self._catalog.policies.in_force(wanted.name).failover:
            if not may_fail_over(other, wanted.filters.tags):
                continue
            choice = self._choose(other, wanted, is_failover=True)
            if choice is not None:
                return choice
        service = self.pools.of(wanted.name, self._clock.now_s(), is_fresh=True)
        if service is None:
            self._observer.observe_no_instance(UnknownService.code)
            raise UnknownService(f"no instance of {wanted.name} is registered")
        self._observer.observe_no_instance(NoAvailableInstance.code)
        parts = self._parts(service, wanted)
        excluded = self._addresses(service.name, wanted.exclude)
        counts = reasons(service, parts, wanted, excluded)
        listed = ", ".join(
            f"{count} {IN_WORDS.get(reason, reason)}"
            for reason, count in counts.items()
        )
        raise NoAvailableInstance(
            f"none of the instances of {wanted.name} can be picked: {listed}",
            reasons=counts,
        )

    def _parts(self, service: ServicePools, wanted: PickRequest) -> Parts:
        tags = wanted.filters.tags
        if tags and asks_for_leader(tags) and self._catalog.elections.get(service.name):
            return UNROUTED
        known = {attribute_name(n): value for n, value in wanted.attributes.items()}
        return service.routes.parts(known, wanted.key)

    def _policy_of(self, service: ServicePools) -> str:
        policy = service.policy.balancing.policy or self._strategy
        return policy if policy in POLICIES else ROUND_ROBIN

    def _addresses(self, name: str, instances: Collection[str]) -> frozenset[str]:
        """Turn ids and addresses into addresses as ``address_of`` writes them."""
        addresses: set[str] = set()
        for text in instances:
            registration = self._catalog.registration(text)
            place = split_host_port(text)
            if registration and name in (
                registration.name,
                plain_name(registration.name),
            ):
                place = registration.host, registration.port
            if place is not None:
                # A stand-in is not stored, and has the canonical text of its host.
                stand_in = ServiceName(name), canonical_host(place[0]), place[1]
                keys = self._catalog.instances.keys_of(name, *place) or [stand_in]
                addresses.update(map(address_of, keys))
        return frozenset(addresses)

    def _picked(self, choice: Choice, wanted: PickRequest) -> Picked:
        service, instance = choice.service, choice.instance
        lease = choice.lease if type(choice) is _Trial else None
        if wanted.lease_ms and lease is None:
            lease_s, now_s = wanted.lease_ms / 1_000, self._clock.now_s()
            lease = self._lease(instance, lease_s, now_s)
        picked = Picked(
            service.name,
            service.index,
            choice.policy,
            instance,
            choice.weight,
            service.policy.retry,
            is_panic=choice.is_panic,
            lease=lease,
            failover_from="" if service.name == wanted.name else wanted.name,
        )
        if lease is not None or choice.policy in BY_LOAD:
            address = address_of(key_of(instance.registration))
            picked = msgspec.structs.replace(picked, in_flight=service.load(address))
        if wanted.count > 1 or wanted.is_explained:
            picked = self._detailed(picked, choice, wanted)
        return picked

    def _detailed(self, picked: Picked, choice: Choice, wanted: PickRequest) -> Picked:
        excluded = self._addresses(picked.service, wanted.exclude)
        if wanted.count > 1:
            others = self._chooser.alternates(
                choice, wanted.key, wanted.count - 1, excluded
            )
            picked = msgspec.structs.replace(picked, alternates=others)
        if wanted.is_explained:
            found = candidacies(choice, wanted, excluded, self._is_skipped)
            picked = msgspec.structs.replace(picked, candidacies=found)
        return picked

    def _lease(
        self,
        instance: Instance,
        lease_s: float,
        now_s: float,
        *,
        is_permit: bool = False,
        is_ahead: bool = False,
    ) -> PickLease:
        return self._leases.begin(
            key_of(instance.registration),
            instance.registration.service_id,
            epoch_of(instance),
            is_permit=is_permit,
            lease_s=lease_s,
            now_s=now_s,
            is_ahead=is_ahead,
        )
