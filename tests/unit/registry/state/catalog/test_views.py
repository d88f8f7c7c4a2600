"""Views: immutable, ordered, and the same object until the service changes."""

from bisect import bisect_right

from registry.model import ServiceName, Status
from tests.support.catalog_driver import CatalogDriver


def test_a_view_is_the_same_object_until_the_service_changes() -> None:
    log = CatalogDriver()
    log.register("a", name="web")
    view = log.catalog.service("web")
    log.register("b", name="api")

    assert log.catalog.service("web") is view
    log.register("c", name="web", host="web-2")
    assert log.catalog.service("web") is not view


def test_a_view_is_immutable() -> None:
    log = CatalogDriver()
    log.register("a")
    view = log.catalog.service("web")
    assert view is not None
    before = (view.index, view.instances, view.healthy)
    log.register("b", host="web-2")
    log.deregister("a")

    assert (view.index, view.instances, view.healthy) == before


def test_instances_are_listed_oldest_first() -> None:
    log = CatalogDriver()
    for number in (3, 1, 2):
        log.register(f"id-{number}", host=f"web-{number}")
    log.renew("id-1")
    log.set_status("id-3", Status.UNHEALTHY)
    log.register("id-1", host="web-1")

    assert [i.registration.host for i in log.instances()] == ["web-3", "web-1", "web-2"]
    view = log.catalog.service("web")
    assert view is not None
    assert [i.registration.host for i in view.healthy] == ["web-1", "web-2"]


def test_names_are_sorted_for_paging() -> None:
    log = CatalogDriver()
    for number, name in enumerate(("m", "z", "a", "k")):
        log.register(str(number), name=name)
    names = log.catalog.names()
    log.deregister("0")

    assert names == ("a", "k", "m", "z")
    assert log.catalog.names() == ("a", "k", "z")
    assert bisect_right(log.catalog.names(), ServiceName("m")) == 2


def test_the_index_is_that_of_the_last_entry_applied() -> None:
    log = CatalogDriver()
    log.register("a")
    log.machine.applied(7)

    assert log.catalog.index == 7
    assert log.catalog.service_index("web") == 1


def test_unknown_names_and_ids_give_none() -> None:
    catalog = CatalogDriver().catalog

    assert catalog.service("web") is None
    assert catalog.registration("a") is None
    assert catalog.instance("a") is None
    assert catalog.lease("a") is None
    assert catalog.service_index("web") == catalog.instances.removal_index == 0


def test_counting_instances_does_not_build_a_view() -> None:
    log = CatalogDriver()
    log.register("a", host="web-1")
    log.register("b", host="web-2")
    log.set_status("b", Status.UNHEALTHY)
    assert log.catalog.counts("web") == (2, 1)
    assert log.machine.state.services[ServiceName("web")].view is None

    log.deregister("a")
    assert log.catalog.counts("web") == (1, 0)
    assert log.catalog.counts("absent") == (0, 0)
