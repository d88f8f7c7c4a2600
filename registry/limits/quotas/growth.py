"""Finds the families of names (`census.py`) whose recent growth has filled a limit.

To measure growth, we compare the current entries with an earlier sample of them, called
a *mark*. The usage of a limit is divided into *levels* of 5 % each. Whenever the usage
rises into one of the upper levels, the replica takes a mark for that level. It compares
the current entries with the mark from two levels lower. If it has no mark for that
level, as after a restart, it uses its lowest mark.

A family is not a leak just because it is large, or because a rollout has replaced all
its entries. So a family's growth is the smaller of two amounts: its net gain since the
mark, and the total weight of the entries that were written to it since the mark.

We cannot simply blame the newest entries: after a rollout, the entries of a healthy
service are newer than those of the leak.
"""

import math
from collections import defaultdict
from collections.abc import Callable
from operator import attrgetter
from typing import NamedTuple

from registry.limits.quotas.census import Census, parts_of
from registry.limits.quotas.shared_limits import SAMPLE_SIZE, Measure, Sample, Thing
from registry.ports import Clock

# The usage of a limit is divided into TOP_LEVEL levels of 5 % each. Growth is measured
# from the time when the usage was LEVELS_BACK levels lower.
#
# There are no levels above the limit. Otherwise ordinary users that fill the reserve
# above the limit would raise the level, and their growth would hide the earlier growth
# of the leak.
TOP_LEVEL = 20
LEVELS_BACK = 2
# The lowest level at which a mark (a sample of the entries) is taken. Level 10 is half
# of the limit. Marks at lower levels would be useful only for a leak so fast that it
# passes several levels between two measurements of the usage.
LOWEST_MARKED = 10
# While the usage stays at one level, that level's mark is replaced with a new sample at
# this interval. If the usage falls to a lower level, the marks stay as they are for
# this long. So a short dip, as in a rollout that first stops all instances, changes no
# mark.
STEADY_S = 600.0
# A small, new leak should get a family of its own, even next to many old names. So when
# names are grouped into families, the weight of each new name is multiplied by
# NEW_FACTOR. At least the LEAST_NAMES newest names count as new. If only a few did,
# each of them would be heavy enough to become a separate family.
NEW_FACTOR, LEAST_NAMES = 5, 20


class Grown(NamedTuple):
    """A family (named by its pattern), with its shares of the growth and the usage."""

    family: Thing
    of_growth: float = 0.0
    of_use: float = 0.0


NOTHING = Grown(Thing("", ""))


class Families:
    """The growth of each family of names between two samples.

    A family's share of the growth is its own gain divided by the total growth. If the
    total growth is less than ``least_growth``, we divide by ``least_growth`` instead,
    so that a small gain does not look like a leak.

    ``seen_share`` is the real total growth divided by the number that we divided by. So
    it is 1 unless ``least_growth`` was used.
    """

    def __init__(self, before: Sample, now: Sample, least_growth: float) -> None:
        since = max([entry.written_at for entry in before], default=-1)
        newest = sorted(now, key=attrgetter("written_at"), reverse=True)
        new = [entry for entry in newest if entry.written_at > since]
        names: dict[tuple[str, str], list[tuple[str, float]]] = defaultdict(list)
        for rank, (thing, weight, _) in enumerate(newest):
            factor = NEW_FACTOR if rank < max(len(new), LEAST_NAMES) else 1
            names[thing.kind, thing.owner].append((thing.name, weight * factor))
        self._censuses = {sort: Census(found) for sort, found in names.items()}
        had, has, written = [_weights(s, self._family_of) for s in (before, now, new)]
        root_had, root_has = _weights(before, _root_of), _weights(now, _root_of)
        roots = {self._family_of(entry.thing): _root_of(entry.thing) for entry in new}
        used, used_before = sum(has.values()), sum(had.values())
        growth = max(used - used_before, least_growth)
        self.seen_share = (used - used_before) / growth
        self._grown: dict[Thing, Grown] = {}
        for family, weight in has.items():
            gained = min(written[family], weight - had[family])
            if (root := roots.get(family)) and family.name.startswith(root.name):
                # A new family may just have replaced a related one, as when
                # `shop-green` replaces `shop-blue`. So count no more than the net gain
                # of all names with the same first part (`shop-`).
                gained = min(gained, root_has[root] - root_had[root])
            # If a family only replaces its entries, two samples of it still differ by
            # sampling noise. Ignore a gain of that size.
            is_chance = gained <= 2 * math.sqrt(written[family] * used / SAMPLE_SIZE)
            share = 0.0 if is_chance else gained / growth
            self._grown[family] = Grown(family, share, weight / used)
        found = [NOTHING, *self._grown.values()]
        self.top = max(found, key=attrgetter("of_growth"))
        self.largest = max(found, key=attrgetter("of_use"))

    def of(self, thing: Thing) -> Grown:
        """Return the growth of the family that ``thing`` belongs to, or would join."""
        return self._grown.get(self._family_of(thing), NOTHING)

    def _family_of(self, thing: Thing) -> Thing:
        census = self._censuses.get((thing.kind, thing.owner))
        family = census and census.family_of(thing.name)
        return Thing(thing.kind, family.pattern, thing.owner) if family else thing


class Marks:
    """Keeps earlier samples ("marks") of one limit, to measure growth against."""

    def __init__(self, measure: Measure, clock: Clock) -> None:
        self._measure = measure
        self._clock = clock
        self._by_level: dict[int, Sample] = {}
        self._level = 0
        # When the mark of ``_level`` was taken, and when the usage last reached that
        # level.
        self._marked_s = self._reached_s = -math.inf

    def follow(self) -> None:
        """Take a mark (a sample of the entries) if one is due."""
        measure, now_s = self._measure, self._clock.now_s()
        level = min(TOP_LEVEL, TOP_LEVEL * measure.used() // max(1, measure.maximum()))
        if level >= self._level:
            self._reached_s = now_s
        since_s = self._marked_s if level == self._level else self._reached_s
        if level <= self._level and now_s < since_s + STEADY_S:
            return
        self._level, self._marked_s = level, now_s
        marks = {n: mark for n, mark in self._by_level.items() if n < level}
        if level >= LOWEST_MARKED:
            marks[level] = measure.sample()
            for skipped in range(level - LEVELS_BACK, level):
                seen = max([n for n in marks if n <= skipped], default=min(marks))
                marks[skipped] = marks[seen]
        self._by_level = {n: marks[n] for n in marks if n >= level - LEVELS_BACK}

    def families(self) -> Families:
        """Return the growth of each family. This takes some milliseconds."""
        self.follow()
        now = self._measure.sample()
        before = self._by_level.get(self._level - LEVELS_BACK, now)
        least_growth = self._measure.maximum() * LEVELS_BACK / TOP_LEVEL
        return Families(before, now, max(1, least_growth))


def _root_of(thing: Thing) -> Thing:
    return thing._replace(name="".join(parts_of(thing.name)[:1]))


def _weights(sample: Sample, group_of: Callable[[Thing], Thing]) -> dict[Thing, float]:
    found: dict[Thing, float] = defaultdict(float)
    for entry in sample:
        found[group_of(entry.thing)] += entry.weight
    return found
