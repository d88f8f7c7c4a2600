"""The figures of a measurement, their targets, and the machine."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Figure:
    """One number. ``target`` is told in words; ``met`` is None where there is none."""

    name: str
    value: str
    target: str = ""
    met: bool | None = None


@dataclass(frozen=True, slots=True)
class Size:
    """How much to measure with: the real thing, or just enough to see that it runs."""

    # Of a sequential measurement.
    requests: int
    # Of a measurement under load, per turn.
    seconds: float
    # Of each side in an interleaved comparison.
    turns: int
    # That the catalog holds.
    registrations: int
    connections: int


FULL = Size(requests=1_000, seconds=4.0, turns=5, registrations=100_000, connections=64)
QUICK = Size(requests=20, seconds=0.2, turns=1, registrations=300, connections=8)

# Measures in an empty folder.
Measure = Callable[[Size, Path], list[Figure]]


def at_most(name: str, value: float, limit: float, unit: str) -> Figure:
    """Return a figure that should not exceed ``limit``."""
    return Figure(
        name, f"{value:,.2f} {unit}", f"<= {limit:g} {unit}", met=value <= limit
    )


def at_least(name: str, value: float, limit: float, unit: str) -> Figure:
    """Return a figure that should reach ``limit``."""
    return Figure(
        name, f"{value:,.0f} {unit}", f">= {limit:,.0f} {unit}", met=value >= limit
    )


def percentile(values: Sequence[float], share: float) -> float:
    """Return the value that ``share`` of all do not exceed."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, math.ceil(share * len(ordered)) - 1)]


def table(figures: Sequence[Figure]) -> str:
    """Render the figures for a terminal, and for Markdown as well."""
    verdicts = {True: "met", False: "MISSED", None: ""}
    rows = [("figure", "measured", "target", "")]
    rows += [(f.name, f.value, f.target, verdicts[f.met]) for f in figures]
    widths = [max(len(row[i]) for row in rows) for i in range(4)]
    lines = [
        "| " + " | ".join(c.ljust(w) for c, w in zip(row, widths, strict=True)) + " |"
        for row in rows
    ]
    rule = "|" + "|".join("-" * (width + 2) for width in widths) + "|"
    return "\n".join([lines[0], rule, *lines[1:]])
