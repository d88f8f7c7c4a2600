"""Which leases are at risk, due or held back, by catalog and apply times alone."""

import pytest

from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.expiry_queue import ExpiryQueue
from registry.model import TEST_KEY, ServiceId
from registry.state.catalog.commands import Register
from tests.support.catalog_driver import CHECK, CatalogDriver

# The default of the driver's registrations.
TTL_S = 300.0


class World:
    """A catalog with these registrations, applied at 0 s."""

    def __init__(self, *ids: str) -> None:
        self.log = CatalogDriver()
        self.apply_times = ApplyTimes()
        self.queue = ExpiryQueue(self.log.catalog, self.apply_times, CheckSettings())
        for number, service_id in enumerate(ids):
            self.log.register(service_id, port=8500 + number)
            self.apply_times.note(self.log.index, 0.0)
            self.queue.enter(ServiceId(service_id), 0.0)

    def renew(self, service_id: str, at_s: float) -> None:
        self.log.renew(service_id)
        self.apply_times.note(self.log.index, at_s)

    def refresh(self, now_s: float) -> None:
        for service_id in self.queue.at_risk():
            self.queue.refresh(service_id, now_s)


def test_lease_is_at_risk_with_a_third_of_its_time_left() -> None:
    world = World("a")
    assert world.queue.next_s() == TTL_S * 2 / 3
    assert world.queue.take_due(199.9, 9) == []
    assert world.queue.at_risk() == []
    assert world.queue.take_due(200.0, 9) == []
    assert world.queue.at_risk() == ["a"]
    assert world.queue.take_due(TTL_S, 9) == ["a"]


def test_renewed_lease_is_no_longer_at_risk_once_examined() -> None:
    world = World("a", "b")
    world.queue.take_due(200.0, 9)
    world.renew("a", 201.0)
    assert world.queue.at_risk() == ["a", "b"]
    world.refresh(202.0)
    assert world.queue.at_risk() == ["b"]
    assert world.queue.take_due(TTL_S, 9) == ["b"]


def test_due_lease_stays_in_the_queue_when_it_is_only_refreshed() -> None:
    world = World("a")
    world.queue.take_due(200.0, 9)
    world.refresh(TTL_S + 1.0)
    assert world.queue.take_due(TTL_S + 1.0, 9) == ["a"]
    assert world.queue.take_due(TTL_S + 1.0, 9) == []


def test_lease_that_is_held_back_falls_due_one_ttl_later() -> None:
    world = World("a", "b")
    world.queue.is_holding = True
    assert world.queue.take_due(200.0, 9) == []
    assert world.queue.take_due(TTL_S, 9) == []
    assert world.queue.take_due(2 * TTL_S - 0.1, 9) == []
    world.queue.is_holding = False
    world.queue.enter(ServiceId("a"), TTL_S + 1.0)
    assert world.queue.take_due(TTL_S + 1.0, 9) == ["a"]
    assert world.queue.take_due(2 * TTL_S, 9) == ["b"]


def test_deregistered_lease_is_forgotten() -> None:
    world = World("a", "b")
    world.queue.take_due(200.0, 9)
    world.log.deregister("a")
    world.queue.enter(ServiceId("a"), 201.0)
    assert world.queue.at_risk() == ["b"]
    assert len(world.queue) == 1


def test_more_than_half_and_at_least_five_leases_at_risk_are_a_mass_expiry() -> None:
    def is_mass_expiry(*, at_risk: int, others: int) -> bool:
        world = World(*(f"id-{n}" for n in range(at_risk + others)))
        for n in range(others):
            world.renew(f"id-{n}", 100.0)
        world.queue.take_due(200.0, 99)
        assert len(world.queue.at_risk()) == at_risk
        return world.queue.is_mass_expiry()

    assert not is_mass_expiry(at_risk=4, others=0)
    assert is_mass_expiry(at_risk=5, others=4)
    assert not is_mass_expiry(at_risk=5, others=5)


@pytest.mark.parametrize("silent", ["real", "test"])
def test_instances_of_a_load_test_neither_cause_nor_hide_a_mass_expiry(silent) -> None:
    world = World(*(f"real-{n}" for n in range(5)))
    tests = [ServiceId(f"test-{n}") for n in range(20)]
    for port, one in enumerate(tests, 1):
        world.log.register(one, port=port, metadata={TEST_KEY: "true"})
        world.apply_times.note(world.log.index, 0.0)
    world.queue.enter_all(tests, 0.0)
    for one in tests if silent == "real" else [f"real-{n}" for n in range(5)]:
        world.renew(one, 100.0)

    world.queue.take_due(200.0, 99)

    assert world.queue.is_mass_expiry() == (silent == "real")


@pytest.mark.parametrize("now_s", [0.0, 200.0, 250.0, 400.0])
def test_entering_many_leases_is_like_entering_each(now_s: float) -> None:
    one, many = World("at-risk"), World("at-risk")
    kinds = [(300.0, None), (0.0, None), (300.0, CHECK), (900.0, None)]
    ids = [ServiceId(name) for name in ("at-risk", "unknown", "0", "1", "2", "3")]
    for world in (one, many):
        world.queue.take_due(200.0, 9)
        world.renew("at-risk", 10.0)
        for number, (ttl_s, check) in enumerate(kinds):
            lease = {"service_id": str(number), "at_ms": 1, "ttl_seconds": ttl_s}
            world.log.apply(Register("db", "db-1", 1 + number, check=check, **lease))
            world.apply_times.note(world.log.index, 10.0 + number)
    many.queue.enter_all(ids, now_s)
    for service_id in ids:
        one.queue.enter(service_id, now_s)

    def known(queue: ExpiryQueue) -> list[object]:
        found = [queue.at_risk(), list(map(queue.is_heartbeat_only, ids))]
        while (next_s := queue.next_s()) is not None:
            found.append((next_s, queue.take_due(next_s, 1)))
        return found

    assert known(many.queue) == known(one.queue)
