"""Which instance is picked, and what the answer says."""

from dataclasses import replace

import pytest

from registry.discovery.reads import InstanceFilter
from registry.errors import (
    InvalidField,
    NoAvailableInstance,
    Overloaded,
    UnknownService,
)
from registry.model import BreakerState, Status
from registry.routing.picks.picker import LOOK_EACH_S
from registry.state.catalog.policies.policy import (
    Balancing,
    Policy,
    Route,
    Share,
    Subset,
    ZoneUse,
)
from tests.unit.registry.routing.picks.pick_world import (
    FREE,
    WEB,
    World,
    key_of,
    policy_of,
    port_of,
)

OPEN = BreakerState.OPEN


def _world(*ports: int, **balancing: object) -> World:
    world = World()
    world.add(*ports)
    world.driver.set_policy(
        "web",
        policy_of(Balancing(**balancing)),  # type: ignore[arg-type]
    )
    return world


def test_instances_take_turns() -> None:
    world = World()
    world.add(1, 2, 3)

    assert world.ports(9) == {1: 3, 2: 3, 3: 3}
    assert world.observer.picks == {"round_robin": 9}
    picked = world.pick()
    assert (picked.service, picked.policy, picked.is_panic) == (
        "web",
        "round_robin",
        False,
    )
    assert picked.index == world.driver.catalog.service_index("web")
    assert picked.lease is None
    assert picked.in_flight is None


def test_the_request_decides_the_policy_before_the_service_and_the_registry() -> None:
    world = World(strategy="p2c")
    world.add(1, 2)
    assert world.pick().policy == "p2c"

    world.driver.set_policy("web", policy_of(Balancing(policy="weighted")))
    assert world.pick().policy == "weighted"
    assert world.pick(policy="least_connections").policy == "least_connections"

    world.driver.set_policy("web", policy_of(Balancing(policy="of a newer version")))
    assert world.pick().policy == "round_robin"


def test_picks_follow_the_weights() -> None:
    world = World(strategy="weighted")
    world.add(1, weight=1)
    world.add(2, weight=3)

    assert world.ports(10_000)[2] == pytest.approx(7_500, rel=0.02)


def test_a_policy_that_needs_a_key_refuses_requests_without() -> None:
    world = World()
    world.add(1, 2)
    with pytest.raises(InvalidField) as caught:
        world.pick(policy="consistent_hash")

    assert caught.value.field == "key"


def test_a_key_gets_the_same_instance_on_every_replica() -> None:
    one = World(seed=1)
    one.add(*range(1, 20))
    other = World(driver=one.driver, seed=2)
    wanted = replace(WEB, policy="consistent_hash", count=3)

    for number in range(100):
        answers = [w.pick(wanted, key=f"k{number}") for w in (one, other)]
        first, second = [
            [i.registration.port for i in (a.instance, *a.alternates)] for a in answers
        ]
        assert first == second
        assert len(set(first)) == 3
        again = one.pick(wanted, key=f"k{number}", exclude=frozenset([f"h:{first[0]}"]))
        assert port_of(again) == first[1]


def test_excluded_instances_are_not_picked() -> None:
    world = World()
    world.add(1, 2, 3)
    world.driver.register("newer", "web", "h", 3)
    for policy in ("round_robin", "weighted", "p2c", "least_connections"):
        exclude = frozenset(["web-1", "web-3"])
        assert world.ports(5, policy=policy, exclude=exclude) == {2: 5}
        exclude = frozenset(["H:2", "web-3"])
        assert world.ports(5, policy=policy, exclude=exclude) == {1: 5}


def test_excluding_all_instances_is_refused() -> None:
    world = World()
    world.add(1, 2)
    with pytest.raises(NoAvailableInstance) as caught:
        world.pick(exclude=frozenset(["web-1", "web-2"]))

    assert caught.value.reasons == {"excluded": 2}
    assert world.observer.no_instance == {"no_available_instance": 1}


def test_only_instances_that_match_the_filters_are_picked() -> None:
    world = World()
    world.add(1, version="v1", tags=("a", "b"), metadata={"gpu": True})
    world.add(2, version="v2", tags=("a",))
    for filters in (
        InstanceFilter(None, labels=(("version", "v1"),)),
        InstanceFilter(None, tags=("a", "b")),
        InstanceFilter(None, metadata=(("gpu", "true"),)),
    ):
        assert world.ports(4, filters=filters) == {1: 4}
    with pytest.raises(NoAvailableInstance) as caught:
        world.pick(filters=InstanceFilter(None, labels=(("version", "v3"),)))

    assert caught.value.reasons == {"filter": 2}


def test_unknown_and_unavailable_services_have_different_errors() -> None:
    world = World()
    with pytest.raises(UnknownService):
        world.pick()
    world.add(1, status=Status.STARTING)
    world.add(2, status=Status.UNHEALTHY)
    world.add(3)
    world.driver.drain(key_of(3))
    world.add(4)
    world.breaker(4, BreakerState.FORCED_OPEN)
    with pytest.raises(NoAvailableInstance) as caught:
        world.pick()

    assert caught.value.reasons == {
        "starting": 1,
        "unhealthy": 1,
        "draining": 1,
        "forced_open": 1,
    }
    assert world.observer.no_instance == {
        "unknown_service": 1,
        "no_available_instance": 1,
    }


def test_instances_that_are_cut_off_are_not_picked() -> None:
    world = _world(1, 2)
    world.breaker(1, OPEN)
    assert world.ports(10) == {2: 10}
    assert world.observer.panics == 0

    world.breaker(1, BreakerState.CLOSED)
    assert world.ports(10) == {1: 5, 2: 5}


def test_if_all_are_cut_off_they_are_picked_in_panic() -> None:
    world = _world(1, 2, 3)
    for port in (1, 2):
        world.breaker(port, OPEN)
    world.breaker(3, BreakerState.FORCED_OPEN)
    picked = world.pick()

    assert picked.is_panic
    assert world.ports(10) == {1: 5, 2: 5}
    assert world.observer.panics == 11


def test_skipped_instances_are_not_picked() -> None:
    world = _world(1, 2)
    world.skipped.add(key_of(1))
    assert world.ports(10) == {2: 10}

    world.skipped.add(key_of(2))
    assert world.ports(1_000)[1] == pytest.approx(500, abs=100)
    assert world.observer.panics == 1_000


def test_alternates_use_up_no_turns() -> None:
    world = _world(1, 2, 3, 4)
    world.breaker(4, OPEN)
    picks = [world.pick(count=3) for _ in range(30)]

    assert sorted(map(port_of, picks)) == [1] * 10 + [2] * 10 + [3] * 10
    for picked in picks:
        named = {i.registration.port for i in (picked.instance, *picked.alternates)}
        assert named == {1, 2, 3}
    assert len(world.pick(count=10).alternates) == 2


def test_a_lease_counts_the_call_as_in_flight() -> None:
    world = World(strategy="least_connections")
    world.add(1, 2)
    picks = [world.pick(lease_ms=30_000) for _ in range(4)]

    assert sorted(map(port_of, picks)) == [1, 1, 2, 2]
    assert [p.in_flight for p in picks] == [1, 1, 2, 2]
    lease = picks[0].lease
    assert lease is not None
    assert lease.pick == "a.i:web.1"
    assert lease.ends_s - lease.began_s == 30.0
    assert (lease.service_id, lease.epoch) == (f"web-{port_of(picks[0])}", 0)

    # The other one waits longer for a turn: only the end of a call speaks for this.
    last, _, served = picks[-1].lease, world.pick(), world.pick()
    assert last is not None
    assert port_of(served) == port_of(picks[-1])
    world.leases.end(last.pick)
    assert port_of(world.pick()) == port_of(served)


def test_too_many_leases_are_refused() -> None:
    world = World(most_leases=1)
    world.add(1)
    world.pick(lease_ms=1_000)
    with pytest.raises(Overloaded):
        world.pick(lease_ms=1_000)

    assert world.pick().lease is None


def test_a_lease_has_the_epoch_of_the_breaker() -> None:
    world = _world(1, 2)
    world.breaker(1, OPEN)
    world.breaker(1, BreakerState.CLOSED)
    lease = world.pick(exclude=frozenset(["web-2"]), lease_ms=1_000).lease

    assert lease is not None
    assert lease.epoch == world.driver.position


def _canary() -> World:
    world = World()
    world.add(1, version="v1")
    world.add(2, version="v2")
    split = (Share(Subset(version="v1"), 95.0), Share(Subset(version="v2"), 5.0))
    routes = (
        Route(match={"header.x-canary": "1"}, subset=Subset(version="v2")),
        Route(match={"header.x-canary": "3"}, subset=Subset(version="v3")),
        Route(split=split),
    )
    world.driver.set_policy("web", policy_of(routes=routes))
    return world


def test_a_route_matches_the_attributes_of_the_call() -> None:
    world = _canary()
    assert world.ports(20, attributes={"header.x-canary": "1"}) == {2: 20}
    with pytest.raises(NoAvailableInstance) as caught:
        world.pick(attributes={"header.x-canary": "3"})

    assert caught.value.reasons == {"subset": 2}


@pytest.mark.slow
def test_a_key_gets_the_same_side_of_a_split_on_every_replica() -> None:
    world = _canary()
    other = World(driver=world.driver, seed=2)
    sides = [port_of(world.pick(key=f"user-{n}")) for n in range(20_000)]

    assert sides.count(2) == pytest.approx(1_000, abs=200)
    assert abs(sides.count(2) / 20_000 - 0.05) < 0.01
    assert sides[:5_000] == [port_of(other.pick(key=f"user-{n}")) for n in range(5_000)]


def test_without_a_key_a_split_is_random() -> None:
    assert _canary().ports(20_000)[2] == pytest.approx(1_000, abs=150)


def test_the_other_side_of_a_split_takes_over_if_one_is_empty() -> None:
    world = _canary()
    world.breaker(2, OPEN)
    assert {port_of(world.pick(key=f"user-{n}")) for n in range(200)} == {1}
    assert world.observer.panics == 0

    world.breaker(1, OPEN)
    sides = [port_of(world.pick(key=f"user-{n}")) for n in range(200)]
    assert set(sides) == {1, 2}
    assert world.observer.panics == 200


# -- other services


def test_a_failover_service_takes_over_if_no_instance_is_left() -> None:
    world = World()
    world.driver.set_policy("web", policy_of(failover=("none", "dr", "dr2")))
    world.driver.set_policy("dr", policy_of(failover=("dr2",)))
    world.driver.set_policy("dr2", policy_of(Balancing(policy="consistent_hash")))
    with pytest.raises(UnknownService):
        world.pick()
    world.add(1, name="dr2")
    picked = world.pick(lease_ms=1_000)
    assert (picked.service, picked.failover_from) == ("dr2", "web")
    assert picked.policy == "round_robin", "a request for web has no key"

    world.add(1, name="dr")
    assert world.pick().service == "dr"
    world.add(1)
    assert (world.pick().service, world.pick().failover_from) == ("web", "")


def test_failover_services_have_no_failover() -> None:
    world = World()
    world.driver.set_policy("web", policy_of(failover=("dr",)))
    world.driver.set_policy("dr", policy_of(failover=("web", "dr2")))
    world.add(1, name="dr2")
    world.add(1, status=Status.UNHEALTHY)
    with pytest.raises(NoAvailableInstance) as caught:
        world.pick()

    assert caught.value.reasons == {"unhealthy": 1}


def _half_open_world(*ports: int) -> World:
    world = World()
    world.add(*ports)
    world.driver.set_policy("web", policy_of())
    return world


def test_a_half_open_instance_gets_exactly_its_trial_calls() -> None:
    world = _half_open_world(1, 2)
    world.breaker(1, OPEN)
    world.breaker(1, BreakerState.HALF_OPEN, permits=(("a", 2), ("b", 1)))
    epoch = world.driver.position
    picks = [world.pick() for _ in range(20)]
    trials = [p for p in picks if port_of(p) == 1]

    assert trials == picks[:2]
    for picked in trials:
        assert picked.lease is not None
        assert picked.lease.is_permit
        assert picked.lease.epoch == epoch
        assert (
            picked.lease.ends_s - picked.lease.began_s
            == FREE.half_open_timeout_ms / 2000
        )
    assert not any(p.is_panic for p in picks)


def test_a_trial_call_must_suit_the_request() -> None:
    world = World()
    world.add(1, version="v1", zone="z1")
    world.add(2, version="v2", zone="z2")
    world.driver.set_policy("web", policy_of(Balancing(zone=ZoneUse.REQUIRE)))
    world.breaker(1, OPEN)
    world.breaker(1, BreakerState.HALF_OPEN, permits=(("a", 1),))

    assert (
        port_of(world.pick(filters=InstanceFilter(None, labels=(("version", "v2"),))))
        == 2
    )
    assert port_of(world.pick(zone="z2")) == 2
    assert port_of(world.pick(exclude=frozenset(["web-1"]))) == 2
    assert (
        port_of(
            world.pick(
                zone="z1", filters=InstanceFilter(None, labels=(("version", "v1"),))
            )
        )
        == 1
    )


def test_a_trial_call_needs_a_lease() -> None:
    world = World(most_leases=1)
    world.add(1, 2)
    world.breaker(1, OPEN)
    lease = world.pick(lease_ms=1_000).lease
    assert lease is not None
    world.breaker(1, BreakerState.HALF_OPEN, permits=(("a", 1),))
    assert port_of(world.pick()) == 2

    world.leases.end(lease.pick)
    assert port_of(world.pick()) == 1


# -- what is calm


def test_plain_picks_are_recognized() -> None:
    world = _half_open_world(1, 2)
    assert world.picker.plain("web") is not None
    assert world.picker.plain("other") is None
    plain = world.picker.plain("web")
    assert plain is not None
    assert plain.index == world.driver.catalog.service_index("web")
    assert [i.registration.port for i in plain.instances] == [1, 2]
    told = world.picker.picked_plainly("web", plain.index, plain.instances[0])
    assert told == next(p for p in (world.pick(), world.pick()) if port_of(p) == 1)

    world.breaker(1, OPEN)
    assert world.picker.plain("web") is not None, "it is out, and that is all"
    world.breaker(1, BreakerState.HALF_OPEN, permits=(("a", 1),))
    assert world.picker.plain("web") is None, "an instance gets trial calls"
    world.clock.advance(7.5)  # No trial call may begin in the rest of the round.
    world.pick()
    assert world.picker.plain("web") is not None
    world.breaker(2, OPEN)
    assert world.picker.plain("web") is None, "it must say that it is in panic"


def test_picks_are_not_plain_while_an_instance_is_skipped() -> None:
    world = _half_open_world(1, 2)
    assert world.picker.plain("web") is not None
    world.skipped.add(key_of(2))
    world.clock.advance(LOOK_EACH_S)
    assert world.picker.plain("web") is None

    world.skipped.clear()
    world.clock.advance(LOOK_EACH_S)
    assert world.picker.plain("web") is not None


@pytest.mark.parametrize(
    "policy",
    [
        policy_of(Balancing(policy="p2c")),
        policy_of(Balancing(slow_start_ms=1_000)),
        policy_of(routes=(Route(subset=Subset(zone="z")),)),
    ],
    ids=["policy", "warming", "routes"],
)
def test_picks_are_not_plain_with_routes_or_another_policy(policy: Policy) -> None:
    world = World()
    world.driver.set_policy("web", policy)
    world.add(1, 2, zone="z")

    assert world.picker.plain("web") is None
