"""A new cluster that begins with a restored catalog."""

from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from registry.discovery.watch import Watch
from tests.support.catalog_driver import KEY, CatalogDriver
from tests.support.oracles import catalog_invariants

FIRST = 1_000_000_000


def begun() -> CatalogDriver:
    """Return a catalog with a service, after the beginning of a new cluster."""
    log = CatalogDriver()
    log.register("a")
    log.catalog.service("web")  # This view must be rebuilt.
    log.machine.begin_cluster_at(FIRST)
    log.index = FIRST
    return log


def test_a_new_cluster_keeps_the_catalog_with_new_indexes() -> None:
    log = begun()
    catalog_invariants.check(log.machine.state)
    view = log.catalog.service("web")

    assert view is not None
    assert [i.registration.service_id for i in view.instances] == ["a"]
    assert view.index == log.catalog.index == FIRST


def test_clients_of_the_former_cluster_see_a_change() -> None:
    """They may have seen changes that are lost, also of services that are not there."""
    log, clock = begun(), FakeClock()
    watch = Watch(log.machine, FakeConsensus(log.machine, clock), clock)
    watch.restored()

    for index in (0, 5, FIRST - 1):
        assert watch.has_changed(KEY[0], index)
        assert log.catalog.instances.removal_index > index
    assert not watch.has_changed(KEY[0], FIRST)


def test_a_new_cluster_continues_from_its_first_index() -> None:
    log = begun()

    log.renew("a")
    log.register("b", host="web-2")

    catalog_invariants.check(log.machine.state)
    assert log.catalog.service_index("web") == log.index > FIRST
