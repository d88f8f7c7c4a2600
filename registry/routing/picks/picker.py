"""Picks an instance for a call, on any replica and from memory. This is a hot path.

The picker first tries the service itself, and then its failover services in order
(``selection.destinations``). For each of these *destinations*, it takes these steps:

1. If a half-open instance may get a trial call, use that instance (``trial_calls``).
2. Choose one share of the traffic split, and take the group of instances in that share.
   If it has none, take those of the next share.
3. Choose a side: the instances in the caller's zone, or those in the other zones
   (``choosing``).
4. Let the load balancing policy pick one of these instances. If that instance is not
   allowed, pick again (``balancing``).
"""

from collections.abc import Callable, Collection
from dataclasses import replace
from itertools import islice

import msgspec

from registry.discovery.reads import EVERY
from registry.errors import (
    InvalidField,
    NoAvailableInstance,
    Overloaded,
    UnknownService,
)
from registry.model import Instance, ServiceName
from registry.replication.context import ReplicaContext
from registry.routing.picks.explain import IN_WORDS, candidacies, reasons, why_unused
from registry.routing.picks.leases import PickLease, PickLeases, epoch_of
from registry.routing.picks.pools import Pools
from registry.routing.picks.request import Picked, PickRequest
from registry.routing.picks.slow_start import SlowStart
from registry.routing.picks.trial_calls import TrialPermits
from registry.selection.balancing import POLICIES
from registry.selection.choosing import NEED_KEYS, Choice, Chooser
from registry.selection.destinations import (
    Callee,
    CallKind,
    Destination,
    Rank,
    destinations_after,
)
from registry.selection.pools import ROUND_ROBIN, PickPool, ServicePools, address_of
from registry.selection.results import key_hash_of
from registry.state.catalog.commands import Key
from registry.state.catalog.records import key_of
from registry.support.names.addresses import canonical_host, split_host_port
from registry.support.names.remote_names import plain_name

# The balancing policies that choose by the number of calls in flight. With these
# policies, the response to a pick includes that number.
BY_LOAD = frozenset(("least_connections", "p2c", "adaptive"))
# How often the round-robin shortcut (``Picker.plain``) checks whether this replica is
# skipping an instance because of connect errors.
LOOK_EACH_S = 0.25

_NONE: frozenset[str] = frozenset()
_PLAIN = CallKind(EVERY)


class _Trial(Choice, frozen=True, gc=False):
    """A half-open instance that was chosen for a trial call, with the call's lease."""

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
        """``strategy`` is the load balancing strategy if a service's policy sets none.

        ``is_skipped(key)`` tells if this replica avoids an instance after connect
        errors, while the leader has not yet decided whether to eject it.
        """
        self._catalog = catalog = context.catalog
        self._leases = leases
        self._permits = permits
        self._clock = context.clock
        self._random = context.random
        self._strategy = strategy
        self._is_skipped = is_skipped
        self._observer = context.observer
        self.pools = Pools(catalog, slow_start, context.random, leases.load)
        self._chooser = Chooser(context.random, is_skipped)
        leases.released = self.pools.released

    def pick(self, wanted: PickRequest, user: str = "") -> Picked:
        """Pick an instance. A tracked pick counts against ``user``'s quota.

        Raises UnknownService, NoAvailableInstance, InvalidField (the balancing policy
        needs a routing key), or Overloaded (too many tracked picks).
        """
        choice = self._choose(wanted)
        picked = self._picked(choice, wanted, user)
        self._observer.observe_pick(picked.service, picked.policy)
        if picked.is_panic:
            self._observer.observe_panic()
        return picked

    def plain(self, name: str) -> PickPool | None:
        """Return the service's instances if simple round robin is enough for a pick.

        This is a shortcut for the most common case. It returns None, and the calling
        code must use ``pick`` instead, in these cases:

        - The service has routes, or a balancing policy other than round robin.
        - An instance gets trial calls, or is in slow start.
        - This replica skips an instance after connect errors.
        - Calls go to ejected instances, because too few others are left.
        - The cached pools of instances are out of date.
        """
        if name in self._permits:
            return None
        now_s = self._clock.now_s()
        service = self.pools.of(name, now_s)
        if service is None or service.is_stale or service.policy.routes:
            return None
        if self._policy_of(service) != ROUND_ROBIN:
            return None
        group = service.callee.destination(_PLAIN).group(0)
        if group is None or group.is_panic:
            return None
        if (pool := service.pool(group, now_s)).since_s:
            return None
        if now_s >= service.looked_for_skipped_s + LOOK_EACH_S:
            service.looked_for_skipped_s = now_s
            service.has_skipped = any(map(self._is_skipped, pool.keys))
        return None if service.has_skipped else pool

    def picked_plainly(self, name: str, index: int, instance: Instance) -> Picked:
        """Build the result of a pick from the pool that ``plain`` has returned."""
        weight = float(instance.registration.weight or 1)
        retry = self._catalog.policies.in_force(name).retry
        return Picked(name, index, ROUND_ROBIN, instance, weight, retry)

    def permit_ahead(self, name: str, instances: Collection[str]) -> PickLease | None:
        """Reserve a trial call in advance, for a client that picks instances itself.

        The call goes to one of ``instances``. Returns None if this replica has no
        permit for such a trial call now. Raises Overloaded.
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

    def _choose(self, wanted: PickRequest) -> Choice:
        name, now_s = wanted.name, self._clock.now_s()
        is_fresh = wanted.is_fresh or wanted.is_explained
        own = self.pools.of(name, now_s, is_fresh=is_fresh)
        if own is None:
            raise self._no_instance(wanted, None)
        call = CallKind(wanted.filters, wanted.zone, wanted.attributes)
        first = own.callee.destination(call)
        return self._choose_at(own, first, wanted, now_s) or self._choose_further(
            own, first, call, wanted, now_s
        )

    def _choose_further(
        self,
        own: ServicePools,
        first: Destination,
        call: CallKind,
        wanted: PickRequest,
        now_s: float,
    ) -> Choice:
        """Choose from the fallback destinations, as the first had no usable instance.

        Raises UnknownService or NoAvailableInstance if no fallback has an instance.
        """
        is_fresh, services = wanted.is_fresh or wanted.is_explained, {own.name: own}

        def find(name: str) -> Callee | None:
            if (found := self.pools.of(name, now_s, is_fresh=is_fresh)) is None:
                return None
            services[name] = found
            return found.callee

        service, vacated = own, self._catalog.vacated(own.name)
        own.count()
        tried: dict[str, Destination] = {}
        for destination in destinations_after(first, own.callee, call, find, vacated):
            # The cached pool is out of date and may lack an instance that could take
            # the call. Choose again from current pools before falling back.
            if service.is_stale:
                return self._choose(replace(wanted, is_fresh=True))
            service = services[destination.name]
            if choice := self._choose_at(service, destination, wanted, now_s):
                return choice
            service.count()
            tried[destination.name] = destination
        of_failovers = "".join(
            f"; its failover {name} cannot take the call: {why_unused(tried.get(name))}"
            for name in own.policy.failover
        )
        raise self._no_instance(wanted, first, of_failovers)

    def _choose_at(
        self, service: ServicePools, at: Destination, wanted: PickRequest, now_s: float
    ) -> Choice | None:
        if at.view is None:
            return None
        name, key = service.name, wanted.key
        policy = wanted.policy or self._policy_of(service)
        if policy in NEED_KEYS and not key:
            if name == wanted.name:
                raise InvalidField(f"key is missing: {policy} needs it", field="key")
            # This is a failover service. The caller could not know that its balancing
            # policy needs a routing key, so use round robin.
            policy = ROUND_ROBIN
        share = at.split.draw(key, self._random)
        excluded = self._addresses(name, wanted.exclude) if wanted.exclude else _NONE
        if name in self._permits and at.rank is Rank.READY and not wanted.is_explained:
            trial = self._trial(service, at, share, key, policy, excluded, now_s)
            if trial is not None:
                return trial
        choose, usual = self._chooser.choose, at.first_group(share)
        if usual is None:
            return None
        if service.is_stale:
            # The cached pools are out of date, so the share of the traffic split that
            # was chosen for this call may wrongly seem empty. Use the cached instances
            # only if they do belong to that share, or if a canary release is in effect
            # and they run an old, proven version. They must not include ejected
            # instances either. Otherwise return None, so that the pick is repeated with
            # current pools.
            is_meant = usual.share == share or (at.split.is_release and not usual.risk)
            if usual.is_panic or not is_meant:
                return None
        choice = choose(service, at, usual, policy, key, excluded, now_s)
        if choice is not None or service.is_stale:
            return choice
        for group in islice(at.groups(share), 1, None):
            if choice := choose(service, at, group, policy, key, excluded, now_s):
                return choice
        return None

    def _trial(
        self,
        service: ServicePools,
        at: Destination,
        drawn: int,
        key: str,
        policy: str,
        excluded: frozenset[str],
        now_s: float,
    ) -> Choice | None:
        """Make this request a trial call, if a suitable instance has a permit left."""

        def is_suitable(instance: Instance) -> bool:
            is_allowed = address_of(key_of(instance.registration)) not in excluded
            return is_allowed and at.trial_share(instance, drawn, key) is not None

        found = self._permits.find(service.name, now_s, is_suitable)
        if found is None:
            return None
        deal, instance = found
        try:
            lease = self._lease(instance, deal.lease_s(now_s), now_s, is_permit=True)
        except Overloaded:
            # A trial call must be a tracked pick, but there is no room to track another
            # pick. So make an ordinary pick instead.
            return None
        self._permits.use(deal)
        share = at.trial_share(instance, drawn, key) or 0
        group = at.group(share) or at.group(share, Rank.CUT_OFF)
        pool = service.pool(group, now_s) if group else None
        weight = float(instance.registration.weight or 1)
        return _Trial(
            service, at, share, pool, pool, policy, instance, weight, False, lease
        )

    def _no_instance(
        self, wanted: PickRequest, first: Destination | None, more: str = ""
    ) -> Exception:
        if first is None or first.view is None:
            self._observer.observe_no_instance(UnknownService.code)
            return UnknownService(f"no instance of {wanted.name} is registered{more}")
        self._observer.observe_no_instance(NoAvailableInstance.code)
        counts = reasons(first, self._addresses(first.name, wanted.exclude))
        listed = ", ".join(
            f"{count} {IN_WORDS.get(reason, reason)}"
            for reason, count in counts.items()
        )
        return NoAvailableInstance(
            f"none of the instances of {wanted.name} can be picked: {listed}{more}",
            reasons=counts,
        )

    def _policy_of(self, service: ServicePools) -> str:
        policy = service.policy.balancing.policy or self._strategy
        return policy if policy in POLICIES else ROUND_ROBIN

    def _addresses(self, name: str, instances: Collection[str]) -> frozenset[str]:
        """Convert ids and addresses to the ``host:port`` form of ``address_of``."""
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
                # A stand-in is not in the store of instances, so build its key here.
                # Such keys use the canonical form of the host.
                stand_in = ServiceName(name), canonical_host(place[0]), place[1]
                keys = self._catalog.instances.keys_of(name, *place) or [stand_in]
                addresses.update(map(address_of, keys))
        return frozenset(addresses)

    def _picked(self, choice: Choice, wanted: PickRequest, user: str) -> Picked:
        service, instance = choice.service, choice.instance
        lease = choice.lease if type(choice) is _Trial else None
        if wanted.lease_ms and lease is None:
            lease_s, now_s = wanted.lease_ms / 1_000, self._clock.now_s()
            lease = self._lease(instance, lease_s, now_s, user=user)
        if lease is not None and wanted.key:
            lease.key_hash = key_hash_of(wanted.key)
        if lease is not None and wanted.exclude:
            excluded = self._addresses(wanted.name, wanted.exclude)
            lease.is_retry = self._leases.retries.take(excluded)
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
            found = candidacies(choice, excluded, self._is_skipped)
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
        user: str = "",
    ) -> PickLease:
        return self._leases.begin(
            key_of(instance.registration),
            instance.registration.service_id,
            epoch_of(instance),
            is_permit=is_permit,
            user=user,
            lease_s=lease_s,
            now_s=now_s,
            is_ahead=is_ahead,
        )
