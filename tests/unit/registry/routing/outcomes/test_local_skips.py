"""A replica skips instances that its clients cannot connect to."""

from registry.model import BreakerState
from registry.routing.outcomes import local_skips
from registry.routing.outcomes.counting import CONNECT_ERROR, ERROR, OK
from registry.routing.outcomes.local_skips import LocalSkips
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings
from tests.unit.registry.routing.outcomes.outcomes_world import KEY, World, key_of


def test_three_connect_errors_in_a_row_skip_an_instance() -> None:
    world = World()
    world.take(CONNECT_ERROR, times=2)
    assert not world.gatherer.is_skipped(KEY)
    world.take(CONNECT_ERROR)

    assert world.gatherer.is_skipped(KEY)
    assert not world.gatherer.is_skipped(key_of(81))


def test_a_call_that_connects_ends_the_row() -> None:
    for answer in (OK, ERROR):
        world = World()
        world.take(CONNECT_ERROR, times=2)
        world.take(answer)
        world.take(CONNECT_ERROR, times=2)
        assert not world.gatherer.is_skipped(KEY)
        world.take(CONNECT_ERROR)
        assert world.gatherer.is_skipped(KEY)
        world.take(answer)
        assert not world.gatherer.is_skipped(KEY)


def test_a_skip_ends_by_its_time_and_is_not_extended() -> None:
    world = World()
    world.take(CONNECT_ERROR, times=3)
    world.fake_clock.advance(4.9)
    world.take(CONNECT_ERROR, times=3)
    assert world.gatherer.is_skipped(KEY)
    world.fake_clock.advance(0.2)

    assert not world.gatherer.is_skipped(KEY)
    world.take(CONNECT_ERROR, times=3)
    assert world.gatherer.is_skipped(KEY)


def test_any_decision_of_the_leader_ends_a_skip() -> None:
    world = World()
    world.take(CONNECT_ERROR, times=3)
    world.move(BreakerState.HALF_OPEN)

    assert not world.gatherer.is_skipped(KEY)


def test_a_new_epoch_ends_the_row() -> None:
    world = World()
    world.take(CONNECT_ERROR, times=2)
    world.move(BreakerState.MONITOR)
    world.take(CONNECT_ERROR, times=2)

    assert not world.gatherer.is_skipped(KEY)
    world.take(CONNECT_ERROR)
    assert world.gatherer.is_skipped(KEY)


def test_the_policy_decides_when_to_skip() -> None:
    for settings, is_skipped in (
        (BreakerSettings(consecutive_connect_errors=2), True),
        (BreakerSettings(consecutive_connect_errors=4), False),
        (BreakerSettings(consecutive_connect_errors=0), False),
        (BreakerSettings(max_ejection_pct=0), False),
        (BreakerSettings(mode=BreakerMode.MONITOR), False),
        (BreakerSettings(mode=BreakerMode.DISABLED), False),
    ):
        world = World()
        world.set_policy(settings)
        world.take(CONNECT_ERROR, times=3)
        assert world.gatherer.is_skipped(KEY) == is_skipped, settings


def test_nothing_is_skipped_where_breakers_are_off() -> None:
    world = World(is_enabled=False)
    world.take(CONNECT_ERROR, times=9)

    assert not world.gatherer.is_skipped(KEY)


def test_a_skip_ends_with_the_instance() -> None:
    skips = LocalSkips()
    skips.add(KEY, 0, CONNECT_ERROR, BreakerSettings(), 1.0)
    skips.drop(KEY)

    assert KEY not in skips


def test_skips_are_bounded() -> None:
    skips = LocalSkips(max_skips=2)
    for port in (80, 81, 82):
        for _ in range(3):
            skips.add(key_of(port), 0, CONNECT_ERROR, BreakerSettings(), 1.0)

    assert len(skips) == 2
    assert [skips.is_skipped(key_of(p), 0, 1.0) for p in (80, 81, 82)] == [
        False,
        True,
        True,
    ]
    assert local_skips.MAX_SKIPS >= 10_000
