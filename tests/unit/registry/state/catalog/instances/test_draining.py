"""Drain and Undrain: what readers see instead of the instance's own status."""

from registry.model import ServiceName, Status
from registry.state.catalog.commands import Drain
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import CHECK, KEY, T0_MS, CatalogDriver


def shown(log: CatalogDriver, service_id: str = "a") -> tuple[str, str]:
    """Return status and cause as readers see them."""
    instance = log.instance(service_id)
    return (instance.status, instance.cause)


def drained() -> CatalogDriver:
    """Return a catalog with one instance, drained."""
    log = CatalogDriver()
    log.register("a", check=CHECK)
    assert log.drain(at_ms=T0_MS + 5) is Code.OK
    return log


def test_a_drained_instance_is_known_but_not_listed() -> None:
    log = drained()
    view = log.catalog.service("web")

    assert view is not None
    assert (view.healthy, view.index, log.catalog.instances.healthy) == (
        (),
        log.index,
        0,
    )
    assert shown(log) == (Status.DRAINING, "drained: upgrade")
    assert log.instance("a").since_ms == T0_MS + 5
    assert len(log.catalog.drains.entries) == 1


def test_a_drain_without_a_reason_has_a_cause() -> None:
    log = CatalogDriver()
    log.register("a")
    log.drain(reason="")

    assert shown(log) == (Status.DRAINING, "drained")


def test_a_drain_outlives_the_registrations_of_its_address() -> None:
    log = drained()
    log.deregister("a")
    log.register("b")

    assert shown(log, "b") == (Status.DRAINING, "drained: upgrade")
    assert log.catalog.counts("web") == (1, 0)


def test_the_status_under_a_drain_shows_when_it_ends() -> None:
    log = drained()
    log.checked("a", Status.UNHEALTHY, "check_failed: 503", at_ms=T0_MS + 9)
    assert shown(log) == (Status.DRAINING, "drained: upgrade")
    assert log.undrain() is Code.OK

    assert shown(log) == (Status.UNHEALTHY, "check_failed: 503")
    assert log.instance("a").since_ms == T0_MS + 9
    assert log.catalog.history.of("web")[-1].cause == "undrained"


def test_a_healthy_instance_is_listed_after_its_drain() -> None:
    log = drained()
    log.undrain()

    assert shown(log) == (Status.HEALTHY, "registered")
    assert log.catalog.instances.healthy == 1
    assert log.catalog.drains.all() == []


def test_a_drained_instance_can_expire() -> None:
    log = drained()
    log.expire("a")
    assert shown(log) == (Status.DRAINING, "drained: upgrade")
    log.expire("a")

    assert log.instances() == ()
    assert len(log.catalog.drains.entries) == 1


def test_a_drain_has_an_outcome_for_each_address() -> None:
    log = CatalogDriver()
    log.register("a")
    stranger = (ServiceName("web"), "web-9", 8500)
    command = Drain(keys=(stranger, KEY), reason="", at_ms=T0_MS)

    assert log.apply(command).items == (Code.UNKNOWN_SERVICE_ID, Code.OK)
    assert log.undrain(stranger) is Code.NOT_DRAINED


def test_a_second_drain_replaces_the_first() -> None:
    log = drained()
    first = log.position
    log.deregister("a")
    assert log.drain(reason="longer") is Code.OK

    assert log.undrain(drained_at=first) is Code.STALE_GENERATION
    assert log.undrain(drained_at=log.position - 256) is Code.OK


def test_the_number_of_drains_is_limited() -> None:
    log = CatalogDriver(Limits(drains=1))
    log.register("a")
    log.register("b", host="web-2")
    other = (ServiceName("web"), "web-2", 8500)
    log.drain()

    assert log.drain(other) is Code.TOO_MANY_DRAINS
    assert log.drain() is Code.OK
