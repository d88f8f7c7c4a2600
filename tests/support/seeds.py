"""The seeds of the tests that draw at random.

A judge of safety gets ``run_seed``. It follows from the commit, so each commit tries
new faults, and a second run of the same commit tries the same ones.
`python -m tests.support.seeds` prints it.

A judge of a policy or of statistics gets ``policy_seed``. Such a judge repeats the
product's rules, so a new history may show a gap in the judge, and fail a change that
has nothing to do with it. This seed follows from the version; with ALL_EXAMPLES=true it
is the commit's, too.

SEED=n overrides both. Do not pin a seed that has failed: after a few changes it leads
to another history. Write a test that scripts its situation.
"""

import os
import shutil
import subprocess
import sys
import tomllib
import zlib
from functools import cache
from pathlib import Path

from tests.support.examples import ALL_EXAMPLES

TOP = Path(__file__).parents[2]
# For a download of the sources, and for a machine without git.
WITHOUT_GIT = 1

# The seeds that the running test has taken. `plugins/seed_report.py` prints them.
taken: set[int] = set()


def run_seed() -> int:
    """Return the seed for a judge of safety."""
    return _take(int(os.environ.get("SEED") or commit_seed(TOP)))


def policy_seed() -> int:
    """Return the seed for a judge of a policy or of statistics."""
    if ALL_EXAMPLES or os.environ.get("SEED"):
        return run_seed()
    return _take(version_seed(TOP))


def _take(seed: int) -> int:
    taken.add(seed)
    return seed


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


@cache
def version_seed(top: Path) -> int:
    """Tests count up from their seed, so a checksum keeps two versions far apart."""
    project = tomllib.loads((top / "pyproject.toml").read_text())["project"]
    return zlib.crc32(project["version"].encode())


if __name__ == "__main__":
    sys.stdout.write(f"{run_seed()}\n")
