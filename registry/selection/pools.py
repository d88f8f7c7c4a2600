"""A bounded cache of the instances that picks choose from.

    ServicePools -> PickPool, one for each group of a destination
                        |-- near: the caller's zone, far: the other zones

A pool is valid while its service's log index stays the same. That index advances when a
status, a breaker or the policy changes, but not when a lease is renewed. The balancers
outlive the pools that they pick from. The balancers track instances by address, so
their state survives a change of pool.

After each change, the pools must be rebuilt from all instances. During a rollout of a
large service that would take too much time, so a replica keeps using its old pools
briefly (``is_stale``, half a second for 10,000 instances). Each instance that is picked
from a stale pool is compared with its current state, so no pick is wrong. The only cost
is that a new instance gets its first call a moment later.
"""

import math
from collections import OrderedDict
from collections.abc import Callable, Hashable

from registry.model import Instance
from registry.selection.balancing import POLICIES
from registry.selection.balancing.policy import BalancingPolicy, Candidate, Pool
from registry.selection.destinations import Callee, Group
from registry.selection.results import Meaning
from registry.selection.routes import is_releasing, points_of
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.policies.policy import DEFAULT
from registry.state.catalog.records import instance_key, key_of

# The maximum number of pools per service. Beyond it, the least recently used pool is
# dropped.
MAX_OF_SERVICE = 64
# The bounds on the number of balancers per service. A large service gets fewer.
MAX_BALANCERS, LEAST_BALANCERS = 256, 8
# The most instances that all balancers of one service track together. Each balancer
# tracks every instance, so this limits the number of balancers of a large service.
MAX_REMEMBERED = 64_000
# Up to this many instances, a service's pools are rebuilt after each change.
SMALL = 200
# A service with more than SMALL instances keeps using its stale pools for a while: for
# REST_S times its number of instances. The reason is that rebuilding costs 2 to 15 us
# per instance, and a rollout of 10,000 instances must leave time for other work.
REST_S = 50e-6
# How often the weights of instances in slow start are raised.
WEIGHED_EACH_S = 1.0
ROUND_ROBIN, WEIGHTED, ADAPTIVE = "round_robin", "weighted", "adaptive"
# The minimum slow-start factor, so that a weight is never 0.
_LEAST_WARMTH = 0.001


class PickPool:
    """Some instances of a service with their weights.

    Invariant: a pool is never empty, and an instance has the same index in all of the
    pool's tuples.
    """

    __slots__ = (
        "balancers",
        "effective",
        "effective_unweighted",
        "far",
        "group",
        "index",
        "instances",
        "is_far",
        "keys",
        "near",
        "nominal",
        "since_s",
        "weighed_at_s",
        "window_s",
    )

    def __init__(
        self, index: int, group: Group, instances: tuple[Instance, ...]
    ) -> None:
        # Log index of the service's last change.
        self.index = index
        self.group, self.instances = group, instances
        self.is_far = instances is group.far
        self.keys: tuple[Key, ...] = tuple(
            [key_of(instance.registration) for instance in self.instances]
        )
        # Sub-pools for the caller's zone and for the other zones. None unless both have
        # instances.
        self.near: PickPool | None = None
        self.far: PickPool | None = None
        self.balancers: dict[str, tuple[BalancingPolicy, Pool]] = {}
        # The candidates with their registered weights.
        self.nominal = self._pool([1.0] * len(self.instances))
        # ``effective`` has the candidates with their weights reduced by slow start. In
        # ``effective_unweighted``, each weight is only the slow-start factor. Both are
        # ``nominal`` while no instance is in slow start.
        self.effective = self.effective_unweighted = self.nominal
        # When each instance in slow start became available, by its index in the pool.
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
        """Recompute the weights of the instances in slow start.

        ``least`` is the fraction of its weight with which an instance starts.
        """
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


def warmth(since_s: float, now_s: float, window_s: float, least: float) -> float:
    """Return the slow-start factor for an instance's weight, in (0, 1].

    The factor is the fraction of ``window_s`` that has passed since ``since_s``, but at
    least ``least``. This is like Envoy's slow start with aggression 1.
    """
    if now_s - since_s >= window_s:
        return 1.0
    return max(least, _LEAST_WARMTH, (now_s - since_s) / window_s)


def address_of(key: Key) -> str:
    """Return an instance's ``host:port``, which identifies it within its service."""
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
        """Set up the pools of one service.

        - ``since_s(key)`` returns when an instance became available, for its slow
          start.
        - ``shown(key)`` returns the current state of an instance, for stale pools.
        - ``resized(pools, candidates)`` is called with the change in the number of
          pools and in the number of candidates.
        """
        self.name = name
        self.index = -1
        self.policy = DEFAULT
        self.callee = Callee(name, None, DEFAULT)
        self._zone_point_of = points_of(name, b"zone")
        self.load = load
        # True if the service has changed, but the old pools are still in use. Each
        # instance that is picked from them must then be checked with ``is_current``.
        self.is_stale = False
        self.rest_until_s = 0.0
        # A replica avoids (*skips*) instances to which calls have just failed to
        # connect. ``has_skipped`` caches whether the pool that was checked last had
        # such an instance, and ``looked_for_skipped_s`` is when that was last checked.
        self.has_skipped, self.looked_for_skipped_s = False, -math.inf
        # Whether any balancer has ever needed the results of calls.
        self.is_adaptive = False
        self._shown = shown
        self._since_s = since_s
        self._random = random
        self._resized, self._count = resized, 0
        self._pools: OrderedDict[Group, PickPool] = OrderedDict()
        self._balancers: dict[tuple[Hashable, bool, str], BalancingPolicy] = {}

    def update(self, callee: Callee, now_s: float) -> None:
        """Drop all pools, and adopt the current state of the service."""
        self.clear()
        self.callee, self.policy, view = callee, callee.policy, callee.view
        self.index = view.index if view else -1
        if view and len(view.instances) > SMALL:
            self.rest_until_s = now_s + REST_S * len(view.instances)

    def clear(self) -> None:
        """Drop all pools."""
        size = sum(map(_size, self._pools.values()))
        self._pools.clear()
        self.callee.kept.clear()
        self.count(-size)

    def close(self) -> None:
        """Drop all pools, and stop reporting size changes to the ``resized`` callback.

        A pick that is still in progress may add pools to this object afterwards. Those
        pools must not be reported.
        """
        self.clear()
        self._resized = lambda *_: None

    def count(self, more_candidates: int = 0) -> None:
        """Tell the ``resized`` callback how much this cache has grown or shrunk.

        The callback gets the change in the number of pools, and ``more_candidates``,
        the change in the number of candidates. A cached destination that has no pool
        counts as one pool.
        """
        before, self._count = self._count, max(len(self._pools), len(self.callee.kept))
        if more_candidates or self._count != before:
            self._resized(self._count - before, more_candidates)

    def can_restart(self) -> bool:
        """True if the balancers' state can be discarded without skewing the picks.

        That is the case only if all balancers use round robin, because a new
        round-robin balancer starts at a random instance.
        """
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

    def stays_near(self, key: str, fraction: float) -> bool:
        """Decide whether a call stays in the caller's zone."""
        point = self._zone_point_of(key) if key else 100 * self._random()
        return point < 100 * fraction

    def released(self, address: str) -> None:
        """Tell the balancers that a call to an instance has ended."""
        for balancer in self._balancers.values():
            balancer.released(address)

    def measured(
        self, address: str, took_s: float, now_s: float, meaning: Meaning
    ) -> None:
        """Give the result of a call to the balancers."""
        for balancer in self._balancers.values():
            balancer.measured(address, took_s, now_s, meaning)

    def pool(self, group: Group, now_s: float) -> PickPool:
        """Return the pool for a group of this service."""
        pool = self._pools.get(group)
        if pool is None:
            return self._add(group, now_s)
        self._pools.move_to_end(group)
        if pool.since_s and now_s - pool.weighed_at_s >= WEIGHED_EACH_S:
            self._weigh(pool, now_s)
        return pool

    def _add(self, group: Group, now_s: float) -> PickPool:
        pool = self._pools[group] = self._build(group, group.instances, now_s)
        if group.near:
            pool.near = self._build(group, group.near, now_s)
            pool.far = self._build(group, group.far, now_s)
        if len(self._pools) > MAX_OF_SERVICE:
            _, oldest = self._pools.popitem(last=False)
            self.count(-_size(oldest))
        self.count(_size(pool))
        return pool

    def balancer(self, side: PickPool, policy: str) -> tuple[BalancingPolicy, Pool]:
        """Return the balancer that picks from a pool, and the candidates to give it.

        ``side`` is the pool to pick from: a whole pool, or its ``near`` or ``far``
        part. ``policy`` is the name of the load balancing strategy.
        """
        found = side.balancers.get(policy)
        if found is not None:
            return found
        name = policy if policy in POLICIES else ROUND_ROBIN
        candidates = side.effective
        if name == ROUND_ROBIN and side.since_s:
            # Round robin ignores weights, so slow start needs the weighted policy.
            name, candidates = WEIGHTED, side.effective_unweighted
        if name == ADAPTIVE:
            # During a release, adaptive balancing would hide the errors and latency
            # that the release is judged by.
            name = WEIGHTED if is_releasing(self.policy.routes) else name
            self.is_adaptive = True
        place = (
            side.group.key,
            side.is_far,
            policy if name == policy else f"{policy}*",
        )
        balancer = self._balancers.get(place)
        if balancer is None:
            if len(self._balancers) >= self._max_balancers():
                self._drop_balancers()
            balancer = self._balancers[place] = POLICIES[name](self._random)
        if balancer.needs_key:
            # A routing key must get the same instance on every replica. So ignore slow
            # start, which each replica times by itself.
            candidates = side.nominal
        found = side.balancers[policy] = (balancer, candidates)
        return found

    def _max_balancers(self) -> int:
        view = self.callee.view
        fitting = MAX_REMEMBERED // max(1, len(view.instances) if view else 0)
        return min(MAX_BALANCERS, max(LEAST_BALANCERS, fitting))

    def _drop_balancers(self) -> None:
        # Pools cache references to the balancers, and any balancer may still be cached
        # that way. So drop all balancers at once, and clear the caches of all pools.
        self._balancers.clear()
        for pool in self._pools.values():
            for side in filter(None, (pool, pool.near, pool.far)):
                side.balancers.clear()

    def _build(
        self, group: Group, instances: tuple[Instance, ...], now_s: float
    ) -> PickPool:
        pool = PickPool(self.index, group, instances)
        pool.window_s = self.policy.balancing.slow_start_ms / 1_000
        if not pool.window_s:
            return pool
        for place, key in enumerate(pool.keys):
            since_s = self._since_s(key)
            if since_s is not None and now_s - since_s < pool.window_s:
                pool.since_s[place] = since_s
        if pool.since_s:
            self._weigh(pool, now_s)
        return pool

    def _weigh(self, pool: PickPool, now_s: float) -> None:
        least = self.policy.balancing.slow_start_min_pct / 100
        for side in (pool, pool.near, pool.far):
            if side is not None:
                side.weigh(now_s, least)


def _size(pool: PickPool) -> int:
    return len(pool.instances) * (1 if pool.near is None else 2)
