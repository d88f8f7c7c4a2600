"""A view picks with the same policies as the registry."""

from random import Random

import pytest

from registry.client.picking.picks import key_of
from registry.client.picking.router import MAX_LANES
from registry.selection.balancing import NAMES
from registry.selection.balancing.consistent_hash import ConsistentHash
from registry.selection.balancing.policy import Candidate, Pool
from tests.unit.registry.client.instances import instances, view_of


@pytest.mark.parametrize("policy", NAMES)
def test_every_policy_of_the_registry_picks_here(policy: str) -> None:
    some = instances(5)
    mine = view_of(some)
    picked = {mine.pick(policy, key=f"user-{n}").port for n in range(200)}

    assert picked == {1, 2, 3, 4, 5}


def test_key_gets_the_same_instance_as_from_the_registry() -> None:
    some = instances(9)
    pool = Pool(Candidate(key_of(one), 1.0) for one in some)
    theirs = ConsistentHash(Random(2).random)
    for number in range(50):
        key = f"user-{number}"
        place = theirs.pick(pool, key=key, load=lambda _: 0)
        assert view_of(some).pick("consistent_hash", key=key) is some[place]


def test_round_robin_continues_when_the_list_changes() -> None:
    some = instances(3)
    mine = view_of(some)
    first = mine.pick().port
    mine.update(instances(4))
    second = mine.pick().port

    assert second != first


def test_instances_in_the_callers_zone_are_preferred() -> None:
    near, far = instances(2, zone="a"), instances(4, zone="b")[2:]
    mine = view_of(near + far)

    assert {mine.pick(zone="a").zone for _ in range(9)} == {"a"}
    assert {view_of(far).pick(zone="a").zone for _ in range(9)} == {"b"}


def test_excluded_instances_are_not_picked() -> None:
    some = instances(3)
    mine = view_of(some)
    tried = {some[0].address, some[2].address}

    assert {mine.pick(exclude=tried).port for _ in range(9)} == {2}
    assert view_of(some[:1]).pick(exclude=tried).port == 1


def test_calls_in_progress_count() -> None:
    some = instances(2)
    mine = view_of(some)
    for _ in range(3):
        mine.began(some[0])
    assert {mine.pick("least_connections").port for _ in range(5)} == {2}
    for _ in range(3):
        mine.ended(some[0])
    assert {mine.pick("least_connections").port for _ in range(5)} == {1, 2}


def test_unknown_policy_raises_value_error() -> None:
    with pytest.raises(ValueError, match="policy must be one of round_robin"):
        view_of(instances(1)).pick("fastest")
    with pytest.raises(ValueError, match="consistent_hash needs a key"):
        view_of(instances(1)).pick("consistent_hash")


@pytest.mark.parametrize("key", ["", 7, None])
def test_consistent_hash_needs_a_key(key: object) -> None:
    some = instances(2)
    mine = view_of(some)
    mine.pick("consistent_hash", key="user-1")

    with pytest.raises(ValueError, match="a string that is not empty"):
        mine.pick("consistent_hash", key=key)  # type: ignore[arg-type]


def test_number_of_lanes_is_bounded() -> None:
    some = instances(2)
    mine = view_of(some)
    for number in range(MAX_LANES + 9):
        mine.pick(zone=f"zone-{number}")

    assert len(mine._router._lanes) <= MAX_LANES
