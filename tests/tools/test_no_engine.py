"""Tests of docker without an engine: skipped, but a failure in CI."""

import os
import subprocess
import sys
from pathlib import Path

from bench.launchers.replica import TOP

WITHIN_S = 300.0
FILE = "tests/deploy/test_image.py"


def run_tests(folder: Path, *, ci: str) -> tuple[int, str]:
    """Run docker's tests where no engine is; return how that ended."""
    environ = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "DOCKER_HOST": f"unix://{folder}/no.sock",
        "CI": ci,
    }
    options = ("-p", "no:cacheprovider", f"--basetemp={folder}/temporary")
    command = (sys.executable, "-m", "pytest", *options, FILE)
    done = subprocess.run(
        command,
        cwd=TOP,
        env=environ,
        capture_output=True,
        text=True,
        timeout=WITHIN_S,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


def test_missing_engine_skips_the_tests(tmp_path: Path) -> None:
    code, said = run_tests(tmp_path, ci="")

    assert code == 0, said
    assert "no docker engine answers" in said


def test_missing_engine_fails_ci(tmp_path: Path) -> None:
    code, said = run_tests(tmp_path, ci="true")

    assert code == 1, said
    assert "no docker engine answers" in said
