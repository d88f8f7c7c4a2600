"""The counters of locks add up over the replicas, also across their restarts."""

from dataclasses import replace

import pytest

from registry.coordination.locks.usage import LockMeter
from tests.support.leading import lead
from tests.support.service_metrics import Platform


@pytest.mark.parametrize(
    ("is_leader", "age_ms", "counted"), [(True, 0, 1), (False, 0, 0), (True, 1, 0)]
)
def test_only_the_leader_counts_and_not_what_it_replays(is_leader, age_ms, counted):
    at = Platform()
    at.view = replace(at.view, leader=at.view.node_id if is_leader else "other")
    meter = LockMeter(at.context)
    at.up()

    lead(at, "shop", "shop-a", at.clock.wall_ms() - age_ms)

    assert meter.counters()["registry_locks_granted_total"] == counted
    assert meter.usage().held == 1
