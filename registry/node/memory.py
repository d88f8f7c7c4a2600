"""How much of the store of keys fits into the memory that this process may use.

All replicas hold the same keys, so a store that outgrows their memory would end all of
them at once, and again at each start.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from registry.keys.limits import MIB

# What a replica needs without keys, and what a full store adds:
# docs/operations/sizing.md.
OTHER_BYTES, FULL_STORE_BYTES = 256 * MIB, 2048 * MIB
MIN_ROOM_PCT = 1


def room_for_keys_pct(limit_bytes: int) -> int:
    """Return the share of the limits of keys that fits into so much memory."""
    fitting_pct = 100 * (limit_bytes - OTHER_BYTES) // FULL_STORE_BYTES
    return min(100, max(MIN_ROOM_PCT, fitting_pct))


def memory_limit_bytes(root: Path = Path("/")) -> int:
    """Return the machine's memory, or a lower limit of a container or a unit."""
    of_machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return min([of_machine, *_limits_of_cgroups(root)])


def _limits_of_cgroups(root: Path) -> Iterator[int]:
    """Yield the limits of this process's control group, and of those above it."""
    try:
        lines = (root / "proc/self/cgroup").read_text().splitlines()
    except OSError:  # It is not Linux.
        return
    for line in lines:
        controllers, _, group = line.partition(":")[2].partition(":")
        if not controllers:
            mount, name = root / "sys/fs/cgroup", "memory.max"
        elif "memory" in controllers.split(","):
            mount, name = root / "sys/fs/cgroup/memory", "memory.limit_in_bytes"
        else:
            continue
        # In a container, its own group may be the top of the mount.
        own = Path(group.lstrip("/"))
        for folder in (own, *own.parents):
            with suppress(OSError, ValueError):  # Without a limit, the file says "max".
                yield int((mount / folder / name).read_text())
