"""The strategy that prefers instances that respond quickly and well."""

from collections import Counter
from heapq import heappop, heappush
from math import inf
from random import Random
from typing import ClassVar

import pytest

from registry.selection.balancing.adaptive import Adaptive
from tests.unit.registry.selection.balancing.contract import PolicyContract
from tests.unit.registry.selection.balancing.pools import Make, alike, pool_of

GOOD = (0.01, "ok")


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
            policy.measured(id, result[0], now_s, result[1])
    return [counts[id] / counts.total() for id in pool.ids]


@pytest.mark.parametrize("result", [GOOD, None])
def test_equal_instances_get_calls_by_their_weights(result):
    found = shares(pool_of([1.0, 2.0, 5.0]), lambda *_: result)
    assert found == pytest.approx([1 / 8, 2 / 8, 5 / 8], abs=0.03)


@pytest.mark.parametrize("sick", [(1.0, "ok"), (0.001, "failed"), (2.0, "given_up")])
def test_two_sick_instances_of_five_get_few_calls_until_they_recover(sick):
    pool = alike(*"abcde")
    assert sum(shares(pool, lambda id, _: sick if id < "c" else GOOD)[:2]) < 0.02
    later = shares(pool, lambda id, s: sick if id < "c" and s < 10 else GOOD, from_s=30)
    assert later == pytest.approx(5 * [0.2], abs=0.03)


def test_a_timeout_is_forgotten_although_no_success_is_reported():
    found = shares(alike(*"abc"), lambda _, s: s == 20 and (2.0, "failed"), from_s=40)
    assert found == pytest.approx(3 * [1 / 3], abs=0.04)


at_any_concurrency = pytest.mark.parametrize("callers", [1, 4, 16, 200])


def first_share(weights, result_of, callers, *, pause_s=0.0):
    """Return the share of the first instance, if each caller makes call after call.

    ``result_of`` gets whether the call went to that instance, and a ``Random``.
    """
    policy, pool, random = Adaptive(Random(1).random), pool_of(weights), Random(2)
    loads, running, now_s, count = Counter(), [], 0.0, 0
    for _ in range(4_000):
        if len(running) == callers:
            now_s, id, took_s, meaning = heappop(running)
            loads[id] -= 1
            policy.measured(id, took_s, now_s, meaning)
        place = policy.pick(pool, key="", load=loads.__getitem__)
        took_s, meaning = result_of(place == 0, random)
        heappush(running, (now_s + pause_s + took_s, pool.ids[place], took_s, meaning))
        loads[pool.ids[place]] += 1
        count += place == 0
    return count / 4_000


def noisy_s(random):
    return 0.02 * random.lognormvariate(0, 0.8)


@at_any_concurrency
@pytest.mark.parametrize("meaning", ["client_error", "rejected", "failed", "ignored"])
@pytest.mark.parametrize("refused", [0.5, 1.0])
def test_quick_refusals_attract_no_calls(callers, meaning, refused):
    def result_of(is_first, random):
        is_refused = is_first and random.random() < refused
        return (0.001, meaning) if is_refused else (noisy_s(random), "ok")

    assert first_share([1.0] * 3, result_of, callers) < 0.36


@at_any_concurrency
@pytest.mark.parametrize("not_found", [0.5, 1.0])
def test_a_slow_instance_is_avoided_among_many_404s(callers, not_found):
    def result_of(is_first, random):
        meaning = "client_error" if random.random() < not_found else "ok"
        return noisy_s(random) + is_first, meaning

    assert first_share([1.0] * 3, result_of, callers) < 0.1


@at_any_concurrency
@pytest.mark.parametrize("weights", [[1.0, 99.0], [1.0, 3.0], [0.1, 1.0, 1.0]])
@pytest.mark.parametrize("failing", [0.0, 0.05])
def test_noise_does_not_override_the_weights(callers, weights, failing):
    def result_of(_, random):
        return noisy_s(random), "failed" if random.random() < failing else "ok"

    share = first_share(weights, result_of, callers)
    assert share == pytest.approx(weights[0] / sum(weights), rel=0.4)


def test_trial_calls_do_not_override_the_weights():
    assert first_share([1.0, 99.0], lambda *_: GOOD, 1, pause_s=1) < 0.015


@pytest.mark.parametrize(
    ("weights", "sick", "share"),
    [
        ([99.0, 1.0], (1.0, "ok"), 1.0),
        ([99.0, 1.0], (0.001, "rejected"), 1.0),
        ([3.0, 1.0, 1.0], (0.02, "failed"), 0.3),
    ],
)
def test_lighter_instances_take_over_from_a_sick_one(weights, sick, share):
    def result_of(is_first, random):
        return sick if is_first and random.random() < share else (noisy_s(random), "ok")

    assert first_share(weights, result_of, 1) < 0.05


def test_a_heavy_instance_is_avoided_if_some_of_its_calls_are_slow():
    def result_of(is_first, random):
        return 1.0 if is_first and random.random() < 0.2 else noisy_s(random), "ok"

    assert first_share([3.0, 1.0, 1.0], result_of, 1) < 0.08


def test_a_heavy_instance_with_errors_is_avoided_at_one_call_a_second():
    def result_of(is_first, random):
        return noisy_s(random), "failed" if is_first and random.random() < 0.3 else "ok"

    assert first_share([3.0, 1.0, 1.0], result_of, 1, pause_s=1) < 0.25


@pytest.mark.parametrize("weights", [[1.0, 1.0, 1.0], [3.0, 1.0, 1.0]])
@pytest.mark.parametrize(("good_calls", "then_s"), [(0, inf), (50, inf), (0, 1.0)])
def test_a_hanging_or_slow_instance_is_avoided_although_only_others_have_404s(
    weights, good_calls, then_s
):
    first_s = iter(good_calls * [0.02])

    def result_of(is_first, random):
        if is_first:
            return next(first_s, then_s), "ok"
        return noisy_s(random), "client_error" if random.random() < 0.4 else "ok"

    assert first_share(weights, result_of, 100) < 0.08


def test_a_heavy_instance_that_hangs_loses_calls_without_leases():
    pool = pool_of([3.0, 1.0, 1.0])
    # Unreported picks fade, so it keeps about half of its share.
    assert shares(pool, lambda id, _: id != pool.ids[0] and GOOD)[0] < 0.35


@at_any_concurrency
def test_quick_refusals_attract_no_calls_before_the_first_success(callers):
    others = iter(2 * ["client_error"])

    def result_of(is_first, _):
        return (0.001, "client_error") if is_first else (0.2, next(others, "ok"))

    assert first_share([1.0] * 3, result_of, callers) < 0.36


def test_frequent_refusals_attract_no_calls_at_one_call_a_second():
    def result_of(is_first, random):
        is_refused = is_first and random.random() < 0.8
        return (0.001, "client_error") if is_refused else (noisy_s(random), "ok")

    assert first_share([1.0] * 3, result_of, 1, pause_s=1) < 0.36
