"""Patterns are judged by a naive model: the set of all short names that they match."""

from fnmatch import fnmatchcase
from functools import cache
from itertools import product
from random import Random

from registry.support.names.prefix_patterns import (
    matches,
    matches_tree,
    overlaps,
    prefix_of,
)


def _words(letters: str, longest: int) -> list[str]:
    return ["".join(w) for n in range(longest + 1) for w in product(letters, repeat=n)]


STEMS = _words("aA", 3)
PATTERNS = [*STEMS, *(f"{stem}*" for stem in STEMS)]
# Names are longer and have one more letter, so narrow patterns never add up to a tree.
NAMES = _words("aA/", 4)


@cache
def _names(pattern: str) -> frozenset[str]:
    return frozenset(name for name in NAMES if fnmatchcase(name, pattern))


def test_random_patterns_agree_with_the_sets_of_their_names() -> None:
    random = Random(1)
    for _ in range(200):
        patterns = random.sample(PATTERNS, random.randrange(5))
        allowed = set().union(*map(_names, patterns))

        assert {name for name in NAMES if matches(patterns, name)} == allowed
        for other in PATTERNS:
            assert matches(patterns, other) == (_names(other) <= allowed)
            assert overlaps(patterns, other) == bool(_names(other) & allowed)
        for stem in STEMS:
            assert matches_tree(patterns, stem) == (_names(f"{stem}*") <= allowed)


def test_a_star_is_special_only_at_the_end() -> None:
    assert matches(["a*b"], "a*b")
    assert not matches(["a*b", "a**", "a?b"], "axb")
    assert [*map(prefix_of, ("a*", "*", "a*b", ""))] == ["a", "", None, None]
