"""SetStatus: reports and checks change the status of an instance."""

import msgspec

from registry.model import ServiceId, Status
from registry.state.catalog.commands import SetStatus, needing
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import CHECK, T0_MS, CatalogDriver


def test_an_unhealthy_instance_is_not_listed() -> None:
    log = CatalogDriver()
    log.register("a")
    assert log.set_status("a", Status.UNHEALTHY, "connection refused") is Code.OK

    view = log.catalog.service("web")
    assert view is not None
    assert view.healthy == ()
    assert view.index == log.index
    assert view.instances[0].cause == "connection refused"
    assert (log.catalog.instances.count, log.catalog.instances.healthy) == (1, 0)


def test_the_same_status_again_changes_nothing() -> None:
    log = CatalogDriver()
    log.register("a")
    view = log.catalog.service("web")

    assert log.set_status("a", Status.HEALTHY, "again") is Code.UNCHANGED
    assert log.catalog.service("web") is view


def test_a_status_for_another_generation_is_stale() -> None:
    log = CatalogDriver()
    former = log.register("a").generation
    log.register("a")
    command = SetStatus(
        service_id=ServiceId("a"),
        generation=former,
        status=Status.UNHEALTHY,
        cause="late",
        at_ms=T0_MS,
    )

    assert log.apply(command).code is Code.STALE_GENERATION
    assert log.instance("a").status is Status.HEALTHY


def test_a_report_after_the_expiry_is_stale() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    log.expire("a")

    assert log.set_status("a", Status.HEALTHY) is Code.STALE_GENERATION
    assert log.instance("a").status is Status.UNHEALTHY


def test_a_report_of_the_service_replaces_the_cause_of_its_check() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    log.checked("a", Status.UNHEALTHY, "check_failed: 503")
    full = "reported unhealthy by heartbeat: queue full"

    assert log.set_status("a", Status.UNHEALTHY, full) is Code.UNCHANGED
    taken = log.set_status("a", Status.UNHEALTHY, full, by_service=True)
    assert (taken, log.instance("a").cause) == (Code.OK, full)
    other = "reported unhealthy by heartbeat: queue fuller"
    again = log.set_status("a", Status.UNHEALTHY, other, by_service=True)
    assert (again, log.instance("a").cause) == (Code.UNCHANGED, full)


def test_a_report_that_replaces_a_cause_needs_schema_2() -> None:
    report = SetStatus(
        service_id=ServiceId("a"),
        generation=256,
        status=Status.UNHEALTHY,
        cause="reported unhealthy by heartbeat",
        at_ms=T0_MS,
    )

    assert needing(report) == 1
    assert needing(msgspec.structs.replace(report, by_service=True)) == 2


def test_a_status_of_an_unknown_id_is_refused() -> None:
    assert CatalogDriver().set_status("a", Status.HEALTHY) is Code.UNKNOWN_SERVICE_ID


def test_every_registration_can_report_the_status_of_its_instance() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b")
    log.set_status("a", Status.UNHEALTHY)
    log.deregister("a")

    assert log.instance("b").status is Status.UNHEALTHY
