"""Applies ``budgets.fair_share`` to the replicated state, before a command is proposed.

The catalog does not store who wrote a registration or a key, so it cannot say how much
each user holds. Instead, once a limit is reached, each write gets a weight, and the
heaviest writes are refused first. The weight is the sum of two shares:

1. The share of the latest growth that comes from names similar to the written name
   (`growth.py`).
2. The share of the reserve that the write's user has taken (`charges.py`). This stops a
   user that writes many unrelated names.

The state machine enforces the limits on counts. If it refuses the command of a light
user, the proposing replica repeats the command with ``uses_reserve``. The limit on
memory is enforced only by the proposing replica, so every replica can apply any log
entry and load any snapshot.
"""

import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from registry.errors import MemoryFull
from registry.limits.budgets.fair_share import WARNING_SHARE, is_refused
from registry.limits.quotas import memory_model
from registry.limits.quotas.charges import Charges
from registry.limits.quotas.growth import Families, Grown, Marks
from registry.limits.quotas.shared_limits import Limit, Measure, Thing, measures
from registry.ports import Clock
from registry.state.catalog.limits import RESERVE_PCT
from registry.state.catalog.views import Catalog
from registry.state.keys.machine import KeysMachine
from registry.state.locks.machine import LocksMachine
from registry.wire.limits import LEAK_SHARE, LimitUse

CENSUS_EACH_S = 5.0
# To decide whether to refuse a write, we compare its weight (see the module's
# docstring) with the highest weight of any write. That highest weight is taken to be at
# least this value. Otherwise, if no family of names has grown much, the first user that
# takes from the reserve would have the highest weight, and would be refused.
LEAST_HEAVIEST_SHARE = 0.25
_MAX_SHOWN_CHARS = 100
_ORDER = (
    ". What has grown the most is refused first, and then the clients that have taken"
    " the most from the reserve"
)
# A limit counts as nearly reached once this share of it is used; see ``is_tight``.
# Below that, even all commands that are proposed but not yet applied cannot fill the
# rest of the limit. So frequent writes can skip the quota check.
TIGHT_SHARE = 0.7
# The estimated memory that a command adds to the state is RECORD_BYTES, plus
# PER_LOGGED_BYTE for each byte that the command takes in the log.
RECORD_BYTES, PER_LOGGED_BYTE = 1_000, 4
# Until this share of the reserve is used, any user may replace an entry, or re-create
# an entry that existed before.
RETURNS_SHARE = 0.75
# The usage can be far above the limit although this replica has granted nothing: the
# state may be older than the limit, or the limit may have been lowered. Even then, this
# replica may still grant its own part of the reserve. So we assume that this many
# replicas share the reserve, and that the used part of the reserve is at most this many
# times what this replica has granted.
SHARING_REPLICAS = 3
_FREQUENT_WRITE_LIMITS = (
    Limit.MEMORY, Limit.REGISTRATIONS, Limit.SERVICES, Limit.REGISTRATION_BYTES,
    Limit.KEYS, Limit.KEY_BYTES,
)  # fmt: skip


class _Quota:
    """The state of one limit: what fills it, and who has used its reserve."""

    def __init__(self, measure: Measure, clock: Clock) -> None:
        self.measure = measure
        self.marks = Marks(measure, clock)
        self._clock = clock
        self._counted_s = -math.inf
        self._families = Families([], [], 1)
        self.charges = Charges()
        self._heaviest = 0.0
        self._is_refusing = False

    def admits(
        self, user: str, thing: Thing, amount: int, used: int, is_return: bool = False
    ) -> bool:
        """True if a user may add ``amount`` although ``used`` is beyond the limit."""
        share, maximum = self.families().of(thing).of_growth, self.measure.maximum()
        reserve = maximum * RESERVE_PCT / 100
        charge = self.charges.of(user, max(used, self.measure.used()) - maximum)
        own = share + charge / max(1.0, reserve)
        self._heaviest = max(self._heaviest, own)
        taken = max(0, min(used - maximum, SHARING_REPLICAS * self.charges.given))
        is_free = is_return and taken < RETURNS_SHARE * reserve
        if not is_free and is_refused(own, self._heaviest, maximum + taken, maximum):
            self._is_refusing = True
            return False
        self.charges.add(user, amount)
        return True

    def families(self) -> Families:
        """Return how much each family of similar names has grown.

        The result is cached, and calculated again once it is CENSUS_EACH_S old.
        """
        if (now_s := self._clock.now_s()) >= self._counted_s + CENSUS_EACH_S:
            self._counted_s, self._families = now_s, self.marks.families()
            self._heaviest = max(self._families.top.of_growth, LEAST_HEAVIEST_SHARE)
            excess = self.measure.used() - self.measure.maximum()
            self.charges.settle(excess)
            self._is_refusing &= excess >= 0
        return self._families

    def filler(self) -> Grown:
        """Return the family that dominates the growth, or else the largest family."""
        families = self.families()
        top = families.top
        if self._is_refusing and families.seen_share > 0:
            # If this replica has seen little growth, ``Families`` scales all shares
            # down, so that a small gain does not look like a leak. But after a restart,
            # the replica refuses a leak's writes before it has seen much growth. So
            # undo the scaling, and use the family's share of the growth that this
            # replica has really seen.
            top = top._replace(of_growth=top.of_growth / families.seen_share)
        return top if top.of_growth >= LEAK_SHARE else families.largest


class Quotas:
    """Enforces the shared limits at one replica."""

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
        self._quotas = {name: _Quota(one, clock) for name, one in found.items()}
        self._memory = self._quotas[Limit.MEMORY]
        self._frequent_measures = [found[limit] for limit in _FREQUENT_WRITE_LIMITS]
        self._sources: list[Callable[[], Iterable[LimitUse]]] = []
        # The cached result of ``is_tight``, and the index at which it was computed.
        self._is_tight, self._index = False, -1
        # The estimated size of the commands that are accepted but not applied yet.
        self._pending_bytes = 0

    def add_source(self, source: Callable[[], Iterable[LimitUse]]) -> None:
        """Add a source of further limits for ``uses``, such as connection limits."""
        self._sources.append(source)

    def follow_growth(self) -> None:
        """For each limit, take a new sample of its entries if one is due.

        Call this every few seconds. If a limit fills up later, a comparison with these
        samples shows which entries have grown.
        """
        for quota in self._quotas.values():
            quota.marks.follow()

    def uses(self) -> list[LimitUse]:
        """Return how full each limit is.

        For a limit that is nearly full, the result also names what fills it, such as a
        service or a key prefix. Not every client is allowed to see those names.
        """
        found = []
        for limit, quota in self._quotas.items():
            used, maximum = quota.measure.used(), quota.measure.maximum()
            if used < WARNING_SHARE * maximum or not used:
                found.append(LimitUse(limit, used, maximum))
                continue
            (kind, name, _), of_growth, of_use = quota.filler()
            shares = round(of_use, 2), round(min(1.0, of_growth), 2)
            found.append(LimitUse(limit, used, maximum, kind, name, *shares))
        return found + [use for source in self._sources for use in source()]

    def is_tight(self) -> bool:
        """True if a limit is nearly reached.

        While this is False, frequent writes may skip the call to ``growing``.
        """
        if self._index != self._catalog.index:
            self._index = self._catalog.index
            self._is_tight = any(
                one.used() >= TIGHT_SHARE * one.maximum()
                for one in self._frequent_measures
            )
        return self._is_tight

    @contextmanager
    def growing(
        self, user: str, thing: Thing, logged_bytes: int, *, is_return: bool = False
    ) -> Iterator[None]:
        """Reserve memory while a command is proposed. Raises MemoryFull.

        ``is_return`` means that the write replaces something, or restores what existed
        before.
        """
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
                f" replica's memory{self.advice(Limit.MEMORY, thing)}"
            )
        self._pending_bytes += size_bytes
        try:
            yield
        finally:
            self._pending_bytes -= size_bytes

    def deleted_key(self, user: str, size_bytes: int) -> None:
        """Reduce what a user owes to the reserve, because it has deleted a key.

        That way, a user that deletes one key and writes another is not charged for
        growth.
        """
        self._quotas[Limit.KEYS].charges.release(user, 1)
        self._quotas[Limit.KEY_BYTES].charges.release(user, size_bytes)
        self._memory.charges.release(user, RECORD_BYTES + PER_LOGGED_BYTE * size_bytes)

    def may_use_reserve(
        self, limit: Limit, user: str, thing: Thing, amount: int = 1
    ) -> bool:
        """True if a command that hit a limit may be retried using the reserve."""
        quota = self._quotas[limit]
        return quota.admits(user, thing, amount, quota.measure.used())

    def advice(self, limit: Limit, thing: Thing) -> str:
        """Return the advice to append to the error for a refused write.

        ``thing`` is what the client tried to write. The advice says how much of the
        limit is taken by ``thing`` and names similar to it (its family). It mentions no
        other names.
        """
        family, of_growth, of_use = self._quotas[limit].families().of(thing)
        if max(of_growth, of_use) < 0.01:
            return f"{_ORDER}. `registry doctor` says what fills this limit"
        return (
            f"{_ORDER}. The {family.kind} {family.name[:_MAX_SHOWN_CHARS]!r} take about"
            f" {of_use:.0%} of this limit, and {min(1, of_growth):.0%} of its latest"
            " growth; `registry doctor` says what to do"
        )
