"""Suggests known names for a mistyped name, using difflib.

A catalog can hold 100,000 names, and difflib takes quadratic time to compare two long
names. So we first select a few candidates by an upper bound of their similarity, which
difflib computes in linear time. We also compare only the beginning of a long name, and
yield to the event loop during the search.
"""

from collections.abc import Iterable
from difflib import SequenceMatcher
from heapq import heappush, heappushpop

from registry.limits.budgets.pacer import Lane

# How many candidates get the exact, expensive comparison.
CANDIDATES = 200
COMPARED_CHARS = 64
# A name that is less similar than this is not suggested. difflib measures similarity
# from 0 to 1.
MIN_SIMILARITY = 0.6

_SEPARATORS = str.maketrans("", "", "-_. ")


async def nearest_names(
    query: str, names: Iterable[str], limit: int, lane: Lane
) -> tuple[str, ...]:
    """Return the names that are most similar, best first.

    Names that contain the query, or are part of it, come before all others.
    """
    wanted = _folded(query)
    matcher = SequenceMatcher(b=wanted[:COMPARED_CHARS], autojunk=False)
    candidates: list[tuple[float, str]] = []
    async for name in lane.paced(names):
        is_full = len(candidates) == CANDIDATES
        needed = candidates[0][0] if is_full else MIN_SIMILARITY
        folded = _folded(name)
        bonus = _bonus(folded, wanted)
        matcher.set_seq1(folded[:COMPARED_CHARS])
        if bonus + matcher.real_quick_ratio() <= needed:
            continue
        if (bound := bonus + matcher.quick_ratio()) > needed:
            (heappushpop if is_full else heappush)(candidates, (bound, name))
    ranked = []
    async for name in lane.paced({name for _, name in candidates} - {query}):
        folded = _folded(name)
        matcher.set_seq1(folded[:COMPARED_CHARS])
        similarity = _bonus(folded, wanted) + matcher.ratio()
        if similarity >= MIN_SIMILARITY:
            ranked.append((-similarity, name))
    return tuple([name for _, name in sorted(ranked)[:limit]])


def _bonus(one: str, other: str) -> int:
    """Return 1 if one name is part of the other."""
    part, whole = sorted((one, other), key=len)
    return int(len(part) > 2 and part in whole)


def _folded(name: str) -> str:
    """Normalize case and separators, which people mistype most often."""
    return name.casefold().translate(_SEPARATORS)
