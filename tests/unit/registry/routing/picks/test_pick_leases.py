"""Every lease ends once, by a report or by its time."""

import random

import pytest

from registry.errors import Overloaded
from registry.model import ServiceName
from registry.routing.picks import leases as module
from registry.routing.picks.leases import PickLease, PickLeases
from registry.state.catalog.commands import Key

KEY = (ServiceName("web"), "10.0.0.1", 80)
OTHER = (ServiceName("web"), "10.0.0.2", 80)


class Leases(PickLeases):
    """With defaults, and a list of what was released."""

    def __init__(self, *, node_id: str = "a", most: int = 1_000) -> None:
        self.ended_keys: list[Key] = []
        super().__init__(node_id, "7", most)
        self.released = self.ended_keys.append

    def call(
        self, key: Key = KEY, *, lease_s: float = 30.0, now_s: float = 0.0
    ) -> PickLease:
        """Begin one that is no permit."""
        return self.begin(key, "id", 5, is_permit=False, lease_s=lease_s, now_s=now_s)


def test_a_call_is_in_flight_until_its_report() -> None:
    leases = Leases()
    first, second = leases.call(), leases.call()
    leases.call(OTHER)

    assert (leases.in_flight, leases.load("web", "10.0.0.1:80")) == (3, 2)
    assert leases.end(first.pick) == first
    assert leases.load("web", "10.0.0.1:80") == 1
    assert leases.ended_keys == [KEY]
    assert leases.end(second.pick) == second
    assert (leases.in_flight, leases.load("web", "10.0.0.1:80")) == (1, 0)


def test_a_lease_keeps_the_epoch_and_the_service_id() -> None:
    lease = Leases().begin(KEY, "id-1", 9, is_permit=True, lease_s=5.0, now_s=2.0)

    assert lease == PickLease("a.7:web.1", KEY, "id-1", 9, True, 2.0, 7.0)


def test_a_lease_ends_once() -> None:
    leases = Leases()
    lease = leases.call()
    leases.call()

    assert leases.end(lease.pick) is not None
    assert leases.end(lease.pick) is None
    assert leases.was_ended(lease.pick)
    assert leases.in_flight == 1
    assert not leases.was_ended("a.7.99")


def test_the_ids_of_ended_picks_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "ENDED_KEPT", 2)
    leases = Leases()
    picks = [leases.call().pick for _ in range(3)]
    for pick in picks:
        leases.end(pick)

    assert [leases.was_ended(pick) for pick in picks] == [False, True, True]


def test_a_lease_without_a_report_expires() -> None:
    leases = Leases()
    late = leases.call(lease_s=9.0)
    soon = leases.call(OTHER, lease_s=3.0)

    assert leases.next_end_s == 3.0
    assert leases.expire(2.9) == []
    assert leases.expire(3.0) == [soon]
    assert leases.ended_keys == [OTHER]
    assert leases.expire(100.0) == [late]
    assert leases.in_flight == 0
    assert not leases.was_ended(late.pick)


def test_a_reported_lease_does_not_expire() -> None:
    leases = Leases()
    leases.end(leases.call().pick)

    assert leases.expire(100.0) == []
    assert leases.ended_keys == [KEY]


def test_beyond_the_bound_leases_are_refused() -> None:
    leases = Leases(most=1)
    lease = leases.call()

    with pytest.raises(Overloaded, match="pick without a lease"):
        leases.call()
    assert leases.in_flight == 1
    leases.end(lease.pick)
    leases.call()


def test_an_earlier_end_is_announced() -> None:
    leases = Leases()
    told = [leases.next_end_s]
    leases.ends_earlier = lambda: told.append(leases.next_end_s)
    leases.call(lease_s=9.0)
    leases.call(lease_s=9.0)
    leases.call(lease_s=3.0)

    assert told == [None, 9.0, 3.0]


def test_ended_leases_leave_the_heap() -> None:
    leases = Leases()
    kept = leases.call(lease_s=50.0)
    for _ in range(5_000):
        leases.end(leases.call().pick)

    assert len(leases._ends) <= module.SLACK + 2
    assert leases.expire(60.0) == [kept]


@pytest.mark.parametrize("node_id", ["a", "node.with.dots", "10.0.0.1"])
def test_a_pick_id_names_its_replica(node_id: str) -> None:
    leases = Leases(node_id=node_id)

    pick = leases.call((ServiceName("pay.v2:x"), "10.0.0.1", 80)).pick
    assert leases.issuer(pick) == node_id
    assert Leases(node_id="other").service_of(pick) == "pay.v2:x"
    leases.end(pick)  # Or it has not begun yet: a client may guess the next id.
    assert leases.service_of(pick) == "pay.v2:x"


@pytest.mark.parametrize(
    "pick", ["", "a", "a.7", "a.7.", "a.7.x", "a..1", ".7.1", "a.7.\u0663", "..."]
)
def test_other_texts_name_no_replica(pick: str) -> None:
    assert Leases().issuer(pick) is None


@pytest.mark.parametrize("seed", range(20))
def test_in_flight_always_returns_to_zero(seed: int) -> None:
    chance, leases, now_s = random.Random(seed), Leases(), 0.0
    picks: list[str] = []
    begun = ended = 0
    for _ in range(500):
        now_s += chance.random()
        if chance.random() < 0.6:
            key = chance.choice((KEY, OTHER))
            lease_s = chance.choice((1.0, 5.0, 30.0))
            picks.append(leases.call(key, lease_s=lease_s, now_s=now_s).pick)
            begun += 1
        elif picks and leases.end(chance.choice(picks)) is not None:
            ended += 1
        ended += len(leases.expire(now_s))
        loads = [leases.load("web", f"{k[1]}:{k[2]}") for k in (KEY, OTHER)]
        assert sum(loads) == leases.in_flight == begun - ended, f"seed {seed}"
    ended += len(leases.expire(now_s + 30.0))

    assert (leases.in_flight, ended) == (0, begun), f"seed {seed}"
    assert len(leases.ended_keys) == begun
    assert not leases._loads
