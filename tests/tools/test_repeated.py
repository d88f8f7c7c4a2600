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


def test_only_a_second_failure_fails_the_run(tmp_path: Path) -> None:
    (tmp_path / "test_module.py").write_text(MODULE)
    options = ["-c", str(TOP / "pyproject.toml"), "-p", "tests.conftest", "-n", "1"]
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", *options, str(tmp_path)],
        cwd=TOP,
        env={"PYTHONPATH": str(TOP), "CI": "true"},
        capture_output=True,
        text=True,
    )

    assert "2 failed, 1 passed" in ended.stdout
    repeated = ended.stdout.partition("repeated tests")[2]
    assert "AssertionError: a lost race" in repeated
    assert "test_of_one_module" not in repeated.partition("short test summary")[0]
