"""After a failed connection, the next calls prefer other instances for a moment."""

from unittest.mock import Mock

import pytest

from registry.client.calling.calls import Calls
from registry.client.calling.reporter import Reporter
from registry.client.instance import Instance
from registry.client.listing import Routing
from registry.client.picking.picks import AVOIDED_S, MAX_AVOIDED, Unreachable
from registry.client.watching.view import Freshness, View
from registry.state.catalog.policies.policy import Policy
from tests.unit.registry.client.instances import instances, view_of


def instance(host: str, port: int = 9000, **fields: object) -> Instance:
    return Instance(service_id=f"{host}-{port}", host=host, port=port, **fields)  # type: ignore[arg-type]


DEAD, GOOD = instance("10.0.0.1"), instance("10.0.0.2")
BOTH = (DEAD, GOOD)


def picked(view, **options):
    return {view.pick(**options).host for _ in range(60)}


def refused_by(*dead):
    view = view_of(BOTH)
    for one in dead:
        view.ended(one, is_reached=False)
    return view


def test_an_instance_that_refused_is_avoided_for_some_seconds(monkeypatch) -> None:
    clock = Mock(monotonic=lambda: 100.0)
    monkeypatch.setattr("registry.client.picking.router.time", clock)
    view = refused_by(DEAD)
    assert picked(view) == {"10.0.0.2"}

    clock.monotonic = lambda: 100.0 + AVOIDED_S
    assert picked(view) == {"10.0.0.1", "10.0.0.2"}


@pytest.mark.parametrize("leaves_after_s", [0, AVOIDED_S])
def test_an_instance_that_has_left_is_forgotten(monkeypatch, leaves_after_s) -> None:
    clock = Mock(monotonic=lambda: 100.0)
    monkeypatch.setattr("registry.client.picking.router.time", clock)
    view = refused_by(DEAD)
    clock.monotonic = lambda: 100.0 + leaves_after_s
    view.pick()
    view.update((GOOD,))
    clock.monotonic = lambda: 100.0 + AVOIDED_S
    view.pick()

    assert not view._router._unreachable.doubtful


def test_all_are_tried_if_none_is_left() -> None:
    view = refused_by(*BOTH)
    assert picked(view) == {"10.0.0.1", "10.0.0.2"}

    view.ended(GOOD, is_reached=True)
    assert picked(view) == {"10.0.0.2"}


@pytest.mark.parametrize("count", [2, 3, 5, 9, 10])
def test_calls_take_turns_while_all_instances_are_left_out(count) -> None:
    view = view_of(instances(count))
    every = [one.address for one in view.instances]
    assert len({view.pick(exclude=every).port for _ in every}) == count

    for one in view.instances:
        view.ended(one, is_reached=False)
    assert len({view.pick().port for _ in every}) == count


def test_the_others_keep_their_weights_beside_a_heavy_avoided_instance() -> None:
    heavy = instance("heavy", weight=1_000)
    view = view_of((heavy, instance("a", weight=2), instance("b")))
    view.ended(heavy, is_reached=False)

    hosts = [view.pick("weighted").host for _ in range(90)]
    assert hosts.count("b") == pytest.approx(30, abs=1)


def test_without_a_policy_a_key_moves_once_when_its_instance_fails_and_leaves() -> None:
    dead, *others = every = instances(5)
    view, later = view_of(every), view_of(tuple(others))

    def owners(of, **options):
        return [of.pick("consistent_hash", key=f"k{n}", **options) for n in range(40)]

    assert owners(view, exclude=[dead.address]) == owners(later)
    view.ended(dead, is_reached=False)
    assert owners(view) == owners(later)


def test_a_failover_leaves_out_our_address_in_any_spelling() -> None:
    view, west = view_of(()), View("shop@west", Freshness(), lambda _: None)
    west.update(tuple(instance(host, datacenter="west") for host in ("one", "two")))
    view.standbys, policy = (west,), Policy(failover=(west.name,))

    for ours, left in (("ONE", {"two"}), ("two", {"one"}), ("three", {"one", "two"})):
        view.update((), Routing.of([instance(ours, status="unhealthy")], policy))
        assert picked(view) == left


def test_a_new_registration_is_picked_at_once() -> None:
    view = refused_by(DEAD)
    view.update((instance("10.0.0.1", registered_at="now"), GOOD))

    assert picked(view) == {"10.0.0.1", "10.0.0.2"}


def test_all_spellings_of_an_address_exclude_it() -> None:
    view = view_of((instance("fd00::1"), instance("good")))

    assert picked(view, exclude=["[fd00:0:0::1]:9000"]) == {"good"}


def test_excluding_one_address_needs_no_list() -> None:
    assert picked(view_of(BOTH), exclude="10.0.0.1:9000") == {"10.0.0.2"}


def test_memory_is_bounded() -> None:
    unreachable = Unreachable()
    for port in range(1, 2 * MAX_AVOIDED):
        unreachable.add(instance("10.0.0.1", port), 100.0)

    assert len(unreachable.avoided) == MAX_AVOIDED


class Silent(Reporter):
    def __init__(self) -> None:
        self.counted: list[str] = []

    def count(self, service: str, instance: str, outcome: str, **_: object) -> None:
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
