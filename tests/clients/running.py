"""Finds the programs of a test, and skips the test if one is missing."""

import os
import shutil
from pathlib import Path

import pytest

from bench.launchers.programs import INSTALLED, is_installed
from tests.support.pages import TOP

SOURCES = Path(__file__).parent / "programs"
# A start takes about 7 s of a processor, and a busy machine gives it a small share.
SPRING_START_S = 180.0


def installed(name: str, target: str = "test-clients") -> Path:
    """Return the folder of a client. Without it the test is skipped, or fails in CI."""
    folder = INSTALLED / name
    if not is_installed(name):
        reason = f"{folder.relative_to(TOP)} is missing: `make {target}` gets it"
        if os.environ.get("CI") == "true":
            pytest.fail(reason)
        pytest.skip(reason)
    return folder


def on_path(name: str) -> str:
    """Return a program of the system. Without it the test ends as in ``installed``."""
    found = shutil.which(name, path=f"{os.environ['PATH']}{os.pathsep}/usr/sbin")
    if found is None:
        assert os.environ.get("CI") != "true", f"{name} is not installed"
        pytest.skip(f"{name} is not installed")
    return found
