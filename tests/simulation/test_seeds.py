"""The real cluster code under the seeds of this commit; `make simulate` runs more."""

import os
import subprocess
import sys

import pytest

from tests.programs.simulation.seeds import WORKLOADS
from tests.support.examples import examples
from tests.support.seeds import run_seed

pytestmark = pytest.mark.slow

DEADLINE_S = 900
# The workloads whose seeds are cheap get more than four.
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
}


def run(*arguments: str) -> "subprocess.CompletedProcess[str]":
    """Run the simulation as a process of its own: its loops would meddle with ours."""
    return subprocess.run(
        [sys.executable, "-m", "tests.programs.simulation.run", *arguments],
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
        timeout=DEADLINE_S,
    )


def expect_no_violation(*arguments: str) -> None:
    done = run(*arguments)

    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-5_000:]
    assert " 0 violations" in done.stdout


def new_seeds(count: int) -> tuple[str, ...]:
    return "--start", str(run_seed()), "--seeds", str(examples(count))


@pytest.mark.parametrize("workload", WORKLOADS)
def test_seeds_without_violations(workload: str) -> None:
    """If a seed fails here, follow it to its cause, and script that in a test."""
    expect_no_violation(*new_seeds(SEEDS.get(workload, 4)), "--workload", workload)


@pytest.mark.before_release
@pytest.mark.parametrize("workload", WORKLOADS)
def test_seeds_with_seven_replicas(workload: str) -> None:
    expect_no_violation(*new_seeds(2), "--workload", workload, "--nodes", "7")


def test_a_restored_cluster_never_begins_without_its_state() -> None:
    expect_no_violation(*new_seeds(8), "--profile", "restored")


def test_seed_repeats_exactly() -> None:
    arguments = ("--seeds", "2", "--start", "1000", "--seconds", "15", "--digest")
    first, second = (run(*arguments).stdout.splitlines()[:2] for _ in range(2))

    assert len(first[0].split()) == 3
    assert first == second
