"""`capacity` says what ended its steps, and never blames the replicas for the load."""

import pytest

from bench.fakes.instances import Seen
from bench.load.spec import Result
from bench.scenarios.capacity import Step, limit_of
from bench.scenarios.health.checking import Period, Use, late_share
from bench.scenarios.population import Turn


def step(
    *,
    p99_ms: float = 500.0,
    errors: int = 0,
    replica: float = 0.2,
    load: float = 0.2,
    idle: float = 1.0,
    late_ms: float = 1.0,
    late_checks: float = 0.0,
    worker: float = 0.0,
    fakes: float = 0.0,
) -> Step:
    latency_us, late_us = {"p99": p99_ms * 1e3}, {"p99": late_ms * 1e3}
    result = Result(1_000, errors, 10.0, latency_us, (), "ours", late_us=late_us)
    turn = Turn([result, result], 10.0, [replica] * 3, load, idle)
    use = Use(3 * replica + worker, replica, worker)
    checks = Period(Seen(10.0, 5_000, 5_000, 0, [], []), use, fakes)
    return Step(5_000, turn, checks, late_checks, 0)


@pytest.mark.parametrize(
    ("last", "core_count", "said"),
    [
        (step(p99_ms=99.0), 2, "no limit was reached"),
        (step(p99_ms=1.0, errors=1), 2, "failed requests"),
        (step(load=0.95, replica=0.3, idle=0.1), 2, "was the load generator"),
        (step(late_ms=300.0), 2, "delays in the load generator"),
        (step(replica=0.95, idle=4.0), 8, "a replica's core"),
        (step(replica=0.5, load=0.4, idle=0.1), 2, "2 cores, shared with the load"),
        (step(idle=0.0), 2, "shared with other programs"),
        (step(p99_ms=1.0, late_checks=0.02, worker=0.9), 2, "the workers' cores"),
        (step(p99_ms=1.0, late_checks=0.02, fakes=0.9), 2, "was the fake instances"),
        (step(worker=0.7, fakes=0.4, idle=0.0), 2, "shared with the load"),
        (step(), 2, "pauses of the replicas"),
    ],
)
def test_limit_is_named(last: Step, core_count: int, said: str) -> None:
    assert said in limit_of(last, core_count)


def test_instances_that_were_never_checked_count_as_late() -> None:
    seen = Seen(10.0, 3, 3, 0, gaps_s=[10.0] * 3, waits_s=[1.0] * 3)

    assert late_share(seen, instances=4, every_s=10.0) == 0.25
