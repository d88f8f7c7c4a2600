"""Writes the figures of a run into the tables of docs/reference/benchmarks.md.

The page decides the order of the rows. Rows that `page_rows.py` lacks, and all the
text around the tables, stay as they are.
"""

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from bench.runs.page_rows import MAIN_FIGURES, TARGETS
from bench.runs.results import Figure, load, number

PAGE = Path(__file__).parents[2] / "docs/reference/benchmarks.md"
# The row for all figures that must be 0.
FAILURES = "failed requests, elections, and other events that must not happen"
UNKNOWN = "?"
# The first cell of a row names any other unit.
UNITS = ("us", "ms", "s", "%", "kB", "MB")

# The figures of each scenario.
Found = Mapping[str, Sequence[Figure]]


def main(paths: Sequence[Path], page: Path = PAGE) -> int:
    """Update the page. For a scenario that several runs have, the last run counts."""
    try:
        runs = [load(path) for path in paths]
    except (OSError, msgspec.DecodeError) as error:
        print(f"the page is unchanged: {error}")
        return 2
    if caveat := next((run.caveat for run in runs if run.caveat), ""):
        print(f"the page is unchanged: {caveat}")
        return 2
    found = {one.scenario: one.figures for run in runs for one in run.outcomes}
    lines = page.read_text().splitlines()
    page.write_text("".join(f"{_updated(line, found)}\n" for line in lines))
    for remark in _remarks(found):
        print(remark)
    print(f"wrote the tables of {page}; check its versions and its machine by hand")
    return 0


def _updated(line: str, found: Found) -> str:
    if not line.startswith("| "):
        return line
    what, target, *_ = line[2:].split(" | ")
    if what in MAIN_FIGURES:
        scenario, *patterns = MAIN_FIGURES[what]
        shown = [_worst(_matches(found, scenario, one)) for one in patterns]
        return f"| {what} | {'; '.join(map(_measured, shown))} | `{scenario}` |"
    if what in TARGETS:
        scenario, *patterns = TARGETS[what]
        shown = [_worst(_matches(found, scenario, one)) for one in patterns]
        # A run that has not judged a figure does not know its target.
        if all(one and one.verdict for one in shown):
            target = _joined([_target(one) for one in shown if one])
        measured = "; ".join(map(_measured, shown))
        result = _joined([_result(one) for one in shown])
        return f"| {what} | {target} | {measured} | {result} | `{scenario}` |"
    if what == FAILURES:
        failed = [
            (scenario, one.value)
            for scenario, figures in found.items()
            for one in figures
            if one.floor == 0 and one.value
        ]
        count = sum(value for _, value in failed)
        where = ", ".join(dict.fromkeys(f"`{scenario}`" for scenario, _ in failed))
        result = "**missed**" if failed else "met"
        return f"| {what} | 0 | {count:,.0f} | {result} | {where or 'all'} |"
    return line


def _matches(found: Found, scenario: str, pattern: str) -> list[Figure]:
    return [one for one in found.get(scenario, ()) if fnmatchcase(one.name, pattern)]


def _worst(figures: Sequence[Figure]) -> Figure | None:
    """Return the worst of the figures that have a target, or else of all."""
    return max(
        [one for one in figures if one.verdict] or figures,
        key=lambda one: one.value if one.better == "lower" else -one.value,
        default=None,
    )


def _unit(figure: Figure) -> str:
    unit = figure.unit.partition(" ")[0]
    return f" {unit}" if unit in UNITS else ""


def _measured(figure: Figure | None) -> str:
    if figure is None:
        return UNKNOWN
    low, high = map(number, figure.spread)
    turns = f" ({low}\N{EN DASH}{high})" if low != high else ""
    return number(figure.value) + _unit(figure) + turns


def _target(figure: Figure) -> str:
    sign = "≥" if figure.better == "higher" else "≤"
    limit = figure.aim if figure.floor is None else figure.floor
    return f"{sign}{limit:,g}{_unit(figure)}"


def _result(figure: Figure | None) -> str:
    if figure is None or not figure.verdict:
        return UNKNOWN
    return "**missed**" if figure.verdict == "missed" else "met"


def _joined(texts: Sequence[str]) -> str:
    return texts[0] if len(set(texts)) == 1 else "; ".join(texts)


def _remarks(found: Found) -> list[str]:
    """List the rows without a figure, the targets without a row, and the notes."""
    remarks, shown = [], set()
    for what, (scenario, *patterns) in (MAIN_FIGURES | TARGETS).items():
        for pattern in patterns:
            matches = _matches(found, scenario, pattern)
            if not matches:
                remarks.append(f"not measured: {scenario}: {pattern}")
            if what in TARGETS:
                # By name, as `recovery` repeats the figures of `stall`.
                shown |= {one.name for one in matches}
            remarks += [f"note: {what}: {one.note}" for one in matches if one.note]
    return remarks + [
        f"a target without a row in page_rows.py: {scenario}: {one.name}"
        for scenario, figures in found.items()
        for one in figures
        if one.verdict and one.floor != 0 and one.name not in shown
    ]
