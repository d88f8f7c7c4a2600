"""The event log: which events there are, and until when they are kept."""

import pytest

from registry.model import BreakerState, Status
from registry.state.catalog.commands import Shipped
from registry.state.catalog.event_log import CatalogEvent
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy
from tests.support.catalog_driver import CHECK, KEY, T0_MS, CatalogDriver, OnEvents
from tests.support.oracles import catalog_invariants


def ship(driver: CatalogDriver, upto: int) -> Code:
    """Commit a Shipped."""
    return driver.apply(Shipped(upto=upto, at_ms=T0_MS)).code


def kept(driver: CatalogDriver) -> list[str]:
    """Return the kept events as text."""
    return [
        " ".join(filter(None, [n.what, n.transition.service_id, n.transition.after]))
        for n in driver.machine.events.entries
    ]


def test_every_kind_of_event_is_logged() -> None:
    driver = CatalogDriver()
    ship(driver, 0)
    driver.register("a", check=CHECK)
    driver.register("a", check=CHECK)
    driver.checked("a", Status.UNHEALTHY, "connection refused")
    driver.expire("a")
    driver.renew("a")
    driver.drain()
    driver.undrain()
    driver.set_breaker(KEY, BreakerState.FORCED_OPEN)
    driver.set_policy("web", Policy())
    driver.deregister("a")

    assert kept(driver) == [
        "registered a",
        "registered again a",
        "status a unhealthy",
        "expired a",
        "revived a",
        "status a healthy",
        "status a draining",
        "status a healthy",
        "breaker a breaker:forced_open",
        "policy policy:set",
        "deregistered a",
    ]


def test_heartbeats_are_not_logged() -> None:
    driver = CatalogDriver()
    ship(driver, 0)
    driver.register("a")
    driver.renew("a")

    assert kept(driver) == ["registered a"]


def test_no_event_is_kept_if_no_leader_ships_its_log() -> None:
    driver = CatalogDriver()
    driver.register("a")

    assert kept(driver) == []


def test_only_shipped_events_are_removed() -> None:
    driver = CatalogDriver()
    ship(driver, 0)
    driver.register("a")
    upto = driver.position
    driver.register("b", host="web-2")

    assert ship(driver, upto) is Code.OK
    assert ship(driver, upto) is Code.UNCHANGED
    assert kept(driver) == ["registered b"]


def test_events_beyond_the_limit_are_dropped_and_counted() -> None:
    driver = CatalogDriver(Limits(events=3))
    ship(driver, 0)
    for number in range(5):
        driver.register(f"{number}", host=f"web-{number}")

    assert kept(driver) == ["registered 2", "registered 3", "registered 4"]
    assert driver.machine.events.lost == 2
    catalog_invariants.check(driver.machine.state)
    ship(driver, driver.position)
    assert driver.machine.events.lost == 0


def test_events_of_one_command_have_different_numbers() -> None:
    driver = CatalogDriver()
    heard: list[CatalogEvent] = []
    driver.machine.listen(OnEvents(heard.extend))
    driver.register("a")
    driver.register("b", host="web-2")
    driver.expire("a", "b")

    assert [(n.transition.position, n.number) for n in heard] == [
        (256, 0),
        (512, 0),
        (768, 0),
        (768, 1),
    ]


@pytest.mark.parametrize("ships", [True, False])
def test_a_snapshot_needs_schema_4_only_if_it_has_events(
    ships: bool,
) -> None:
    driver = CatalogDriver(Limits(events=2), schema=4)
    if ships:
        ship(driver, 0)
    for number in range(3):
        driver.register(f"{number}", host=f"web-{number}")
    restored = CatalogDriver(Limits(events=2), schema=4)
    for _ in restored.machine.restore(iter(driver.snapshot())):
        pass

    assert kept(restored) == kept(driver)
    assert restored.machine.events.lost == driver.machine.events.lost == int(ships)
    assert restored.snapshot() == driver.snapshot()
    assert (b"registry-catalog\x04" in driver.snapshot()[0]) is ships
