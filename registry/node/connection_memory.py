"""Keeps the connections of the HTTP port within the memory that is really left.

A process hardly shrinks when connections close, but new ones use that memory again. So
its size alone does not say that connections must go. They go when the process *grows*
beyond the ceiling, whether by connections or by the replicated state.
"""

import asyncio
from math import inf

from registry.http.server import ApiServer
from registry.node.memory_keeper import resident_bytes, return_free_memory
from registry.replication.context import ReplicaContext

# The memory beyond the ceiling must take what a flood of connections adds in this time.
LOOK_EACH_S = 0.1
TRIM_EACH_S = 1.0
# Caches and figures have given way before the process gets here (``memory_budget``).
CEILING_SHARE = 0.93
# Connections may always take this share: closing more would save too little.
LEAST_SHARE = 1 / 16
# Less growth than this is noise.
GROWTH_BYTES = 1024**2
# What a connection with a stream takes.
PLAIN_BYTES, TLS_BYTES = 24_000, 80_000
# The kernel's part of a socket counts for a container, but not for the process.
KERNEL_BYTES = 4_000


class ConnectionMemory:
    """Runs on every replica."""

    def __init__(self, limit_bytes: int, *, has_tls: bool) -> None:
        self._each_bytes = TLS_BYTES if has_tls else PLAIN_BYTES
        self._ceiling_bytes = CEILING_SHARE * limit_bytes
        self._least = LEAST_SHARE * limit_bytes / self._each_bytes
        # The connections that the process has memory for without growing.
        self._paid_for = 0.0
        self._resident_bytes = 0
        # The least that was used since connections last had to go.
        self._mark_bytes = 0
        self._outgrown_bytes = 0

    def is_outgrowing(self) -> bool:
        """True if the process is beyond its ceiling, and larger than the last time."""
        before, self._outgrown_bytes = self._outgrown_bytes, resident_bytes() or 0
        return self._outgrown_bytes > max(self._ceiling_bytes, before)

    async def run(self, context: ReplicaContext, api: ApiServer) -> None:
        """Close what does not fit, until cancelled."""
        lane, trimmed_s = context.pacer.lane("connections"), -inf
        has_closed = False
        while True:
            await asyncio.sleep(LOOK_EACH_S)
            if has_closed and context.clock.now_s() >= trimmed_s + TRIM_EACH_S:
                has_closed, trimmed_s = False, context.clock.now_s()
                return_free_memory()  # Otherwise the state could not use it.
            if (size_bytes := resident_bytes()) is not None:
                fitting = self.fitting(size_bytes, api.connections)
                async for _ in lane.paced(api.shed(fitting)):
                    has_closed = True

    def fitting(self, resident_bytes: int, count: int) -> int:
        """Return how many connections fit, given that ``count`` are open now."""
        returned_bytes = max(0, self._resident_bytes - resident_bytes)
        self._resident_bytes = resident_bytes
        self._paid_for = max(count, self._paid_for - returned_bytes / self._each_bytes)
        used_bytes = resident_bytes + count * KERNEL_BYTES
        room = (self._ceiling_bytes - used_bytes) / self._each_bytes
        self._mark_bytes = min(self._mark_bytes, used_bytes)
        if room < 0 and used_bytes >= self._mark_bytes + GROWTH_BYTES:
            self._paid_for, self._mark_bytes = count + room, used_bytes
        return int(max(self._least, self._paid_for + max(0, room)))
