"""Finds processes by their environment, even after their parent has died."""

import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path


def pids_with(variable: str, folder: Path) -> list[int]:
    """Return the processes whose variable names this folder, or a path in it."""
    setting = re.compile(re.escape(os.fsencode(f"{variable}={folder}")) + b"([/ \0]|$)")
    return [pid for pid, text in _environments().items() if setting.search(text)]


def _environments() -> dict[int, bytes]:
    if sys.platform == "darwin":
        listed = subprocess.check_output(["ps", "-xwwE", "-o", "pid,command"])
        return {int(pid): text for pid, text in re.findall(rb"\n *(\d+) (.*)", listed)}
    found = {}  # A minimal Linux has no ps.
    for environ in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):  # It has exited, or belongs to another user.
            found[int(environ.parent.name)] = environ.read_bytes()
    return found
