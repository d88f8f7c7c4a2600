"""When each instance became available, on the clock of this replica."""

from registry.model import BreakerState, Status
from registry.state.catalog.policies.policy import Balancing
from tests.support.catalog_driver import CatalogDriver
from tests.unit.registry.routing.picks.pick_world import World, key_of, policy_of

SLOW = policy_of(Balancing(slow_start_ms=30_000))


def _world(driver: CatalogDriver | None = None) -> World:
    """Return a replica that knows a service with a slow start."""
    world = World(driver=driver)
    world.driver.set_policy("web", SLOW)
    return world


def test_without_a_slow_start_no_time_is_kept() -> None:
    world = World()
    world.add(1)
    world.driver.set_policy("other", SLOW)
    world.add(2)

    assert world.slow_start.since_s(key_of(1)) is None
    assert world.slow_start.since_s(key_of(2)) is None


def test_instances_from_before_the_policy_are_not_starting() -> None:
    world = World()
    world.add(1, 2)
    world.driver.set_policy("web", SLOW)
    world.add(3)

    assert world.slow_start.since_s(key_of(1)) is None
    assert world.slow_start.since_s(key_of(2)) is None
    assert world.slow_start.since_s(key_of(3)) == world.clock.now_s()


def test_times_are_dropped_with_the_slow_start() -> None:
    world = _world()
    world.add(1)
    world.driver.set_policy("web", policy_of())

    assert world.slow_start.since_s(key_of(1)) is None


def test_a_new_instance_has_the_time_of_this_replica() -> None:
    world = _world()
    now_s = world.clock.now_s()
    world.add(1)
    world.add(2, status=Status.STARTING)
    world.clock.advance(5.0)
    world.driver.set_status("web-2", Status.HEALTHY)
    world.driver.set_breaker(key_of(1), BreakerState.FORCED_OPEN)

    assert world.slow_start.since_s(key_of(1)) is None, "it cannot be picked"
    assert world.slow_start.since_s(key_of(2)) == now_s + 5.0

    world.clock.advance(5.0)
    world.driver.set_breaker(key_of(1), BreakerState.CLOSED)
    assert world.slow_start.since_s(key_of(1)) == now_s + 10.0


def test_other_changes_do_not_restart_the_slow_start() -> None:
    world = _world()
    since_s = world.clock.now_s()
    world.add(1)
    world.clock.advance(5.0)
    world.add(1, weight=7)
    world.driver.renew("web-1")

    assert world.slow_start.since_s(key_of(1)) == since_s


def test_a_removed_instance_has_no_time() -> None:
    world = _world()
    world.add(1)
    world.driver.deregister("web-1")
    assert world.slow_start.since_s(key_of(1)) is None

    world.clock.advance(5.0)
    world.add(1)
    assert world.slow_start.since_s(key_of(1)) == world.clock.now_s()


def test_instances_from_before_the_start_are_not_starting() -> None:
    world = _world()
    world.is_caught_up = False
    world.add(1)
    world.is_caught_up = True
    world.add(1, 2)

    assert world.slow_start.since_s(key_of(1)) is None
    assert world.slow_start.since_s(key_of(2)) is not None


def test_instances_of_a_snapshot_are_not_starting() -> None:
    world = _world()
    world.add(1)
    other = World(driver=world.driver)
    other.slow_start.restored()
    other.add(1, 2)

    assert other.slow_start.since_s(key_of(1)) is None
    assert other.slow_start.since_s(key_of(2)) is not None


def test_old_times_are_dropped() -> None:
    world = _world()
    for port in range(1, 1_000):
        world.add(port)
    world.clock.advance(3_601.0)
    for port in range(1_000, 1_010):
        world.add(port)

    assert world.slow_start.since_s(key_of(1)) is None
    assert world.slow_start.since_s(key_of(1_009)) is not None
