"""The real cluster code under a bounded number of seeds; `make simulate` runs more."""

import os
import subprocess
import sys

import pytest

from tests.support.examples import examples

pytestmark = pytest.mark.slow

DEADLINE_S = 900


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


@pytest.mark.parametrize(
    ("workload", "seeds"),
    [
        ("lists", 20),
        ("catalog", 20),
        ("members", 8),
        ("addresses", 8),
        ("images", 8),
        ("leases", 4),
        ("checks", 4),
        ("instances", 8),
        ("syncs", 3),
        ("links", 1),
        ("outages", 8),
        ("lenient", 4),
        ("moving", 4),
        ("calls", 4),
        ("keys", 8),
        ("locks", 5),
    ],
)
def test_seeds_without_violations(workload: str, seeds: int) -> None:
    """I1, I6, I7, I9, I10 under crashes, power cuts, partitions, lost and old disks.

    And I4, with services that live and die, and what is promised of breakers, with
    calls that fail; their seeds take ten times as long.
    """
    done = run("--seeds", str(examples(seeds)), "--workload", workload)

    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-5_000:]
    assert " 0 violations" in done.stdout


def test_a_restored_cluster_never_begins_without_its_state() -> None:
    done = run("--seeds", str(examples(8)), "--profile", "restored")

    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-5_000:]


@pytest.mark.tools
def test_a_cluster_that_shrank_to_one_needs_no_second_opinion() -> None:
    seed = ("--seeds", "1", "--start", "4600000", "--seconds", "15")
    done = run(*seed, "--workload", "moving")

    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-5_000:]


def test_seed_repeats_exactly() -> None:
    arguments = ("--seeds", "2", "--start", "1000", "--seconds", "15", "--digest")
    first, second = (run(*arguments).stdout.splitlines()[:2] for _ in range(2))

    assert len(first[0].split()) == 3
    assert first == second
