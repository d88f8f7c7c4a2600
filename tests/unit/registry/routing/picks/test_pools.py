"""Pools: kept while nothing changes, and bounded. Zones, slow start, large services."""

import pytest

from registry.discovery.reads import InstanceFilter
from registry.errors import NoAvailableInstance
from registry.model import BreakerState, Status
from registry.routing.picks.pools import Pools
from registry.selection.balancing import POLICIES
from registry.selection.destinations import MAX_KEPT, ORDINARY
from registry.selection.pools import MAX_BALANCERS, MAX_OF_SERVICE, REST_S
from registry.state.catalog.policies.policy import Balancing, Share, Subset, ZoneUse
from registry.state.catalog.policies.policy import Route as RouteOf
from tests.unit.registry.routing.picks.pick_world import (
    World,
    key_of,
    policy_of,
    port_of,
)

COUNT = 400
OLD_S = COUNT * REST_S


def _pools(
    world: World, *, max_pools: int = 100, max_candidates: int = 10_000
) -> Pools:
    return Pools(
        catalog=world.driver.catalog,
        slow_start=world.slow_start,
        random=lambda: 0.0,
        load=world.leases.load,
        max_pools=max_pools,
        max_candidates=max_candidates,
    )


def _pool(pools, name="web"):
    service = pools.of(name, 0.0)
    return service.pool(service.callee.destination(ORDINARY).group(0), 0.0)


def test_a_pool_is_kept_until_the_service_changes() -> None:
    world = World()
    world.add(1, 2)
    pools = _pools(world)
    first = _pool(pools)
    world.driver.renew("web-1", at_ms=2_000_000_000_000)
    assert _pool(pools) is first

    world.driver.deregister("web-1")
    second = _pool(pools)
    assert second is not None
    assert [i.registration.port for i in second.instances] == [2]
    assert (pools.pools, pools.candidates) == (1, 1)

    world.driver.deregister("web-2")
    assert pools.of("web", 0.0) is None
    assert (pools.pools, pools.candidates) == (0, 0)


def test_balancing_goes_on_when_the_pool_changes() -> None:
    world = World()
    world.add(*range(1, 5))
    first = [port_of(world.pick()) for _ in range(2)]
    world.add(9, name="other")
    world.add(first[0], weight=2)
    rest = [port_of(world.pick()) for _ in range(2)]

    assert sorted(first + rest) == [1, 2, 3, 4]


def test_the_pools_of_a_service_are_bounded() -> None:
    world = World()
    world.add(1, 2)
    pools, counts = world.picker.pools, []
    for number in range(MAX_KEPT):
        world.pick(zone=f"z{number}")
    assert pools.pools == 1, "zones that do not exist are no pools"
    for number in range(MAX_KEPT):
        with pytest.raises(NoAvailableInstance):
            world.pick(filters=InstanceFilter(None, tags=(f"t{number}",)))
        counts.append(pools.pools)

    assert MAX_KEPT // 2 < max(counts) <= MAX_KEPT
    pools.forget("web")
    assert pools.memory_bytes == 0


def test_the_pools_of_all_services_are_bounded() -> None:
    world = World()
    names = ["s1", "s2", "s3", "s4"]
    for name in names:
        world.add(1, name=name)
    world.add(1, 2, 3, name="large")
    pools = _pools(world, max_pools=3, max_candidates=5)
    for name in names:
        _pool(pools, name)
        assert pools.pools <= 3
    _pool(pools, "large")

    assert (pools.pools, pools.candidates) == (3, 5)


def test_services_share_the_pool_of_their_failover() -> None:
    world = World()
    world.add(1, 2, 3)
    for name in "abc":
        world.driver.set_policy(name, policy_of(failover=("web",)))

    assert {port_of(world.pick(name=name)) for name in "abc"} == {1, 2, 3}
    assert world.picker.pools.candidates == 3


def test_a_service_that_is_evicted_during_a_pick_counts_no_longer() -> None:
    world = World()
    world.add(1)
    world.add(2, 3, name="spare")
    world.driver.set_policy("web", policy_of(failover=("spare",)))
    world.breaker(1, BreakerState.OPEN)
    pools = world.picker.pools = _pools(world, max_candidates=1)

    assert port_of(world.pick(exclude=frozenset(("h:2", "h:3")))) == 1
    for name in pools.names():
        pools.forget(name)
    assert pools.memory_bytes == 0


def test_balancers_are_bounded_and_those_in_use_hear_of_ended_calls() -> None:
    world = World(strategy="least_connections")
    tags = tuple(f"t{number}" for number in range(MAX_OF_SERVICE - 1))
    world.add(1, 2, tags=tags)
    leases = [world.pick(lease_ms=1_000).lease for _ in range(4)]
    for policy in POLICIES:
        for tag in tags:
            world.pick(
                policy=policy, key="k", filters=InstanceFilter(None, tags=(tag,))
            )
            world.pick()
    world.pick()
    served = world.pick().instance.registration.service_id
    for lease in leases:
        assert lease is not None
        if lease.service_id == served:
            world.leases.end(lease.pick)

    assert len(POLICIES) * len(tags) > MAX_BALANCERS
    assert world.pick().instance.registration.service_id == served


# -- zones


def _zones(**balancing: object) -> World:
    world = World()
    world.add(*range(1, 11), zone="z1")
    world.add(*range(11, 21), zone="z2")
    world.driver.set_policy(
        "web",
        policy_of(Balancing(**balancing)),  # type: ignore[arg-type]
    )
    return world


def _local(world: World, count: int = 4_000, **changes: object) -> float:
    picks = world.ports(count, zone="z1", **changes)
    return sum(n for port, n in picks.items() if port <= 10) / count


def test_a_strong_zone_keeps_its_calls() -> None:
    world = _zones()
    for port in (1, 2):
        world.breaker(port, BreakerState.OPEN)

    assert _local(world) == 1.0


@pytest.mark.parametrize(("left", "share"), [(5, 0.7), (2, 0.28), (0, 0.0)])
def test_a_weak_zone_spills_some_of_its_calls(left: int, share: float) -> None:
    world = _zones()
    for port in range(left + 1, 11):
        world.breaker(port, BreakerState.OPEN)
    by_key = [port_of(world.pick(zone="z1", key=f"k{n}")) <= 10 for n in range(4_000)]
    other = World(driver=world.driver, seed=9)

    assert _local(world) == pytest.approx(share, abs=0.03)
    assert sum(by_key) / 4_000 == pytest.approx(share, abs=0.03)
    for number in range(200):
        picked = other.pick(zone="z1", key=f"k{number}")
        assert (port_of(picked) <= 10) is by_key[number]


def test_the_share_of_a_zone_counts_matching_instances() -> None:
    world = _zones()
    world.add(1, 2, zone="z1", version="v2")
    world.add(11, 12, zone="z2", version="v2")

    assert (
        _local(world, filters=InstanceFilter(None, labels=(("version", "v2"),))) == 1.0
    )


def test_all_zones_serve_a_zone_without_instances() -> None:
    world = _zones()

    assert len(world.ports(40, zone="z3")) == 20
    assert len(world.ports(40)) == 20


def test_zones_can_be_ignored_or_required() -> None:
    ignored = _zones(zone=ZoneUse.IGNORE)
    assert len(ignored.ports(40, zone="z1")) == 20

    required = _zones(zone=ZoneUse.REQUIRE)
    assert _local(required, 40) == 1.0
    assert len(required.ports(40)) == 20
    with pytest.raises(NoAvailableInstance) as caught:
        required.pick(zone="z3")
    assert caught.value.reasons == {"zone": 20}


def test_other_zones_take_over_if_all_of_a_zone_are_excluded() -> None:
    world = _zones()
    exclude = frozenset(f"web-{port}" for port in range(1, 11))

    assert all(port > 10 for port in world.ports(50, zone="z1", exclude=exclude))


def test_alternates_come_from_other_zones_if_necessary() -> None:
    world = World()
    world.add(1, 2, zone="z1")
    world.add(3, 4, zone="z2")
    picked = world.pick(zone="z1", count=4)
    ports = [i.registration.port for i in (picked.instance, *picked.alternates)]

    assert set(ports[:2]) == {1, 2}
    assert set(ports[2:]) == {3, 4}


# -- slow starts


@pytest.mark.parametrize("policy", ["round_robin", "weighted", "p2c"])
def test_a_new_instance_gets_its_share_gradually(policy: str) -> None:
    world = World()
    world.add(1)
    world.clock.advance(60.0)
    world.driver.set_policy(
        "web", policy_of(Balancing(policy=policy, slow_start_ms=10_000))
    )
    world.add(2)
    shares = []
    for _ in range(3):
        shares.append(world.ports(3_000)[2] / 3_000)
        world.clock.advance(5.0)

    # Weights 1 : 0.1, 1 : 0.5, and 1 : 1. Power of two compares loads, and with none
    # it draws by weight.
    assert shares == pytest.approx([0.1 / 1.1, 0.5 / 1.5, 0.5], abs=0.05)
    assert world.pick().effective_weight == 1.0


def test_the_answer_has_the_effective_weight() -> None:
    world = World()
    world.driver.set_policy("web", policy_of(Balancing(slow_start_ms=10_000)))
    world.add(1, weight=4)
    weights = []
    for _ in range(4):
        weights.append(world.pick().effective_weight)
        world.clock.advance(0.6)

    assert weights == pytest.approx([0.4, 0.4, 0.48, 0.48])


def test_a_returning_instance_starts_slowly() -> None:
    world = World()
    world.driver.set_policy("web", policy_of(Balancing(slow_start_ms=10_000)))
    world.add(1, 2)
    world.clock.advance(60.0)
    world.breaker(1, BreakerState.OPEN)
    world.pick()
    world.breaker(1, BreakerState.CLOSED)

    assert world.ports(1_100)[1] == pytest.approx(100, abs=5)


def test_a_key_keeps_its_instance_during_a_slow_start() -> None:
    world = World(strategy="consistent_hash")
    world.driver.set_policy("web", policy_of(Balancing(slow_start_ms=10_000)))
    world.add(*range(1, 5))
    world.clock.advance(60.0)
    world.add(*range(5, 10))
    before = [port_of(world.pick(key=f"k{n}")) for n in range(200)]
    world.clock.advance(60.0)

    assert [port_of(world.pick(key=f"k{n}")) for n in range(200)] == before
    assert sum(port >= 5 for port in before) > 60


def test_a_subset_has_its_own_pools() -> None:
    world = World()
    world.add(1, 2, version="v1")
    world.add(3, 4, version="v2")
    route = RouteOf(match={"a": "1"}, subset=Subset(version="v2"))
    world.driver.set_policy("web", policy_of(routes=(route,)))
    ports = [
        (port_of(world.pick()), port_of(world.pick(attributes={"a": "1"})))
        for _ in range(4)
    ]

    assert sorted(one for one, _ in ports) == [1, 2, 3, 4]
    assert sorted(other for _, other in ports) == [3, 3, 4, 4]


def _large() -> World:
    world = World()
    world.driver.set_policy("web", policy_of())
    world.add(*range(1, COUNT + 1))
    world.pick()
    return world


def test_a_new_instance_of_a_large_service_waits_a_moment() -> None:
    world = _large()
    world.add(COUNT + 1)
    index = world.driver.catalog.service_index("web")
    assert world.pick().index < index
    assert COUNT + 1 not in world.ports(COUNT + 1)

    world.clock.advance(OLD_S)
    assert world.pick().index == index
    assert COUNT + 1 in world.ports(COUNT + 1)


def test_an_empty_share_of_a_release_does_not_renew_stale_pools() -> None:
    world = World()
    pcts = {"v1": 50, "v2": 50, "": 0}
    split = tuple(Share(Subset(version=v), pct) for v, pct in pcts.items())
    world.driver.set_policy("web", policy_of(routes=(RouteOf(split=split),)))
    world.add(*range(1, COUNT + 1), version="v1")
    index = world.pick().index
    world.add(COUNT + 1, version="v1")

    assert {world.pick().index for _ in range(20)} == {index}


def test_fresh_and_explained_picks_see_all_instances() -> None:
    for changes in ({"is_fresh": True}, {"is_explained": True}):
        world = _large()
        world.add(COUNT + 1)
        index = world.driver.catalog.service_index("web")

        assert world.pick(**changes).index == index


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["round_robin", "p2c", "least_connections"])
@pytest.mark.parametrize("end", ["gone", "sick", "drained", "cut off", "changed"])
def test_instances_that_changed_meanwhile_are_not_picked(end: str, policy: str) -> None:
    world = _large()
    world.pick(policy=policy)
    for port in range(1, COUNT):
        if end == "gone":
            world.driver.deregister(f"web-{port}")
        elif end == "sick":
            world.driver.set_status(f"web-{port}", Status.UNHEALTHY)
        elif end == "drained":
            world.driver.drain(key_of(port))
        elif end == "cut off":
            world.breaker(port, BreakerState.OPEN)
        else:
            world.add(port, version="v2")
    picked = world.pick(policy=policy, count=10)

    if end != "changed":
        assert port_of(picked) == COUNT
        assert picked.alternates == ()
    else:
        named = (picked.instance, *picked.alternates)
        shown = world.driver.catalog.shown
        assert all(i is shown(key_of(i.registration.port)) for i in named)


def test_stale_pools_are_renewed_if_no_instance_is_left() -> None:
    world = _large()
    for port in range(1, COUNT + 1):
        world.breaker(port, BreakerState.OPEN)
    assert world.pick().is_panic
    for port in range(1, COUNT + 1):
        world.driver.deregister(f"web-{port}")
    world.add(1, status=Status.STARTING)
    with pytest.raises(NoAvailableInstance) as caught:
        world.pick()
    assert caught.value.reasons == {"starting": 1}

    world.add(2)
    assert port_of(world.pick()) == 2
    assert not world.pick().is_panic


def test_a_returned_instance_ends_the_panic() -> None:
    world = _large()
    for port in range(1, COUNT + 1):
        world.breaker(port, BreakerState.OPEN)
    assert world.pick(is_fresh=True).is_panic
    world.breaker(7, BreakerState.CLOSED)
    picked = world.pick()

    assert (port_of(picked), picked.is_panic) == (7, False)


def test_a_new_instance_prevents_panic() -> None:
    world = _large()
    world.skipped.update(key_of(port) for port in range(1, COUNT + 1))
    world.add(COUNT + 1)
    picked = world.pick()

    assert (port_of(picked), picked.is_panic) == (COUNT + 1, False)


def test_a_filter_finds_a_new_instance_at_once() -> None:
    world = _large()
    with pytest.raises(NoAvailableInstance):
        world.pick(filters=InstanceFilter(None, labels=(("version", "v2"),)))
    world.add(COUNT + 1, version="v2")

    assert (
        port_of(world.pick(filters=InstanceFilter(None, labels=(("version", "v2"),))))
        == COUNT + 1
    )


def test_a_changed_policy_applies_at_once() -> None:
    world = _large()
    world.driver.set_policy("web", policy_of(Balancing(policy="p2c")))

    assert world.pick().policy == "p2c"


def test_plain_picks_use_no_stale_pool() -> None:
    world = _large()
    assert world.picker.plain("web") is not None
    world.add(COUNT + 1)
    assert world.picker.plain("web") is None

    world.clock.advance(OLD_S)
    assert world.picker.plain("web") is not None


def test_evicted_pools_keep_the_shares_of_the_weights() -> None:
    world, picked = World(strategy="weighted"), []
    world.add(1, weight=9)
    world.add(2, weight=1)

    for _ in range(40):
        picked += world.ports(1)
        world.picker.pools.forget("web")

    assert picked.count(2) == 4
    assert world.picker.pools.candidates == 0


def test_a_service_with_round_robin_is_evicted_whole() -> None:
    world, picked = World(), set()
    world.add(1, 2)

    for _ in range(20):
        picked.update(world.ports(1))
        world.picker.pools.forget("web")

    assert picked == {1, 2}
    assert world.picker.pools.memory_bytes == 0
