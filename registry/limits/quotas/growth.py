"""Finds the families of names (`census.py`) that have lately filled a limit.

A large family is no leak, and neither is one whose entries are all new after a rollout.
So a family's growth is the smaller of two amounts: its entries that were created since
a *mark*, and what it has gained since then.

A mark is a sample of the limit's content. A replica takes one at each of the upper
levels through which the use rises, and compares with the mark three levels below the
present one. If it has not seen that level, as after a restart, it takes the newest
entries for the growth.
"""

import math
from collections import defaultdict
from itertools import accumulate
from operator import attrgetter
from typing import NamedTuple

from registry.limits.quotas.census import Census
from registry.limits.quotas.shared_limits import Measure, Sample, Thing
from registry.ports import Clock

# A level is 5 % of the limit. The reserve is part of the top level, so that what light
# users take of it never displaces a leak.
TOP_LEVEL = 20
LEVELS_BACK = 3
# The doctor asks from 80 % on, which is compared with this level.
LOWEST_MARKED = 13
# The mark of a steady level is renewed so often. A dip that is shorter, as in a rollout
# that stops all instances first, changes no mark.
STEADY_S = 600.0
# With fewer names, each would stand out in a census.
LEAST_NAMES = 20


class Grown(NamedTuple):
    """A family, with its pattern as the name, and its shares of the growth and use."""

    family: Thing
    of_growth: float = 0.0
    of_use: float = 0.0


NOTHING = Grown(Thing("", ""))


class Families:
    """What has grown between two samples.

    Shares are of at least ``least_growth``, so that a small gain is no leak while the
    use has fallen.
    """

    def __init__(self, before: Sample, now: Sample, least_growth: float) -> None:
        since = max([entry.created_at for entry in before], default=-1)
        newest = sorted(now, key=attrgetter("created_at"), reverse=True)
        created = [entry for entry in newest if entry.created_at > since]
        names: dict[tuple[str, str], list[tuple[str, float]]] = defaultdict(list)
        for rank, (thing, weight, *_) in enumerate(newest):
            # Older names weigh nothing, but the pattern of their family covers them.
            is_new = rank < max(len(created), LEAST_NAMES)
            names[thing.kind, thing.owner].append((thing.name, weight * is_new))
        self._censuses = {sort: Census(found) for sort, found in names.items()}
        had, has, used = self._weights(before), self._weights(now), _total(now)
        growth = max(used - _total(before), least_growth)
        self._grown = {
            family: Grown(family, gained / growth, has[family] / used)
            for family, weight in self._weights(created).items()
            if (gained := min(weight, has[family] - had[family])) > 0
        }
        self.top = max(
            self._grown.values(), key=attrgetter("of_growth"), default=NOTHING
        )

    def of(self, thing: Thing) -> Grown:
        """Return the family that something has or would join, if that has grown."""
        return self._grown.get(self._family_of(thing), NOTHING)

    def _family_of(self, thing: Thing) -> Thing:
        census = self._censuses.get((thing.kind, thing.owner))
        family = census and census.family_of(thing.name)
        return Thing(thing.kind, family.pattern, thing.owner) if family else thing

    def _weights(self, sample: Sample) -> dict[Thing, float]:
        found: dict[Thing, float] = defaultdict(float)
        for entry in sample:
            found[self._family_of(entry.thing)] += entry.weight
        return found


class Marks:
    """The marks of one limit at this replica."""

    def __init__(self, measure: Measure, clock: Clock) -> None:
        self._measure = measure
        self._clock = clock
        self._by_level: dict[int, Sample] = {}
        self._level = 0
        # When the mark of ``_level`` was taken, and when the use was last that high.
        self._marked_s = self._reached_s = -math.inf

    def follow(self) -> None:
        """Take a mark if one is due."""
        measure, now_s = self._measure, self._clock.now_s()
        level = min(TOP_LEVEL, TOP_LEVEL * measure.used() // max(1, measure.maximum()))
        if level >= self._level:
            self._reached_s = now_s
        since_s = self._marked_s if level == self._level else self._reached_s
        if level <= self._level and now_s < since_s + STEADY_S:
            return
        self._level, self._marked_s = level, now_s
        self._by_level = {n: mark for n, mark in self._by_level.items() if n < level}
        if level >= LOWEST_MARKED:
            mark = self._by_level[level] = measure.sample()
            self._by_level.setdefault(level - LEVELS_BACK, _older_part(mark))

    def families(self) -> Families:
        """Return what has grown. This takes some milliseconds."""
        self.follow()
        before = self._by_level.get(self._level - LEVELS_BACK, [])
        least_growth = self._measure.maximum() * (LEVELS_BACK - 1) / TOP_LEVEL
        return Families(before, self._measure.sample(), max(1, least_growth))


def _older_part(sample: Sample) -> Sample:
    """Guess an earlier mark. A living registration has probably replaced another."""
    oldest = sorted(sample, key=lambda entry: (not entry.is_alive, entry.created_at))
    kept = _total(sample) * (1 - LEVELS_BACK / TOP_LEVEL)
    sums = accumulate(entry.weight for entry in oldest)
    return [
        entry._replace(created_at=0) if entry.is_alive else entry
        for entry, total in zip(oldest, sums, strict=True)
        if total <= kept
    ]


def _total(sample: Sample) -> float:
    return sum([entry.weight for entry in sample])
