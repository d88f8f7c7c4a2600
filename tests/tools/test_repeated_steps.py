"""Steps that tests repeat on a busy machine still find a lasting defect."""

from pathlib import Path

import pytest

from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.replica import ReplicaProcess
from tests.support.processes.waiting import TRIES, at_best_s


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


@pytest.mark.parametrize("elections", [0, 1, TRIES])
def test_step_that_always_costs_the_leadership_fails(elections: int) -> None:
    cluster, times = Alone(), 0

    def act(_: ReplicaProcess) -> None:
        nonlocal times
        times += 1
        if times <= elections:
            cluster.one.term += 1
            raise AssertionError("seen under two leaders")

    if elections == TRIES:
        with pytest.raises(AssertionError, match="costs the leader its lead"):
            cluster.keeps_its_leader(act)
    else:
        cluster.keeps_its_leader(act)

    assert times == min(elections + 1, TRIES)


def test_failure_without_an_election_is_not_repeated() -> None:
    times = []

    def act(_: ReplicaProcess) -> None:
        times.append(1)
        raise AssertionError("wrong")

    with pytest.raises(AssertionError, match="wrong"):
        Alone().keeps_its_leader(act)

    assert len(times) == 1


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
