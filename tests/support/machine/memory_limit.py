"""A control group in which the kernel enforces a limit of memory. It needs root."""

import os
import re
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import pytest

from bench.launchers.waiting import wait_until

MOUNT = Path("/sys/fs/cgroup")


@contextmanager
def memory_limit(limit_mib):
    """Yield the words that run a command within the limit.

    Files in memory count against the limit, so mark the test `real_disk` or `soak`.
    """
    if os.geteuid() != 0:
        missing = "a control group needs root"
        assert os.environ.get("CI") != "true", missing
        pytest.skip(missing)
    name = f"registry-test-{uuid4().hex[:8]}"
    if own := re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text()):
        group = MOUNT / "memory" / own[1] / name
        files = {"memory.limit_in_bytes": limit_mib << 20, "memory.swappiness": 0}
    else:  # In version 2, a group with processes cannot have limited children.
        group = MOUNT / name
        files = {"memory.max": limit_mib << 20, "memory.swap.max": 0}
    group.mkdir()
    try:
        for file, value in files.items():
            (group / file).write_text(str(value))
        yield "sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")
    finally:
        # The check workers of a killed replica need a moment to exit.
        wait_until(lambda: _remove(group), "the end of the group's processes")


def _remove(group):
    with suppress(OSError):
        group.rmdir()
    return not group.exists()


def memory_mib(pid, field="VmRSS"):
    """Return the resident memory of a process; with ``VmHWM``, its peak."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.search(rf"{field}:\s+(\d+)", status)[1]) / 1024
