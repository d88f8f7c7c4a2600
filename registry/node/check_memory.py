"""Keeps the memory that health checks use within what the replica can spare.

Worker processes and idle TLS connections take memory, and their only benefit is to save
CPU time. So the replica gives them up before it considers its memory low. Like the
caches, the connections may use whatever memory is spare.

This module computes how many TLS connections fit into the spare memory. That number
limits the idle connections. It also limits the running probes, because each probe can
hang while it holds a TLS connection.
"""

import os
from collections.abc import Callable, Iterator
from pathlib import Path

from registry.health.probes.kept_connections import CLOSED_AT_ONCE, KeptConnections
from registry.health.probes.prober import KEPT_TLS_BYTES
from registry.health.workers.count import WORKER_BYTES
from registry.health.workers.pool import WorkerPool

# The spare memory is this share of the memory limit, minus the memory in use.
SPARE_BELOW_SHARE = 0.85


def private_bytes(pid: int) -> int:
    """Return a worker's memory, without libraries shared with the replica."""
    try:
        resident, shared = Path(f"/proc/{pid}/statm").read_bytes().split()[1:3]
    except OSError:
        return WORKER_BYTES
    return (int(resident) - int(shared)) * os.sysconf("SC_PAGE_SIZE")


class CheckMemory:
    """Limits check workers, probes and idle TLS connections to the spare memory.

    ``kept`` is the connection pool of the prober in the replica's own process.
    """

    def __init__(
        self,
        pool: WorkerPool,
        kept: KeptConnections,
        limit_probes: Callable[[int], None],
        measure: Callable[[int], int] = private_bytes,
    ) -> None:
        self._pool, self._kept, self._measure = pool, kept, measure
        self._limit_probes = limit_probes
        self.workers_bytes = 0

    def fit(self, limit_bytes: int, replica_bytes: int) -> Iterator[None]:
        """Measure the workers, and free memory in steps until it fits the limit."""
        sizes = [self._measure(pid) for pid in self._pool.pids()]
        self.workers_bytes = sum(sizes)
        # Count each worker as at least WORKER_BYTES, since a worker that has just
        # started is still growing.
        used_bytes = replica_bytes + sum(max(size, WORKER_BYTES) for size in sizes)
        spare_bytes = int(SPARE_BELOW_SHARE * limit_bytes) - used_bytes
        max_tls = max(0, spare_bytes // KEPT_TLS_BYTES)
        self._pool.limit_memory(spare_bytes, max_tls)
        self._limit_probes(max_tls)
        yield from self.limit_tls(max_tls)

    def limit_tls(self, count: int) -> Iterator[None]:
        """Close idle TLS connections, a few per step, until at most ``count`` remain.

        This affects the connections that health checks keep open in the replica's own
        process, not those in the worker processes.
        """
        for left in range(self._kept.tls_count, count, -CLOSED_AT_ONCE):
            self._kept.limit_tls(left)
            yield
        self._kept.limit_tls(count)

    def counters(self) -> dict[str, float]:
        """Return the values of metrics."""
        return {"registry_health_worker_memory_bytes": self.workers_bytes}
