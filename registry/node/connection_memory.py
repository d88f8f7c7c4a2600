"""Closes HTTP and xDS connections when the process runs out of memory.

A process hardly shrinks when connections close, but new connections reuse the freed
memory. So a large process alone is no reason to close connections. They are closed when
the process *grows* beyond a ceiling just below its memory limit. It does not matter
whether the connections or the replicated state caused that growth.

The HTTP port and the xDS port share this memory, and each port gets an allowance. We
compare the client that uses the most memory on the HTTP port with the one that does on
the xDS port. The port with the larger of the two clients should close connections
first. So the difference between the two clients is added to the allowance of the other
port.

The unit of all amounts is the memory of one HTTP connection.
"""

import asyncio
from collections.abc import Iterator
from math import inf

from registry.http.server import ApiServer
from registry.node.allocator import resident_bytes, return_free_memory
from registry.protocols.frontend import MemoryPool
from registry.replication.context import ReplicaContext

# The interval between memory checks. It must be short, since all connections that a
# flood opens in this time must fit between the ceiling and the memory limit.
LOOK_EACH_S = 0.1
TRIM_EACH_S = 1.0
# Connections are closed when the process grows beyond this share of its memory limit
# (the ceiling). ``memory_budget`` evicts caches and traffic metrics before that.
CEILING_SHARE = 0.93
# Above this share of the memory limit, additional connections are always closed.
# Between CEILING_SHARE and this share, they may stay open as long as the process does
# not grow. That rule alone is not enough: each time that it lets connections stay, the
# process can grow by GROWTH_BYTES unnoticed, so an endless leak would creep up to the
# memory limit.
LAST_SHARE = 0.96
# Each port's connections may always use this share of the memory limit. Closing
# connections below this share would save little.
LEAST_SHARE = 1 / 16
# After connections were closed, more are closed only once the process has grown by this
# much. Less growth is noise.
GROWTH_BYTES = 1024**2
# The memory used by one connection with an event stream, without and with TLS.
PLAIN_BYTES, TLS_BYTES = 24_000, 80_000
# A socket's kernel memory counts towards a container's limit, but is not in the
# process's resident size.
KERNEL_BYTES = 4_000


class ConnectionMemory:
    """Closes connections when memory runs out. Runs on every replica."""

    def __init__(self, limit_bytes: int, *, has_tls: bool) -> None:
        self._each_bytes = TLS_BYTES if has_tls else PLAIN_BYTES
        self._ceiling_bytes = CEILING_SHARE * limit_bytes
        self._last_bytes = LAST_SHARE * limit_bytes
        self._least = LEAST_SHARE * limit_bytes / self._each_bytes
        # How many connections fit into the memory that the process already has.
        self._capacity = 0.0
        self._resident_bytes = 0
        # The lowest memory use since connections last had to be closed.
        self._mark_bytes = 0
        self._outgrown_bytes = 0

    def is_outgrowing(self) -> bool:
        """True if the process is above its ceiling, and grew since the last call."""
        before, self._outgrown_bytes = self._outgrown_bytes, resident_bytes() or 0
        return self._outgrown_bytes > max(self._ceiling_bytes, before)

    async def run(
        self, context: ReplicaContext, api: ApiServer, xds: MemoryPool | None
    ) -> None:
        """Close the connections that do not fit, until cancelled."""
        lane, trimmed_s = context.pacer.lane("connections"), -inf
        has_closed = False
        while True:
            await asyncio.sleep(LOOK_EACH_S)
            if has_closed and context.clock.now_s() >= trimmed_s + TRIM_EACH_S:
                has_closed, trimmed_s = False, context.clock.now_s()
                # Return the closed connections' memory to the kernel. Otherwise the
                # replicated state could not use it.
                return_free_memory()
            if (size_bytes := resident_bytes()) is not None:
                async for _ in lane.paced(self.shed(size_bytes, api, xds)):
                    has_closed = True

    def shed(
        self, resident_bytes: int, api: ApiServer, xds: MemoryPool | None
    ) -> Iterator[None]:
        """Give each port its allowance, and close the excess connections in steps."""
        if xds is None:
            yield from api.shed(self.fitting(resident_bytes, api.connections))
            return
        each_bytes = self._each_bytes
        of_http, of_xds = api.connections, xds.memory.used / each_bytes
        count, sockets = of_http + of_xds, of_http + xds.connections.used
        room = self.fitting(resident_bytes, count, sockets) - count
        xds_lead = xds.memory.held_by(xds.memory.heaviest()) / each_bytes
        xds_lead -= api.most_connections
        for_xds = max(self._least, of_xds + room + max(0, -xds_lead))
        yield from xds.shed(int(for_xds * each_bytes))
        yield from api.shed(int(max(self._least, of_http + room + max(0, xds_lead))))

    def fitting(self, resident_bytes: int, count: float, sockets: int = 0) -> int:
        """Return the number of open connections that the memory allows in total.

        ``resident_bytes`` is the current size of the process, and ``count`` is the
        number of connections that are open now. ``sockets`` is the number of open
        sockets, if that differs from ``count``.
        """
        returned_bytes = max(0, self._resident_bytes - resident_bytes)
        self._resident_bytes = resident_bytes
        self._capacity -= returned_bytes / self._each_bytes
        used_bytes = resident_bytes + int(sockets or count) * KERNEL_BYTES
        if used_bytes <= self._last_bytes:
            self._capacity = max(count, self._capacity)
        room = (self._ceiling_bytes - used_bytes) / self._each_bytes
        self._mark_bytes = min(self._mark_bytes, used_bytes)
        if room < 0 and used_bytes >= self._mark_bytes + GROWTH_BYTES:
            self._capacity, self._mark_bytes = count + room, used_bytes
        return int(max(self._least, self._capacity + max(0, room)))
