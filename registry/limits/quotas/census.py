"""Finds out, from a sample of names, which services or prefixes fill a limit. No I/O.

A leak either adds many things under one name, or generates names such as ``job-17``. So
the names are grouped into *families*. A family is either a single name, or a group of
names with a common prefix, none of which has enough weight to stand out alone. Names
are also kept apart by the shape of the part after the prefix: whether it has a digit,
and whether it is a folder. So the family of a leak like ``config/3f2a`` includes
neither ``config/billing`` nor ``config/ec2/key``.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from registry.state.keys.store import common_prefix

# The names under a prefix are grouped by the part that follows the prefix. All these
# names form one family unless one of the groups has at least this fraction of the
# groups' total weight.
STANDS_OUT = 0.1
# A name is split into at most this many parts; the last part holds the rest.
MAX_PARTS = 12

_PARTS = re.compile(r"[^-_./:@ ]*[-_./:@ ]|.+", re.DOTALL)
_HAS_DIGIT = re.compile(r"\d").search

# A name split into its parts, and the weight of that name.
_Named = tuple[list[str], float]
# Whether a part has a digit, and whether it is a folder.
_Shape = tuple[bool, bool]


@dataclass(frozen=True, slots=True)
class Family:
    """``pattern`` is a name, or a prefix that ends with ``*``."""

    pattern: str
    weight: float


class Census:
    """Groups names, each of which has a weight, into families."""

    def __init__(self, names: Iterable[tuple[str, float]]) -> None:
        weights: dict[str, float] = defaultdict(float)
        for name, weight in names:
            weights[name] += weight
        self._single: dict[str, Family] = {}
        # The families that have several names. They are indexed by their prefix, and by
        # the shape of the part that follows the prefix.
        self._groups: dict[tuple[str, _Shape], Family] = {}
        # The prefixes that have enough weight to stand out, and so belong to no group.
        self._apart: set[str] = set()
        self._split(
            "", 0, [(parts_of(name), weight) for name, weight in weights.items()]
        )

    def __iter__(self) -> Iterator[Family]:
        yield from self._single.values()
        yield from self._groups.values()

    def family_of(self, name: str) -> Family | None:
        """Return the family that a name has, or would join; None if there is none."""
        prefix = ""
        for part in parts_of(name):
            family = self._groups.get((prefix, _shape_of(part)))
            prefix += part
            if family and prefix not in self._apart:
                return family
        return self._single.get(name)

    def _split(self, prefix: str, depth: int, names: list[_Named]) -> None:
        """Sort ``names`` into families.

        All of them begin with ``prefix``, which has ``depth`` parts.
        """
        by_shape: dict[_Shape, dict[str, list[_Named]]] = defaultdict(dict)
        for parts, weight in names:
            if len(parts) == depth or len(names) == 1:
                name = "".join(parts)
                self._single[name] = Family(name, weight)
            else:
                part = parts[depth]
                by_shape[_shape_of(part)].setdefault(part, []).append((parts, weight))
        for shape, children in by_shape.items():
            weights = {p: sum([w for _, w in child]) for p, child in children.items()}
            rest = sum(weights.values())
            # At the top level, do not group words without a digit: they are the names
            # of ordinary services.
            may_group = prefix or shape[0]
            for part in sorted(weights, key=weights.__getitem__, reverse=True):
                if may_group and weights[part] < STANDS_OUT * rest:
                    pattern = f"{prefix}{common_prefix(min(children), max(children))}*"
                    self._groups[prefix, shape] = Family(pattern, rest)
                    break
                rest -= weights[part]
                self._apart.add(prefix + part)
                self._split(prefix + part, depth + 1, children.pop(part))


def _shape_of(part: str) -> _Shape:
    return bool(_HAS_DIGIT(part)), part.endswith("/")


def parts_of(name: str) -> list[str]:
    """Split a name after each separator.

    >>> parts_of("team-a/job.17")
    ['team-', 'a/', 'job.', '17']
    """
    parts = _PARTS.findall(name)
    if len(parts) > MAX_PARTS:
        parts[MAX_PARTS - 1 :] = ["".join(parts[MAX_PARTS - 1 :])]
    return parts
