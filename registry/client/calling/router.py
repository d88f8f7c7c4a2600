"""Picks by the policy of a service, with the registry's own code: ``selection``.

    headers, attributes, key --RouteTable--> parts --Chooser--> pool --balancer--> one
                                               '----- _Lane -----'

While no instance is left out, the same parts lead to the same pool. A lane remembers
that way until the service changes, so most picks do not need the chooser.
"""

import math
import time
from collections.abc import Callable, Collection, Mapping

import msgspec

from registry import model
from registry.balancing import POLICIES
from registry.balancing.policy import BalancingPolicy, Pool
from registry.catalog.policies.policy import DEFAULT, Policy, ZoneUse, attribute_name
from registry.catalog.records import ServiceView, view_of
from registry.client.calling.picking import (
    BY_POLICY,
    ROUND_ROBIN,
    Headers,
    Picker,
    Random,
    Tags,
    addresses_of,
    check_key,
    check_policy,
    key_of,
)
from registry.client.instance import Instance
from registry.client.watching.listing import Entry, Routing
from registry.selection.choosing import NEED_KEYS, Choice, Chooser
from registry.selection.pools import (
    WEIGHED_EACH_S,
    Filter,
    PickPool,
    ServicePools,
    address_of,
)
from registry.selection.routes import (
    UNROUTED,
    Parts,
    asks_for_leader,
    subset_of,
    trial_parts,
)
from registry.selection.steps import has_tags, is_in

# A policy has at most 512 parts.
MAX_LANES = 1_024
_HEADER = "header."
_NO_ATTRIBUTES: Mapping[str, str] = {}
_NOBODY: frozenset[str] = frozenset()
_CUT_OFF = {state.value: model.Breaker(state, "", 0, 0) for state in model.CUT_OFF}

# A balancer, its candidates, and the instance at each of their places.
_Side = tuple[BalancingPolicy, Pool, list[Instance]]


class _Filter(msgspec.Struct, frozen=True):
    tags: Tags
    only_reserve: bool

    @property
    def is_empty(self) -> bool:
        return not (self.tags or self.only_reserve)

    def matches(self, instance: model.Instance) -> bool:
        registration = instance.registration
        if self.only_reserve and (registration.weight or instance.is_cut_off):
            return False
        return not self.tags or has_tags(registration.tags, self.tags)


def _filters(tags: Tags) -> tuple[Filter, ...]:
    """Instances of weight 0 also take the calls for which all others have failed."""
    return _Filter(tags, only_reserve=False), _Filter(tags, only_reserve=True)


class _Wanted(msgspec.Struct):
    key: str
    zone: str
    filters: Filter


class _Lane(msgspec.Struct):
    # None: no instance can be picked.
    near: _Side | None = None
    # The other zones, if the caller's zone keeps only ``share`` of its calls.
    far: _Side | None = None
    share: float = 1.0
    # When the weights of starting instances grow; 0 if there are none.
    until_s: float = 0.0


class Router:
    """Picks for one service. Its view's lock protects it."""

    def __init__(
        self, name: str, routing: Routing, picker: Picker, random: Random
    ) -> None:
        """``picker`` knows the calls in progress, and the unreachable instances."""
        self._name = model.ServiceName(name)
        self._routing = routing
        # False until the first pick after a change.
        self._is_current = False
        self._load = picker.load
        self._unreachable = picker.unreachable
        self._chooser = Chooser(random, lambda _: False)
        # Retries take turns of their own, or a failing instance would always be next.
        self._pools, self._retry_pools = (
            ServicePools(name, since_s=self._since_s, random=random, load=picker.load)
            for _ in range(2)
        )
        # By the identity of the parts, the balancing policy, the zone and the tags.
        self._lanes: dict[tuple[int, str, str, Tags], _Lane] = {}
        self._allowed: dict[tuple[int, str, Tags], set[str]] = {}
        self._has_elected = False
        self._entries: dict[str, Entry] = {}
        self._failed: list[Instance] = []
        self._failed_keys = _NOBODY
        # By the ``generation`` of their models.
        self._instances: list[Instance] = []
        # The attribute for each header in a route, by its name in lower case.
        self._headers: dict[str, str] = {}
        self._with_key = self._without_key = ROUND_ROBIN

    def update(self, routing: Routing) -> None:
        """Use a newer state of the service."""
        self._routing, self._is_current = routing, False

    def pick(
        self,
        policy: str,
        key: str,
        zone: str,
        exclude: Collection[str],
        headers: Headers | None,
        attributes: Mapping[str, object] | None,
        tags: Tags,
        avoids_unreachable: bool = True,
    ) -> Instance | None:
        """Return an instance, if the policy allows any. See ``View.pick``."""
        if not self._is_current:
            self._adopt()
        if policy is not BY_POLICY:
            if policy in NEED_KEYS:
                check_key(policy, key)
            key = str(key or "")
        elif key:
            policy, key = self._with_key, str(key)
        else:
            policy = self._without_key
        known = _NO_ATTRIBUTES
        if attributes or (self._headers and headers is not None):
            known = self._attributes(headers, attributes)
        if tags:
            parts = self._parts(known, key, tags)
        else:  # The usual case, without a further call.
            parts = self._pools.routes.parts(known, key)
        if exclude or self._unreachable.avoided:
            excluded = self._excluded(exclude, avoids_unreachable)
            pools = self._retry_pools if exclude else self._pools
            return self._instance(
                self._choose(pools, parts, policy, key, zone, tags, excluded)
            )
        lane = self._lanes.get((id(parts), policy, zone, tags))
        if lane is None or (lane.until_s and lane.until_s <= time.monotonic()):
            choice = self._choose(self._pools, parts, policy, key, zone, tags, _NOBODY)
            if len(self._lanes) >= MAX_LANES:
                self._lanes.clear()
            self._lanes[id(parts), policy, zone, tags] = self._lane(choice)
            return self._instance(choice)
        side = lane.near
        if side is None:
            return None
        if lane.far and not self._pools.routes.stays_near(key, lane.share):
            side = lane.far
        balancer, candidates, instances = side
        return instances[balancer.pick(candidates, key=key, load=self._load)]

    def count(
        self,
        zone: str,
        exclude: Collection[str],
        headers: Headers | None,
        attributes: Mapping[str, object] | None,
        tags: Tags,
    ) -> int:
        """Return how many instances the policy allows for such a call."""
        if not self._is_current:
            self._adopt()
        parts = self._parts(self._attributes(headers, attributes), "", tags)
        keys = self._allowed.get((parts[0].route, zone, tags))
        if keys is None:
            if len(self._allowed) >= MAX_LANES:
                self._allowed.clear()
            now_s = time.monotonic()
            pools = (
                self._pools.pool(part, filters, zone, now_s)
                for part in parts
                for filters in _filters(tags)
            )
            keys = {key for pool in pools if pool for key in pool.nominal.ids}
            self._allowed[parts[0].route, zone, tags] = keys
        return len(keys) - len(keys & self._excluded(exclude, False))

    def suitable_for_trial(
        self,
        policy: str,
        key: str,
        zone: str,
        headers: Headers | None,
        attributes: Mapping[str, object] | None,
        tags: Tags,
    ) -> Callable[[Instance], bool]:
        """Return a test: whether such a call may go to a half-open instance.

        A trial call keeps to the routes, the tags and the caller's zone, and takes no
        key away from its instance.
        """
        if not self._is_current:
            self._adopt()
        if policy is BY_POLICY:
            policy = self._with_key if key else self._without_key
        if policy in NEED_KEYS or policy not in POLICIES:
            return lambda _: False
        key, in_force = str(key or ""), self._routing.policy
        parts = self._parts(self._attributes(headers, attributes), key, tags)
        routes = in_force.routes
        subsets = [subset_of(routes, part) for part in trial_parts(routes, parts, key)]
        is_zoned = bool(zone) and in_force.balancing.zone is not ZoneUse.IGNORE

        def is_suitable(instance: Instance) -> bool:
            if (is_zoned and instance.zone != zone) or not has_tags(
                instance.tags, tags
            ):
                return False
            registration = self._registration(instance, 0)
            return any(s is None or is_in(registration, s) for s in subsets)

        return is_suitable

    def released(self, instance: Instance) -> None:
        """Tell the balancers that a call has ended."""
        key = key_of(instance)
        self._pools.released(key)
        self._retry_pools.released(key)
        # The pools of a large service keep fewer balancers than there may be lanes.
        for lane in self._lanes.values():
            for balancer, _, _ in filter(None, (lane.near, lane.far)):
                balancer.released(key)

    def _parts(self, attributes: Mapping[str, str], key: str, tags: Tags) -> Parts:
        if self._has_elected and asks_for_leader(tags):
            return UNROUTED
        return self._pools.routes.parts(attributes, key)

    def _attributes(
        self, headers: Headers | None, attributes: Mapping[str, object] | None
    ) -> dict[str, str]:
        known, wanted = {}, self._headers
        if wanted and headers is not None:
            for name, value in headers.items():
                lower = (name if type(name) is str else _text(name)).lower()
                if lower in wanted:
                    known[wanted[lower]] = _text(value)
        if attributes:
            known |= {attribute_name(n): _text(v) for n, v in attributes.items()}
        return known

    def _excluded(self, exclude: Collection[str], avoids: bool) -> frozenset[str]:
        """Return the keys of the instances to leave out."""
        avoided = self._avoided() if avoids else _NOBODY
        if not exclude:
            return avoided
        entries = map(self._entries.get, addresses_of(exclude))
        return avoided | {key_of(entry.instance) for entry in entries if entry}

    def _avoided(self) -> frozenset[str]:
        """Return the keys of the unreachable instances that have not changed since."""
        failed = self._unreachable.present(time.monotonic())
        if failed is not self._failed:
            self._failed = failed
            self._failed_keys = frozenset(
                key_of(one)
                for one in failed
                if (entry := self._entries.get(one.address))
                and one in (entry.instance, *entry.others)
            )
        return self._failed_keys

    def _choose(
        self,
        pools: ServicePools,
        parts: Parts,
        policy: str,
        key: str,
        zone: str,
        tags: Tags,
        excluded: frozenset[str],
    ) -> Choice | None:
        check_policy(policy)
        for filters in _filters(tags):
            wanted, now_s = _Wanted(key, zone, filters), time.monotonic()
            choice = self._chooser.choose(
                pools, parts, wanted, policy=policy, excluded=excluded, now_s=now_s
            )
            if choice is not None:
                return choice
        return None

    def _instance(self, choice: Choice | None) -> Instance | None:
        if choice is None:
            return None
        return self._instances[choice.instance.registration.generation]

    def _lane(self, choice: Choice | None) -> _Lane:
        if choice is None or (pool := choice.pool) is None:
            return _Lane()

        def side(of: PickPool) -> _Side:
            listed = [self._instances[i.registration.generation] for i in of.instances]
            return *self._pools.balancer(of, choice.policy), listed

        return _Lane(
            side(pool.near or pool),
            side(pool.far) if pool.far and pool.share < 1 else None,
            pool.share,
            pool.weighed_at_s + WEIGHED_EACH_S if pool.since_s else 0.0,
        )

    def _since_s(self, key: tuple[model.ServiceName, str, int]) -> float | None:
        return self._routing.since_s.get(address_of(key))

    def _adopt(self) -> None:
        """Give the present state to the pools."""
        policy = _in_force(self._routing.policy)
        self._entries = {one.instance.address: one for one in self._routing.entries}
        self._has_elected = any(one.is_elected for one in self._routing.entries)
        service = self._service()
        for pools in (self._pools, self._retry_pools):
            pools.update(service, policy, time.monotonic())
        self._lanes.clear()
        self._allowed.clear()
        names = (name for name in self._pools.routes.names if name.startswith(_HEADER))
        self._headers = {name.removeprefix(_HEADER): name for name in names}
        named = policy.balancing.policy
        self._with_key = named if named in POLICIES else ROUND_ROBIN
        self._without_key = ROUND_ROBIN if named in NEED_KEYS else self._with_key
        self._failed, self._is_current = [], True

    def _service(self) -> ServiceView:
        """Return the service in the form that a replica has."""
        self._instances, representatives, crowds = [], [], {}
        for entry in self._routing.entries:
            # The representative comes last, so it counts as the newest.
            first = entry.instance
            crowd = [self._model(one, entry) for one in (*entry.others[::-1], first)]
            representatives.append(crowd[-1])
            if entry.others:
                crowds[self._name, first.host, first.port] = tuple(crowd)
        return view_of(self._name, 0, tuple(representatives), crowds)

    def _registration(self, instance: Instance, generation: int) -> model.Registration:
        return model.Registration(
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
        )

    def _model(self, instance: Instance, entry: Entry) -> model.Instance:
        registration = self._registration(instance, len(self._instances))
        self._instances.append(instance)
        is_healthy = instance.status == model.Status.HEALTHY
        status = model.Status.HEALTHY if is_healthy else model.Status.UNHEALTHY
        breaker = _CUT_OFF.get(entry.breaker)
        return model.Instance(registration, status, "", 0, 1, breaker=breaker)


def _in_force(policy: Policy) -> Policy:
    """Keep calls in the caller's zone, unless the policy has set ``spill_factor``."""
    if policy.balancing.spill_factor != DEFAULT.balancing.spill_factor:
        return policy
    balancing = msgspec.structs.replace(policy.balancing, spill_factor=math.inf)
    return msgspec.structs.replace(policy, balancing=balancing)


def _text(value: object) -> str:
    return value.decode("latin-1") if isinstance(value, bytes) else str(value)
