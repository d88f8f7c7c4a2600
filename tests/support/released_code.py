"""The code of released versions, from the history of this clone."""

import fcntl
import os
from pathlib import Path

import pytest

from bench.launchers.other_version import compile_packages, unpack
from bench.launchers.releases import LAST_RELEASE, RELEASES

# Parameters for a costly test: the gate runs only the last release.
EACH_RELEASE = [
    pytest.param(
        release, marks=() if release == LAST_RELEASE else pytest.mark.before_release
    )
    for release in RELEASES
]


def released_code(release: str, folders: pytest.TempPathFactory) -> Path:
    """Return a folder with a release's packages. All tests of a run share it.

    Compiling them takes seconds, and replicas that start together would each do it.
    """
    shared = folders.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        shared = shared.parent
    tree = shared / f"release-{release}"
    with (shared / f"{tree.name}.lock").open("a") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        if not tree.exists():
            unpack(RELEASES[release], tree)
            compile_packages(tree)
    return tree
