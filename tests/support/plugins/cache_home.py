"""Gives each test its own cache folder, where the proxies that it starts keep lists."""

import itertools
import os
import tempfile
from pathlib import Path

import pytest

_FOLDER = pytest.StashKey[str]()
_numbers = itertools.count()


def pytest_configure(config: pytest.Config) -> None:
    """Go and pip keep their usual caches, or each test would build everything again."""
    usual = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
    for setting, name in (("GOCACHE", "go-build"), ("PIP_CACHE_DIR", "pip")):
        if usual.is_absolute():
            os.environ.setdefault(setting, str(usual / name))
    folder = tempfile.TemporaryDirectory(prefix="caches-", ignore_cleanup_errors=True)
    config.add_cleanup(folder.cleanup)
    config.stash[_FOLDER] = folder.name


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """A fixture would come too late for the processes of shared fixtures."""
    os.environ["XDG_CACHE_HOME"] = f"{item.config.stash[_FOLDER]}/{next(_numbers)}"
