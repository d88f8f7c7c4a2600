"""The real cluster code under a few seeds; `make simulate` runs more."""

import faulthandler
import multiprocessing
import os
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, redirect_stdout
from io import StringIO
from unittest.mock import patch

import pytest

from tests.programs.simulation.run import main
from tests.programs.simulation.seeds import POLICY_WORKLOADS, WORKLOADS
from tests.support.examples import examples
from tests.support.seeds import policy_seed, run_seed

pytestmark = pytest.mark.slow

Simulate = Callable[..., str]

DEADLINE_S = 900
# The workloads whose seeds are cheap get more than four, and variants of others fewer.
SEEDS = {
    "lists": 20,
    "catalog": 20,
    "members": 8,
    "addresses": 8,
    "images": 8,
    "instances": 8,
    "outages": 8,
    "keys": 8,
    "locks": 5,
    "workers": 2,
    "named-workers": 2,
}


@contextmanager
def simulator() -> Iterator[Simulate]:
    """Simulate in another process, as a seed needs sets to have a fixed order."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:

        def simulate(*arguments: str) -> str:
            with patch.dict(os.environ, PYTHONHASHSEED="0"):
                running = pool.submit(_run, arguments)
            status, output = running.result()
            assert status == 0, output[-20_000:]
            assert " 0 violations" in output
            return output

        yield simulate


def _run(arguments: tuple[str, ...]) -> tuple[int, str]:
    assert not sys.flags.hash_randomization
    faulthandler.dump_traceback_later(DEADLINE_S, exit=True)
    try:
        with redirect_stdout(StringIO()) as output:
            return main(list(arguments)), output.getvalue()
    finally:
        faulthandler.cancel_dump_traceback_later()


@pytest.fixture(scope="module")
def expect_no_violation() -> Iterator[Simulate]:
    """The tests share one process, as its imports cost as much as a cheap seed."""
    with simulator() as simulate:
        yield simulate


def seeds_of(workload: str, count: int) -> tuple[str, ...]:
    first = policy_seed() if workload in POLICY_WORKLOADS else run_seed()
    return "--workload", workload, f"--start={first}", f"--seeds={examples(count)}"


def test_only_the_workloads_of_policies_get_the_seed_of_the_version() -> None:
    """A new workload must be put on one side or the other."""
    with (
        patch("tests.support.seeds.ALL_EXAMPLES", False),
        patch.dict(os.environ, SEED=""),
    ):
        start = f"--start={run_seed()}"
        fresh = {name for name in WORKLOADS if start in seeds_of(name, 1)}

    of_the_log = {"lists", "catalog", "large", "images", "members", "addresses"}
    assert fresh == of_the_log | {"keys", "locks", "tokens", "syncs"}


@pytest.mark.parametrize("workload", WORKLOADS)
def test_seeds_without_violations(workload: str, expect_no_violation: Simulate) -> None:
    """If a seed fails here, follow it to its cause, and script that in a test."""
    expect_no_violation(*seeds_of(workload, SEEDS.get(workload, 4)))


@pytest.mark.before_release
@pytest.mark.parametrize("workload", WORKLOADS)
def test_seeds_with_seven_replicas(
    workload: str, expect_no_violation: Simulate
) -> None:
    expect_no_violation(*seeds_of(workload, 2), "--nodes", "7")


@pytest.mark.parametrize(
    "workload",
    [
        pytest.param(name, marks=() if name == "lists" else pytest.mark.before_release)
        for name in WORKLOADS
    ],
)
def test_seeds_with_read_replicas(workload: str, expect_no_violation: Simulate) -> None:
    """The judges repeat a policy here: which feeder a read replica chooses."""
    seeds = f"--start={policy_seed()}", f"--seeds={examples(4)}"
    expect_no_violation("--workload", workload, *seeds, "--readers", "2")


def test_a_restored_cluster_never_begins_without_its_state(
    expect_no_violation: Simulate,
) -> None:
    expect_no_violation(*seeds_of("lists", 8), "--profile", "restored")


@pytest.mark.parametrize("profile", ["throttled", "uneven"])
@pytest.mark.parametrize(("workload", "count"), [("lists", 4), ("leases", 1)])
def test_seeds_with_slow_disks_and_different_times(
    profile: str, workload: str, count: int, expect_no_violation: Simulate
) -> None:
    expect_no_violation(*seeds_of(workload, count), "--profile", profile)


def test_seed_repeats_exactly(expect_no_violation: Simulate) -> None:
    """A new process gives the same history as one that has run other seeds."""
    arguments = ("--seeds", "2", "--start", "1000", "--seconds", "15", "--digest")
    first = expect_no_violation(*arguments).splitlines()[:2]
    with simulator() as simulate:
        second = simulate(*arguments).splitlines()[:2]

    assert len(first[0].split()) == 3
    assert first == second


def test_a_read_just_after_a_restart_and_an_election_waits_until_caught_up(
    expect_no_violation: Simulate,
) -> None:
    expect_no_violation("--workload", "lists", "--start=442328016", "--seeds=1")
