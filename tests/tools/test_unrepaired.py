"""The judge must find the defects of PySyncObj as released."""

import os
import re
import subprocess
import sys

SEEDS = 8
DEADLINE_S = 300


def broken(*arguments: str) -> int:
    """Return how many seeds of the released library break a promise."""
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "tests.programs.simulation.unrepaired",
            str(SEEDS),
            *arguments,
        ],
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
        timeout=DEADLINE_S,
    )
    verdict = re.search(r"^(\d+) of \d+ seeds break", done.stdout, re.MULTILINE)
    assert verdict is not None, done.stdout + done.stderr
    return int(verdict[1])


def test_the_released_protocol_breaks_promises_without_any_power_cut() -> None:
    assert broken() >= 2


def test_the_released_library_loses_acknowledged_writes_in_power_cuts() -> None:
    assert broken("power") >= 4
