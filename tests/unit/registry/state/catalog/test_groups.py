"""``Groups`` acts like a map of sets, in less memory."""

import sys
from random import Random

import pytest

from registry.state.catalog.groups import Groups


@pytest.mark.parametrize("members", [1, 3, 12, 40])
def test_groups_equal_a_set_of_pairs(members):
    random, groups, pairs = Random(members), Groups(), set()
    for step in range(1_200):
        if pairs and random.random() < (0.9 if step // 200 % 2 else 0.1):
            pair = random.choice(sorted(pairs))
            groups.remove(*pair)
            pairs.remove(pair)
        else:
            pair = random.randrange(3), random.randrange(members)
            groups.add(*pair)
            pairs.add(pair)

        assert all(groups.values())
        assert sorted((k, v) for k in groups for v in groups[k]) == sorted(pairs)


def test_a_single_member_takes_less_than_a_third_of_a_set():
    groups = Groups()
    groups.add("web", 1)

    assert sys.getsizeof(groups["web"]) < sys.getsizeof({1}) / 3
