"""Finds out, from a sample of names, which services or prefixes fill a limit. No I/O.

A leak is a client that keeps adding entries. It either adds them all under one name, or
generates names such as ``job-17``. To find both kinds, we sort the names into
*families*. Each name has a *weight*, which says how much of the limit it takes. A
family is either a single name, or a group of names with a common prefix. A name that is
heavy enough to stand out gets a family of its own.

The names in a group must also look alike after the prefix. Their next parts must have
the same *shape*: all or none of them contain a digit, and all or none of them end with
"/". So the family of a leak like ``config/3f2a`` includes neither ``config/billing``
(no digit) nor ``config/ec2/key`` (``ec2/`` ends with "/").
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from registry.state.keys.store import common_prefix

# Decides when names are split off from a family. The names under a prefix are grouped
# by their next part: under ``app/``, for example, by ``app/a/`` and ``app/b/``. A group
# stands out, and is split off, if it has at least this fraction of the weight of the
# groups that are left. The groups that do not stand out form one family.
STANDS_OUT = 0.1
# A name is split into at most this many parts; the last part holds the rest.
MAX_PARTS = 12

_PARTS = re.compile(r"[^-_./:@ ]*[-_./:@ ]|.+", re.DOTALL)
_HAS_DIGIT = re.compile(r"\d").search

# A name split into its parts, and the weight of that name.
_Named = tuple[list[str], float]
# The shape of one part of a name: whether the part contains a digit, and whether it
# ends with "/", like a folder.
_Shape = tuple[bool, bool]


@dataclass(frozen=True, slots=True)
class Family:
    """One name or a group of similar names, and their total weight.

    ``pattern`` is either the name, or the group's common prefix followed by ``*``.
    """

    pattern: str
    weight: float


class Census:
    """Groups names, each of which has a weight, into families."""

    def __init__(self, names: Iterable[tuple[str, float]]) -> None:
        weights: dict[str, float] = defaultdict(float)
        for name, weight in names:
            weights[name] += weight
        self._single: dict[str, Family] = {}
        # The families that have several names. The key is the names' common prefix, and
        # the ``_Shape`` of the part that follows it. For example, `job-1` and `job-2`
        # have the prefix `job-`, followed by a part with a digit.
        self._groups: dict[tuple[str, _Shape], Family] = {}
        # The prefixes that were split off because they stand out; see STANDS_OUT. A
        # name with such a prefix does not belong to the group of a shorter prefix.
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
            # Do not group names by their first part unless that part has a digit. First
            # parts without a digit, such as `shop` and `billing`, are the names of
            # ordinary services.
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
