"""Hides the instances of rolled-back versions from lookups (since schema 13).

Only ``Release.unlisted`` is stored. Everything here is rebuilt from it after a restore
(invariant I8).

1. Readers see a healthy instance of a rolled-back version as draining, in every
   protocol.
2. An instance has *roles*, which are the ways in which calls reach it: its service,
   each of its tags, and each route that leads to it. A role still needs a rolled-back
   version if no other version has a healthy, non-ejected instance in that role.
3. If the service or its default route needs a rolled-back version, that role *spares*
   (keeps listed) all its instances, because a single instance might not bear the load.
   A tag or any other route spares only one instance. Otherwise the tag ``canary``, or a
   route for testers, would keep the whole version listed.
4. A service's elected leader is always spared.
5. Which instances are spared is decided only after a command, because instances may be
   half-updated while a handler runs. ``State.relist`` then updates the instances.
"""

from bisect import bisect_left, insort
from collections.abc import Callable, Hashable, Iterable

from msgspec.structs import replace

from registry.model import Instance, Registration, ServiceId, ServiceName, Status
from registry.state.catalog.causes.cause_kinds import is_unlisted, status_if_listed
from registry.state.catalog.causes.cause_texts import UNLISTED
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.policies.policy import Policy, ZoneUse
from registry.state.catalog.policies.policy_history import default_route
from registry.state.catalog.policies.policy_texts import calls_text
from registry.state.catalog.policies.subsets import is_in, labels_for, subsets_of
from registry.state.catalog.records import instance_key, is_forced_open
from registry.state.catalog.store import Store, free

# The size limit of a cache. That cache maps an instance's labels (such as its version
# and tags) to the routes that match the instance.
MAX_CACHED = 1_000
# The names of two roles. A role is a way in which calls reach an instance: through its
# service, one of its tags, or a route. These names are shown to people.
SERVICE, DEFAULT_ROUTE = "the service", "the default route"

# The sort key that orders usable instances, best first. Its parts are: whether the
# instance's version is rolled back, whether the instance is ejected, whether it is not
# the elected leader, and its ``InstanceKey``.
Rank = tuple[bool, bool, bool, InstanceKey]


class Unlisting:
    """Decides which instances of one service's rolled-back versions are not listed.

    A new object is needed whenever the service's policy changes.
    """

    def __init__(
        self, versions: tuple[str, ...], policy: Policy, shown: Iterable[Instance]
    ) -> None:
        self.versions = versions
        self._routes = {
            f"the route for {calls_text(r)}": subsets_of(r)
            for r in policy.routes
            if r.match
        }
        if route := default_route(policy):
            # Ignore the last share of the default route's traffic split. That share is
            # not tied to a version, so instances of the rolled-back versions would seem
            # to get calls through it. In fact those versions have their own shares
            # earlier in the split, which decide whether they get calls.
            self._routes[DEFAULT_ROUTE] = subsets_of(route)[:-1]
        self._requires_zone = policy.balancing.zone is ZoneUse.REQUIRE
        self._labels_of = labels_for(policy.routes)
        self._cached: dict[Hashable, list[str]] = {}
        # A cache of the roles (service, tags and routes) of the last added instance.
        # The next instance usually has the same roles.
        self._last: tuple[Hashable, tuple[str, ...]] = None, ()
        # For each role (the service, a tag or a route), its usable instances, best
        # first. ``_places`` has the rank and the roles of each instance.
        self._members: dict[str, list[Rank]] = {}
        self._places: dict[InstanceKey, tuple[Rank, tuple[str, ...]]] = {}
        self._changed: set[str] = set()
        # Says which rolled-back instances stay listed for each role (the service, a tag
        # or a route). If the value is a key, that one instance stays listed. If the
        # value is None, the role needs no rolled-back instance. If the role has no
        # entry, all its instances stay listed.
        self._spared: dict[str, InstanceKey | None] = {}
        # Maps each instance that is currently hidden from lookups to its version.
        self.hidden: dict[InstanceKey, str] = {}
        for one in shown:
            self._add(key := instance_key(one.registration), one, list.append)
            if is_unlisted(one):
                self.hidden[key] = one.registration.version
        for members in self._members.values():
            members.sort()

    def put(self, key: InstanceKey, instance: Instance) -> Instance:
        """Add or replace an instance; return what readers see of it."""
        self.drop(key)
        self._add(key, instance, insort)
        if not self._hides(key):
            return instance
        self.hidden[key] = instance.registration.version
        return replace(instance, status=Status.DRAINING, cause=UNLISTED)

    def drop(self, key: InstanceKey) -> None:
        """Remove an instance, if it is there."""
        self.hidden.pop(key, None)
        if key in self._places:
            rank, roles = self._places.pop(key)
            self._changed.update(roles)
            for role in roles:
                del self._members[role][bisect_left(self._members[role], rank)]

    def _hides(self, key: InstanceKey) -> bool:
        if key not in self._places:
            return False
        (is_rolled_back, _, is_not_elected, _), roles = self._places[key]
        for role in roles:
            if self._spared.get(role, key) == key:
                return False
        return is_rolled_back and is_not_elected

    def sparing_roles(self) -> list[str]:
        """Return the reasons why some rolled-back instances are still listed.

        Each reason is the name of a role: the service itself, a tag or a route. That
        role has no usable instance of another version, so it still needs a rolled-back
        one.
        """
        return [role for role in self._members if self._spared.get(role, True)]

    def settle(self, due: dict[InstanceKey, None]) -> list[InstanceKey]:
        """Decide again which rolled-back instances stay listed.

        This examines only the instances in ``due``, and the roles (service, tags,
        routes) whose instances have changed. Returns the instances to hide or to list
        again.
        """
        # A dict, unlike a set, keeps the order of a role's instances, which makes the
        # later sort cheap.
        keys: dict[InstanceKey | None, None] = {}
        for role in self._changed:
            members, had_choice = self._members[role], role in self._spared
            keys[self._spared.pop(role, None)] = None
            if not members:
                del self._members[role]
                continue
            is_rolled_back, *_, first = members[0]
            if not is_rolled_back:
                self._spared[role] = None
            elif not role.startswith((SERVICE, DEFAULT_ROUTE)):
                self._spared[role] = first
                keys[first] = None
            if had_choice != (role in self._spared):
                keys |= {rank[-1]: None for rank in members}
        self._changed.clear()
        keys.update(due.items())
        return [key for key in keys if key and self._hides(key) != (key in self.hidden)]

    def _add(
        self,
        key: InstanceKey,
        one: Instance,
        insert: Callable[[list[Rank], Rank], None],
    ) -> None:
        is_rolled_back = one.registration.version in self.versions
        is_ejected = one.breaker is not None and one.is_ejected
        is_off = is_forced_open(one) if is_rolled_back else is_ejected
        if is_off or status_if_listed(one) is not Status.HEALTHY:
            return
        rank = is_rolled_back, is_ejected, not one.is_elected, key
        own = one.registration
        if (case := (self._labels_of(own), own.tags)) != self._last[0]:
            self._last = case, self._roles(own)
        roles = self._last[1]
        self._places[key] = rank, roles
        self._changed.update(roles)
        for role in roles:
            insert(self._members.setdefault(role, []), rank)

    def _roles(self, one: Registration) -> tuple[str, ...]:
        if (labels := self._labels_of(one)) not in self._cached:
            if len(self._cached) >= MAX_CACHED:
                self._cached.clear()
            self._cached[labels] = [
                role
                for role, subsets in self._routes.items()
                if any(is_in(one, subset) for subset in subsets)
            ]
        roles = [SERVICE, *self._cached[labels], *(f"the tag {t}" for t in one.tags)]
        if self._requires_zone and one.zone:
            roles += [f"{role} in the zone {one.zone}" for role in roles]
        return tuple(set(roles))


class Unlistings(Store):
    """Holds an ``Unlisting`` for each service that has hidden a rolled-back version."""

    def __init__(self) -> None:
        self.entries: dict[ServiceName, Unlisting] = {}
        # The services that the current command has changed. After the command,
        # ``settle`` decides again which of their instances to hide. If a service's
        # policy has changed, its value here lists the instances that were hidden under
        # the old policy.
        self.due: dict[ServiceName, dict[InstanceKey, None]] = {}
        self.concerns_while = self.entries

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        return key[0] in self.entries

    def changing(self, name: ServiceName) -> Unlisting:
        """Return a service's entry, and mark it for re-evaluation after the command."""
        self.due.setdefault(name, {})
        return self.entries[name]

    def settle(self) -> list[InstanceKey]:
        """Re-evaluate the changed services; return the instances to hide or relist."""
        keys: list[InstanceKey] = []
        for name, due in self.due.items():
            keys += self.entries[name].settle(due) if name in self.entries else due
        return sorted(keys)

    def discard(self, count: int) -> bool:
        return free(count, self.entries)
