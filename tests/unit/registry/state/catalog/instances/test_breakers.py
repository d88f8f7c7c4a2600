"""SetBreaker: what it cuts off, what is refused, and what readers see."""

import pytest

from registry.model import CUT_OFF, Breaker, BreakerState, ServiceName, Status
from registry.state.catalog.commands import Key, SetBreaker
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import BreakerSettings, Policy
from tests.support.catalog_driver import CHECK, KEY, T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants

CLOSED, OPEN = BreakerState.CLOSED, BreakerState.OPEN
HALF_OPEN, FORCED = BreakerState.HALF_OPEN, BreakerState.FORCED_OPEN
CAUSE = "failure_rate 62% >= 50% of 120"


def key(number: int) -> Key:
    """Return the key of an instance from ``several``."""
    return (ServiceName("web"), f"web-{number}", 8500)


def several(count: int) -> CatalogDriver:
    """Return a catalog with ``count`` healthy instances of one service."""
    log = CatalogDriver()
    for number in range(1, count + 1):
        log.register(f"i-{number}", host=f"web-{number}")
    return log


def hosts(log: CatalogDriver) -> list[str]:
    """Return the listed hosts."""
    view = log.catalog.service("web")
    return [] if view is None else [i.registration.host for i in view.listed]


def is_panic(log: CatalogDriver) -> bool:
    """Return True if the service lists cut-off instances."""
    view = log.catalog.service("web")
    return view is not None and view.is_panic


def _cut_off(log: CatalogDriver) -> int:
    states = log.catalog.breaker_states()
    return sum(states[state.value] for state in CUT_OFF)


def test_a_cut_off_instance_is_counted_but_not_listed() -> None:
    log = several(3)
    assert log.set_breaker(key(2), OPEN) is Code.OK
    view = log.catalog.service("web")

    assert view is not None
    assert hosts(log) == ["web-1", "web-3"]
    assert len(view.healthy) == len(view.instances) == 3
    assert (log.catalog.instances.healthy, _cut_off(log)) == (3, 1)
    assert (view.index, view.is_panic) == (log.index, False)


def test_a_breaker_stores_all_fields_of_its_command() -> None:
    log = several(2)
    command = SetBreaker(
        key=key(1),
        generation=log.generation("i-1"),
        epoch=0,
        state=HALF_OPEN,
        cause=CAUSE,
        ejections=2,
        open_ms=10_000,
        permits=(("a", 2), ("b", 1)),
        limit_ms=7,
        at_ms=T0_MS + 5,
    )
    outcome = log.apply(command)

    permits = (("a", 2), ("b", 1))
    assert outcome.generation == log.position
    assert log.instance("i-1").breaker == Breaker(
        HALF_OPEN, CAUSE, T0_MS + 5, log.position, 2, 10_000, permits, 7
    )
    assert list(log.catalog.breakers) == [key(1)]


@pytest.mark.parametrize("state", [HALF_OPEN, FORCED])
def test_half_open_and_forced_open_breakers_cut_off(state: BreakerState) -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.set_breaker(key(1), state)

    assert hosts(log) == ["web-2"]
    assert log.instance("i-1").is_ejected


@pytest.mark.parametrize("state", [BreakerState.MONITOR, BreakerState.DISABLED, CLOSED])
def test_the_other_breaker_states_do_not_cut_off(state: BreakerState) -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.set_breaker(key(1), state)

    assert hosts(log) == ["web-1", "web-2"]
    assert _cut_off(log) == 0


def test_a_breaker_command_for_another_epoch_is_stale() -> None:
    log = several(4)
    log.set_breaker(key(1), OPEN)
    epoch = log.position

    assert log.set_breaker(key(1), OPEN, epoch=0) is Code.STALE_GENERATION
    assert log.set_breaker(key(1), HALF_OPEN, epoch=epoch - 1) is Code.STALE_GENERATION
    assert log.set_breaker(key(1), HALF_OPEN, epoch=epoch) is Code.OK


def test_a_closed_breaker_keeps_its_epoch() -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.set_breaker(key(1), CLOSED, "reset", ejections=0)

    assert log.set_breaker(key(1), OPEN, epoch=0) is Code.STALE_GENERATION
    assert log.instance("i-1").breaker is not None


def test_a_breaker_command_for_another_generation_is_stale() -> None:
    log = several(2)
    old = SetBreaker(
        key=key(1),
        generation=log.generation("i-1"),
        epoch=0,
        state=OPEN,
        cause=CAUSE,
        at_ms=T0_MS,
    )
    log.register("i-1", host="web-1")

    assert log.apply(old).code is Code.STALE_GENERATION
    assert list(log.catalog.breakers) == []


def test_a_breaker_needs_an_instance() -> None:
    log = several(1)

    assert log.set_breaker(key(9), OPEN) is Code.UNKNOWN_SERVICE_ID


def test_registering_again_and_renewing_keep_the_breaker() -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.register("i-1", host="web-1", at_ms=T0_MS + 1)
    log.renew("i-1", at_ms=T0_MS + 9)

    assert log.instance("i-1").last_heartbeat_ms == T0_MS + 9
    assert hosts(log) == ["web-2"]
    catalog_invariants.check(log.machine.state)


def test_a_breaker_ends_with_its_instance() -> None:
    log = several(3)
    log.set_breaker(key(1), OPEN)
    log.deregister("i-1")
    assert list(log.catalog.breakers) == []
    assert _cut_off(log) == 0
    log.register("new", host="web-1")

    assert log.instance("new").breaker is None
    assert hosts(log) == ["web-2", "web-3", "web-1"]


def test_cut_off_instances_are_listed_if_there_are_no_others() -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    assert (hosts(log), is_panic(log)) == (["web-2"], False)
    log.deregister("i-2")
    assert (hosts(log), is_panic(log)) == (["web-1"], True)
    log.register("i-3", host="web-3")

    assert (hosts(log), is_panic(log)) == (["web-3"], False)


def test_forced_open_instances_are_never_listed() -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.set_breaker(key(2), FORCED)
    assert (hosts(log), is_panic(log)) == (["web-1"], True)
    log.set_breaker(key(1), FORCED)

    assert (hosts(log), is_panic(log)) == ([], False)


def test_instances_without_a_breaker_count_as_closed() -> None:
    log = several(4)
    log.set_breaker(key(1), OPEN)
    log.set_breaker(key(2), OPEN)
    log.set_breaker(key(2), CLOSED)

    assert log.catalog.breaker_states() == {
        "closed": 3,
        "open": 1,
        "half_open": 0,
        "forced_open": 0,
        "disabled": 0,
        "monitor": 0,
    }


def test_the_history_shows_changes_of_breakers() -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.set_breaker(key(1), HALF_OPEN, "open for 5 s")
    log.set_breaker(key(1), HALF_OPEN, "open for 5 s", permits=(("a", 3),))
    log.set_breaker(key(1), CLOSED, "3 of 3 calls went well")
    lines = log.catalog.history.of("web")[2:]

    assert [(t.before, t.after, t.cause) for t in lines] == [
        ("breaker:closed", "breaker:open", CAUSE),
        ("breaker:open", "breaker:half_open", "open for 5 s"),
        ("breaker:half_open", "breaker:closed", "3 of 3 calls went well"),
    ]
    assert {(t.service_id, t.host, t.port) for t in lines} == {("i-1", "web-1", 8500)}


def test_a_drain_does_not_end_a_breaker() -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.drain(key(1))
    assert log.set_breaker(key(2), OPEN) is Code.EJECTION_LIMIT
    log.undrain(key(1))

    assert hosts(log) == ["web-2"]
    catalog_invariants.check(log.machine.state)


def test_a_breaker_ends_if_its_registration_moves() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    log.register("b", host="web-2")
    log.set_breaker(KEY, OPEN)
    log.register("a", host="web-3")

    assert list(log.catalog.breakers) == []
    assert hosts(log) == ["web-2", "web-3"]


def test_breakers_cut_off_at_most_the_share_in_the_policy() -> None:
    log = several(4)
    codes = [log.set_breaker(key(n), OPEN) for n in (1, 2, 3)]

    assert codes == [Code.OK, Code.OK, Code.EJECTION_LIMIT]
    log.set_breaker(key(1), CLOSED)
    assert log.set_breaker(key(3), OPEN) is Code.OK


def test_a_breaker_never_cuts_off_the_last_healthy_instance() -> None:
    log = several(1)

    assert log.set_breaker(key(1), OPEN) is Code.EJECTION_LIMIT


def test_the_ejection_limit_follows_the_policy_of_the_service() -> None:
    log = several(4)
    settings = BreakerSettings(max_ejection_pct=100, min_healthy=0)
    log.set_policy("web", Policy(breaker=settings))
    assert [log.set_breaker(key(n), OPEN) for n in (1, 2, 3, 4)] == [Code.OK] * 4
    log.set_breaker(key(1), CLOSED)
    log.set_policy("web", None)

    assert log.set_breaker(key(1), OPEN) is Code.EJECTION_LIMIT


def test_the_ejection_limit_applies_only_to_closed_breakers() -> None:
    log = several(2)
    log.set_breaker(key(1), OPEN)
    log.set_breaker(key(1), HALF_OPEN)

    assert log.set_breaker(key(1), OPEN) is Code.OK
    assert log.set_breaker(key(2), BreakerState.MONITOR) is Code.OK
    assert log.set_breaker(key(2), OPEN) is Code.EJECTION_LIMIT


def test_forced_open_breakers_do_not_count_for_the_ejection_limit() -> None:
    log = several(4)

    assert [log.set_breaker(key(n), FORCED) for n in (1, 2)] == [Code.OK, Code.OK]
    assert [log.set_breaker(key(n), OPEN) for n in (3, 4)] == [Code.OK, Code.OK]


def test_unhealthy_instances_do_not_count_for_the_ejection_limit() -> None:
    log = several(4)
    log.set_breaker(key(1), OPEN)
    log.set_status("i-1", Status.UNHEALTHY)

    # One of the three healthy instances may be cut off, and none is.
    assert log.set_breaker(key(2), OPEN) is Code.OK
    assert log.set_breaker(key(3), OPEN) is Code.EJECTION_LIMIT
