"""The manual's table of simulated releases, and the bounds that each kind must keep."""

from collections.abc import Mapping

from tests.programs.canaries.kinds import Truth, kind_of, scenario_of
from tests.programs.canaries.release import Ending, release

HEAD = (
    "| the new version is | kind | releases | promoted | called `worse` |\n"
    "| --- | --- | --- | --- | --- |"
)
# Each mistake, the percentage of the releases that may have it, and how to find it.
BOUNDS = {
    Truth.EQUAL: (
        ("called worse", 1, lambda end: end.was_worse),
        ("not promoted", 5, lambda end: not (end.is_promoted or end.lacked_calls)),
        ("denied their calls by breakers", 15, lambda end: end.lacked_calls),
    ),
    Truth.BAD: (("promoted", 1, lambda end: end.is_promoted),),
    Truth.UNTIMED: (
        (
            "promoted without a word on speed",
            0,
            lambda end: end.is_promoted and "speed" not in str(end.not_compared),
        ),
    ),
}


def ending_of(name: str, seed: int) -> Ending:
    """Run one release of a kind."""
    try:
        return release(scenario_of(name, seed))
    except Exception as error:
        error.add_note(_replay(name, seed))
        raise


def row(name: str, endings: Mapping[int, Ending]) -> str:
    """Return a kind's row of the table. ``endings`` are by seed."""
    kind = kind_of(name)
    promoted = sum(one.is_promoted for one in endings.values())
    worse = sum(one.was_worse for one in endings.values())
    return f"| {kind.truth} | {kind.words} | {len(endings)} | {promoted} | {worse} |"


def violations(name: str, endings: Mapping[int, Ending]) -> list[str]:
    """Describe each bound that a kind exceeds, with commands that replay its seeds."""
    lines = []
    for mistake, max_pct, has_it in BOUNDS[kind_of(name).truth]:
        seeds = [seed for seed, ending in endings.items() if has_it(ending)]
        if 100 * len(seeds) > max_pct * len(endings):
            count = f"{len(seeds)} of {len(endings)}"
            lines.append(f"{name}: {count} were {mistake}; the bound is {max_pct} %")
            lines += [
                f"  {_replay(name, s)}  # {endings[s].reason}" for s in seeds[:10]
            ]
    return lines


def _replay(name: str, seed: int) -> str:
    return f'make canaries ARGS="{name} --replay {seed}"'
