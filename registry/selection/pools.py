"""The instances that a pick may fall on, kept ready for the next pick. Bounded.

    ServicePools -> PickPool, by part of the service, filters and zone
                        |-- near: the caller's zone, far: the other zones

A pool is valid while the index of its service stays the same: a status, a breaker or
the policy changes it, a renewal does not. The balancers that pick from the pools live
longer. They remember instances by address, so what they know survives a changed pool.

After each change, every instance has to be looked at again. During a roll-out of a
large service that would take too much time, so a replica uses its pools a moment longer
(``is_stale``, half a second for 10,000 instances). Each instance that they pick is
compared with its present state, so no pick is wrong; only a new instance gets its first
call a moment later.
"""

import math
from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol

from registry.balancing import POLICIES
from registry.balancing.policy import BalancingPolicy, Candidate, Pool
from registry.catalog.commands import InstanceKey, Key
from registry.catalog.policies.policy import DEFAULT, Policy, ZoneUse
from registry.catalog.records import ServiceView, instance_key, key_of
from registry.model import Instance
from registry.selection.routes import Part, RouteTable, subset_of
from registry.selection.steps import Sifted, is_in, local_share, sift, warmth

# Pools of one service. Beyond it, the one that was used longest ago is dropped.
MAX_OF_SERVICE = 64
# Balancers of one service: fewer if the service is large, ...
MAX_BALANCERS, LEAST_BALANCERS = 256, 8
# ... as each of them remembers each instance.
MAX_REMEMBERED = 64_000
# Up to this size, a service is looked at again after each change.
SMALL = 200
# The pools of a larger service stay in use this long for each of its instances. A look
# costs 2 to 15 us, and a roll-out of 10,000 instances must leave time for other work.
REST_S = 50e-6
# How often the weights of starting instances grow.
WEIGHED_EACH_S = 1.0
ROUND_ROBIN, WEIGHTED = "round_robin", "weighted"


class Filter(Protocol):
    """The caller's own conditions on instances. Hashable."""

    @property
    def is_empty(self) -> bool:
        """True if every instance matches."""

    def matches(self, instance: Instance) -> bool:
        """Return whether the caller accepts an instance."""


# The last part is the caller's zone, if the service's policy uses zones.
PoolKey = tuple[Part, Filter, str]


class PickPool:
    """Some instances of a service with their weights.

    Invariant: it is never empty, and an instance has the same place in all its tuples.
    """

    __slots__ = (
        "balancers",
        "effective",
        "effective_unweighted",
        "far",
        "index",
        "instances",
        "is_far",
        "is_last_resort",
        "is_panic",
        "key",
        "keys",
        "near",
        "nominal",
        "share",
        "since_s",
        "weighed_at_s",
        "window_s",
    )

    def __init__(
        self, index: int, key: PoolKey, sifted: Sifted, *, is_far: bool = False
    ) -> None:
        # Log index of the service's last change.
        self.index = index
        self.key, self.is_far = key, is_far
        self.instances, self.is_panic, self.is_last_resort = sifted
        self.keys: tuple[Key, ...] = tuple(
            [key_of(instance.registration) for instance in self.instances]
        )
        # The caller's zone and the others; None unless both have instances.
        self.near: PickPool | None = None
        self.far: PickPool | None = None
        # The share of the picks that stays in ``near``.
        self.share = 1.0
        self.balancers: dict[str, tuple[BalancingPolicy, Pool]] = {}
        # The candidates with their registered weights.
        self.nominal = self._pool([1.0] * len(self.instances))
        # The same reduced by slow start, and slow start alone. They are ``nominal``
        # while no instance is starting.
        self.effective = self.effective_unweighted = self.nominal
        # When the starting instances became available, by place.
        self.since_s: dict[int, float] = {}
        self.window_s = self.weighed_at_s = 0.0

    def _pool(self, shares: list[float], *, is_weighted: bool = True) -> Pool:
        return Pool(
            tuple(
                [
                    Candidate(
                        address_of(key),
                        share * (i.registration.weight or 1) if is_weighted else share,
                    )
                    for i, key, share in zip(
                        self.instances, self.keys, shares, strict=True
                    )
                ]
            )
        )

    def weigh(self, now_s: float, least: float) -> None:
        """Raise the weights of the starting instances; ``least``: their first share."""
        shares = [1.0] * len(self.instances)
        for place, since_s in self.since_s.items():
            shares[place] = warmth(since_s, now_s, self.window_s, least)
        self.balancers.clear()
        self.weighed_at_s = now_s
        self.since_s = {p: at_s for p, at_s in self.since_s.items() if shares[p] < 1.0}
        self.effective = self.effective_unweighted = self.nominal
        if self.since_s:
            self.effective = self._pool(shares)
            self.effective_unweighted = self._pool(shares, is_weighted=False)


def address_of(key: Key) -> str:
    """Return the id of an instance within its service."""
    return f"{key[1]}:{key[2]}"


class ServicePools:
    """The pools of one service, and the balancers that pick from them."""

    def __init__(
        self,
        name: str,
        *,
        since_s: Callable[[Key], float | None],
        random: Callable[[], float],
        load: Callable[[str], int],
        shown: Callable[[InstanceKey], Instance | None] = lambda _: None,
        resized: Callable[[int, int], None] = lambda *_: None,
    ) -> None:
        """``since_s(key)``: when an instance became available, for its slow start.

        ``shown(key)``: the present state of an instance, for stale pools.

        ``resized(pools, candidates)``: called with how many there are more, or fewer.
        """
        self.name = name
        self.index = -1
        self.policy = DEFAULT
        self.routes = RouteTable(name, (), random)
        self.instances: tuple[Instance, ...] = ()
        self._view: ServiceView | None = None
        self.load = load
        # The service has changed since, so each pick needs ``is_current``.
        self.is_stale = False
        self.rest_until_s = 0.0
        # Whether this replica skipped an instance when it last looked.
        self.has_skipped, self.looked_for_skipped_s = False, -math.inf
        self._shown = shown
        self._since_s = since_s
        self._random = random
        self._resized = resized
        # Zones with instances; empty if the policy ignores zones.
        self._zones: set[str] = set()
        self._pools: OrderedDict[PoolKey, PickPool | None] = OrderedDict()
        self._balancers: dict[tuple[PoolKey, bool, str], BalancingPolicy] = {}

    def update(self, view: ServiceView, policy: Policy, now_s: float) -> None:
        """Drop all pools, and take over the present state of the service."""
        self.clear()
        self.is_stale = False
        if len(view.instances) > SMALL:
            self.rest_until_s = now_s + REST_S * len(view.instances)
        self.index, self.instances = view.index, view.instances
        self._view = view
        if policy.routes is not self.policy.routes:
            self.routes = RouteTable(self.name, policy.routes, self._random)
        self.policy = policy
        self._zones = set()
        if policy.balancing.zone is not ZoneUse.IGNORE:
            self._zones = {i.registration.zone for i in view.every()}

    def clear(self) -> None:
        """Drop all pools."""
        size = sum(map(_size, self._pools.values()))
        self._resized(-len(self._pools), -size)
        self._pools.clear()

    def can_restart(self) -> bool:
        """True if new balancers would be as fair: round robin begins at random."""
        return all(policy == ROUND_ROBIN for _, _, policy in self._balancers)

    def is_current(self, side: PickPool, place: int) -> bool:
        """Return whether an instance is unchanged since the pool was made."""
        if not self.is_stale:
            return True
        was = side.instances[place]
        now = self._shown(instance_key(was.registration))
        return (
            now is not None
            and now.registration is was.registration
            and now.status is was.status
            and now.breaker == was.breaker
        )

    def instances_for(
        self, part: Part, filters: Filter, zone: str
    ) -> tuple[Instance, ...]:
        """Return one instance for each address: one that suits a pick, if any does."""
        if self._view is None:
            return ()
        subset = subset_of(self.policy.routes, part)
        is_required = bool(zone) and self.policy.balancing.zone is ZoneUse.REQUIRE

        def suits(instance: Instance) -> bool:
            registration = instance.registration
            return (
                (subset is None or is_in(registration, subset))
                and filters.matches(instance)
                and (not is_required or registration.zone == zone)
            )

        return self._view.preferring(suits).instances

    def released(self, address: str) -> None:
        """Tell the balancers that a call to an instance has ended."""
        for balancer in self._balancers.values():
            balancer.released(address)

    def pool(
        self, part: Part, filters: Filter, zone: str, now_s: float
    ) -> PickPool | None:
        """Return the pool for a pick; None if it would be empty."""
        if zone and zone not in self._zones:
            if self.policy.balancing.zone is ZoneUse.REQUIRE:
                return None
            zone = ""  # All zones serve a zone without instances.
        key = (part, filters, zone)
        try:
            pool = self._pools[key]
        except KeyError:
            pool = self._add(key, now_s)
        if len(self._pools) > 1:
            self._pools.move_to_end(key)
        if (
            pool is not None
            and pool.since_s
            and now_s - pool.weighed_at_s >= WEIGHED_EACH_S
        ):
            self._weigh(pool, now_s)
        return pool

    def _add(self, key: PoolKey, now_s: float) -> PickPool | None:
        pool = self._pools[key] = self._build(key, now_s)
        if len(self._pools) > MAX_OF_SERVICE:
            _, oldest = self._pools.popitem(last=False)
            self._resized(-1, -_size(oldest))
        self._resized(1, _size(pool))
        return pool

    def balancer(self, side: PickPool, policy: str) -> tuple[BalancingPolicy, Pool]:
        """Return the balancer of a policy for a pool or one of its sides."""
        found = side.balancers.get(policy)
        if found is not None:
            return found
        name = policy if policy in POLICIES else ROUND_ROBIN
        candidates = side.effective
        if name == ROUND_ROBIN and side.since_s:
            # Round robin ignores weights, so slow start needs the weighted policy.
            name, candidates = WEIGHTED, side.effective_unweighted
        place = (side.key, side.is_far, policy if name == policy else f"{policy}*")
        balancer = self._balancers.get(place)
        if balancer is None:
            if len(self._balancers) >= self._max_balancers():
                self._drop_balancers()
            balancer = self._balancers[place] = POLICIES[name](self._random)
        if balancer.needs_key:
            # A key must get the same instance on every replica, so slow start, which
            # each replica times by itself, has no influence.
            candidates = side.nominal
        found = side.balancers[policy] = (balancer, candidates)
        return found

    def _max_balancers(self) -> int:
        fitting = MAX_REMEMBERED // max(1, len(self.instances))
        return min(MAX_BALANCERS, max(LEAST_BALANCERS, fitting))

    def _drop_balancers(self) -> None:
        # All balancers are dropped, as any single one may be in use by a pool.
        self._balancers.clear()
        for pool in filter(None, self._pools.values()):
            for side in filter(None, (pool, pool.near, pool.far)):
                side.balancers.clear()

    def _build(self, key: PoolKey, now_s: float) -> PickPool | None:
        part, filters, zone = key
        balancing = self.policy.balancing
        subset = subset_of(self.policy.routes, part)
        matches = None if filters.is_empty else filters.matches
        instances = self.instances_for(part, filters, zone)
        if zone and balancing.zone is ZoneUse.REQUIRE:
            instances = tuple([i for i in instances if i.registration.zone == zone])
        sifted = sift(instances, subset, matches, panic_pct=balancing.panic_pct)
        if not sifted.instances:
            return None
        pool = PickPool(self.index, key, sifted)
        self._start_slowly(pool, now_s)
        if not zone or balancing.zone is ZoneUse.REQUIRE or sifted.is_panic:
            return pool  # In panic, the caller's zone cannot serve its calls alone.
        near = tuple([i for i in pool.instances if i.registration.zone == zone])
        far = tuple([i for i in pool.instances if i.registration.zone != zone])
        if near and far:
            in_zone = sum(
                i.registration.zone == zone
                and (subset is None or is_in(i.registration, subset))
                and filters.matches(i)
                for i in instances
            )
            pool.share = local_share(len(near), in_zone, balancing.spill_factor)
            pool.near = PickPool(self.index, key, Sifted(near))
            pool.far = PickPool(self.index, key, Sifted(far), is_far=True)
            for side in (pool.near, pool.far):
                self._start_slowly(side, now_s)
        return pool

    def _start_slowly(self, pool: PickPool, now_s: float) -> None:
        pool.window_s = self.policy.balancing.slow_start_ms / 1_000
        if not pool.window_s:
            return
        for place, key in enumerate(pool.keys):
            since_s = self._since_s(key)
            if since_s is not None and now_s - since_s < pool.window_s:
                pool.since_s[place] = since_s
        if pool.since_s:
            self._weigh(pool, now_s)

    def _weigh(self, pool: PickPool, now_s: float) -> None:
        least = self.policy.balancing.slow_start_min_pct / 100
        for side in (pool, pool.near, pool.far):
            if side is not None:
                side.weigh(now_s, least)


def _size(pool: PickPool | None) -> int:
    if pool is None:
        return 0
    return len(pool.instances) * (1 if pool.near is None else 2)
