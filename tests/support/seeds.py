"""The seed of the tests that draw at random; `python -m tests.support.seeds` prints it.

It follows from the commit. So each commit tries new faults, and a second run of the
same commit tries the same ones. SEED=n overrides it.

Do not pin a seed that has failed: after a few changes it leads to another history.
Write a test that scripts its situation.
"""

import os
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

# For a download of the sources, and for a machine without git.
WITHOUT_GIT = 1


def run_seed() -> int:
    return int(os.environ.get("SEED") or commit_seed(Path(__file__).parents[2]))


@cache
def commit_seed(top: Path) -> int:
    if not ((top / ".git").exists() and shutil.which("git")):
        return WITHOUT_GIT
    command = ("git", "rev-parse", "HEAD")
    try:
        commit = subprocess.check_output(command, cwd=top, timeout=60)
    except subprocess.CalledProcessError:
        if os.environ.get("CI") == "true":  # It would try the same seed for ever.
            raise
        return WITHOUT_GIT
    return int(commit[:8], 16)


if __name__ == "__main__":
    sys.stdout.write(f"{run_seed()}\n")
