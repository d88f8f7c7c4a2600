"""The long runs of the simulation; see docs/internals/development.md#long-tests."""

import os
import subprocess
import sys

import pytest

SEEDS = 5_000
CALL_SEEDS = 1_000
DEADLINE_S = 4 * 3600


@pytest.mark.soak
def test_five_thousand_seeds_with_power_cuts_break_no_promise() -> None:
    _demand_clean(SEEDS, "--profile", "power", "--seconds", "15")


@pytest.mark.soak
def test_a_thousand_seeds_with_failing_calls_break_no_promise() -> None:
    _demand_clean(CALL_SEEDS, "--workload", "calls", "--seconds", "10")


def _demand_clean(seeds: int, *arguments: str) -> None:
    command = [
        sys.executable,
        "-m",
        "tests.programs.simulation.run",
        "--seeds",
        str(seeds),
    ]
    command += ["--start", "100000", *arguments]
    command += ["--jobs", str(os.cpu_count() or 1)]
    done = subprocess.run(
        command,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
        timeout=DEADLINE_S,
    )

    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-5_000:]
    assert " 0 violations" in done.stdout
