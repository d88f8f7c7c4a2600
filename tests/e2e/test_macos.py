"""`make run`, `make test` and `make demo` work under an imitation of macOS."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.launchers.replica import TOP
from tests.support.macos import WITH_FEW_FILES, macos_environment

PYTEST = ("pytest", "-q", "--tb=short", "-p", "no:cacheprovider")


def expect_success(*module_and_arguments: str) -> None:
    with macos_environment() as environment:
        done = subprocess.run(
            [*WITH_FEW_FILES, sys.executable, "-m", *module_and_arguments],
            cwd=TOP, env=environment, capture_output=True, text=True, timeout=1_800,
        )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr


def test_replicas_get_their_ports_and_outlast_resets() -> None:
    expect_success(
        *PYTEST, "tests/tools/test_ports.py", "tests/e2e/node/test_resets.py"
    )


@pytest.mark.before_release
def test_the_quick_tests_pass() -> None:
    expect_success(*PYTEST, "-m", "quick", "--numprocesses=2", "--dist=loadgroup")


@pytest.mark.before_release
@pytest.mark.real_disk  # The imitation hides /dev/shm, which macOS lacks.
def test_make_demo_writes_its_page(tmp_path: Path) -> None:
    expect_success("tests.programs.demo", str(tmp_path / "demo.html"))

    assert "kill -9" in (tmp_path / "demo.html").read_text()


@pytest.mark.before_release
def test_the_shop_serves_customers() -> None:
    expect_success(*PYTEST, "tests/e2e/commands/test_dev_demo.py", "-k", "customers")
