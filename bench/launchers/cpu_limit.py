"""A control group in which the kernel limits the CPU time, as Kubernetes does."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

from bench.launchers.waiting import wait_until

MOUNT = Path("/sys/fs/cgroup")
PERIOD_US = 100_000


@contextmanager
def cpu_limit(cores: float) -> Iterator[Callable[[int], object]]:
    """Yield a function that moves a process there. Raises OSError without root.

    The processes must have ended when the block does.
    """
    name, quota_us = f"registry-test-{uuid4().hex[:8]}", int(cores * PERIOD_US)
    if (MOUNT / "cpu" / "cpu.cfs_quota_us").exists():
        group, file, text = MOUNT / "cpu" / name, "cpu.cfs_quota_us", f"{quota_us}"
    else:
        group, file, text = MOUNT / name, "cpu.max", f"{quota_us} {PERIOD_US}"
    group.mkdir()
    try:
        (group / file).write_text(text)
        yield lambda pid: (group / "cgroup.procs").write_text(str(pid))
    finally:
        wait_until(lambda: _remove(group), "the end of the group's processes")


def _remove(group: Path) -> bool:
    with suppress(OSError):
        group.rmdir()
    return not group.exists()
