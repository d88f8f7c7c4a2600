"""What a run reports: the findings of its checkers, and figures."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace

_WHERE = re.compile(r"\([^)]*\)|[0-9]+\.[0-9]+ s")


@dataclass(frozen=True, slots=True)
class Finding:
    """One broken promise."""

    checker: str
    # When it showed, on the clock of the evidence; 0.0: at the end.
    at_s: float
    # A sentence that names replica, service and instance.
    text: str


@dataclass(frozen=True, slots=True)
class Late(Finding):
    """A missed deadline, which a busy machine can cause, too."""


def gathered(findings: Iterable[Finding]) -> list[Finding]:
    """Return one of those that say the same of different calls, in order of time.

    One defect shows in hundreds of reads; a reader wants to see the others.
    """
    alike: dict[tuple[type, str, str], list[Finding]] = {}
    for finding in sorted(findings, key=lambda f: f.at_s):
        what = _WHERE.sub("", finding.text)
        alike.setdefault((type(finding), finding.checker, what), []).append(finding)
    return [_with_count(first, len(more)) for first, *more in alike.values()]


def _with_count(first: Finding, more: int) -> Finding:
    if not more:
        return first
    return replace(first, text=f"{first.text}, and {more:,} more like it")


@dataclass(frozen=True, slots=True)
class Figure:
    """One number. ``target`` is told in words; ``met`` is None where there is none."""

    name: str
    value: str
    target: str = ""
    met: bool | None = None
