"""Applies ``budgets.fair_share`` to the replicated state, before a command is proposed.

The catalog does not store who has written a registration or a key. So once a limit is
reached, a replica estimates what each user holds:

1. It holds the families of names (`census.py`) that it has lately tried to add to. A
   client with a leak keeps trying. This also works for data of older versions.
2. It holds its part of what the reserve has given out, counted as if the reserve were
   the whole limit. That stops a leak whose names have nothing in common.

The state machine keeps the limits on counts. If it refuses a light user's command, the
proposer repeats it with ``uses_reserve``. Only proposers keep the limit on memory, so
any replica applies whatever the log has, and opens any snapshot.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from registry.budgets.cache import Cache
from registry.budgets.fair_share import WARNING_SHARE, is_refused, with_reserve
from registry.catalog.views import Catalog
from registry.errors import MemoryFull
from registry.keys.state.machine import KeysMachine
from registry.locks.state.machine import LocksMachine
from registry.ports import Clock
from registry.quotas import memory_model
from registry.quotas.census import Census, Family
from registry.quotas.shared_limits import Limit, Measure, Thing, measures
from registry.wire.limits import LimitUse

CENSUS_EACH_S = 5.0
# A user holds a family for so long after its last attempt to add to it.
HOLDS_FOR_S = 60.0
# For each limit. The users that asked longest ago are forgotten.
MAX_USERS, MAX_FAMILIES_OF_USER = 1_000, 100
# The heaviest user counts as holding at least this share of the limit. If no family is
# large, the first user to touch the reserve would otherwise be the heaviest.
LEAST_HEAVIEST_SHARE = 0.25
_MAX_SHOWN_CHARS = 100


@dataclass(slots=True)
class _User:
    # When it last tried to add to each family, by a member of that family.
    asked_s: dict[Thing, float] = field(default_factory=dict)
    from_reserve: float = 0.0


class _Quota:
    """One limit, and what is known of its users."""

    def __init__(self, measure: Measure, clock: Clock) -> None:
        self.measure = measure
        self._clock = clock
        self._counted_s = -math.inf
        self._censuses: dict[tuple[str, str], Census] = {}
        self._users: Cache[str, _User] = Cache(MAX_USERS, unit_bytes=0)
        self._largest: tuple[Thing, float] = (Thing("", ""), 0.0)
        self._heaviest = 0.0

    def admits(self, user_name: str, thing: Thing, amount: int, used: int) -> bool:
        """True if a user may add ``amount`` although ``used`` is beyond the limit."""
        self._count()
        user = self._users.get(user_name) or _User()
        self._users.put(user_name, user, 1)
        if family := self._family_of(thing):
            known = (t for t in user.asked_s if self._family_of(t) is family)
            member = next(known, thing)
            if member in user.asked_s or len(user.asked_s) < MAX_FAMILIES_OF_USER:
                user.asked_s[member] = self._clock.now_s()
        own, maximum = self._held_by(user), self.measure.maximum()
        self._heaviest = max(self._heaviest, own, LEAST_HEAVIEST_SHARE * maximum)
        if is_refused(own, self._heaviest, max(used, maximum), maximum):
            return False
        user.from_reserve += amount
        return True

    def largest(self) -> tuple[Thing, float]:
        """Return the largest family, with its pattern as the name, and its weight."""
        self._count()
        return self._largest

    def largest_of(self, user_name: str) -> tuple[Thing, float] | None:
        """Like ``largest``, among the families that a user holds."""
        user = self._users.get(user_name) or _User()
        found = [
            (thing._replace(name=family.pattern), family.weight)
            for thing in user.asked_s
            if (family := self._family_of(thing))
        ]
        return max(found, key=_weight_of, default=None)

    def _family_of(self, thing: Thing) -> Family | None:
        census = self._censuses.get((thing.kind, thing.owner))
        return None if census is None else census.family_of(thing.name)

    def _held_by(self, user: _User) -> float:
        families = {id(f): f.weight for f in map(self._family_of, user.asked_s) if f}
        maximum = self.measure.maximum()
        scale = maximum / max(1, with_reserve(maximum) - maximum)
        return sum(families.values()) + scale * user.from_reserve

    def _count(self) -> None:
        if (now_s := self._clock.now_s()) < self._counted_s + CENSUS_EACH_S:
            return
        self._counted_s = now_s
        names: dict[tuple[str, str], list[tuple[str, float]]] = defaultdict(list)
        things: dict[tuple[str, str], Thing] = {}
        for thing, weight in self.measure.sample():
            names[thing.kind, thing.owner].append((thing.name, weight))
            things[thing.kind, thing.owner] = thing
        self._censuses = {key: Census(found) for key, found in names.items()}
        families = [
            (things[key]._replace(name=family.pattern), family.weight)
            for key, census in self._censuses.items()
            for family in census
        ]
        self._largest = max(families, key=_weight_of, default=(Thing("", ""), 0.0))
        users = list(self._users.values())
        # Much of what was given out has been given back, as with short locks.
        still_out = max(0, self.measure.used() - self.measure.maximum())
        share = min(1.0, still_out / max(1.0, sum([u.from_reserve for u in users])))
        for user in users:
            user.from_reserve *= share
            user.asked_s = {
                thing: at_s
                for thing, at_s in user.asked_s.items()
                if now_s < at_s + HOLDS_FOR_S
            }
        self._heaviest = max([self._largest[1], *map(self._held_by, users)])


def _weight_of(found: tuple[Thing, float]) -> float:
    return found[1]


class Quotas:
    """The shared limits, as one replica judges them."""

    def __init__(
        self,
        catalog: Catalog,
        keys: KeysMachine,
        locks: LocksMachine,
        clock: Clock,
        memory_bytes: int = 2**50,
    ) -> None:
        """``memory_bytes``: the replica's memory limit."""
        self._catalog = catalog
        self.quota_bytes = memory_model.quota_bytes(memory_bytes)
        found = measures(catalog, keys, locks, lambda: self.quota_bytes)
        self._quotas = {name: _Quota(measure, clock) for name, measure in found.items()}
        self._memory = self._quotas[Limit.MEMORY]
        self._sources: list[Callable[[], Iterable[LimitUse]]] = []
        # The estimate of ``state_bytes``, and the index that it is for.
        self._state_bytes, self._index = 0, -1
        # What the accepted commands will add that are not applied yet.
        self.pending_bytes = 0

    def add_source(self, source: Callable[[], Iterable[LimitUse]]) -> None:
        """Let ``uses`` include limits of this replica, such as its connections."""
        self._sources.append(source)

    def uses(self) -> list[LimitUse]:
        """Return how full each limit is. The fillers are not fit for every reader."""
        found = []
        for limit, quota in self._quotas.items():
            used, maximum = quota.measure.used(), quota.measure.maximum()
            if used < WARNING_SHARE * maximum or not used:
                found.append(LimitUse(limit, used, maximum))
                continue
            thing, weight = quota.largest()
            share = round(min(1.0, weight / used), 2)
            found.append(LimitUse(limit, used, maximum, thing.kind, thing.name, share))
        return found + [use for source in self._sources for use in source()]

    def is_memory_full(self) -> bool:
        """True if growth needs ``demand_memory``. It is cheap enough for each write."""
        if self._index != self._catalog.index:
            self._index = self._catalog.index
            self._state_bytes = self._memory.measure.used()
        return self._state_bytes + self.pending_bytes >= self.quota_bytes

    def demand_memory(self, user: str, thing: Thing | None, size_bytes: int) -> None:
        """Raise MemoryFull unless a user may add so much.

        ``thing`` is None for what replaces something or returns: that is refused last.
        """
        if not self.is_memory_full():
            return
        used = self._state_bytes + self.pending_bytes
        if thing is None:
            is_admitted = used < with_reserve(self.quota_bytes)
        else:
            is_admitted = self._memory.admits(user, thing, size_bytes, used)
        if not is_admitted:
            raise MemoryFull(
                f"the catalog has reached the {self.quota_bytes >> 20} MiB that fit"
                f" into a replica's memory{self.advice(Limit.MEMORY, user)}"
            )

    def may_use_reserve(
        self, limit: Limit, user: str, thing: Thing, amount: int = 1
    ) -> bool:
        """True if a command that the state machine has refused may be repeated."""
        quota = self._quotas[limit]
        return quota.admits(user, thing, amount, quota.measure.used())

    def advice(self, limit: Limit, user: str) -> str:
        """Return the end of a refusal. It names only what this user has added to."""
        quota = self._quotas[limit]
        thing, weight = quota.largest_of(user) or (Thing("", ""), 0.0)
        share = min(1.0, weight / max(1, quota.measure.used()))
        if share < 0.01:
            return ". `registry doctor` says what fills this limit"
        name = thing.name[:_MAX_SHOWN_CHARS]
        return (
            f". The {thing.kind} {name!r} take about {share:.0%} of this limit;"
            " `registry doctor` says how to remove them"
        )
