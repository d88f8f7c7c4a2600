"""Finds this process's memory limit, and fits the key-value store and Raft log in it.

All replicas hold the same keys, so a store that outgrows their memory would crash all
of them at once, and again at each start. ``memory_budget`` divides the remaining memory
among caches and traffic metrics.
"""

import os
from pathlib import Path

from cluster.config import Limits
from registry.node.cgroups import memory_high_bytes, memory_limits_bytes
from registry.state.keys.limits import MIB

# The memory that a replica needs without keys, and the extra memory of a full key-value
# store. See docs/operations/sizing.md.
OTHER_BYTES, FULL_STORE_BYTES = 256 * MIB, 2048 * MIB
MIN_ROOM_PCT = 1
# A replica holds its Raft log in memory, so the log's size limits depend on the memory
# limit. The log is shortest at a memory limit of SHORTEST_LOG_AT_BYTES. It grows in
# proportion to the memory limit, until that reaches LONGEST_LOG_AT_BYTES.
SHORTEST_LOG_AT_BYTES, LONGEST_LOG_AT_BYTES = 256 * MIB, 2048 * MIB


def room_for_keys_pct(limit_bytes: int) -> int:
    """Return what percentage of a full key-value store fits in memory."""
    fitting_pct = 100 * (limit_bytes - OTHER_BYTES) // FULL_STORE_BYTES
    return min(100, max(MIN_ROOM_PCT, fitting_pct))


def log_limits(limit_bytes: int) -> Limits:
    """Return the bounds of the Raft log for a given memory limit."""
    share = min(1, max(limit_bytes, SHORTEST_LOG_AT_BYTES) / LONGEST_LOG_AT_BYTES)
    full = Limits()
    return Limits(
        snapshot_log_max_bytes=int(share * full.snapshot_log_max_bytes),
        trailing_bytes=int(share * full.trailing_bytes),
        catch_up_max_bytes=int(share * full.catch_up_max_bytes),
    )


def memory_limit_bytes(setting_mib: int = 0, root: Path = Path("/")) -> int:
    """Return the lowest of: the machine's memory, cgroup limits, ``setting_mib``."""
    of_machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return min(of_machine, setting_mib * MIB or of_machine, *memory_limits_bytes(root))


def planned_bytes(limit_bytes: int, root: Path = Path("/")) -> int:
    """Return how much memory to assume when sizing caches, workers and the log.

    That is the hard limit ``limit_bytes``, or a soft limit (systemd's ``MemoryHigh``)
    if one is lower. The key-value store is sized by the hard limit instead, because
    exceeding a soft limit never kills a replica.
    """
    return min([limit_bytes, *memory_high_bytes(root)])
