"""Pools and the data derived from their candidates."""

import pytest

from registry.selection.balancing.policy import Candidate, Pool
from tests.unit.registry.selection.balancing.pools import pool_of


def test_a_pool_is_never_empty() -> None:
    with pytest.raises(ValueError, match="never empty"):
        Pool([])


def test_ids_are_unique_in_a_pool() -> None:
    with pytest.raises(ValueError, match="not unique"):
        Pool([Candidate("a:1", 1.0), Candidate("a:1", 2.0)])


def test_ranks_skip_candidates_without_weight() -> None:
    pool = pool_of([0.0, 2.0, -1.0, 3.0])

    assert pool.places == (1, 3)
    assert pool.weights == (2.0, 3.0)
    assert pool.sums == (2.0, 5.0)
    assert [pool.ranks[id] for id in pool.ids] == [0, 1]
