"""The memory that this process may use, and how much of keys and log fits into it.

All replicas hold the same keys, so a store that outgrows their memory would end all of
them at once, and again at each start. ``memory_budget`` shares out what is left.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from cluster.config import Limits
from registry.keys.state.limits import MIB

# What a replica needs without keys, and what a full store adds:
# docs/operations/sizing.md.
OTHER_BYTES, FULL_STORE_BYTES = 256 * MIB, 2048 * MIB
MIN_ROOM_PCT = 1
# A replica holds its Raft log in memory. Between these limits, the log's bounds grow
# with the memory.
SHORTEST_LOG_AT_BYTES, LONGEST_LOG_AT_BYTES = 256 * MIB, 2048 * MIB


def room_for_keys_pct(limit_bytes: int) -> int:
    """Return the share of the limits of keys that fits into so much memory."""
    fitting_pct = 100 * (limit_bytes - OTHER_BYTES) // FULL_STORE_BYTES
    return min(100, max(MIN_ROOM_PCT, fitting_pct))


def log_limits(limit_bytes: int) -> Limits:
    """Return the bounds of the Raft log for a replica with so much memory."""
    share = min(1, max(limit_bytes, SHORTEST_LOG_AT_BYTES) / LONGEST_LOG_AT_BYTES)
    full = Limits()
    return Limits(
        snapshot_log_max_bytes=int(share * full.snapshot_log_max_bytes),
        trailing_bytes=int(share * full.trailing_bytes),
        catch_up_max_bytes=int(share * full.catch_up_max_bytes),
    )


def memory_limit_bytes(setting_mib: int = 0, root: Path = Path("/")) -> int:
    """Return the machine's memory, or a lower limit of the kernel or the setting."""
    of_machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return min(of_machine, setting_mib * MIB or of_machine, *_limits_of_cgroups(root))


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
            # Version 1 also tells the limits of groups above the mount, as on ECS.
            with suppress(OSError, ValueError):
                words = (mount / folder / "memory.stat").read_text().split()
                yield int(words[words.index("hierarchical_memory_limit") + 1])
