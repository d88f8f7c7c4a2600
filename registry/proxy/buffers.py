"""Limits the memory that the proxy uses to buffer data for slow readers.

A stalled stream holds the data of about two reads: the read that is being written, and
the next read. So the read size limits the memory. Each connection begins with small
reads, and may double its read size as long as a shared memory budget has room. No
stream ever waits for another.

A container's memory also includes the kernel's socket buffers. A receive buffer grows
to megabytes while its stream is fast, and fills up when the stream stalls. A second
budget limits that growth.
"""

import asyncio
import os
from contextlib import suppress
from socket import SO_RCVBUF, SOL_SOCKET
from typing import Any

from registry.http.connections.sockets import freeze_receive_buffer, limit_unsent

MIN_READ_BYTES, MAX_READ_BYTES = 12 * 1024, 192 * 1024
SPARE_BYTES = 8 * 1024**2
# The buffer size for aiohttp's stream readers. A reader pauses its connection when
# twice this much is buffered, which happens after one full read of MIN_READ_BYTES.
BUFFER_BYTES = 5 * 1024
# The limits on the unsent bytes that the kernel holds for a connection. The small limit
# costs CPU time, so it applies only when more than FEW_CONNECTIONS are open.
MIN_UNSENT_BYTES, MAX_UNSENT_BYTES, FEW_CONNECTIONS = 16 * 1024, 128 * 1024, 64
# Linux's initial receive buffer, and the total by which all receive buffers may grow.
KERNEL_FIRST_BYTES, KERNEL_SPARE_BYTES = 128 * 1024, 24 * 1024**2
_MEASURE_EVERY_BYTES = 32 * 1024


class ReadBudget:
    """The memory budgets and the read buffer, shared by a group of connections."""

    def __init__(self) -> None:
        self.spare_bytes = SPARE_BYTES
        self.kernel_spare_bytes = KERNEL_SPARE_BYTES
        self.connections = 0
        self.buffer = memoryview(bytearray(MAX_READ_BYTES))

    def limit(self, transport: asyncio.Transport, *, reads_rest: bool = False) -> None:
        """Apply the buffer limits to a new connection.

        If ``reads_rest`` is True, data that the kernel has already received is still
        read after a connection error.
        """
        if not transport.is_closing():
            transport.set_protocol(_LimitedReads(self, transport, reads_rest))
            # With a limit of 0, ``drain`` returns only when the kernel has taken all
            # bytes.
            transport.set_write_buffer_limits(0)
            self.connections += 1
            are_few = self.connections <= FEW_CONNECTIONS
            limit_unsent(transport, MAX_UNSENT_BYTES if are_few else MIN_UNSENT_BYTES)


class _LimitedReads(asyncio.BufferedProtocol):
    """Wraps a protocol to limit the size of its reads.

    Otherwise the event loop would read 256 kB at once.
    """

    def __init__(
        self, budget: ReadBudget, transport: asyncio.Transport, reads_rest: bool
    ) -> None:
        self._budget, self._size = budget, MIN_READ_BYTES
        self._inner: Any = transport.get_protocol()
        self._socket = transport.get_extra_info("socket")
        self._reads_rest = reads_rest
        self._unmeasured_bytes = self._grown_bytes = 0

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._budget.buffer[: self._size]

    def buffer_updated(self, nbytes: int) -> None:
        budget, inner = self._budget, self._inner
        if nbytes == self._size < min(MAX_READ_BYTES, budget.spare_bytes):
            budget.spare_bytes -= nbytes
            self._size += nbytes
        self._unmeasured_bytes += nbytes
        if self._unmeasured_bytes >= _MEASURE_EVERY_BYTES:
            self._limit_kernel()
        if isinstance(inner, asyncio.Protocol):
            inner.data_received(bytes(budget.buffer[:nbytes]))
        else:  # The TLS protocol, which has its own buffer.
            inner.get_buffer(nbytes)[:nbytes] = budget.buffer[:nbytes]
            inner.buffer_updated(nbytes)

    def _limit_kernel(self) -> None:
        """Charge the growth of the kernel's receive buffer to the shared budget.

        Once this socket's buffer has grown by as much as the budget has left, stop the
        kernel from growing it further.
        """
        budget, own = self._budget, self._socket
        grown = max(0, own.getsockopt(SOL_SOCKET, SO_RCVBUF) - KERNEL_FIRST_BYTES)
        budget.kernel_spare_bytes -= grown - self._grown_bytes
        self._grown_bytes, self._unmeasured_bytes = grown, 0
        freeze_receive_buffer(own, is_frozen=grown >= budget.kernel_spare_bytes)

    def connection_lost(self, exc: Exception | None) -> None:
        # An instance that refuses an upload closes the connection, so our write may
        # fail before we have read the instance's response. Read that response now.
        if exc is not None and self._reads_rest:
            with suppress(OSError):
                while count := os.readv(self._socket.fileno(), [self._budget.buffer]):
                    self.buffer_updated(count)
        self._budget.spare_bytes += self._size - MIN_READ_BYTES
        self._budget.kernel_spare_bytes += self._grown_bytes
        self._budget.connections -= 1
        self._inner.connection_lost(exc)

    def eof_received(self) -> Any:
        return self._inner.eof_received()

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()
