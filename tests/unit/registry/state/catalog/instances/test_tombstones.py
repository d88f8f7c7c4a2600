"""What the catalog remembers of ended registrations, and for how long."""

from registry.model import ServiceName, Status
from registry.state.catalog.handlers import FORGOTTEN_AT_ONCE
from registry.state.catalog.limits import MAX_CAUSE_LENGTH, Limits
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import T0_MS, CatalogDriver

ABSENT = (ServiceName("web"), "web-9", 8500)


def cause(log: CatalogDriver, service_id: str) -> str:
    """Return why a registration ended; empty if it is not remembered."""
    gone = log.catalog.tombstones.get(service_id)
    return "" if gone is None else gone.cause


def test_an_ended_registration_is_remembered_with_its_cause() -> None:
    log = CatalogDriver(Limits(registrations_per_instance=1))
    log.register("displaced")
    log.register("ended")
    log.deregister("ended", at_ms=T0_MS + 9)
    log.register("expired")
    log.expire("expired")

    assert cause(log, "ended") == "deregistered"
    assert cause(log, "expired") == "lease_expired: no heartbeat for 300 s"
    assert cause(log, "displaced").startswith("displaced: ")
    assert cause(log, "never") == ""
    assert (
        len(log.catalog.tombstones.gone),
        len(log.machine.state.tombstones.ended),
    ) == (1, 2)
    gone = log.catalog.tombstones.get("ended")
    assert gone is not None
    assert (gone.at_ms, gone.position) == (T0_MS + 9, 3 << 8)


def test_an_expired_registration_can_be_deregistered() -> None:
    log = CatalogDriver()
    log.register("a")
    log.expire("a")

    assert log.deregister("a") is Code.OK
    assert log.deregister("a") is Code.UNKNOWN_SERVICE_ID
    assert cause(log, "a") == "deregistered"
    assert (
        len(log.catalog.tombstones.gone),
        len(log.machine.state.tombstones.ended),
    ) == (0, 1)
    assert log.renew("a") == (Code.UNKNOWN_SERVICE_ID,)


def test_registering_again_removes_the_tombstone() -> None:
    log = CatalogDriver()
    for end in (log.deregister, log.expire):
        log.register("a")
        end("a")
        log.register("a")
        assert log.catalog.tombstones.get("a") is None


def test_only_expired_ids_are_reserved() -> None:
    log = CatalogDriver()
    log.register("a")
    log.deregister("a")
    log.register("b", host="web-2")
    log.expire("b")

    assert log.register("a", name="api").code is Code.OK
    assert log.register("b", name="api").code is Code.SERVICE_ID_TAKEN


def test_forget_removes_older_tombstones_only() -> None:
    log = CatalogDriver()
    for number, service_id in enumerate("abc"):
        log.register(service_id, host=f"web-{number}", at_ms=T0_MS - 10**9)
    log.expire("a")
    log.deregister("b")
    log.expire("c")
    last = log.position

    assert log.forget(before=last) == 1
    assert [cause(log, i) != "" for i in "abc"] == [False, False, True]
    assert log.catalog.oldest_gone() == last
    assert log.forget(before=last + 1) == 1
    assert log.catalog.oldest_gone() == 0


def test_forget_ends_drains_without_an_instance() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", host=ABSENT[1])
    log.drain()
    log.drain(ABSENT)
    assert log.catalog.oldest_gone() == 0
    log.deregister("b")
    left_at = log.position
    assert log.catalog.oldest_gone() == left_at

    assert log.forget(before=log.position + 1) == 1
    assert [key for key, _ in log.catalog.drains.all()] == [("web", "web-1", 8500)]
    assert log.catalog.oldest_gone() == 0


def test_an_old_drain_survives_a_restart_of_its_service() -> None:
    log = CatalogDriver()
    log.register("a")
    log.drain()
    log.renew("a")
    day_ago = log.position
    log.deregister("a")

    assert log.forget(before=day_ago) == 0
    log.register("a")
    assert log.instance("a").status is Status.DRAINING
    log.deregister("a")
    again_at = log.position
    assert log.forget(before=again_at) == 0
    assert log.forget(before=again_at + 1) == 1


def test_repeating_a_drain_without_an_instance_restarts_its_age() -> None:
    log = CatalogDriver()
    log.register("a")
    log.drain()
    log.deregister("a")
    log.drain()
    again_at = log.position

    assert log.forget(before=again_at) == 0
    assert log.catalog.oldest_gone() == again_at
    assert log.forget(before=again_at + 1) == 1


def test_the_age_of_a_drain_counts_from_the_end_of_its_instance() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", host=ABSENT[1])
    log.drain()
    log.drain(ABSENT)
    log.deregister("b")
    left_at = log.position
    log.deregister("a")

    assert log.catalog.oldest_gone() == left_at


def test_one_forget_removes_a_limited_number() -> None:
    log = CatalogDriver()
    for number in range(FORGOTTEN_AT_ONCE + 5):
        log.register(f"id-{number}")
        log.expire(f"id-{number}")

    assert log.forget(before=log.position) == FORGOTTEN_AT_ONCE
    assert len(log.catalog.tombstones.gone) == 5
    assert log.forget(before=log.position) == 5


def test_tombstones_are_limited_in_number_and_size() -> None:
    log = CatalogDriver(Limits(ended=3, ended_bytes=250))
    log.register("kept")
    log.expire("kept")
    for service_id in "abcd":
        log.register(service_id)
        log.deregister(service_id)
    ended = log.machine.state.tombstones.ended

    assert list(ended.entries) == ["c", "d"]
    assert ended.size_bytes <= 250
    assert log.renew("kept") == (Code.REVIVED,)


def test_the_longest_causes_fit() -> None:
    log = CatalogDriver()
    log.register("a", host="h" * 253)
    log.register("b", name="n" * 255, host="h" * 253, exclusive=True)

    assert len(cause(log, "a")) == MAX_CAUSE_LENGTH
