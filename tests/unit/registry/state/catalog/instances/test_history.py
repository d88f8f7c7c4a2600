"""The history of a service: which changes it shows, and how many are kept."""

from registry.model import ServiceId, ServiceName, Status, Transition
from registry.state.catalog.instances.history import MAX_TRIES, History
from registry.state.catalog.limits import Limits
from tests.support.catalog_driver import CHECK, T0_MS, CatalogDriver

Line = tuple[str, str, str]


def lines(log: CatalogDriver, name: str = "web") -> list[Line]:
    """Return each transition's before, after and cause."""
    return [(t.before, t.after, t.cause) for t in log.catalog.history.of(name)]


def test_the_history_shows_the_whole_life_of_an_instance() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK, initial_status=Status.STARTING)
    log.checked("a", Status.HEALTHY, "check_passed")
    log.checked("a", Status.UNHEALTHY, "check_failed: 503 (3 of 3)")
    log.checked("a", Status.UNHEALTHY, "check_failed: connect refused (3 of 3)")
    log.deregister("a")

    assert log.catalog.service("web") is None
    assert lines(log) == [
        ("", "starting", "registered"),
        ("starting", "healthy", "check_passed"),
        ("healthy", "unhealthy", "check_failed: 503 (3 of 3)"),
        ("unhealthy", "unhealthy", "check_failed: connect refused (3 of 3)"),
        ("unhealthy", "", "deregistered"),
    ]


def test_a_transition_has_the_time_and_the_registration() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", at_ms=T0_MS + 1)
    log.set_status("a", Status.UNHEALTHY)
    log.deregister("b")
    log.deregister("a", at_ms=T0_MS + 4)

    of = [(t.service_id, t.position >> 8) for t in log.catalog.history.of("web")]
    assert of == [("a", 1), ("b", 3), ("a", 5)]
    assert log.catalog.history.of("web")[-1] == Transition(
        log.position,
        T0_MS + 4,
        log.catalog.history.of("web")[0].service_id,
        "web-1",
        8500,
        "unhealthy",
        "",
        "deregistered",
    )


def test_the_history_has_only_changes_that_readers_see() -> None:
    log = CatalogDriver()
    log.register("a")
    log.drain()
    before = lines(log)
    log.register("a")
    log.register("b")
    log.renew("a", "b")
    log.set_status("a", Status.UNHEALTHY)
    log.deregister("b")
    log.drain()

    assert lines(log) == before
    assert before[-1] == ("healthy", "draining", "drained: upgrade")


def test_the_history_shows_drains_with_their_reasons() -> None:
    log = CatalogDriver()
    log.register("a")
    log.drain(reason="upgrade")
    log.drain(reason="longer")
    log.undrain(cause="drained: time limit reached")

    assert lines(log)[1:] == [
        ("healthy", "draining", "drained: upgrade"),
        ("draining", "draining", "drained: longer"),
        ("draining", "healthy", "drained: time limit reached"),
    ]


def test_a_move_is_in_the_history_of_both_instances() -> None:
    log = CatalogDriver()
    log.register("a", host="web-1")
    log.register("a", host="web-2")

    assert [(t.host, t.before, t.after) for t in log.catalog.history.of("web")] == [
        ("web-1", "", "healthy"),
        ("web-2", "", "healthy"),
        ("web-1", "healthy", ""),
    ]


def test_the_history_of_a_service_is_limited() -> None:
    log = CatalogDriver(Limits(history_of_service=3))
    log.register("b", name="api")
    for _ in range(3):
        log.register("a")
        log.deregister("a")

    assert lines(log, "api") == [("", "healthy", "registered")]
    assert [after for _, after, _ in lines(log)] == ["", "healthy", ""]


def test_the_history_of_all_services_is_limited() -> None:
    log = CatalogDriver(Limits(history=3))
    log.register("b", name="api")
    log.register("c", name="db")
    log.register("a")
    log.deregister("a")

    assert lines(log, "api") == []
    assert log.catalog.history.names() == ("db", "web")
    assert len(lines(log, "db")) + len(lines(log)) == 3


class Counting(dict[int, tuple[ServiceName, Transition]]):
    """Entries that count how often a number was looked for."""

    looks = 0

    def __contains__(self, number: object) -> bool:
        """Count."""
        self.looks += 1
        return super().__contains__(number)


def test_the_oldest_transition_is_found_quickly() -> None:
    history = History(max_in_all=40, max_of_service=3)
    history.entries = entries = Counting()
    busy, names = ServiceName("busy"), [ServiceName(f"s-{n}") for n in range(40)]
    transition = Transition(1, T0_MS, ServiceId("a"), "10.0.0.1", 80, "", "healthy", "")
    for _ in range(1_000):
        history.add(busy, transition)
    for name in names:
        history.add(name, transition)

    assert entries.looks < 2 * MAX_TRIES
    assert history.names() == tuple(names)
    assert len(history) == 40


def test_the_latest_changes_of_all_services_are_in_order() -> None:
    log = CatalogDriver()
    log.register("a", name="web")
    log.register("b", name="shop")
    log.deregister("a")
    log.register("c", name="billing")

    def latest(count: int, names: tuple[str, ...] | None = None) -> list[str]:
        return [name for name, _ in log.catalog.history.latest(count, names)]

    assert latest(10) == ["billing", "web", "shop", "web"]
    assert latest(2) == ["billing", "web"]
    assert latest(10, ("web", "shop", "unknown")) == ["web", "shop", "web"]
    assert latest(1, ("web", "shop")) == ["web"]
