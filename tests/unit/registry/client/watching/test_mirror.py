"""The lists of a client always show a state that the registry was in."""

import json

import pytest

from registry.client.listing import Listing, listed_in
from registry.client.watching.event_stream import (
    MAX_LINE_BYTES,
    Event,
    EventParser,
    Garbage,
)
from registry.client.watching.mirror import HELD_S, Mirror
from tests.support.fakes.scripted_registry import gone, instance, reset

Told = tuple[str, dict[str, object]]


def following(*names: str) -> Mirror:
    """Return a mirror of services."""
    mirror = Mirror()
    for name in names or ("web",):
        mirror.put(name, Listing((), 0))
    return mirror


def tell(mirror: Mirror, *events: Told, at: str, now_s: float = 0.0) -> set[str]:
    """Tell one block."""
    changed: set[str] = set()
    for place, (kind, data) in enumerate(events, start=1):
        id = at if place == len(events) else ""
        changed |= mirror.take(Event(kind, json.dumps(data).encode(), id), now_s)
    return changed


def ports(mirror: Mirror, name: str = "web") -> list[int]:
    """Return the instances that are shown."""
    return [one.port for one in listed_in(mirror.entries(name))]


def test_events_may_arrive_in_any_pieces() -> None:
    text = (
        b': hi\nretry: 10\n\nevent: gone\r\ndata: {"a":\r\ndata: 1}\r\nid: c-1\r\n\r\n'
    )
    whole = EventParser().feed(text)
    parser, pieces = EventParser(), []
    for place in range(len(text)):
        pieces += parser.feed(text[place : place + 1])

    assert whole == pieces == [Event("gone", b'{"a":\n1}', "c-1")]


def test_endless_line_is_refused() -> None:
    parser = EventParser()
    parser.feed(b"x" * MAX_LINE_BYTES)
    with pytest.raises(Garbage):
        parser.feed(b"x")


def test_block_is_applied_when_its_id_arrives() -> None:
    mirror = following()
    tell(mirror, reset(), at="c-4")
    kind, data = instance("web", 1)
    assert mirror.take(Event(kind, json.dumps(data).encode()), 0.0) == set()
    assert ports(mirror) == []
    assert tell(mirror, instance("web", 2), at="c-5") == {"web"}

    assert ports(mirror) == [1, 2]
    assert mirror.last_id == "c-5"


def test_sign_of_life_changes_only_the_last_id() -> None:
    mirror = following()
    tell(mirror, reset(), instance("web", 1), at="c-5")

    assert mirror.take(Event("", b"", "c-900"), 0.0) == set()
    assert (mirror.last_id, ports(mirror)) == ("c-900", [1])


def test_late_block_of_a_former_stream_does_not_set_the_last_id() -> None:
    """It tells nothing of the service for which another is opened: what changed there
    up to such an id would never be told.
    """
    mirror = following()
    tell(mirror, reset(), instance("web", 1), at="c-5")
    mirror.restart()
    tell(mirror, instance("web", 2), at="c-9")
    mirror.take(Event("", b"", "c-10"), 0.0)

    assert (mirror.last_id, ports(mirror)) == ("", [1, 2])


def test_former_instances_stay_for_a_while_after_a_new_cluster() -> None:
    mirror = following()
    tell(mirror, reset(), instance("web", 1), instance("web", 2), at="old-50")
    tell(mirror, reset("other_history"), at="new-2", now_s=100.0)
    tell(mirror, instance("web", 2), at="new-3", now_s=101.0)

    assert ports(mirror) == [1, 2]
    assert mirror.release(100.0 + HELD_S - 1) == set()
    assert mirror.release(100.0 + HELD_S) == {"web"}
    assert ports(mirror) == [2]


@pytest.mark.parametrize("is_elected", [False, True])
def test_no_lead_outlasts_its_cluster(*, is_elected: bool) -> None:
    def leader(port: int, *, elected: bool) -> Told:
        kind, data = instance("web", port)
        return kind, data | {"tags": ["leader"], "elected": elected}

    def tags() -> list[tuple[str, ...]]:
        return [one.tags for one in listed_in(mirror.entries("web"))]

    mirror = following()
    tell(mirror, reset(), leader(1, elected=is_elected), at="old-50")
    tell(mirror, reset("other_history"), at="new-2")
    assert tags() == [() if is_elected else ("leader",)]

    tell(mirror, leader(2, elected=True), at="new-3")
    assert tags() == [(), ("leader",)]


def test_instances_kept_by_queries_are_released_together() -> None:
    mirror = following("web", "api")
    assert mirror.hold("web", 100.0)
    assert not mirror.hold("api", 105.0)

    assert mirror.release(100.0 + HELD_S) == {"web", "api"}


def test_reset_of_the_same_cluster_keeps_no_former_instances() -> None:
    mirror = following()
    tell(mirror, reset(), instance("web", 1), at="c-5")
    tell(mirror, reset("too_old"), instance("web", 2), at="c-9000")

    assert ports(mirror) == [2]


def test_unknown_events_are_ignored() -> None:
    mirror = following()
    tell(mirror, ("weather", {"rain": True}), gone("web", 7), at="c-5")
    tell(mirror, instance("other", 1), at="c-6")

    assert ports(mirror) == ports(mirror, "other") == []


def test_invalid_block_has_no_effect() -> None:
    mirror = following()
    tell(mirror, reset(), instance("web", 1), at="c-5")
    with pytest.raises(Garbage):
        tell(mirror, reset(), ("instance", {"port": "eighty"}), at="c-9")

    assert (mirror.last_id, ports(mirror)) == ("c-5", [1])


def test_spellings_of_one_address_are_one_instance() -> None:
    mirror = following()
    hosts = ("[FD00::A]", "fd00::a", "fd00:0::a", "Web.Example.com", "web.example.com")
    tell(mirror, reset(), *(instance("web", 1, host=host) for host in hosts), at="c-5")
    assert [one.host for one in listed_in(mirror.entries("web"))] == [
        "fd00::a",
        "web.example.com",
    ]
    tell(mirror, ("gone", gone("web", 1)[1] | {"host": "fd00::a"}), at="c-6")

    assert [one.host for one in listed_in(mirror.entries("web"))] == [
        "fd00:0::a",
        "web.example.com",
    ]


def test_null_in_an_event_means_the_default() -> None:
    mirror = following()
    tell(mirror, reset(), instance("web", 1, zone=None, metadata=None), at="c-5")

    [one] = listed_in(mirror.entries("web"))
    assert (one.port, one.zone, one.metadata) == (1, "", {})


def policy(**fields: object) -> Told:
    return "policy", {"service_name": "web", "policy": fields}


def test_a_policy_holds_until_a_stream_begins_without_it() -> None:
    mirror = following()
    mirror.connecting()
    tell(mirror, reset(), policy(failover=["dr"]), at="c-1")
    mirror.take(Event("", b"", "c-2"), 0.0)
    assert mirror.routing("web").policy.failover == ("dr",)

    mirror.connecting()  # To an older replica, which would not send its changes.

    assert mirror.take(Event("", b"", "c-2"), 0.0) == {"web"}
    assert mirror.routing("web") is None


def test_what_a_later_version_adds_to_a_policy_does_not_cost_the_rest() -> None:
    mirror = following()
    later = policy(failover=["dr"], balancing={"zone": "nearest"}, hedging=True)
    tell(mirror, reset(), later, at="c-1")

    assert mirror.routing("web").policy.failover == ("dr",)
