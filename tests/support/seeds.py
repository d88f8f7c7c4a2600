"""The seed of the tests that cause faults at random.

It follows from the commit. So each commit tries new faults, and a second run of the
same commit tries the same ones. SEED=n overrides it.
"""

import os
import subprocess
from functools import cache
from pathlib import Path

# For a copy of the sources that has no history.
WITHOUT_GIT = 1


def run_seed() -> int:
    return int(os.environ.get("SEED") or commit_seed(Path(__file__).parent))


@cache
def commit_seed(folder: Path) -> int:
    command = ("git", "rev-parse", "HEAD")
    try:
        commit = subprocess.check_output(command, cwd=folder, timeout=60)
    except (FileNotFoundError, subprocess.CalledProcessError):
        if os.environ.get("CI") == "true":
            raise
        return WITHOUT_GIT
    return int(commit[:8], 16)
