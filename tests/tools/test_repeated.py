"""In CI a test of whole replicas may fail once, and the run says why it did."""

import subprocess
import sys
from pathlib import Path

from tests.support.pages import TOP

MODULE = """
import itertools

import pytest

setups = itertools.count(1)


@pytest.fixture(scope="module")
def setup():
    yield next(setups)


@pytest.mark.e2e
def test_once(setup):
    assert setup > 1, "a lost race"


@pytest.mark.e2e
def test_always(setup):
    assert setup < 0


def test_of_one_module():
    assert next(setups) < 0
"""


def run_in_ci(module: str, tmp_path: Path, workers: int) -> str:
    (tmp_path / "test_module.py").write_text(module)
    options = [
        "-c",
        str(TOP / "pyproject.toml"),
        "-p",
        "tests.conftest",
        f"-n{workers}",
    ]
    return subprocess.run(
        [sys.executable, "-m", "pytest", *options, str(tmp_path)],
        cwd=TOP,
        env={"PYTHONPATH": str(TOP), "CI": "true"},
        capture_output=True,
        text=True,
    ).stdout


def test_only_a_second_failure_fails_the_run(tmp_path: Path) -> None:
    said = run_in_ci(MODULE, tmp_path, workers=1)
    assert "2 failed, 1 passed" in said
    repeated = said.partition("repeated tests")[2]
    assert "AssertionError: a lost race" in repeated
    assert "test_of_one_module" not in repeated.partition("short test summary")[0]


BESIDE_A_BUSY_TEST = """
import time
from pathlib import Path

import pytest

from tests.support.processes.waiting import wait_until

BUSY, TRIED = (Path(__file__).with_name(name) for name in ("busy", "tried"))


@pytest.mark.e2e
def test_timed():
    if not TRIED.exists():
        wait_until(BUSY.exists, "the other test")
        TRIED.touch()
    assert not BUSY.exists()


def test_busy():
    BUSY.touch()
    wait_until(TRIED.exists, "the first try")
    time.sleep(1)
    BUSY.unlink()
"""


def test_second_try_waits_until_no_other_test_runs(tmp_path: Path) -> None:
    said = run_in_ci(BESIDE_A_BUSY_TEST, tmp_path, workers=2)
    assert "2 passed" in said
    assert "test_timed" in said.partition("repeated tests")[2]
