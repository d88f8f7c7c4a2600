"""After a failed connection, the next calls prefer other instances for a moment."""

from random import Random
from unittest.mock import Mock

from registry.client.calling.calls import Calls
from registry.client.calling.picking import AVOIDED_S, MAX_AVOIDED, Picker, Unreachable
from registry.client.calling.reporter import Reporter
from registry.client.instance import Instance
from registry.client.watching.view import Freshness, View


def instance(host: str, port: int = 9000, **fields: object) -> Instance:
    return Instance(service_id=f"{host}-{port}", host=host, port=port, **fields)  # type: ignore[arg-type]


DEAD, GOOD = instance("10.0.0.1"), instance("10.0.0.2")
BOTH = (DEAD, GOOD)


def picked(picker: Picker, instances: tuple[Instance, ...], now_s: float) -> set[str]:
    return {picker.pick(instances, now_s=now_s).host for _ in range(6)}


def test_an_instance_that_refused_is_avoided_for_some_seconds() -> None:
    picker = Picker(Random(1).random)
    picker.not_reached(DEAD, 100.0)

    assert picked(picker, BOTH, 100.0) == {"10.0.0.2"}
    assert picked(picker, BOTH, 100.0 + AVOIDED_S) == {"10.0.0.1", "10.0.0.2"}


def test_all_are_tried_if_none_is_left() -> None:
    picker = Picker(Random(1).random)
    for one in BOTH:
        picker.not_reached(one, 100.0)
    assert picked(picker, BOTH, 101.0) == {"10.0.0.1", "10.0.0.2"}

    picker.reached(GOOD)
    assert picked(picker, BOTH, 101.0) == {"10.0.0.2"}


def test_a_new_registration_is_picked_at_once() -> None:
    picker = Picker(Random(1).random)
    picker.not_reached(DEAD, 100.0)
    again = instance("10.0.0.1", registered_at="now")

    assert picked(picker, (again, GOOD), 101.0) == {"10.0.0.1", "10.0.0.2"}


def test_all_spellings_of_an_address_exclude_it() -> None:
    instances = (instance("fd00::1"), instance("good"))
    picker = Picker(Random(1).random)
    exclude = ["[fd00:0:0::1]:9000"]
    assert {picker.pick(instances, exclude=exclude).host for _ in range(6)} == {"good"}


def test_excluding_one_address_needs_no_list() -> None:
    picker = Picker(Random(1).random)

    assert {picker.pick(BOTH, exclude="10.0.0.1:9000").host for _ in range(6)} == {
        "10.0.0.2"
    }


def test_memory_is_bounded() -> None:
    unreachable = Unreachable()
    for port in range(1, 2 * MAX_AVOIDED):
        unreachable.add(instance("10.0.0.1", port), 100.0)

    assert len(unreachable.avoided) == MAX_AVOIDED


class Silent(Reporter):
    def __init__(self) -> None:
        self.counted: list[str] = []

    def count(
        self, service: str, instance: str, outcome: str, *, took_s: float, is_slow: bool
    ) -> None:
        self.counted.append(outcome)


async def test_call_avoids_an_instance_after_a_refused_connection() -> None:
    view = View("shop", Freshness(), lambda _: None)
    view.update(BOTH)
    reporter = Silent()

    calls, hosts = Calls(Mock(), reporter, Mock()), []
    for _ in range(6):
        with calls.made(view) as call:
            hosts.append(call.instance.host)
            if call.instance is DEAD:
                call.outcome = "connect_error"

    assert hosts.count(DEAD.host) == 1
    assert sorted(reporter.counted) == ["connect_error", *["success"] * 5]
