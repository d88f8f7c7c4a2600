"""The strategy that prefers instances that respond quickly and well."""

from collections import Counter
from random import Random
from typing import ClassVar

import pytest

from registry.selection.balancing.adaptive import Adaptive
from tests.unit.registry.selection.balancing.contract import PolicyContract
from tests.unit.registry.selection.balancing.pools import Make, alike, pool_of

GOOD = (0.01, True)


class TestAdaptive(PolicyContract):
    """The common rules."""

    make: ClassVar[Make] = Adaptive


def shares(pool, result_of, *, from_s=0):
    """Make 20 calls a second for two minutes. A result of None is never reported."""
    policy, counts = Adaptive(Random(1).random), Counter()
    for now_s in (step / 20 for step in range(2_400)):
        id = pool.ids[policy.pick(pool, key="", load=lambda _: 0)]
        counts[id] += now_s >= from_s
        if result := result_of(id, now_s):
            policy.measured(id, result[0], now_s, is_good=result[1])
    return [counts[id] / counts.total() for id in pool.ids]


@pytest.mark.parametrize("result", [GOOD, None])
def test_equal_instances_get_calls_by_their_weights(result):
    found = shares(pool_of([1.0, 2.0, 5.0]), lambda *_: result)
    assert found == pytest.approx([1 / 8, 2 / 8, 5 / 8], abs=0.03)


@pytest.mark.parametrize("sick", [(1.0, True), (0.001, False), (2.0, None)])
def test_two_sick_instances_of_five_get_few_calls_until_they_recover(sick):
    pool = alike(*"abcde")
    assert sum(shares(pool, lambda id, _: sick if id < "c" else GOOD)[:2]) < 0.02
    later = shares(pool, lambda id, s: sick if id < "c" and s < 10 else GOOD, from_s=30)
    assert later == pytest.approx(5 * [0.2], abs=0.03)


def test_a_timeout_is_forgotten_although_no_success_is_reported():
    found = shares(alike(*"abc"), lambda _, s: s == 20 and (2.0, False), from_s=40)
    assert found == pytest.approx(3 * [1 / 3], abs=0.04)
