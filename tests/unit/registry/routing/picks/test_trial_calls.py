"""Permits for trial calls: one call at a time, in time, where the callers are."""

import pytest

from registry.model import BreakerState, Instance, Status
from registry.routing.breakers.circuit_breaker import LATE_S
from registry.routing.outcomes.counting import ERROR, OK, UNREPORTED
from registry.routing.picks.trial_calls import Deal
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import (
    BreakerSettings,
    Policy,
    Route,
    Share,
    Subset,
)
from tests.unit.registry.routing.picks.pick_world import (
    World,
    key_of,
    policy_of,
    port_of,
)

HALF_OPEN = BreakerState.HALF_OPEN


def _found(world: World) -> tuple[Deal, Instance] | None:
    return world.permits.find("web", world.clock.now_s(), lambda instance: True)


def _half_open(world: World, *permits: tuple[str, int]) -> None:
    world.breaker(1, HALF_OPEN, permits=permits)


def _opened() -> World:
    world = World()
    world.add(1, 2)
    world.breaker(1, BreakerState.OPEN)
    return world


def _used(world: World) -> int:
    count = 0
    while (found := _found(world)) is not None:
        world.permits.use(found[0])
        count += 1
    return count


def test_each_permit_is_used_once() -> None:
    world = _opened()
    assert "web" not in world.permits
    _half_open(world, ("b", 5), ("a", 2))

    assert "web" in world.permits
    assert _used(world) == 2
    assert _found(world) is None


def test_finding_a_permit_does_not_use_it() -> None:
    world = _opened()
    _half_open(world, ("a", 1))
    _found(world)

    assert _used(world) == 1


def test_permits_expire_after_half_of_the_timeout() -> None:
    world = _opened()
    settings = BreakerSettings(half_open_timeout_ms=2_000)
    world.driver.set_policy("web", Policy(breaker=settings))  # Later than the deal.
    world.driver.set_breaker(key_of(1), HALF_OPEN, permits=(("a", 2),), limit_ms=8_000)
    world.clock.advance(3.9)
    found = _found(world)
    assert found is not None
    assert found[0].lease_s(world.clock.now_s()) == 4.0

    world.clock.advance(0.1)
    assert _found(world) is None
    world.clock.advance(2.0)
    assert _found(world) is None
    assert "web" not in world.permits


def test_a_new_round_replaces_the_permits() -> None:
    world = _opened()
    _half_open(world, ("a", 2))
    _half_open(world, ("a", 3))

    assert _used(world) == 3


def test_other_changes_of_the_instance_bring_no_permits_back() -> None:
    world = _opened()
    _half_open(world, ("a", 2))
    assert _used(world) == 2
    world.add(1, weight=3)
    world.driver.set_status("web-1", Status.UNHEALTHY)
    world.driver.set_status("web-1", Status.HEALTHY)

    assert _found(world) is None


def test_permits_end_when_the_breaker_changes() -> None:
    for end in ("closed", "open", "gone"):
        world = _opened()
        _half_open(world, ("a", 2))
        if end == "gone":
            world.driver.deregister("web-1")
        else:
            world.breaker(1, BreakerState(end))

        assert "web" not in world.permits, end


def test_unhealthy_instances_get_no_trial_calls() -> None:
    world = _opened()
    _half_open(world, ("a", 1))
    world.driver.set_status("web-1", Status.UNHEALTHY)
    assert _found(world) is None

    world.driver.set_status("web-1", Status.HEALTHY)
    assert _found(world) is not None


def test_permits_that_may_be_old_are_not_used() -> None:
    """A replica that was stopped, cut off or restarted cannot know which of its calls
    are under way, nor whether others were dealt since.
    """
    world = _opened()
    world.steady_s = 0.99 * LATE_S
    _half_open(world, ("a", 2))
    world.steady_s = 60.0
    world.add(1, weight=2)

    assert "web" not in world.permits

    _half_open(world, ("a", 2))
    world.permits.restored()
    assert "web" not in world.permits, "a snapshot came"


def test_only_suitable_instances_are_found() -> None:
    world = _opened()
    world.breaker(2, BreakerState.FORCED_OPEN)
    world.breaker(2, HALF_OPEN, permits=(("a", 1),))
    _half_open(world, ("a", 1))
    now_s = world.clock.now_s()

    found = world.permits.find("web", now_s, lambda i: i.registration.port == 1)
    assert found is not None
    assert found[0].key == key_of(1)
    assert world.permits.find("web", now_s, lambda i: False) is None
    assert world.permits.find("other", now_s, lambda i: True) is None


def _try(world: World, counts: Counts = OK, *, takes_s: float = 0.0) -> bool:
    """Pick; if that is a trial call, report it and return True."""
    lease = world.pick().lease
    if lease is None:
        return False
    world.clock.advance(takes_s)
    world.permits.ended(lease, counts)
    return True


def test_one_permit_serves_as_many_calls_as_must_pass() -> None:
    world = _opened()
    _half_open(world, ("a", 1), ("b", 1), ("c", 1))

    assert [_try(world) for _ in range(5)] == [True, True, True, False, False]
    assert world.permits.exchange.take() is None


@pytest.mark.parametrize(("counts", "left"), [(ERROR, 0), (UNREPORTED, 1)])
def test_only_a_call_that_passed_frees_its_permit(counts: Counts, left: int) -> None:
    world = _opened()
    _half_open(world, ("a", 2))
    assert _try(world, counts)

    assert _used(world) == left


def test_a_slow_caller_goes_on_in_the_third_quarter_of_the_round() -> None:
    world = _opened()
    _half_open(world, ("a", 1))
    ends_s = world.clock.now_s() + 10.0
    for _ in range(2):
        world.clock.advance(2.0)
        assert _try(world)
    world.clock.advance(2.0)
    lease = world.pick().lease

    assert lease is not None
    assert lease.ends_s == ends_s


def test_no_call_begins_that_would_outlast_the_round() -> None:
    world = _opened()
    _half_open(world, ("a", 1))
    world.clock.advance(3.0)
    assert _try(world, takes_s=4.0)

    assert not _try(world)


def _two_replicas() -> tuple[World, World]:
    """Return a, which has no permit, and b, which has two."""
    a = _opened()
    b = World(driver=a.driver, node_id="b")
    _half_open(a, ("b", 2))
    return a, b


def _exchange(*worlds: World) -> int:
    """Apply what each replica wants to send, and return the number of commands."""
    commands = 0
    for world in worlds:
        if command := world.permits.exchange.take():
            world.driver.apply(command)
            commands += 1
    return commands


def test_permits_move_to_the_replica_with_callers() -> None:
    a, b = _two_replicas()
    assert _exchange(a, b) == 0
    assert not any(_try(a) for _ in range(100))
    assert _exchange(a, b, a, b) == 2

    assert (_used(a), _used(b)) == (2, 0)


def test_a_replica_keeps_its_permits_until_its_callers_have_left() -> None:
    a, b = _two_replicas()
    assert _try(b)
    assert not _try(a)
    assert _exchange(a, b) == 1
    for world in (a, b):
        world.clock.advance(2.5)
    assert not _try(a)
    _exchange(a, b)

    assert (_used(a), _used(b)) == (2, 0)


def test_a_caller_that_does_not_report_gets_no_permits_of_others() -> None:
    world = _opened()
    _half_open(world, ("a", 1), ("b", 2))
    assert world.pick().lease is not None
    world.clock.advance(2.0)

    assert not _try(world)
    assert _exchange(world) == 0


def test_a_permit_that_a_client_holds_unused_is_replaced() -> None:
    a, b = _two_replicas()
    _half_open(a, ("a", 1), ("b", 2))
    assert a.picker.permit_ahead("web", ["h:2"]) is None
    assert a.picker.permit_ahead("web", ["h:2", "web-1"]) is not None
    a.clock.advance(1.0)
    assert a.picker.permit_ahead("web", ["h:1"]) is None
    _exchange(a, b)

    assert a.picker.permit_ahead("web", ["h:1"]) is not None


def test_permits_of_a_former_round_are_not_taken() -> None:
    a, b = _two_replicas()
    assert not _try(a)
    _exchange(a)
    _half_open(a, ("b", 2))
    assert _exchange(b) == 1

    assert (_used(a), _used(b)) == (0, 2)


def _with_canary(pct: float, state: BreakerState) -> World:
    world = World()
    world.add(1, version="v2")
    world.add(2, version="v1")
    split = Share(Subset(version="v1"), 100 - pct), Share(Subset(version="v2"), pct)
    world.driver.set_policy("web", policy_of(routes=(Route(split=split),)))
    world.breaker(1, state, permits=(("a", 1),))
    return world


def test_a_pick_looks_at_few_of_many_half_open_instances() -> None:
    world, ports = World(), range(1, 31)
    world.add(*ports)
    for port in ports:
        world.breaker(port, HALF_OPEN, permits=(("a", 1),))
    seen: list[int] = []

    def refuse(instance: Instance) -> bool:
        seen.append(instance.registration.port)
        return False

    world.permits.find("web", world.clock.now_s(), refuse)
    assert len(set(seen)) == 10
    for _ in range(2):
        world.permits.find("web", world.clock.now_s(), refuse)
    assert set(seen) == set(ports)
    assert world.picker.permit_ahead("web", ["web-30"])


def test_a_small_canary_gets_its_trial_calls_at_once() -> None:
    world = _with_canary(0.1, HALF_OPEN)

    assert [_try(world) for _ in range(3)] == [True] * 3


def test_trial_calls_keep_to_the_side_of_a_key_and_to_shares_above_zero() -> None:
    assert _with_canary(0.1, HALF_OPEN).ports(1, key="user-7") == {2: 1}
    assert _with_canary(0, HALF_OPEN).ports(20) == {2: 20}


def test_other_versions_take_the_share_of_a_canary_that_is_cut_off() -> None:
    world = _with_canary(50, BreakerState.OPEN)
    picks = [world.pick(key=key) for n in range(50) for key in ("", f"user-{n}")]

    assert {(port_of(picked), picked.is_panic) for picked in picks} == {(2, False)}
