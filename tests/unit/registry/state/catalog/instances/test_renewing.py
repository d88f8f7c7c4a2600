"""Renew: leases, `last_heartbeat`, and the revival of expired registrations."""

import pytest

from registry.model import ServiceId, Status
from registry.state.catalog.commands import Renew
from registry.state.catalog.instances.instances import MAX_UNSHOWN
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import T0_MS, CatalogDriver


def test_a_renewal_does_not_change_the_index() -> None:
    log = CatalogDriver()
    log.register("a")
    index = log.catalog.service_index("web")
    assert log.renew("a", at_ms=T0_MS + 5) == (Code.OK,)

    lease = log.catalog.lease("a")
    assert lease is not None
    assert lease.renewed_at == log.position
    assert log.catalog.service_index("web") == index


def test_lists_show_the_newest_heartbeat_at_once() -> None:
    log = CatalogDriver()
    log.register("a")
    before = log.catalog.service("web")
    log.renew("a", at_ms=T0_MS + 5)
    after = log.catalog.service("web")

    assert before is not None
    assert after is not None
    assert [i.last_heartbeat_ms for i in before.instances] == [T0_MS]
    assert [i.last_heartbeat_ms for i in after.instances] == [T0_MS + 5]
    assert before.index == after.index


def test_a_heartbeat_does_not_set_the_time_back() -> None:
    log = CatalogDriver()
    log.register("a")
    log.renew("a", at_ms=T0_MS - 9)

    assert log.instance("a").last_heartbeat_ms == T0_MS


def test_registering_again_corrects_a_time_from_a_fast_clock() -> None:
    log = CatalogDriver()
    log.register("a")
    log.renew("a", at_ms=T0_MS + 10**9)
    log.register("a", at_ms=T0_MS + 5)
    assert log.instance("a").last_heartbeat_ms == T0_MS + 5

    log.renew("a", at_ms=T0_MS + 7)
    assert log.instance("a").last_heartbeat_ms == T0_MS + 7


def test_an_instance_shows_the_newest_heartbeat_of_its_registrations() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b")
    log.renew("a", at_ms=T0_MS + 7)
    assert log.instance("b").last_heartbeat_ms == T0_MS + 7

    log.deregister("a")
    assert log.instance("b").last_heartbeat_ms == T0_MS


def test_a_renewal_has_an_outcome_for_each_id() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", host="web-2")
    log.expire("b")

    assert log.renew("a", "none", "b") == (
        Code.OK,
        Code.UNKNOWN_SERVICE_ID,
        Code.REVIVED,
    )


def test_a_heartbeat_revives_with_a_new_generation() -> None:
    log = CatalogDriver()
    log.register("a", tags=("kept",))
    first = log.generation("a")
    log.expire("a")
    command = Renew(service_ids=(ServiceId("a"),), at_ms=T0_MS + 9)
    outcome = log.apply(command)

    instance = log.instance("a")
    assert outcome.generation == log.position == log.generation("a") > first
    assert (instance.status, instance.cause) == (Status.HEALTHY, "revived by heartbeat")
    assert instance.registration.tags == ("kept",)
    assert instance.registration.registered_at_ms == T0_MS
    assert instance.last_heartbeat_ms == T0_MS + 9


def test_a_revived_instance_has_its_last_reported_status() -> None:
    for status in (Status.UNHEALTHY, Status.STARTING, Status.DRAINING):
        log = CatalogDriver()
        log.register("a")
        log.set_status("a", status)
        log.expire("a")
        log.renew("a")

        assert log.instance("a").status is status


def test_a_revival_keeps_the_status_that_others_gave() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b")
    log.expire("a")
    log.set_status("b", Status.UNHEALTHY, "check failed")
    log.renew("a")

    instance = log.instance("a")
    assert (instance.status, instance.cause) == (Status.UNHEALTHY, "check failed")
    assert instance.registrations == 2


def test_the_number_of_expired_registrations_is_limited() -> None:
    log = CatalogDriver(Limits(gone=2))
    for number, service_id in enumerate(("a", "b", "c")):
        log.register(service_id)
        log.expire(service_id, at_ms=T0_MS + number)
    assert list(log.machine.state.tombstones.gone.entries) == ["b", "c"]

    log.register("d")
    log.expire("d")
    assert list(log.machine.state.tombstones.gone.entries) == ["c", "d"]


@pytest.mark.parametrize(("schema", "revived"), [(13, 0), (14, 1)])
@pytest.mark.parametrize("limit", ["registrations", "services"])
def test_revivals_get_only_the_reserve_of_a_limit(limit, schema, revived) -> None:
    log = CatalogDriver(Limits(**{limit: 1}), schema)
    for name in ("a", "b"):
        log.register(name, name=name)
        log.expire(name)
    log.register("c", name="c")

    refused = Code[f"TOO_MANY_{limit.upper()}"]
    assert log.renew("a", "b") == (Code.REVIVED,) * revived + (refused,) * (2 - revived)


def test_the_size_of_expired_registrations_is_limited() -> None:
    log = CatalogDriver(Limits(gone_bytes=250))
    for service_id in ("a", "b", "c", "d"):
        log.register(service_id)
        log.expire(service_id)
    gone = log.machine.state.tombstones.gone

    assert 0 < gone.size_bytes <= 250
    assert list(gone.entries)[-1] == "d"
    assert "a" not in gone.entries


def test_a_renewal_that_nobody_has_read_ends_with_its_registration() -> None:
    log = CatalogDriver()
    log.register("stays", port=1)
    log.register("a")
    log.renew("a", at_ms=T0_MS + 10**9)
    log.deregister("a")
    log.register("a", name="db")
    log.register("b")

    assert log.instance("b").last_heartbeat_ms == T0_MS


def test_a_reader_finds_a_bounded_number_of_renewals_to_show() -> None:
    log = CatalogDriver()
    ids = [f"id-{port}" for port in range(1, MAX_UNSHOWN + 3)]
    for port, service_id in enumerate(ids, 1):
        log.register(service_id, port=port)
    log.renew(*ids, at_ms=T0_MS + 5)
    assert len(log.machine.state.services["web"].renewed) == 1

    shown = log.catalog.service("web").instances
    assert {instance.last_heartbeat_ms for instance in shown} == {T0_MS + 5}


def test_reading_one_instance_leaves_the_renewals_of_the_others() -> None:
    """Listeners read single instances of many services within one entry."""
    log = CatalogDriver()
    for service_id, port in (("a", 1), ("behind-a", 1), ("b", 2)):
        log.register(service_id, port=port)
    log.renew("a", "b", at_ms=T0_MS + 5)

    assert log.instance("behind-a").last_heartbeat_ms == T0_MS + 5
    assert log.machine.state.services["web"].renewed == {"b"}
