"""Keeps rolled-back versions off the lists. Pure; schema 13.

Only ``Release.unlisted`` is stored. Everything here is derived (I8).

1. Readers see a healthy instance of such a version as draining, in every protocol.
2. An instance has *roles*: its service, each of its tags, and each route that leads to
   it. A role is *covered* while another version has a healthy instance in it that is
   not cut off.
3. An instance is spared if it is elected, or if one of its roles is not covered. All
   instances of that role are spared, as a single one might not bear the load.
4. ``covered`` changes only after a command, because handlers leave instances half
   changed meanwhile. ``State.relist`` then updates the instances of these roles.
"""

from collections.abc import Hashable

from msgspec.structs import replace

from registry.catalog.causes.cause_texts import UNLISTED
from registry.catalog.commands import InstanceKey, Key
from registry.catalog.policies.policy import Policy, ZoneUse
from registry.catalog.policies.policy_texts import calls_text
from registry.catalog.policies.subsets import is_in, labels_for, subsets_of
from registry.catalog.records import is_forced_open
from registry.catalog.store import Store, free
from registry.model import Instance, Registration, ServiceId, ServiceName, Status

# The routes are cached for so many combinations of labels.
MAX_CACHED = 1_000
# A role is named by its words for people.
SERVICE = "the service"

ByRole = dict[str, set[InstanceKey]]


class Unlisting:
    """The unlisted versions of one service, under one policy."""

    def __init__(self, versions: tuple[str, ...], policy: Policy) -> None:
        self.versions = versions
        # The last share of a release takes any version, but only after the retired.
        self._routes = {
            f"the route for {calls_text(r)}": subsets_of(r)[: None if r.match else -1]
            for r in policy.routes
        }
        self._requires_zone = policy.balancing.zone is ZoneUse.REQUIRE
        self._labels_of = labels_for(policy.routes)
        self._cached: dict[Hashable, list[str]] = {}
        # The usable instances of these versions, and of the others. No set is empty.
        self.candidates: ByRole = {}
        self._others: ByRole = {}
        self._places: dict[InstanceKey, tuple[ByRole, tuple[str, ...]]] = {}
        self._changed: set[str] = set()
        self.covered: set[str] = set()
        # The version of each instance that is off the lists.
        self.hidden: dict[InstanceKey, str] = {}

    def put(self, key: InstanceKey, instance: Instance) -> Instance:
        """Add or replace an instance; return what readers see of it."""
        self.drop(key)
        version = instance.registration.version
        is_meant = version in self.versions
        is_off = is_forced_open(instance) if is_meant else instance.is_cut_off
        if is_off or instance.status is not Status.HEALTHY:
            return instance
        side = self.candidates if is_meant else self._others
        roles = self._roles(instance.registration)
        self._places[key] = side, roles
        self._changed.update(roles)
        for role in roles:
            side.setdefault(role, set()).add(key)
        if not is_meant or instance.is_elected or not self.covered.issuperset(roles):
            return instance
        self.hidden[key] = version
        return replace(instance, status=Status.DRAINING, cause=UNLISTED)

    def drop(self, key: InstanceKey) -> None:
        """Remove an instance, if it is there."""
        self.hidden.pop(key, None)
        side, roles = self._places.pop(key, (self._others, ()))
        self._changed.update(roles)
        for role in roles:
            side[role].remove(key)
            if not side[role]:
                del side[role]

    def settle(self) -> set[InstanceKey]:
        """Update ``covered``; return the instances that this may list or unlist."""
        roles = {r for r in self._changed if (r in self._others) != (r in self.covered)}
        self._changed.clear()
        self.covered ^= roles
        return {key for role in roles for key in self.candidates.get(role, ())}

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
    """The services whose releases have unlisted versions."""

    def __init__(self) -> None:
        self.entries: dict[ServiceName, Unlisting] = {}
        # The instances to update after the present command, by each changed service.
        self.due: dict[ServiceName, set[InstanceKey]] = {}
        self.concerns_while = self.entries

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        return key[0] in self.entries

    def changing(self, name: ServiceName) -> Unlisting:
        """Return the entry of a service, which is settled after the command."""
        self.due.setdefault(name, set())
        return self.entries[name]

    def settle(self) -> list[InstanceKey]:
        """Settle the changed services; return the instances to update, sorted."""
        settled = [self.entries[n].settle() for n in self.due if n in self.entries]
        return sorted(set().union(*self.due.values(), *settled))

    def discard(self, count: int) -> bool:
        return free(count, self.entries)
