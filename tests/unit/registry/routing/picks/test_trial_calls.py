"""Permits for trial calls: used once, in time, by the replica that has them."""

from registry.catalog.policy import BreakerSettings, Policy
from registry.model import BreakerState, Instance, Status
from registry.routing.breakers.circuit_breaker import LATE_S
from registry.routing.picks.trial_calls import Deal
from tests.unit.registry.routing.picks.pick_world import World, key_of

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
    assert "web" not in world.permits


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
    assert found[0].lease_s == 4.0

    world.clock.advance(0.1)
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

    assert "web" not in world.permits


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
