"""The helpers that allow for a busy machine hide no defect."""

from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.deadlines import ELECTION, take_missed_deadlines
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import at_best_s

pytestmark = pytest.mark.gate


class Leader(ReplicaProcess):
    """A leader whose term a test raises, as an election does."""

    def __init__(self) -> None:
        super().__init__("a", "", {}, Path())
        self.term = 1

    def told(self, field: str) -> object:
        """See ReplicaProcess."""
        return self.term


class Alone(ProcessCluster):
    """A cluster of one leader."""

    def __init__(self) -> None:
        self.one = Leader()
        super().__init__({"a": self.one})

    def leader(self, *, deadline_s: float = 0.0) -> ReplicaProcess:
        """See ProcessCluster."""
        return self.one


def depose(leader: Leader) -> None:
    leader.term += 1


@pytest.mark.realtime
@pytest.mark.parametrize(("act", "missed"), [(id, []), (depose, [ELECTION])])
def test_election_is_a_missed_deadline(act, missed) -> None:
    Alone().keeps_its_leader(act)

    assert take_missed_deadlines() == missed


@pytest.mark.realtime
def test_election_excuses_no_wrong_result() -> None:
    def act(leader: Leader) -> None:
        depose(leader)
        assert leader.term > 2, "a write is lost"

    with pytest.raises(AssertionError, match="a write is lost"):
        Alone().keeps_its_leader(act)

    assert take_missed_deadlines() == [ELECTION]


@pytest.mark.parametrize(
    ("took_s", "least_s", "times"),
    [([0.5, 9.0], 0.5, 1), ([9.0, 0.5, 9.0], 0.5, 2), ([3.0, 2.0, 4.0, 0.1], 2.0, 3)],
)
def test_best_of_several_measurements_counts(
    took_s: list[float], least_s: float, times: int
) -> None:
    left = list(took_s)

    assert at_best_s(lambda: left.pop(0), 1.0) == least_s
    assert len(took_s) - len(left) == times
