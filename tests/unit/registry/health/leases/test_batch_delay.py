"""Which clients' proofs of life may wait."""

import pytest

from registry.health.leases import batch_delay
from registry.health.leases.batch_delay import (
    AT_ONCE,
    LONG_WAIT_S,
    SHORT_WAIT_S,
    BatchDelay,
    Pace,
    Sender,
)


class Replica:
    """A replica that other clients keep busy."""

    def __init__(self) -> None:
        self.batch_delay = BatchDelay()
        self.now_s = 0.0

    def ask(
        self,
        pause_s: float,
        connection: Pace | None = None,
        at: str = "a",
        of: str = "one",
    ) -> float:
        """Send a proof after a pause, and answer it at once. Return its wait."""
        self.now_s += pause_s
        self.overlap("others", batch_delay.BUSY_PROOFS)
        sender = Sender(at, connection or Pace())
        wait_s = self.batch_delay.arrived(sender, of, self.now_s)
        sender.answered(self.now_s)
        return wait_s

    def overlap(self, at: str = "a", count: int = 2) -> None:
        senders = [Sender(at, Pace()) for _ in range(count)]
        for sender in senders:
            self.batch_delay.arrived(sender, "other", self.now_s)
        for sender in senders:
            sender.answered(self.now_s)


def test_only_a_known_client_waits_after_a_long_pause() -> None:
    replica = Replica()
    assert [replica.ask(30.0) for _ in range(3)] == [SHORT_WAIT_S, *[LONG_WAIT_S] * 2]


@pytest.mark.parametrize("replicas", [1, 3, 5])
@pytest.mark.parametrize("pause_s", [1.0, 2.5, 4.0, 30.0])
def test_wait_is_less_than_a_tenth_of_the_pause(replicas: int, pause_s: float) -> None:
    replica = Replica()
    replica.batch_delay.replicas = replicas
    assert max(replica.ask(pause_s) for _ in range(3)) < pause_s / 10


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize("replicas", [1, 3, 5])
@pytest.mark.parametrize("pause_s", [0.001, 0.06, 0.5])
def test_script_never_has_the_long_wait(
    pause_s: float, replicas: int, is_kept: bool, is_shared: bool
) -> None:
    replica, waits_s = Replica(), set()
    replica.batch_delay.replicas = replicas
    connection = Pace() if is_kept else None
    for gap_s in [30.0, *[(pause_s + 0.03) * replicas] * 4] * 3:
        replica.now_s += gap_s
        if is_shared:
            replica.overlap()
        waits_s.add(replica.ask(0.0, connection))
    assert waits_s == {SHORT_WAIT_S}


def test_row_is_remembered_for_some_minutes() -> None:
    replica = Replica()
    for _ in range(4):
        replica.ask(0.001)
    assert {replica.ask(60.0) for _ in range(4)} == {SHORT_WAIT_S}
    assert replica.ask(61.0) == LONG_WAIT_S


def test_row_on_a_kept_connection_does_not_end_with_a_long_wait() -> None:
    replica, kept = Replica(), Pace()
    for _ in range(30):
        assert {replica.ask(gap_s, kept) for gap_s in (30.0, *[0.001] * 5)} == {
            SHORT_WAIT_S
        }


def test_connection_is_busy_only_for_a_moment_after_its_row() -> None:
    replica, kept = Replica(), Pace()
    for _ in range(5):
        replica.ask(0.001, kept)
    assert replica.now_s < kept.busy_until_s <= replica.now_s + batch_delay.QUICK_S


def test_kept_connection_of_a_shared_address_is_judged_by_itself() -> None:
    replica, kept = Replica(), Pace()
    replica.ask(0.0, kept)
    replica.now_s += 30.0
    replica.overlap()
    assert replica.ask(0.001, kept) == LONG_WAIT_S
    assert replica.ask(0.001) == SHORT_WAIT_S


def test_script_with_a_connection_for_each_instance_is_one_client() -> None:
    replica, connections = Replica(), [Pace() for _ in range(10)]
    replica.overlap()  # By chance.
    for _ in range(3):
        replica.now_s += 30.0
        assert {replica.ask(0.001, each) for each in connections} == {SHORT_WAIT_S}


def test_script_with_pauses_and_a_connection_for_each_instance_is_one_client() -> None:
    replica, connections = Replica(), [Pace() for _ in range(batch_delay.SERIES + 1)]
    for _ in range(20):
        replica.now_s += 30.0
        assert {replica.ask(0.5, each) for each in connections} == {SHORT_WAIT_S}


def test_instances_of_one_host_wait_on_their_kept_connections() -> None:
    replica = Replica()
    instances = [(gap_s, Pace()) for gap_s in (0.05, 1.0, 9.0, 0.3, 2.0, 0.5, 17.0)]
    rounds = [{replica.ask(*each) for each in instances} for _ in range(3)]
    assert rounds[1:] == [{LONG_WAIT_S}] * 2


def test_a_row_by_chance_leaves_a_busy_address_shared() -> None:
    replica, kept = Replica(), Pace()
    replica.ask(0.0, kept)
    replica.now_s += 30.0
    replica.overlap(count=5)
    for _ in range(batch_delay.ROW + 1):
        replica.ask(0.001)
    assert replica.ask(0.001, kept) == LONG_WAIT_S


def test_nothing_waits_on_a_nearly_idle_replica() -> None:
    quiet, waits_s = BatchDelay(), set()
    for number in range(50):
        sender = Sender(str(number % 20), Pace())
        waits_s.add(quiet.arrived(sender, "one", number * 0.2))
        sender.answered(number * 0.2)
    assert waits_s == {AT_ONCE}


def test_oldest_address_is_forgotten() -> None:
    replica = Replica()
    replica.ask(0.0)
    for number in range(batch_delay.MAX_ADDRESSES):
        replica.overlap(str(number), 1)
    assert replica.ask(30.0) == SHORT_WAIT_S


@pytest.mark.parametrize("replicas", [1, 3, 5])
@pytest.mark.parametrize("pause_s", [0.8, 1.0, 2.0, 5.0])
def test_script_that_asks_the_replicas_in_turn_loses_less_than_a_tenth(
    replicas: int, pause_s: float
) -> None:
    replica = Replica()
    replica.batch_delay.replicas = replicas
    waits_s = [replica.ask(pause_s * replicas, of=str(number)) for number in range(5)]
    assert max(waits_s) < pause_s / 10


def test_script_with_many_connections_is_found_among_its_neighbours() -> None:
    replica, connections = Replica(), [Pace() for _ in range(10)]
    for _ in range(3):
        replica.now_s += 30.0
        waits_s = set()
        for connection in connections:
            replica.overlap()
            waits_s.add(replica.ask(0.001, connection))
        assert waits_s == {SHORT_WAIT_S}
