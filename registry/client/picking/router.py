"""Picks instances by a service's policy, with the registry's own ``selection`` code.

    call --destinations--> groups --Chooser--> pool --balancer--> instance
        '-------------------- _Lane ------------------'

A pick has three steps. First, the policy's routes determine which groups of instances
may take the call. Then the chooser turns a group into a pool of candidates. Finally,
the balancer picks one candidate.

Most picks do not need the chooser, because its pools are cached. A cached pool is
called a *lane*. A traffic split divides the calls into parts (*shares*), such as 10 %
for a canary and 90 % for the rest, and each share needs a lane.

A lane leaves out the unreachable instances. It also leaves out the *sick* instances:
those that the client's own breakers have ejected. A lane is valid until the service
changes, or until the set of left-out instances changes.

The calls that a sick instance would have got go to other instances of the same group
and zone. If those calls could go to another group, the client's breakers could send all
calls to a canary, or send calls that are meant for the service's leader to a follower.
"""

import math
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import lru_cache
from itertools import compress
from typing import cast

import msgspec

from registry import model
from registry.client.instance import Instance
from registry.client.listing import Entry, Routing
from registry.client.picking.avoidance import Avoidance
from registry.client.picking.call_state import CallState
from registry.client.picking.picks import (
    BY_POLICY,
    ROUND_ROBIN,
    Headers,
    Random,
    Tags,
    Tried,
    Unreachable,
    addresses_of,
    check_key,
    check_policy,
    key_of,
)
from registry.selection.balancing import POLICIES
from registry.selection.balancing.policy import BalancingPolicy, Pool
from registry.selection.balancing.ring import Ring
from registry.selection.choosing import NEED_KEYS, Chooser
from registry.selection.defaults import USUAL, Defaults
from registry.selection.destinations import (
    Callee,
    CallKind,
    Destination,
    Group,
    TagFilter,
)
from registry.selection.pools import WEIGHED_EACH_S, PickPool, ServicePools, address_of
from registry.selection.results import for_balancers
from registry.selection.routes import UNROUTED, Split
from registry.state.catalog.policies.policy import (
    DEFAULT,
    OptIn,
    Policy,
    ZoneUse,
    asks_for,
    attribute_name,
    for_picks,
)
from registry.state.catalog.records import ServiceView, view_of

# The maximum size of the cache of instance pools. At this size, the cache is cleared.
# The cache needs a pool for each part of a traffic split, such as the canary's 10 % of
# the calls, and a policy has at most 512 such parts.
MAX_LANES = 1_024
_HEADER = "header."
_NO_ATTRIBUTES: Mapping[str, str] = {}
_NOBODY: frozenset[str] = frozenset()
_CUT_OFF = {state.value: model.Breaker(state, "", 0, 0) for state in model.CUT_OFF}
_ring_of = lru_cache(maxsize=256)(Ring)

# A balancer, the pool that it picks from, and the pool's instances in the same order.
_Side = tuple[BalancingPolicy, Pool, list[Instance]]


class _Registration(model.Registration, frozen=True, kw_only=True):
    """An instance in the form that ``selection`` reads."""

    instance: Instance

    @property
    def datacenter(self) -> str:
        return self.instance.datacenter

    @property
    def is_held_back(self) -> bool:
        return self.instance.held_back


class _Lane(msgspec.Struct):
    # The instances to try first, usually in the caller's zone. None if no instance can
    # be picked.
    near: _Side | None = None
    # The instances in other zones. This is set only if the calls are divided between
    # zones. ``share`` is then the fraction of the calls that goes to ``near``, and the
    # rest goes to ``far``.
    far: _Side | None = None
    share: float = 1.0
    # When this cached pool expires; 0 if no instance is in slow start. The pool must
    # expire during a slow start, because the instance's weight keeps growing.
    until_s: float = 0.0


class Router:
    """Picks instances of one service. The mutex of its ``View`` guards this object."""

    def __init__(self, name: str, random: Random) -> None:
        """``random`` returns uniformly distributed numbers in [0, 1)."""
        self._name = model.ServiceName(name)
        self._routing = Routing(DEFAULT, ())
        # True if the service's policy has no settings that affect picks.
        self.is_plain = True
        self._defaults = USUAL
        # False if the service has changed and the pools are not yet rebuilt. The next
        # pick rebuilds them.
        self._is_current = False
        self._random = random
        # The number of calls in progress at each instance, by ``key_of``.
        self.loads: dict[str, int] = {}
        self._unreachable = Unreachable()
        self._avoidance = Avoidance(name)
        # The instances that the client-side breakers have ejected, by ``host:port``.
        # The value is True if consistent hashing must also move their routing keys to
        # other instances.
        self._sick: dict[str, bool] = {}
        self._chooser = Chooser(random, lambda _: False)
        # Retries have separate balancers. If first tries and retries advanced the same
        # round robin, then with two instances every first try would go to the failing
        # one, and every retry to the other.
        self._pools, self._retry_pools = (
            ServicePools(name, since_s=self._since_s, random=random, load=self._load)
            for _ in range(2)
        )
        # The cache of instance pools from which ``pick`` picks. A cached pool is called
        # a lane. The dict's key describes the call: its traffic split, the part of that
        # split that the call falls into, the balancing policy, the zone and the tags.
        self._lanes: dict[tuple[Split, int, str, str, Tags], _Lane] = {}
        # A second index of the cached pools in ``_lanes``. Its key is a group of
        # instances and a balancing policy. With this index, all picks from one group
        # share one cached pool. That is needed because a balancer must always get the
        # same pool object.
        self._group_lanes: dict[tuple[Group, str], _Lane] = {}
        self._keys: dict[tuple[Destination, ...], set[str]] = {}
        self._entries: dict[str, Entry] = {}
        # Caches the conversion of entries to ``model.Instance``. It maps ``id(entry)``
        # to the entry, its address, and its converted instances.
        self._models: dict[int, tuple[Entry, str, tuple[model.Instance, ...]]] = {}
        self._failed: list[Instance] = []
        self._avoided = _NOBODY
        # The request headers that the policy's routes look at. Routes match a call by
        # its attributes, so this dict maps each header's lower-case name to the name of
        # the attribute that holds the header's value.
        self.headers: dict[str, str] = {}
        self._with_key = self._without_key = ROUND_ROBIN

    def update(self, routing: Routing, defaults: Defaults = USUAL) -> None:
        """Use a newer state of the service."""
        self._routing, self._is_current = routing, False
        self._defaults, self.is_plain = defaults, for_picks(routing.policy) is None

    def callee(self) -> Callee:
        """Return the service's current instances and policy, as a ``Callee``."""
        if not self._is_current:
            self._adopt()
        return self._pools.callee

    def pick(
        self,
        policy: str,
        key: str,
        zone: str,
        exclude: Collection[str],
        headers: Headers | None,
        attributes: Mapping[str, object] | None,
        tags: Tags,
    ) -> Instance | None:
        """Pick an instance for a call from the cached pools. This is the fast path.

        Return None if the caller must use the slower ``pick_from``, which is the case
        for most retries.
        """
        if not self._is_current:
            self._adopt()
        if policy is not BY_POLICY or key:
            policy, key = self._policy_for(policy, key), str(key or "")
        else:
            policy = self._without_key
        if self._unreachable.avoided or self._avoided:
            self._update_avoided()
        if self._avoidance.changes_s != math.inf:
            self._update_sick()
        if exclude or (self._avoided and policy in NEED_KEYS):
            if tags or policy not in NEED_KEYS or not self.is_plain:
                return None
            if exclude:
                return self._next_on_ring(policy, key, zone, exclude)
        known, callee = _NO_ATTRIBUTES, self._pools.callee
        if attributes or (self.headers and headers is not None):
            known = attributes_of(self.headers, headers, attributes)
        split, share = UNROUTED, 0
        if callee.policy.routes:
            if tags:
                split = callee.split_for(CallKind(TagFilter(tags), zone, known))
            else:
                # The usual case, without tags. Using ``routes`` directly saves a
                # function call.
                split = callee.routes.split_for(known)
            share = split.draw(key, self._random)
        lane = self._lanes.get((split, share, policy, zone, tags))
        if lane is None or (lane.until_s and lane.until_s <= time.monotonic()):
            if max(len(self._lanes), len(self._group_lanes)) >= MAX_LANES:
                self._drop_lanes()
            first = callee.destination(CallKind(TagFilter(tags), zone, known))
            lanes = (self._lane(group, policy) for group in first.groups(share))
            lane = next((one for one in lanes if one.near), _Lane())
            self._lanes[split, share, policy, zone, tags] = lane
        side = lane.near
        if side is None:
            return None
        if lane.far and not self._pools.stays_near(key, lane.share):
            side = lane.far
        balancer, candidates, instances = side
        return instances[balancer.pick(candidates, key=key, load=self._load)]

    def pick_from(
        self,
        at: Destination,
        group: Group,
        policy: str,
        key: str,
        exclude: Collection[str],
        *,
        avoids_unreachable: bool,
        is_repeated: bool,
    ) -> Instance | None:
        """Pick one of the instances in ``group``, without the cached pools.

        A group is a set of this service's instances among which calls are balanced.
        Return None if all instances of the group are excluded.
        """
        policy = self._policy_for(policy, key)
        excluded = self._excluded(exclude, avoids_unreachable)
        pools = self._retry_pools if is_repeated else self._pools
        self._update_sick()
        if self._sick:
            pool = pools.pool(group, time.monotonic())
            for side in filter(None, (pool.near or pool, pool.far)):
                excluded |= self._sick_among(side.nominal, excluded, policy)
        choice = self._chooser.choose(
            pools, at, group, policy, str(key or ""), excluded, time.monotonic()
        )
        return _instance(choice.instance) if choice else None

    def count(self, found: tuple[Destination, ...], exclude: Collection[str]) -> int:
        """Count this service's instances in the destinations ``found``.

        A destination holds the instances that one kind of call may go to. Instances in
        ``exclude`` are not counted.
        """
        keys = self._keys.get(found)
        if keys is None:
            if len(self._keys) >= MAX_LANES:
                self._keys.clear()
            groups = (group for one in found for group in one.groups(0))
            keys = {key_of(_instance(i)) for group in groups for i in group.instances}
            self._keys[found] = keys
        return len(keys) - len(keys & self._excluded(exclude, False) if exclude else ())

    def suitable_for_trial(
        self, policy: str, key: str, call: CallKind
    ) -> Callable[[Instance], bool]:
        """Return a predicate that tells if this call may go to a half-open instance.

        A trial call respects the routes, the tags and the caller's zone. With
        consistent hashing, the call's routing key must be one that will hash to the
        instance once the instance has recovered.
        """
        first = self.callee().destination(call)
        policy, key = self._policy_for(policy, key), str(key or "")
        share = first.split.draw(key, self._random)
        owner = None
        group = first.first_group(share) if policy in NEED_KEYS else None
        # Find ``owner``, the instance to which the routing key hashes now. There is one
        # case in which we need no owner: the call's side of the traffic split
        # (``share``) has no instance, so another group takes its calls. As soon as any
        # instance on the call's own side recovers, the routing key returns to that
        # side, wherever it hashes now.
        if group and group.share == share:
            owner = self.pick_from(
                first,
                group,
                policy,
                key,
                (),
                avoids_unreachable=False,
                is_repeated=False,
            )
        is_zoned = bool(call.zone) and first.policy.balancing.zone is not ZoneUse.IGNORE
        # Restrict the trial call to the caller's zone only if that zone has an
        # instance. Otherwise ordinary calls go to other zones or to a failover service,
        # so the trial call may go there, too.
        nearest = ((g.near or g.instances)[0].registration for g in first.groups(0))
        is_zoned &= any(one.zone == call.zone and not one.datacenter for one in nearest)

        def is_suitable(instance: Instance) -> bool:
            if is_zoned and instance.zone != call.zone:
                return False
            if self._avoidance.awaits_trial(key_of(instance)):
                return False
            if owner and not _wins_key(instance, owner, key):
                return False
            known = self._model(instance, Entry(instance), 0)
            return first.trial_share(known, share, key) is not None

        return is_suitable

    def began(self, instance: Instance, call: CallState | None = None) -> None:
        """Record the start of a call."""
        key = key_of(instance)
        self.loads[key] = self._load(key) + 1
        if call is not None:
            self._avoidance.began(key, call)

    def is_overdue(self, call: CallState, limit_s: float) -> bool:
        """True if a call that is still running has waited too long."""
        key, now_s = key_of(call.instance), time.monotonic()
        return self._avoidance.is_overdue(key, call, limit_s, now_s)

    def count_avoided(self) -> int:
        """Return how many instances this caller avoids, as ejected or unreachable."""
        self.callee()
        self._update_avoided()
        self._update_sick()
        return len(self._avoided.union(self._sick))

    def ended(
        self,
        instance: Instance,
        call: CallState | None = None,
        *,
        is_reached: bool | None,
    ) -> None:
        """Record the end of a call; see ``View.ended``."""
        key = key_of(instance)
        if (left := self.loads.pop(key, 0) - 1) > 0:
            self.loads[key] = left
        if is_reached is False:
            self._unreachable.add(instance, time.monotonic())
        elif is_reached and (self._unreachable.avoided or self._unreachable.doubtful):
            self._unreachable.discard(instance)
        self._pools.released(key)
        self._retry_pools.released(key)
        # Also tell the balancers of our cached pools that the call has ended. The two
        # calls above may have missed some of them: in a large service, ``ServicePools``
        # may have dropped a balancer that a cached pool still uses.
        for lane in self._group_lanes.values():
            for side in (lane.near, lane.far):
                if side is not None:
                    side[0].released(key)
        if call is not None:
            self._learn(key, call)

    def _learn(self, key: str, call: CallState) -> None:
        now_s = time.monotonic()
        self._avoidance.ended(key, call, now_s)
        if self._pools.is_adaptive:
            meaning = for_balancers(call.meaning, call.status)
            if meaning != "ignored":
                meaning = "failed" if call.has_hung else meaning
                for pools in (self._pools, self._retry_pools):
                    pools.measured(key, call.took_s, now_s, meaning)
        has_failed = call.has_hung or call.meaning == "failed"
        if has_failed and self._avoidance.begins_row(key):
            self._skip_turn(key)

    def _skip_turn(self, key: str) -> None:
        """Make the balancers skip one pick, to break a repeating pattern of bad calls.

        Suppose that every fifth request fails, whichever instance gets it. Round robin
        over five instances would send all of those requests to the same instance, and
        get that instance ejected.
        """
        for lane in self._group_lanes.values():
            for balancer, candidates, _ in filter(None, (lane.near, lane.far)):
                if key in candidates.ranks:
                    balancer.pick(candidates, key=key, load=self._load)

    def _update_sick(self) -> None:
        now_s = time.monotonic()
        if now_s >= self._avoidance.changes_s:
            before, self._sick = self._sick, self._avoidance.avoided(now_s)
            if self._sick != before:
                self._drop_lanes()

    def _sick_among(
        self, pool: Pool, left_out: frozenset[str], policy: str
    ) -> frozenset[str]:
        """Return the instances in the pool that this client has ejected.

        The result is limited to half of the pool's instances. Instances in ``left_out``
        are not counted.
        """
        found = [
            key
            for key, moves_keys in self._sick.items()
            if key in pool.ranks and key not in left_out
            if moves_keys or policy not in NEED_KEYS
        ]
        remaining = len(pool.ids) - sum(key in pool.ranks for key in left_out)
        return frozenset(found[: remaining // 2])

    def _load(self, key: str) -> int:
        return self.loads.get(key, 0)

    def _policy_for(self, policy: str, key: str) -> str:
        if policy is BY_POLICY:
            return self._with_key if key else self._without_key
        check_policy(policy)
        if policy in NEED_KEYS:
            check_key(policy, key)
        return policy

    def _excluded(self, exclude: Collection[str], avoids: bool) -> frozenset[str]:
        """Return ``host:port`` of each instance that a pick must leave out.

        These are the instances at the addresses in ``exclude``. If ``avoids`` is True,
        the pick must also leave out the instances to which a connection has recently
        failed.
        """
        if avoids:
            self._update_avoided()
        avoided = self._avoided if avoids else _NOBODY
        if not exclude:
            return avoided
        if avoids and isinstance(exclude, Tried) and exclude.unreached:
            avoided |= self._keys_of(list(self._unreachable.doubtful.values()))
        entries = map(self._entries.get, addresses_of(exclude))
        return avoided | {key_of(entry.instance) for entry in entries if entry}

    def _update_avoided(self) -> None:
        """Set ``_avoided`` to the instances that were recently unreachable.

        An instance is no longer avoided if its entry in the list has changed since the
        connection failed.
        """
        failed = self._unreachable.present(time.monotonic())
        if failed is not self._failed:
            self._failed, before = failed, self._avoided
            self._avoided = self._keys_of(failed)
            self._unreachable.forget_gone(self._entries)
            if self._avoided != before:
                self._drop_lanes()

    def _keys_of(self, instances: list[Instance]) -> frozenset[str]:
        """Return ``host:port`` of each instance that is still listed and unchanged."""
        return frozenset(
            key_of(one)
            for one in instances
            if (entry := self._entries.get(one.address))
            and one in (entry.instance, *entry.others)
        )

    def _next_on_ring(
        self, policy: str, key: str, zone: str, exclude: Collection[str]
    ) -> Instance | None:
        """Pick an instance by consistent hashing, skipping those in ``exclude``.

        The result is the instance to which the routing key hashes if the excluded
        instances are left out. This method is only for services without a policy.
        """
        for group in self.callee().destination(CallKind(zone=zone)).groups(0):
            pool = self._pools.pool(group, time.monotonic())
            for side in self._sides(pool, policy, self._excluded(exclude, True)):
                balancer, candidates, instances = side
                return instances[balancer.pick(candidates, key=key, load=self._load)]
        return None

    def _lane(self, group: Group, policy: str) -> _Lane:
        lane, now_s = self._group_lanes.get((group, policy)), time.monotonic()
        if lane is None or 0 < lane.until_s <= now_s:
            pool = self._pools.pool(group, now_s)
            sides = self._sides(pool, policy, self._avoided)
            lane = self._group_lanes[group, policy] = _Lane(
                next(sides, None),
                next(sides, None) if group.near_fraction < 1 else None,
                group.near_fraction,
                pool.weighed_at_s + WEIGHED_EACH_S if pool.since_s else 0.0,
            )
        return lane

    def _sides(
        self, pool: PickPool, policy: str, left_out: frozenset[str]
    ) -> Iterator[_Side]:
        """Yield a balancer and its candidates for each part of the pool.

        A pool can have two parts, called *sides*: the instances in the caller's zone,
        and those in other zones. The caller's zone is yielded first. A side is skipped
        if all its instances are in ``left_out`` or ejected.
        """
        for side in filter(None, (pool.near or pool, pool.far)):
            balancer, candidates = self._pools.balancer(side, policy)
            if self._sick:
                left_out |= self._sick_among(candidates, left_out, policy)
            stays = [one.id not in left_out for one in candidates.candidates]
            if instances := [*map(_instance, compress(side.instances, stays))]:
                if not all(stays):
                    candidates = Pool(compress(candidates.candidates, stays))
                yield balancer, candidates, instances

    def _drop_lanes(self) -> None:
        self._lanes.clear()
        self._group_lanes.clear()

    def _since_s(self, key: tuple[model.ServiceName, str, int]) -> float | None:
        return self._routing.since_s.get(address_of(key))

    def _adopt(self) -> None:
        """Apply the latest state of the service to the pools, and clear the caches."""
        policy = self._defaults.fill(self._routing.policy)
        if not asks_for(policy, OptIn.SPILL_FACTOR):
            policy = _without_spilling(policy)
        callee = Callee(
            self._name,
            self._service(),
            policy,
            uses_reserve=True,
            former=self._pools.callee,
        )
        for pools in (self._pools, self._retry_pools):
            pools.update(callee, time.monotonic())
        self._drop_lanes()
        self._keys.clear()
        self._avoidance.update(self._entries, policy.breaker)
        self._unreachable.forget_gone(self._entries)
        names = (name for name in callee.routes.names if name.startswith(_HEADER))
        self.headers = {name.removeprefix(_HEADER): name for name in names}
        named = policy.balancing.policy
        self._with_key = named if named in POLICIES else ROUND_ROBIN
        self._without_key = ROUND_ROBIN if named in NEED_KEYS else self._with_key
        self._failed, self._is_current = [], True

    def _service(self) -> ServiceView:
        """Convert the service's entries to the ``ServiceView`` that replicas use."""
        representatives, crowds = [], {}
        former, self._models, self._entries = self._models, {}, {}
        for entry in self._routing.entries:
            first = entry.instance
            if (known := former.get(id(entry))) is None:
                # Several instances can share an address, and ``first`` is the one that
                # stands for the address. Put it last, so that it gets the highest
                # ``generation``. It then counts as the newest registration at the
                # address.
                members = enumerate((*entry.others[::-1], first))
                crowd = tuple([self._model(one, entry, n) for n, one in members])
                known = entry, first.address, crowd
            _, address, crowd = self._models[id(entry)] = known
            self._entries[address] = entry
            representatives.append(crowd[-1])
            if entry.others:
                crowds[self._name, first.host, first.port] = crowd
        return view_of(self._name, 0, tuple(representatives), crowds)

    def _model(
        self, instance: Instance, entry: Entry, generation: int
    ) -> model.Instance:
        registration = _Registration(
            self._name,
            instance.host,
            instance.port,
            metadata=instance.metadata,
            tags=instance.tags,
            zone=instance.zone,
            weight=instance.weight,
            version=instance.version,
            service_id=model.ServiceId(instance.service_id),
            generation=generation,
            registered_at_ms=0,
            ttl_seconds=0.0,
            instance=instance,
        )
        is_healthy = instance.status == model.Status.HEALTHY
        status = model.Status.HEALTHY if is_healthy else model.Status.UNHEALTHY
        breaker = _CUT_OFF.get(entry.breaker)
        leads = entry.is_elected and instance is entry.instance
        return model.Instance(
            registration, status, "", 0, 1, breaker=breaker, is_elected=leads
        )


def _instance(known: model.Instance) -> Instance:
    return cast("_Registration", known.registration).instance


def _wins_key(instance: Instance, owner: Instance, key: str) -> bool:
    """True if the routing key hashes to ``instance`` rather than to ``owner``.

    It is enough to build a hash ring of just these two instances, as an instance's
    score for a routing key does not depend on the rest of the ring.
    """
    ids = key_of(instance), key_of(owner)
    ring = _ring_of(ids, (instance.weight or 1, owner.weight or 1))
    return ids[ring.owner(key)] == ids[0]


def attributes_of(
    wanted: Mapping[str, str],
    headers: Headers | None,
    attributes: Mapping[str, object] | None,
) -> dict[str, str]:
    """Return the call's attributes, which the policy's routes are matched against.

    ``wanted`` has the headers that the routes use. It maps each lower-case header name
    to an attribute name.
    """
    known = {}
    if wanted and headers is not None:
        for name, value in headers.items():
            lower = (name if type(name) is str else _text(name)).lower()
            if lower in wanted:
                known[wanted[lower]] = _text(value)
    if attributes:
        known |= {attribute_name(n): _text(v) for n, v in attributes.items()}
    return known


def _without_spilling(policy: Policy) -> Policy:
    balancing = msgspec.structs.replace(policy.balancing, spill_factor=math.inf)
    return msgspec.structs.replace(policy, balancing=balancing)


def _text(value: object) -> str:
    return value.decode("latin-1") if isinstance(value, bytes) else str(value)
