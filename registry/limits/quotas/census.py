"""Finds out, from a sample of names, which services or prefixes fill a limit. Pure.

A leak fills one name, or invents names such as ``job-17``. So the names are split into
*families*: single names, and prefixes below which no name stands out. Names whose next
part has a digit form a family apart from those with a word there, so that a leak of
``config/3f2a`` does not include ``config/billing``.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from registry.state.keys.store import common_prefix

# Names are a family if none of their next parts has this share of them.
STANDS_OUT = 0.1
# The rest of a name counts as one part.
MAX_PARTS = 12

_PARTS = re.compile(r"[^-_./:@ ]*[-_./:@ ]|.+", re.DOTALL)
_HAS_DIGIT = re.compile(r"\d").search

# The parts of a name, and its weight.
_Named = tuple[list[str], float]


@dataclass(frozen=True, slots=True)
class Family:
    """``pattern`` is a name, or a prefix that ends with ``*``."""

    pattern: str
    weight: float


class Census:
    """The families of weighted names."""

    def __init__(self, names: Iterable[tuple[str, float]]) -> None:
        weights: dict[str, float] = defaultdict(float)
        for name, weight in names:
            weights[name] += weight
        self._single: dict[str, Family] = {}
        # By prefix, and by whether the next part has a digit.
        self._groups: dict[tuple[str, bool], Family] = {}
        self._split("", 0, [(_parts(name), weight) for name, weight in weights.items()])

    def __iter__(self) -> Iterator[Family]:
        yield from self._single.values()
        yield from self._groups.values()

    def family_of(self, name: str) -> Family | None:
        """Return the family that a name has, or would join; None if there is none."""
        prefix = ""
        for part in _parts(name):
            if family := self._groups.get((prefix, bool(_HAS_DIGIT(part)))):
                return family
            prefix += part
        return self._single.get(name)

    def _split(self, prefix: str, depth: int, names: list[_Named]) -> None:
        """All ``names`` begin with ``prefix``, which has ``depth`` parts."""
        by_part: tuple[dict[str, list[_Named]], ...] = ({}, {})
        for parts, weight in names:
            if len(parts) == depth or len(names) == 1:
                name = "".join(parts)
                self._single[name] = Family(name, weight)
            else:
                part = parts[depth]
                children = by_part[bool(_HAS_DIGIT(part))]
                children.setdefault(part, []).append((parts, weight))
        for has_digit, children in zip((False, True), by_part, strict=True):
            weights = [sum([w for _, w in child]) for child in children.values()]
            is_even = max(weights, default=0) < STANDS_OUT * sum(weights)
            # Many words at the top are the usual services of a platform.
            if is_even and (prefix or has_digit):
                pattern = f"{prefix}{common_prefix(min(children), max(children))}*"
                self._groups[prefix, has_digit] = Family(pattern, sum(weights))
            else:
                for part, child in children.items():
                    self._split(prefix + part, depth + 1, child)


def _parts(name: str) -> list[str]:
    """Split a name after each separator.

    >>> _parts("team-a/job.17")
    ['team-', 'a/', 'job.', '17']
    """
    parts = _PARTS.findall(name)
    if len(parts) > MAX_PARTS:
        parts[MAX_PARTS - 1 :] = ["".join(parts[MAX_PARTS - 1 :])]
    return parts
