"""Decides where a call goes, for picks, the library, xDS, service states and the CLI.

``destinations`` yields the possible destinations for a kind of call, in this order. The
first destination that is not empty takes all such calls. The later destinations are for
a caller that cannot use any instance of that first destination.

    1. READY      the service, and then each service of its policy's failover
    2. HELD_BACK  in the same order: versions that their own datacenter has retired
    3. CUT_OFF    in the same order: instances that breakers have ejected

A destination divides its calls into shares by a split. Each share has its own group of
instances. If that group is empty, the share's calls go to the split's next group. A
group prefers the caller's zone.

There are two kinds of failover. A failover by a datacenter link needs no destination,
as the remote instances are listed as part of the service itself. For the failover
services that a policy names, these rules hold:

- A failover service follows its own policy, but its own failover is ignored.
- During a canary release of the local service, its split also applies to the calls that
  fail over to the same service in another datacenter.
- Calls for the leader stay in this datacenter, as each datacenter has its own leader.
- A remote instance is left out if the service uses the same address in this
  datacenter, because the call would arrive at the local instance.

Nothing is computed before it is needed, and a ``Callee`` caches the results. Threads
may share a ``Callee``: at worst, two of them compute the same result.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from enum import IntEnum
from functools import cached_property
from typing import Protocol

from msgspec import Struct

from registry.model import Instance, Registration, Status
from registry.selection.routes import (
    UNNAMED,
    UNROUTED,
    Risk,
    RouteTable,
    Split,
    asks_for_leader,
)
from registry.selection.subsets import has_tags
from registry.state.catalog.policies.policy import (
    Policy,
    Subset,
    ZoneUse,
    attribute_name,
)
from registry.state.catalog.policies.subsets import is_in
from registry.state.catalog.records import ServiceView, is_forced_open
from registry.support.names.addresses import canonical_host
from registry.support.names.remote_names import plain_name

# The most destinations that one service caches. At this limit, the cache is cleared.
MAX_KEPT = 192
# The reasons why an instance is left out, other than its status and its breaker's
# state.
SUBSET, FILTER, WEIGHT, ZONE = "subset", "filter", "weight", "zone"
HELD_BACK, REMOTE, SHARED_ADDRESS = "held_back", "remote", "shared_address"

# One placeholder for all zones without instances. It keeps the cache small, as callers
# can invent any number of zones.
_EMPTY_ZONE = "\0"

Addresses = Collection[tuple[str, int]]


class Filter(Hashable, Protocol):
    """The caller's own conditions on instances."""

    @property
    def tags(self) -> tuple[str, ...]:
        """The tags that the filter requires."""

    @property
    def is_empty(self) -> bool:
        """True if every instance matches."""

    def matches(self, instance: Instance) -> bool:
        """Return whether the caller accepts an instance."""


class TagFilter(Struct, frozen=True, gc=False):
    """Accepts the instances that have all these tags."""

    tags: tuple[str, ...] = ()

    @property
    def is_empty(self) -> bool:
        return not self.tags

    def matches(self, instance: Instance) -> bool:
        return has_tags(instance.registration.tags, self.tags)


class CallKind(Struct, frozen=True, gc=False):
    """The properties of a call that decide its destinations.

    The defaults describe an *ordinary* call.
    """

    filters: Filter = TagFilter()
    # The caller's zone.
    zone: str = ""
    # The values that the ``match`` of a route is compared with.
    attributes: Mapping[str, str] = {}


ORDINARY = CallKind()


class Rank(IntEnum):
    """The kinds of instances that may get a call, the preferred kind first."""

    READY = 0
    # Instances of weight 0, if their group also has instances with a positive weight.
    # If all instances of a group have weight 0, they count as READY instead.
    RESERVE = 1
    HELD_BACK = 2
    CUT_OFF = 3


class Group(Struct, frozen=True, eq=False, gc=False):
    """A non-empty set of instances, among which calls are balanced."""

    # Identifies the group even when its instances change, so that balancers can keep
    # their state.
    key: Hashable
    share: int
    instances: tuple[Instance, ...]
    # True if the group includes ejected instances.
    is_panic: bool
    risk: Risk
    # The instances in the caller's zone, and those in other zones. Both tuples are
    # empty unless there are instances of both kinds.
    near: tuple[Instance, ...] = ()
    far: tuple[Instance, ...] = ()
    # The fraction of the calls that stays in ``near``.
    near_fraction: float = 1.0


class _Origin(Struct, frozen=True, gc=False):
    """Says which remote instances a call must not use when it fails over.

    ``name`` is the service that the call was meant for. With ``stays_local``, the call
    may use no instance in another datacenter. ``shared`` has the addresses that are
    used in both datacenters. A call to such an address would arrive in this datacenter.
    """

    name: str = ""
    stays_local: bool = False
    shared: frozenset[tuple[str, int]] = frozenset()


# Two special origins: _DIRECT allows all remote instances, and _LOCAL allows none.
# Destinations are cached by the origin's service name, and these two have no name. So
# all services that fail over to the same service can share its cached destinations.
_DIRECT, _LOCAL = _Origin(), _Origin(stays_local=True)


class Destination(Struct, eq=False):
    """A set of instances to which one kind of call can go.

    All these instances belong to one service, and have the same ``Rank``, such as ready
    or ejected.
    """

    name: str
    view: ServiceView | None
    policy: Policy
    split: Split
    rank: Rank
    filters: Filter
    # The caller's zone; empty if it does not matter.
    zone: str
    _key: Hashable
    _origin: _Origin
    _uses_reserve: bool
    _groups: dict[tuple[int, Rank], Group | None] = {}
    _first_groups: dict[int, Group | None] = {}

    @property
    def is_empty(self) -> bool:
        """True if no share of the split has an instance here."""
        return self.first_group(0) is None

    def groups(self, share: int) -> Iterator[Group]:
        """Yield the groups of instances that can take the calls of one share.

        The share's own group comes first. The groups of the split's other shares follow
        as fallbacks, and then the instances of weight 0 if they may be used. Empty
        groups are left out.
        """
        order = dict.fromkeys((share, *self.split.substitutes))
        yield from filter(None, map(self.group, order))
        if self._uses_reserve and self.rank is Rank.READY:
            yield from filter(None, (self.group(one, Rank.RESERVE) for one in order))

    def first_group(self, share: int) -> Group | None:
        """Return the group that gets the calls of a share."""
        if share not in self._first_groups:
            self._first_groups[share] = next(self.groups(share), None)
        return self._first_groups[share]

    def group(self, share: int, rank: Rank | None = None) -> Group | None:
        """Return the group of a share's own instances; None if it has no instance.

        The result is cached. Computing it scans all instances.
        """
        key = (share, rank or self.rank)
        if key not in self._groups:
            self._groups[key] = self._build_group(*key)
        return self._groups[key]

    def instances_for(self, share: int) -> tuple[Instance, ...]:
        """Return the service's instances, with only one for each address.

        If an address has several instances, one that suits this share of the split is
        preferred. The result may still have instances that do not suit the share.
        """
        if self.view is None:
            return ()
        return self.view.preferring(lambda i: not self._mismatch(i, share)).instances

    def trial_share(self, instance: Instance, share: int, key: str) -> int | None:
        """Check whether a call can be the trial call of an ejected instance.

        Returns the share of the split through which the call can reach the instance, or
        None if there is none. ``share`` is the share that was drawn for the call. A
        call with a routing key must use that share. A call without one may use any
        share above 0 %, because otherwise a small canary would wait long for its trial
        calls.
        """
        shares = [share] if key else [share, *self.split.in_use]
        return next((one for one in shares if not self._mismatch(instance, one)), None)

    def reason(self, instance: Instance, shares: Iterable[int]) -> str:
        """Return why an instance is left out of these shares of the split.

        The reason is the instance's status, its breaker's state, or a constant such as
        SUBSET. It is "" if at least one of the shares has no reason to leave the
        instance out.
        """
        if instance.status is not Status.HEALTHY:
            return instance.status.value
        mismatch = SUBSET
        for share in shares:
            if (mismatch := self._mismatch(instance, share)) != SUBSET:
                break
        if mismatch in ("", ZONE):
            if instance.breaker is not None and instance.is_ejected:
                return instance.breaker.state.value
            if not instance.registration.weight:
                return WEIGHT
        return mismatch

    def _mismatch(self, instance: Instance, share: int) -> str:
        """Return why an instance does not suit a share, ignoring its health."""
        one, origin = instance.registration, self._origin
        if not self._has(share, one):
            return SUBSET
        if not self.filters.matches(instance):
            return FILTER
        if self._requires_zone() and one.zone != self.zone:
            return ZONE
        if not one.datacenter:
            return ""
        if origin.stays_local or self.split.is_for_leader:
            return REMOTE
        if (one.host, one.port) in origin.shared:
            return SHARED_ADDRESS
        return HELD_BACK if one.is_held_back and self.rank < Rank.HELD_BACK else ""

    def _has(self, share: int, one: Registration) -> bool:
        subsets = self.split.subsets
        if share != UNNAMED:
            return is_in(one, subsets[share])
        is_allowed = bool(one.datacenter) and is_in(one, subsets[-1])
        return is_allowed and all(one.version != s.version for s in subsets[:-1])

    def _requires_zone(self) -> bool:
        return bool(self.zone) and self.policy.balancing.zone is ZoneUse.REQUIRE

    def _members(self, share: int) -> list[Instance]:
        """Return the instances that suit a share, whatever their health."""
        instances = self.instances_for(share)
        # Calling ``_mismatch`` for each instance would give the same result. Two
        # shortcuts make this faster: filter by version first, and skip ``_mismatch``
        # for local instances if there is no other condition.
        subset = None if share == UNNAMED else self.split.subsets[share]
        if version := subset.version if subset else "":
            instances = tuple(
                [i for i in instances if i.registration.version == version]
            )
        is_plain = subset == Subset(version=version) and self.filters.is_empty
        takes_ours = is_plain and not self._requires_zone()
        return [
            i
            for i in instances
            if (takes_ours and not i.registration.datacenter)
            or not self._mismatch(i, share)
        ]

    def _build_group(self, share: int, rank: Rank) -> Group | None:
        every = self.view.every() if self.view and rank > Rank.RESERVE else None
        if every and not any(i.breaker or i.registration.datacenter for i in every):
            return None  # An optimization: no instance is ejected or held back.
        members, balancing = self._members(share), self.policy.balancing
        chosen = _of_rank(members, rank, balancing.panic_pct)
        if not chosen:
            return None
        is_panic = any(i.is_ejected for i in chosen if i.breaker is not None)
        risk = Risk.RETIRED if rank is Rank.HELD_BACK else self.split.risk(share)
        fields = (self._key, share, rank), share, tuple(chosen), is_panic, risk
        # In panic mode (ejected instances are in use), ignore the caller's zone, as
        # that zone cannot serve its calls alone.
        zone = "" if is_panic else self.zone
        near = tuple([i for i in chosen if i.registration.zone == zone]) if zone else ()
        if len(near) in (0, len(chosen)):
            return Group(*fields)
        far = tuple([i for i in chosen if i.registration.zone != zone])
        # Calculate the fraction of the calls that stays in the caller's zone. It is the
        # usable fraction of the zone's instances, times ``spill_factor`` (Envoy's
        # overprovisioning factor). At 1.4, a zone keeps all its calls as long as 72 %
        # of its instances are usable. Instances of weight 0 are not counted, unless
        # they are in use.
        in_zone = [i.registration for i in members if i.registration.zone == zone]
        is_reserve = not near[0].registration.weight
        expected = sum(is_reserve or one.weight > 0 for one in in_zone)
        fraction = min(1.0, balancing.spill_factor * len(near) / expected)
        return Group(*fields, near, far, fraction)


def _of_rank(members: list[Instance], rank: Rank, panic_pct: int) -> list[Instance]:
    """Return the instances of one rank.

    No rank includes an instance that is unhealthy, or that an operator has ejected.
    """
    healthy = [i for i in members if i.status is Status.HEALTHY]
    if rank is Rank.HELD_BACK:
        healthy = [i for i in healthy if i.registration.is_held_back]
    usable = [i for i in healthy if i.breaker is None or not i.is_ejected]
    left = [i for i in usable if i.registration.weight] or usable
    if rank is Rank.RESERVE:
        return (
            [] if left is usable else [i for i in usable if not i.registration.weight]
        )
    ejected = [
        i for i in healthy if i.breaker and i.is_ejected and not is_forced_open(i)
    ]
    if rank is Rank.CUT_OFF:
        return [] if left else ejected
    is_few = 0 < 100 * len(left) <= (len(left) + len(ejected)) * panic_pct
    # If too few instances are left, the ejected instances are used again (panic mode).
    # There is no panic mode if the remaining instances are stand-ins from another
    # datacenter, because their purpose is to replace the ejected instances.
    return left + ejected if is_few and not left[0].registration.datacenter else left


class Callee:
    """A service at one moment, with the destinations that were computed for it."""

    def __init__(
        self,
        name: str,
        view: ServiceView | None,
        policy: Policy,
        *,
        uses_reserve: bool = False,
        former: Callee | None = None,
    ) -> None:
        """Set up a service whose destinations are computed on demand.

        With ``uses_reserve``, instances of weight 0 get a call if the caller has
        excluded all other instances. ``former`` is the same service before a change.
        Its route table is reused if the routes are unchanged.
        """
        self.name, self.view, self.policy = name, view, policy
        self._uses_reserve = uses_reserve
        self.routes: RouteTable = (
            former.routes
            if former is not None and former.policy.routes is policy.routes
            else RouteTable(name, policy.routes)
        )
        self.kept: dict[Hashable, Destination] = {}
        # A cache for ``origin_for``, keyed by the name of the service that calls fail
        # over to. Each entry has the computed ``_Origin`` as its last value. The first
        # two values are the inputs, to notice when they change: that service's remote
        # addresses, and this service's vacated addresses (see ``destinations``).
        self._origins: dict[str, tuple[Addresses, Addresses, _Origin]] = {}

    @cached_property
    def addresses(self) -> Addresses:
        """The addresses of the service's instances in this datacenter."""
        every = (instance.registration for instance in self._every())
        return {(canonical_host(r.host), r.port) for r in every if not r.datacenter}

    @cached_property
    def _remote_addresses(self) -> frozenset[tuple[str, int]]:
        every = (instance.registration for instance in self._every())
        return frozenset([(r.host, r.port) for r in every if r.datacenter])

    def origin_for(self, other: Callee, vacated: Addresses) -> _Origin:
        """Find the remote instances to avoid when calls fail over to ``other``.

        These are the instances of ``other`` whose address this service also has in this
        datacenter, or had until lately (``vacated``).
        """
        if not (theirs := other._remote_addresses):
            return _DIRECT
        kept = self._origins.get(other.name)
        if kept is None or kept[0] is not theirs or kept[1] is not vacated:
            shared = theirs.intersection([*self.addresses, *vacated])
            origin = _Origin(self.name, shared=shared) if shared else _DIRECT
            kept = self._origins[other.name] = theirs, vacated, origin
        return kept[2]

    @cached_property
    def _zones(self) -> set[str]:
        return {instance.registration.zone for instance in self._every()}

    @cached_property
    def _has_elected(self) -> bool:
        return any(instance.is_elected for instance in self._every())

    def _every(self) -> Iterable[Instance]:
        return self.view.every() if self.view else ()

    def split_for(self, call: CallKind) -> Split:
        """Return the split of the route that a call takes.

        A call for a service's elected leader ignores the routes. There is only one
        leader, so a route has nothing to choose from, and could only exclude that
        leader. But a service may also set the tag ``leader`` itself, without an
        election. Then the routes apply, because such a service may have one leader per
        route.
        """
        tags, attributes = call.filters.tags, call.attributes
        if tags and asks_for_leader(tags) and self._has_elected:
            return UNROUTED
        if attributes:
            attributes = {attribute_name(n): value for n, value in attributes.items()}
        return self.routes.split_for(attributes)

    def destination(
        self,
        call: CallKind,
        split: Split | None = None,
        rank: Rank = Rank.READY,
        origin: _Origin = _DIRECT,
    ) -> Destination:
        """Return this service's destination for a kind of call, cached if possible.

        Without the optional arguments, it is the destination that a call tries first:
        the ready instances of the route that the call takes.
        """
        split = split or (self.split_for(call) if self.policy.routes else UNROUTED)
        zone = call.zone and self._zone_for(call.zone)
        key = (split.number, call.filters, zone, rank, origin.name, origin.stays_local)
        found = self.kept.get(key)
        if found and found.split.route is split.route and found._origin == origin:
            # Store this equal object, so that the next comparison is a fast identity
            # check.
            found._origin = origin
            return found
        if len(self.kept) >= MAX_KEPT:
            self.kept.clear()
        found = self.kept[key] = Destination(
            self.name, self.view, self.policy, split, rank, call.filters, zone, key,
            origin, self._uses_reserve,
        )  # fmt: skip
        return found

    def _zone_for(self, zone: str) -> str:
        use = self.policy.balancing.zone
        if use is not ZoneUse.IGNORE and zone in self._zones:
            return zone
        return _EMPTY_ZONE if use is ZoneUse.REQUIRE else ""


def destinations(
    service: Callee,
    call: CallKind,
    find: Callable[[str], Callee | None],
    vacated: Addresses = (),
) -> Iterator[Destination]:
    """Yield the destinations for a kind of call in order, including empty ones.

    ``find`` looks up one of the policy's failover services by name, and returns None
    for an unknown service. ``vacated`` holds the addresses at which an instance of
    ``service`` has ended, either by a failure or during a drain. If all destinations
    are empty, the first destination's ``reason`` says why.
    """
    yield (first := service.destination(call))
    yield from destinations_after(first, service, call, find, vacated)


def destinations_after(
    first: Destination,
    service: Callee,
    call: CallKind,
    find: Callable[[str], Callee | None],
    vacated: Addresses,
) -> Iterator[Destination]:
    """Like ``destinations``, but skip ``first``, which has been tried already."""
    ours, is_local = first.split, stays_local(first)
    visited = [(service, ours, _DIRECT)]
    for name in service.policy.failover:
        if (other := find(name)) is None:
            continue
        origin = _LOCAL if is_local else service.origin_for(other, vacated)
        splits = [other.split_for(call)]
        if ours.is_release and plain_name(other.name) == service.name:
            splits.insert(0, ours)
        for split in splits:
            visited.append((other, split, origin))
            yield other.destination(call, split, Rank.READY, origin)
    for rank in (Rank.HELD_BACK, Rank.CUT_OFF):
        for callee, split, origin in visited:
            yield callee.destination(call, split, rank, origin)


def stays_local(first: Destination) -> bool:
    """True if a call must not fail over to another datacenter.

    That is the case if the call is for the service's leader, either by the caller's
    tags or by its route. ``first`` is the call's first destination.
    """
    tags = first.filters.tags
    return first.split.is_for_leader or (bool(tags) and asks_for_leader(tags))


def taker(found: Iterable[Destination]) -> Destination | None:
    """Return the first non-empty destination, which gets the calls, or None."""
    return next((one for one in found if not one.is_empty), None)
