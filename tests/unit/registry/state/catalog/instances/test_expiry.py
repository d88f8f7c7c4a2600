"""Expire: which leases end, and how instances with a check are kept and revived."""

import pytest

from registry.model import ServiceId, Status
from registry.state.catalog.commands import Expire, Expiry, Renew
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import CHECK, T0_MS, CatalogDriver


def test_an_expiry_ends_one_registration_only() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b")

    assert log.expire("b") == (Code.OK,)
    assert [i.registration.service_id for i in log.instances()] == ["a"]
    assert log.expire("a") == (Code.OK,)
    assert log.instances() == ()


def test_an_expiry_is_refused_after_a_newer_renewal() -> None:
    log = CatalogDriver()
    log.register("a")
    seen = log.expiries(["a"])
    log.renew("a")

    assert log.apply(Expire(items=seen, at_ms=T0_MS)).items == (Code.RENEWED_SINCE,)
    assert len(log.instances()) == 1


def test_an_expiry_of_another_generation_is_stale() -> None:
    log = CatalogDriver()
    log.register("a")
    seen = log.expiries(["a"])
    log.register("a")

    assert log.apply(Expire(items=seen, at_ms=T0_MS)).items == (Code.STALE_GENERATION,)
    assert len(log.instances()) == 1


def test_an_expiry_has_an_outcome_for_each_lease() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", host="web-2")
    items = (Expiry(ServiceId("none"), 1, 1), *log.expiries(["a", "a", "b"]))

    assert log.apply(Expire(items=items, at_ms=T0_MS)).items == (
        Code.UNKNOWN_SERVICE_ID,
        Code.OK,
        Code.UNKNOWN_SERVICE_ID,
        Code.OK,
    )


def expired_with_check() -> CatalogDriver:
    """Return a catalog with one checked registration that has expired."""
    log = CatalogDriver()
    log.register("a", check=CHECK)
    assert log.expire("a") == (Code.OK,)
    return log


def gone_cause(log: CatalogDriver, service_id: str) -> str:
    """Return why a registration ended."""
    gone = log.catalog.tombstones.get(service_id)
    assert gone is not None, f"{service_id} is not gone"
    return gone.cause


def test_an_instance_with_a_check_stays_as_unhealthy_after_expiry() -> None:
    log = expired_with_check()
    instance, lease = log.instance("a"), log.catalog.lease("a")

    assert instance.status is Status.UNHEALTHY
    assert instance.cause == "lease_expired: no heartbeat or passing check for 300 s"
    assert lease is not None
    assert (lease.expired, lease.renewed_at) == (True, log.position)
    assert len(log.catalog.tombstones.gone) == 0
    assert log.catalog.service_index("web") == log.index


def test_repeating_an_expiry_does_not_remove_a_checked_instance() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    seen = log.expiries(["a"])
    log.expire("a")

    assert log.apply(Expire(items=seen, at_ms=T0_MS)).items == (Code.RENEWED_SINCE,)
    assert len(log.instances()) == 1


def test_a_second_expiry_removes_a_checked_instance() -> None:
    log = expired_with_check()

    assert log.expire("a", after_s=3600.0) == (Code.OK,)
    assert log.instances() == ()
    assert gone_cause(log, "a") == "deregistered: unhealthy for 3600 s"
    assert log.renew("a") == (Code.REVIVED,)


def test_an_instance_without_a_check_is_removed_at_expiry() -> None:
    log = CatalogDriver()
    log.register("a")
    log.expire("a", after_s=2.5)

    assert log.instances() == ()
    assert gone_cause(log, "a") == "lease_expired: no heartbeat for 2.5 s"


def test_only_the_last_registration_of_a_checked_instance_is_expired_with_check() -> (
    None
):
    log = CatalogDriver()
    log.register("a", check=CHECK)
    log.register("b", check=CHECK)
    log.expire("a")

    assert log.instance("b").status is Status.HEALTHY
    assert (
        gone_cause(log, "a") == "lease_expired: no heartbeat or passing check for 300 s"
    )


def test_expired_registrations_do_not_count_as_others() -> None:
    log = expired_with_check()
    log.register("again", check=CHECK)
    assert log.expire("again") == (Code.OK,)

    lease = log.catalog.lease("again")
    assert lease is not None
    assert lease.expired
    assert log.expire("a", after_s=3600.0) == (Code.OK,)
    assert len(log.instances()) == 1


def test_a_passing_check_revives_without_a_new_generation() -> None:
    log = expired_with_check()
    generation = log.generation("a")
    assert log.checked("a", Status.HEALTHY, "check_passed", at_ms=T0_MS + 7) is Code.OK

    instance, lease = log.instance("a"), log.catalog.lease("a")
    assert (instance.status, instance.cause) == (Status.HEALTHY, "check_passed")
    assert instance.last_heartbeat_ms == T0_MS + 7
    assert log.generation("a") == generation
    assert lease is not None
    assert (lease.expired, lease.renewed_at) == (False, log.position)


def test_a_heartbeat_revives_a_checked_instance_with_its_initial_status() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK, initial_status=Status.STARTING)
    log.checked("a", Status.HEALTHY, "check_passed")
    log.expire("a")
    assert log.renew("a") == (Code.REVIVED,)

    instance = log.instance("a")
    assert log.generation("a") == log.position
    assert (instance.status, instance.cause) == (
        Status.STARTING,
        "revived by heartbeat",
    )


def test_registering_again_ends_the_expired_state() -> None:
    log = expired_with_check()
    log.register("a", check=CHECK)
    lease = log.catalog.lease("a")

    assert lease is not None
    assert not lease.expired
    assert log.instance("a").status is Status.HEALTHY


def test_a_new_registration_does_not_revive_an_expired_one() -> None:
    log = expired_with_check()
    log.register("b", check=CHECK)
    assert log.instance("a").status is Status.HEALTHY
    assert log.expire("a") == (Code.OK,)

    assert [i.registrations for i in log.instances()] == [1]
    assert log.instance("b").status is Status.HEALTHY


def test_a_renewal_by_a_check_does_not_revive() -> None:
    log = expired_with_check()
    log.register("b", host="web-2")
    log.register("c", host="web-3")
    log.expire("c")
    ids = tuple(map(ServiceId, "abc"))
    command = Renew(schema=2, service_ids=ids, at_ms=T0_MS, by_check=True)
    unknown = Code.UNKNOWN_SERVICE_ID

    assert log.apply(command).items == (unknown, Code.OK, unknown)
    assert log.instance("a").status is Status.UNHEALTHY


def test_a_check_only_counts_for_the_newest_registration() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    log.register("b", check=CHECK)

    assert log.checked("a", Status.UNHEALTHY, "check_failed") is Code.STALE_GENERATION
    assert log.checked("b", Status.UNHEALTHY, "check_failed") is Code.OK


def test_a_check_can_change_only_the_cause() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    failed = "check_failed: {} (3 of 3)"
    log.checked("a", Status.UNHEALTHY, failed.format("connect refused"))
    index = log.index

    for _ in range(2):
        log.checked("a", Status.UNHEALTHY, failed.format("503"))
    assert log.instance("a").cause == failed.format("503")
    assert log.catalog.service_index("web") == index + 1


@pytest.mark.parametrize("schema", [1, 2])
def test_schema_1_removes_checked_instances_at_expiry(schema: int) -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    command = Expire(schema=schema, items=log.expiries(["a"]), at_ms=T0_MS)

    assert log.apply(command).items == (Code.OK,)
    assert len(log.instances()) == (schema == 2)


def test_an_instance_with_only_expired_registrations_is_unhealthy() -> None:
    for leaves in (CatalogDriver.deregister, CatalogDriver.expire):
        log = expired_with_check()
        log.register("b")
        assert log.instance("a").status is Status.HEALTHY
        leaves(log, "b")

        instance = log.instance("a")
        assert instance.status is Status.UNHEALTHY
        assert instance.cause == "lease_expired: only expired registrations are left"
        assert log.catalog.instances.healthy == 0
        assert log.checked("a", Status.HEALTHY, "check_passed") is Code.OK


def test_a_passing_check_revives_even_if_the_status_is_the_same() -> None:
    log = expired_with_check()
    log.set_status("a", Status.HEALTHY, "check_passed")
    assert log.checked("a", Status.HEALTHY, "check_passed") is Code.OK
    lease = log.catalog.lease("a")

    assert lease is not None
    assert not lease.expired
    assert log.checked("a", Status.HEALTHY, "check_passed") is Code.UNCHANGED


def test_a_failing_check_does_not_revive() -> None:
    log = expired_with_check()
    before = log.catalog.lease("a")
    log.checked("a", Status.UNHEALTHY, "check_failed: 503 (3 of 3)")

    assert log.catalog.lease("a") == before
