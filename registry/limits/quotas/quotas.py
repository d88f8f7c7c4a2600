"""Applies ``budgets.fair_share`` to the replicated state, before a command is proposed.

The catalog does not store who has written a registration or a key. So once a limit is
reached, a replica estimates what each user holds:

1. It holds the families of names (`census.py`) that it has lately added to, or tried
   to. A client with a leak keeps trying. This also works for data of older versions.
2. It holds its part of what the reserve has given out, counted as if the reserve were
   the whole limit. That stops a leak whose names have nothing in common.

The state machine keeps the limits on counts. If it refuses a light user's command, the
proposer repeats it with ``uses_reserve``. Only proposers keep the limit on memory, so
any replica applies whatever the log has, and opens any snapshot.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from registry.errors import MemoryFull
from registry.limits.budgets.cache import Cache
from registry.limits.budgets.fair_share import WARNING_SHARE, is_refused
from registry.limits.quotas import memory_model
from registry.limits.quotas.census import Census
from registry.limits.quotas.shared_limits import Limit, Measure, Thing, measures
from registry.ports import Clock
from registry.state.catalog.limits import RESERVE_PCT
from registry.state.catalog.views import Catalog
from registry.state.keys.machine import KeysMachine
from registry.state.locks.machine import LocksMachine
from registry.wire.limits import LimitUse

CENSUS_EACH_S = 5.0
# A user holds a family for so long after its last write to it.
HOLDS_FOR_S = 300.0
# The users and writes that are oldest are forgotten.
MAX_USERS, MAX_WRITES_OF_USER = 1_000, 32
# The heaviest user counts as holding at least this share of the limit. If no family is
# large, the first user to touch the reserve would otherwise be the heaviest.
LEAST_HEAVIEST_SHARE = 0.25
_MAX_SHOWN_CHARS = 100
_WHO = ". The clients that hold the most are refused first"
_NOTHING = Thing("", ""), 0.0
# Below this share of a limit, the commands on their way cannot fill the rest.
TIGHT_SHARE = 0.7
# A rough size of what such a command adds.
RECORD_BYTES, PER_LOGGED_BYTE = 1_000, 4
# Any user may fill this share of the reserve with what replaces something or returns.
RETURNS_SHARE = 0.75
# A state may be far beyond the limit without this replica's doing: it is older than the
# limit, or that has fallen. A replica may then still give out its share of a reserve.
SHARERS = 3
_OF_FREQUENT_WRITES = (
    Limit.MEMORY, Limit.REGISTRATIONS, Limit.SERVICES, Limit.REGISTRATION_BYTES,
    Limit.KEYS, Limit.KEY_BYTES,
)  # fmt: skip


class _Writes:
    """What each user has lately written, or tried to write."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._by_user: Cache[str, dict[Thing, float]] = Cache(MAX_USERS, unit_bytes=0)

    def note(self, user: str, thing: Thing) -> None:
        things = self._by_user.get(user) or {}
        self._by_user.put(user, things, 1)
        things.pop(thing, None)
        things[thing] = self._clock.now_s()
        if len(things) > MAX_WRITES_OF_USER:
            del things[next(iter(things))]

    def of(self, user: str) -> list[Thing]:
        since_s, things = self._clock.now_s() - HOLDS_FOR_S, self._by_user.get(user)
        return [thing for thing, at_s in (things or {}).items() if at_s > since_s]


@dataclass(slots=True)
class _User:
    """A user that has met a limit since the last census, or has some of its reserve."""

    # Each family's weight, by its kind, pattern and owner.
    families: dict[Thing, float] = field(default_factory=dict)
    from_reserve: float = 0.0


class _Quota:
    """One limit, and what is known of its users."""

    def __init__(self, measure: Measure, writes: _Writes, clock: Clock) -> None:
        self.measure = measure
        self._writes = writes
        self._clock = clock
        self._counted_s = -math.inf
        self._censuses: dict[tuple[str, str], Census] = {}
        self._users: dict[str, _User] = {}
        self._largest = _NOTHING
        self._heaviest = 0.0
        # What this replica has given out of the reserve. The pair has that amount, and
        # the use of the limit, at the last census.
        self._given = 0.0
        self._counted = 0.0, 0

    def admits(
        self, name: str, thing: Thing, amount: int, used: int, is_return: bool = False
    ) -> bool:
        """True if a user may add ``amount`` although ``used`` is beyond the limit."""
        self._count()
        user = self._users.pop(name, None) or _User()
        user.families |= self._families(
            [thing] if user.families else self._writes.of(name)
        )
        self._users[name] = user
        if len(self._users) > MAX_USERS:
            del self._users[next(iter(self._users))]
        maximum = self.measure.maximum()
        own = sum(user.families.values()) + user.from_reserve * 100 / RESERVE_PCT
        self._heaviest = max(self._heaviest, own, LEAST_HEAVIEST_SHARE * maximum)
        taken = max(0, min(used - maximum, SHARERS * self._given))
        is_free = is_return and taken < RETURNS_SHARE * maximum * RESERVE_PCT / 100
        if not is_free and is_refused(own, self._heaviest, maximum + taken, maximum):
            return False
        user.from_reserve += amount
        self._given += amount
        return True

    def largest(self) -> tuple[Thing, float]:
        """Return the largest family, with its pattern as the name, and its weight."""
        self._count()
        return self._largest

    def largest_of(self, name: str) -> tuple[Thing, float]:
        """Like ``largest``, among the families that a user holds."""
        families = self._users.get(name, _User()).families
        return max(families.items(), key=_weight_of, default=_NOTHING)

    def _families(self, things: Iterable[Thing]) -> dict[Thing, float]:
        found = {}
        for thing in things:
            census = self._censuses.get((thing.kind, thing.owner))
            if census and (family := census.family_of(thing.name)):
                found[thing._replace(name=family.pattern)] = family.weight
        return found

    def _count(self) -> None:
        if (now_s := self._clock.now_s()) < self._counted_s + CENSUS_EACH_S:
            return
        self._counted_s = now_s
        names: dict[Thing, list[tuple[str, float]]] = defaultdict(list)
        for thing, weight in self.measure.sample():
            names[Thing(thing.kind, "", thing.owner)].append((thing.name, weight))
        self._censuses, self._largest = {}, _NOTHING
        for sort, found in names.items():
            census = self._censuses[sort.kind, sort.owner] = Census(found)
            for family in census:
                if family.weight > self._largest[1]:
                    self._largest = sort._replace(name=family.pattern), family.weight
        # A user with several families is the heaviest until it has asked again.
        sums = [sum(user.families.values()) for user in self._users.values()]
        used = self.measure.used()
        self._heaviest = min(used, max([self._largest[1], *sums]))
        # Much of what was given out has been given back, as with short locks.
        given_then, used_then = self._counted
        still_out = min(given_then + used - used_then, used - self.measure.maximum())
        share = min(1.0, max(0.0, still_out) / max(1.0, self._given))
        self._given *= share
        self._counted = self._given, used
        self._users = {
            name: _User(from_reserve=share * user.from_reserve)
            for name, user in self._users.items()
            if share * user.from_reserve
        }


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
        self._writes = writes = _Writes(clock)
        # Records a write that needs no ``growing``.
        self.note = writes.note
        self._quotas = {name: _Quota(one, writes, clock) for name, one in found.items()}
        self._memory = self._quotas[Limit.MEMORY]
        self._of_frequent = [found[limit] for limit in _OF_FREQUENT_WRITES]
        self._sources: list[Callable[[], Iterable[LimitUse]]] = []
        # What ``is_tight`` has found at this index.
        self._is_tight, self._index = False, -1
        # What the accepted commands will add that are not applied yet.
        self._pending_bytes = 0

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

    def is_tight(self) -> bool:
        """False if a frequent kind of write may skip ``growing``, as all has room."""
        if self._index != self._catalog.index:
            self._index = self._catalog.index
            self._is_tight = any(
                one.used() >= TIGHT_SHARE * one.maximum() for one in self._of_frequent
            )
        return self._is_tight

    @contextmanager
    def growing(
        self, user: str, thing: Thing, logged_bytes: int, *, is_return: bool = False
    ) -> Iterator[None]:
        """Propose in this block what adds so much to the state. Raises MemoryFull.

        ``is_return``: it replaces something, or was there before.
        """
        self._writes.note(user, thing)
        used, quota = (
            self._memory.measure.used() + self._pending_bytes,
            self.quota_bytes,
        )
        size_bytes = RECORD_BYTES + PER_LOGGED_BYTE * logged_bytes
        if used >= quota and not self._memory.admits(
            user, thing, size_bytes, used, is_return
        ):
            raise MemoryFull(
                f"the catalog has reached the {quota >> 20} MiB that fit into a"
                f" replica's memory{self.advice(Limit.MEMORY, user)}"
            )
        self._pending_bytes += size_bytes
        try:
            yield
        finally:
            self._pending_bytes -= size_bytes

    def may_use_reserve(
        self, limit: Limit, user: str, thing: Thing, amount: int = 1, spare: int = 0
    ) -> bool:
        """True if a command that the state machine has refused may be repeated.

        ``spare``: so much beyond the limit lies before the reserve.
        """
        self._writes.note(user, thing)
        quota = self._quotas[limit]
        return quota.admits(user, thing, amount, quota.measure.used() - spare)

    def advice(self, limit: Limit, user: str) -> str:
        """Return the end of a refusal. It names only what this user has added to."""
        quota = self._quotas[limit]
        thing, weight = quota.largest_of(user)
        share = min(1.0, weight / max(1, quota.measure.used()))
        if share < 0.01:
            return f"{_WHO}. `registry doctor` says what fills this limit"
        name = thing.name[:_MAX_SHOWN_CHARS]
        return (
            f"{_WHO}. The {thing.kind} {name!r} take about {share:.0%} of this limit;"
            " `registry doctor` says how to remove them"
        )
