"""Register and Deregister: ids, generations, shared instances, limits."""

from registry.model import Status
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import T0_MS, CatalogDriver


def test_a_registered_instance_is_listed_as_healthy() -> None:
    log = CatalogDriver()
    outcome = log.register("a")

    (instance,) = log.instances()
    assert (outcome.code, outcome.generation) == (Code.OK, log.position)
    assert (instance.status, instance.cause) == (Status.HEALTHY, "registered")
    assert instance.registration.generation == log.position
    assert instance.last_heartbeat_ms == instance.registration.registered_at_ms == T0_MS


def test_an_instance_can_register_as_starting() -> None:
    log = CatalogDriver()
    log.register("a", initial_status=Status.STARTING)

    view = log.catalog.service("web")
    assert view is not None
    assert [i.status for i in view.instances] == [Status.STARTING]
    assert view.healthy == ()


def test_an_instance_shows_the_newest_registration_of_its_address() -> None:
    log = CatalogDriver()
    log.register("a", tags=("old",))
    log.register("b", tags=("new",))

    (instance,) = log.instances()
    assert instance.registration.service_id == "b"
    assert instance.registration.tags == ("new",)
    assert instance.registrations == 2
    assert log.catalog.instance("a") is log.catalog.instance("b")


def test_a_rolling_restart_behind_one_address_never_empties_the_list() -> None:
    log = CatalogDriver()
    log.register("old")
    log.register("new")
    log.deregister("old")

    (instance,) = log.instances()
    assert instance.registration.service_id == "new"
    assert instance.registrations == 1


def test_an_instance_shows_the_previous_registration_if_the_newest_leaves() -> None:
    log = CatalogDriver()
    log.register("a", tags=("first",))
    log.register("b", tags=("second",))
    log.deregister("b")

    assert log.instances()[0].registration.tags == ("first",)


def test_registering_again_gives_a_new_generation() -> None:
    log = CatalogDriver()
    first = log.register("a").generation
    second = log.register("a").generation

    assert second > first
    assert log.generation("a") == second
    assert log.catalog.registrations == log.catalog.instances.count == 1


def test_registering_again_makes_a_registration_the_newest() -> None:
    log = CatalogDriver(Limits(registrations_per_instance=2))
    log.register("a")
    log.register("b")
    log.register("a")
    assert log.instances()[0].registration.service_id == "a"

    log.register("c")
    assert log.catalog.registration("b") is None
    assert log.catalog.registration("a") is not None


def test_a_known_id_may_move_to_another_address() -> None:
    log = CatalogDriver()
    log.register("a", host="web-1")
    log.register("a", host="web-2")

    assert [i.registration.host for i in log.instances()] == ["web-2"]
    assert log.catalog.instances.removal_index == 0


def test_a_moved_registration_leaves_the_others_at_the_old_address() -> None:
    log = CatalogDriver()
    log.register("a", host="web-1")
    log.register("b", host="web-1")
    log.register("b", host="web-2")

    shown = [(i.registration.service_id, i.registrations) for i in log.instances()]
    assert shown == [("a", 1), ("b", 1)]


def test_an_id_under_another_name_is_refused() -> None:
    log = CatalogDriver()
    log.register("a", name="web")
    before = log.snapshot()[1:]

    assert log.register("a", name="api").code is Code.SERVICE_ID_TAKEN
    assert log.snapshot()[1:] == before


def test_an_instance_with_too_many_registrations_drops_the_oldest() -> None:
    log = CatalogDriver(Limits(registrations_per_instance=2))
    for service_id in ("a", "b", "c"):
        log.register(service_id)

    assert log.instances()[0].registrations == 2
    assert log.deregister("a") is Code.UNKNOWN_SERVICE_ID
    assert log.renew("a") == (Code.UNKNOWN_SERVICE_ID,)


def test_a_full_catalog_accepts_known_ids_only() -> None:
    log = CatalogDriver(Limits(registrations=1))
    log.register("a")

    assert log.register("b").code is Code.TOO_MANY_REGISTRATIONS
    assert log.register("a").code is Code.OK


def test_a_full_catalog_accepts_known_names_only() -> None:
    log = CatalogDriver(Limits(services=1))
    log.register("a", name="web")

    assert log.register("b", name="api").code is Code.TOO_MANY_SERVICES
    assert log.register("b", name="web").code is Code.OK


def test_registering_makes_an_unhealthy_instance_healthy() -> None:
    for status in (Status.UNHEALTHY, Status.DRAINING):
        log = CatalogDriver()
        log.register("a")
        log.set_status("a", status)
        log.register("b")

        instance = log.instance("a")
        assert (instance.status, instance.cause) == (Status.HEALTHY, "registered")


def test_a_second_registration_keeps_an_instance_healthy() -> None:
    log = CatalogDriver()
    log.register("a", initial_status=Status.STARTING)
    log.set_status("a", Status.HEALTHY, "check passed")
    log.register("b", initial_status=Status.STARTING)

    instance = log.instance("a")
    assert (instance.status, instance.cause) == (Status.HEALTHY, "check passed")


def test_an_expired_id_is_reserved_while_it_can_be_revived() -> None:
    log = CatalogDriver()
    log.register("a", name="web")
    log.expire("a")
    before = log.snapshot()[1:]
    assert log.register("a", name="api").code is Code.SERVICE_ID_TAKEN
    assert log.snapshot()[1:] == before

    log.forget(before=log.position + 1)
    assert log.register("a", name="api").code is Code.OK
    log.deregister("a")
    assert log.renew("a") == (Code.UNKNOWN_SERVICE_ID,)


def test_an_expired_id_can_register_again_for_the_same_service() -> None:
    log = CatalogDriver()
    log.register("a")
    log.expire("a")

    assert log.register("a").code is Code.OK
    assert len(log.machine.state.tombstones.gone) == 0


def test_a_catalog_at_its_size_limit_accepts_replacements_of_equal_size() -> None:
    log = CatalogDriver(Limits(bytes=250))
    log.register("a")
    log.register("b")
    before = log.snapshot()[1:]

    assert log.register("c").code is Code.TOO_MANY_BYTES
    assert log.register("a", tags=("x" * 100,)).code is Code.TOO_MANY_BYTES
    assert log.snapshot()[1:] == before
    assert log.register("a").code is Code.OK
    log.deregister("b")
    assert log.register("c").code is Code.OK


def test_a_catalog_over_its_size_limit_accepts_replacements() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b")
    chunks = log.snapshot()
    log = CatalogDriver(Limits(bytes=150))
    for _ in log.machine.restore(iter(chunks)):
        pass

    assert log.register("a").code is Code.OK
    assert log.register("c").code is Code.TOO_MANY_BYTES


def test_a_revival_respects_the_size_limit() -> None:
    log = CatalogDriver(Limits(bytes=150))
    log.register("a")
    log.expire("a")

    assert log.register("b").code is Code.OK
    assert log.renew("a") == (Code.TOO_MANY_BYTES,)


def test_the_service_ends_with_its_last_registration() -> None:
    log = CatalogDriver()
    log.register("a")

    assert log.deregister("a") is Code.OK
    assert log.catalog.service("web") is None
    assert log.catalog.names() == ()
    assert (
        log.catalog.instances.count,
        log.catalog.instances.healthy,
        log.catalog.instances.service_count,
    ) == (
        0,
        0,
        0,
    )


def test_an_unknown_id_is_refused() -> None:
    assert CatalogDriver().deregister("a") is Code.UNKNOWN_SERVICE_ID


def test_a_heartbeat_does_not_revive_a_deregistered_service() -> None:
    log = CatalogDriver()
    log.register("a")
    log.deregister("a")

    assert log.renew("a") == (Code.UNKNOWN_SERVICE_ID,)


def test_the_removal_index_changes_only_with_the_last_instance() -> None:
    log = CatalogDriver()
    log.register("a", host="web-1")
    log.register("b", host="web-2")
    log.deregister("a")

    assert log.catalog.instances.removal_index == 0
    assert log.catalog.service_index("web") == 3


def test_the_index_of_a_name_never_decreases() -> None:
    log = CatalogDriver()
    seen = []
    for step in (log.register, log.deregister, log.register):
        step("a")
        seen.append(log.catalog.service_index("web"))
    log.set_status("a", Status.UNHEALTHY)
    seen.append(log.catalog.service_index("web"))
    log.expire("a")
    seen.append(log.catalog.service_index("web"))

    assert seen == [1, 2, 3, 4, 5]
    assert log.catalog.instances.removal_index == 5
