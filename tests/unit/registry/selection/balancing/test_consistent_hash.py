"""Consistent hashing: as few keys as possible move."""

from random import Random
from typing import ClassVar

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from registry.selection.balancing.consistent_hash import ConsistentHash
from registry.selection.balancing.policy import Candidate, Pool
from registry.selection.balancing.ring import Ring
from tests.support.examples import examples
from tests.unit.registry.selection.balancing.contract import PolicyContract
from tests.unit.registry.selection.balancing.pools import Make, first_begins, named

KEYS = [f"user-{number}" for number in range(200)]
WEIGHT = st.sampled_from([1.0, 1.0, 1.0, 0.5, 2.0, 7.0, 8.0])
WEIGHTED = st.lists(WEIGHT, min_size=2, max_size=12)

EVEN = [11, 14, 18, 17, 13, 8, 2, 15, 0, 10, 5, 7]
# The owners of the first keys, with 20 equal weights and with weights 1 to 20.
UNEVEN = [11, 14, 18, 17, 13, 8, 18, 15, 10, 10, 5, 7]


class TestConsistentHash(PolicyContract):
    """The common rules."""

    make: ClassVar[Make] = ConsistentHash


def owners(weights: dict[str, float]) -> dict[str, str]:
    """Return the owner of each key."""
    pool = Pool(Candidate(id, weight) for id, weight in weights.items())
    policy = ConsistentHash(first_begins)
    picked = {key: policy.pick(pool, key=key, load=lambda _: 0) for key in KEYS}
    return {key: pool.candidates[place].id for key, place in picked.items()}


def test_owners_never_change_between_versions() -> None:
    found = owners(dict.fromkeys(named(20), 1.0))
    weighted = owners({id: 1.0 + number for number, id in enumerate(named(20))})

    assert [named(20).index(found[key]) for key in KEYS[:12]] == EVEN
    assert [named(20).index(weighted[key]) for key in KEYS[:12]] == UNEVEN


@settings(max_examples=examples(15))
@given(WEIGHTED, st.randoms())
def test_the_order_of_candidates_does_not_matter(
    weights: list[float], random: Random
) -> None:
    pairs = list(zip(named(len(weights)), weights, strict=True))
    before = owners(dict(pairs))
    random.shuffle(pairs)
    assert owners(dict(pairs)) == before


@settings(max_examples=examples(15))
@given(WEIGHTED, st.data())
def test_only_the_keys_of_a_removed_candidate_move(
    weights: list[float], data: st.DataObject
) -> None:
    all_of_them = dict(zip(named(len(weights)), weights, strict=True))
    gone = data.draw(st.sampled_from(sorted(all_of_them)))
    fewer = {id: weight for id, weight in all_of_them.items() if id != gone}

    before, after = owners(all_of_them), owners(fewer)

    moved = {key for key in KEYS if before[key] != after[key]}
    assert moved == {key for key in KEYS if before[key] == gone}


@settings(max_examples=examples(15))
@given(WEIGHTED, st.floats(0.5, 8.0), st.data())
def test_more_weight_only_moves_keys_to_that_candidate(
    weights: list[float], weight: float, data: st.DataObject
) -> None:
    before = dict(zip(named(len(weights)), weights, strict=True))
    changed = data.draw(st.sampled_from(sorted(before)))
    light, heavy = sorted([before[changed], weight])

    lighter = owners(before | {changed: light})
    heavier = owners(before | {changed: heavy})

    moved = {heavier[key] for key in KEYS if lighter[key] != heavier[key]}
    assert moved <= {changed}


def share(weights: list[float], keys: int = 5_000) -> list[float]:
    """Return the share of each candidate, relative to its fair share."""
    ring, counts = Ring(named(len(weights)), weights), [0] * len(weights)
    for number in range(keys):
        counts[ring.owner(f"session-{number}")] += 1
    fair = [keys * weight / sum(weights) for weight in weights]
    return [count / part for count, part in zip(counts, fair, strict=True)]


def test_the_fullest_of_twenty_is_about_a_tenth_above_the_mean() -> None:
    shares = share([1.0] * 20)
    assert max(shares) < 1.2
    assert min(shares) > 0.8


def test_shares_follow_the_weights() -> None:
    assert share([1.0, 2.0, 3.0, 4.0, 5.0]) == pytest.approx([1.0] * 5, abs=0.15)


def test_only_relative_weights_matter() -> None:
    weights = dict(zip(named(4), [1.0, 2.0, 3.0, 4.0], strict=True))
    assert owners({id: 64 * one for id, one in weights.items()}) == owners(weights)


def test_a_very_light_candidate_does_not_slow_the_search() -> None:
    light = dict.fromkeys(named(9), 1.0)
    assert owners(light | {"big:1": 65_535.0}) == owners(light | {"big:1": 16.0})


def test_any_text_is_a_key() -> None:
    ring = Ring(named(5), [1.0] * 5)
    for key in ("", "x" * 10_000, "ключ", "\udcff", "\x00"):
        assert ring.owner(key) == ring.owner(key)
