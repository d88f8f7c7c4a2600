"""The table of simulated releases, and the rates that each kind must keep.

Seeds are fresh, so a sample may exceed a rate by chance. A run fails only if an exact
binomial test rules that out. Small samples prove little, so one that exceeds a rate is
first enlarged. Its mistakes still count, and it is tested only at its final size.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from math import comb
from typing import NamedTuple

from tests.programs.canaries.kinds import KINDS, Truth, kind_of, scenario_of
from tests.programs.canaries.release import Ending, release

HEAD = (
    "| the new version is | kind | releases | promoted | called `worse` |\n"
    "| --- | --- | --- | --- | --- |"
)
# If all kinds keep their rates, at most one of so many runs fails.
RUNS_PER_FALSE_FAILURE = 1_000_000
# An enlarged sample has so many times the releases, and at least so many.
ENLARGEMENT, MIN_ENLARGED = 5, 20

# By seed.
Endings = Mapping[int, Ending]


class Bound(NamedTuple):
    """A mistake, the percentage of all releases that may have it, and its test."""

    mistake: str
    max_pct: int
    is_in: Callable[[Ending], bool]

    def seeds_in(self, endings: Endings) -> list[int]:
        return [seed for seed, ending in endings.items() if self.is_in(ending)]


BLAMED = Bound("called worse", 1, lambda end: end.was_worse)
PROMOTED = Bound("promoted", 1, lambda end: end.is_promoted)
BY_TRUTH = {
    Truth.EQUAL: (BLAMED, Bound("not promoted", 5, lambda end: not end.is_promoted)),
    Truth.BAD: (PROMOTED,),
    Truth.UNTIMED: (
        Bound(
            "promoted without a word on speed",
            0,
            lambda end: end.is_promoted and "speed" not in str(end.not_compared),
        ),
    ),
}
BOUNDS = {name: BY_TRUTH[kind.truth] for name, kind in KINDS.items()} | {
    "slow-3x": (PROMOTED, Bound("given a second step", 10, lambda end: end.steps > 1)),
}
DISTINCT_BOUNDS = list(dict.fromkeys(one for each in BOUNDS.values() for one in each))
# These tests share the chance of a false failure equally.
TESTS = sum(map(len, BOUNDS.values())) + len(DISTINCT_BOUNDS)


def ending_of(name: str, seed: int) -> Ending:
    """Run one release of a kind."""
    try:
        return release(scenario_of(name, seed))
    except Exception as error:
        error.add_note(_replay(name, seed))
        raise


def sample(
    name: str, seeds: range, map_: Callable[..., Iterable[Ending]] = map
) -> Endings:
    """Run a release for each seed. If they exceed a rate, add the following seeds."""

    def run(some: range) -> dict[int, Ending]:
        return dict(zip(some, map_(partial(ending_of, name), some), strict=True))

    endings = run(seeds)
    if any(
        100 * len(bound.seeds_in(endings)) > bound.max_pct * len(seeds)
        for bound in _bounds_of(name)
    ):
        size = max(MIN_ENLARGED, ENLARGEMENT * len(seeds))
        endings |= run(range(seeds.stop, seeds.start + size))
    return endings


def row(name: str, endings: Endings) -> str:
    """Return a kind's row of the table."""
    kind = kind_of(name)
    promoted = sum(one.is_promoted for one in endings.values())
    worse = sum(one.was_worse for one in endings.values())
    return f"| {kind.truth} | {kind.words} | {len(endings)} | {promoted} | {worse} |"


def violations(name: str, endings: Endings) -> list[str]:
    """Describe each rate that a kind exceeds, with commands that replay its seeds."""
    lines = []
    for bound in _bounds_of(name):
        seeds = bound.seeds_in(endings)
        if excess := _excess(bound, len(seeds), len(endings)):
            lines.append(f"{name}: {excess}")
            lines += [
                f"  {_replay(name, s)}  # {endings[s].reason}" for s in seeds[:10]
            ]
    return lines


def joint_violations(samples: Mapping[str, Endings], seeds: range) -> list[str]:
    """Test all kinds together, which shows a smaller excess that they have in common.

    Only ``seeds`` count, as the size of a sample must not depend on its results.
    """
    lines = []
    for bound in DISTINCT_BOUNDS:
        names = [name for name in samples if bound in _bounds_of(name)]
        found = [bound.is_in(samples[name][seed]) for name in names for seed in seeds]
        if excess := _excess(bound, sum(found), len(found)):
            lines.append(f"all kinds together: {excess}")
    return lines


def most_by_chance(releases: int, pct: int) -> int:
    """Return the largest number of mistakes that chance explains at this rate."""
    # Probabilities are multiples of 1 / whole, since floats would underflow.
    whole = of_more = 100**releases
    for count in range(releases):
        right = releases - count
        of_more -= comb(releases, count) * pct**count * (100 - pct) ** right
        if of_more * TESTS * RUNS_PER_FALSE_FAILURE <= whole:
            return count
    return releases


def _excess(bound: Bound, count: int, releases: int) -> str:
    if count <= (most := most_by_chance(releases, bound.max_pct)):
        return ""
    limit = f"a rate of {bound.max_pct} % explains at most {most}"
    return f"{count} of {releases} were {bound.mistake}; {limit}"


def _bounds_of(name: str) -> tuple[Bound, ...]:
    return BOUNDS[name.partition("@")[0]]


def _replay(name: str, seed: int) -> str:
    return f'make canaries ARGS="{name} --replay {seed}"'
