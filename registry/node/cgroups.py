"""The kernel's limits for this process, under cgroup v1 and v2."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class CpuQuota(NamedTuple):
    """A limit of CPU time."""

    cores: float
    # The total duration of the scheduler periods in which the limit was reached.
    throttled_s: float


def cores(root: Path = Path("/")) -> float:
    """Return how many cores this process may use, by its affinity and its quota."""
    affinity = getattr(os, "sched_getaffinity", None)
    usable = len(affinity(0)) if affinity else os.cpu_count() or 1
    return min([usable, *[quota.cores for quota in cpu_quotas(root)]])


def cpu_quotas(root: Path = Path("/")) -> list[CpuQuota]:
    """Return each limit of CPU time that applies to this process."""
    found = []
    for folder in _folders("cpu", root):
        for names in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
            # Without a limit, the quota is "max" or -1.
            with suppress(OSError, ValueError):
                text = " ".join((folder / name).read_text() for name in names)
                quota_us, period_us = map(int, text.split())
                if quota_us > 0:
                    throttled_s = _throttled_periods(folder) * period_us / 1e6
                    found.append(CpuQuota(quota_us / period_us, throttled_s))
    return found


def _throttled_periods(folder: Path) -> int:
    with suppress(OSError, ValueError):
        words = (folder / "cpu.stat").read_text().split()
        return int(words[words.index("nr_throttled") + 1])
    return 0


def memory_limits_bytes(root: Path) -> Iterator[int]:
    """Yield each hard limit of memory that applies to this process."""
    for folder in _folders("memory", root):
        for name in ("memory.max", "memory.limit_in_bytes"):
            with suppress(OSError, ValueError):  # Without a limit, the file says "max".
                yield int((folder / name).read_text())
        # With cgroup v1, `memory.stat` also has the limits of parent groups, even if
        # those groups are not visible in our mount, as on Amazon ECS.
        with suppress(OSError, ValueError):
            words = (folder / "memory.stat").read_text().split()
            yield int(words[words.index("hierarchical_memory_limit") + 1])


def memory_high_bytes(root: Path) -> Iterator[int]:
    """Yield each soft limit of memory (systemd's ``MemoryHigh``).

    Above such a limit, the kernel throttles the process.
    """
    for folder in _folders("memory", root):
        with suppress(OSError, ValueError):
            yield int((folder / "memory.high").read_text())


def _folders(controller: str, root: Path) -> Iterator[Path]:
    """Yield the folders of this process's control group, and of those above it."""
    try:
        lines = (root / "proc/self/cgroup").read_text().splitlines()
    except OSError:  # This system is not Linux.
        return
    for line in lines:
        controllers, _, group = line.partition(":")[2].partition(":")
        if not controllers:
            mount = root / "sys/fs/cgroup"
        elif controller in controllers.split(","):
            mount = root / "sys/fs/cgroup" / controller
        else:
            continue
        # Include the mount's top folder: in a container, that folder may be the
        # process's own group.
        own = Path(group.lstrip("/"))
        yield from (mount / folder for folder in (own, *own.parents))
