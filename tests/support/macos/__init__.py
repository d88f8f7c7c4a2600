"""An imitation of macOS on Linux. ``site/sitecustomize.py`` says what it covers."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.launchers.replica import environment

HERE = Path(__file__).parent
# The soft limit of open files in a terminal of macOS. Put this before a command.
WITH_FEW_FILES = ("sh", "-c", 'ulimit -Sn 256 && exec "$@"', "sh")
_TMPDIR_LENGTH = len("/var/folders/zz/zyxvpxvq6csfxvn_n0000000000000/T")


@contextmanager
def macos_environment() -> Iterator[dict[str, str]]:
    """Yield the environment in which Python and its children run as on macOS.

    As there, TMPDIR is long, and a symbolic link leads from it to a longer path.
    """
    ours = {k: v for k, v in environment({}).items() if not k.startswith("PYTEST_")}
    if sys.platform == "darwin":
        yield ours
        return
    with TemporaryDirectory(dir="/tmp") as top:
        link = Path(f"{top}/".ljust(_TMPDIR_LENGTH, "t"))
        target = Path(top, "private", link.name)
        target.mkdir(parents=True)
        link.symlink_to(target)
        yield ours | {
            "TMPDIR": f"{link}/",
            "PYTHONPATH": str(HERE / "site"),
            "PATH": f"{HERE / 'bin'}:{os.environ['PATH']}",
        }
