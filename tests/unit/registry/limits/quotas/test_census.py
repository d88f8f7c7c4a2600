"""The family of a leak is found among ordinary names, and includes none of them."""

from itertools import product
from random import Random
from uuid import UUID

import pytest

from registry.limits.quotas.census import Census

WORDS = ["".join(pair) for pair in product("bcdfg", ("ill", "art", "ump", "ank"))]
ORDINARY = [*WORDS, *(f"team-{word}" for word in WORDS), "config/billing/limit"]
RANDOM = Random(1)
LEAKS = {
    "shop": lambda _: "shop",
    "job-*": lambda n: f"job-{n}",
    "job*": lambda n: f"job{n}",
    "team-ci-*": lambda _: "team-ci-" + "".join(RANDOM.choices("abcdefgh", k=8)),
    "config/*": lambda n: f"config/{n}/state",
    "*": lambda _: f"0{UUID(int=RANDOM.getrandbits(128))}"[::-1].replace("-", "0"),
}


@pytest.mark.parametrize("pattern", LEAKS)
def test_a_leak_is_one_family_without_the_ordinary_names(pattern):
    leaked = LEAKS[pattern]
    census = Census([(n, 1) for n in (*ORDINARY * 5, *map(leaked, range(300)))])

    largest = max(census, key=lambda family: family.weight)

    assert (largest.pattern, largest.weight) == (pattern, 300)
    assert census.family_of(leaked(1_000)) is largest
    assert largest not in map(census.family_of, [*ORDINARY, "team-new", "config/new"])


def test_every_name_is_in_exactly_one_family():
    names = ["", "a", "a-", "a-b", "a--", "\n", "/".join("x" * 500), *ORDINARY]
    census = Census([(name, 1) for name in names])

    assert sum(family.weight for family in census) == len(names)
    assert all(map(census.family_of, names))
