"""DNS over TCP (RFC 7766): length-prefixed messages, answered in order.

Each connection is served by a task that uses the socket directly. The task reads more
queries only after it has sent all answers. A client that never reads can therefore tie
up only the memory of one answer and one buffer of queries.
"""

import asyncio
import socket
from collections import OrderedDict
from contextlib import suppress
from time import perf_counter

from registry.protocols.dns.questions import (
    HEADER_BYTES,
    MAX_QUESTION_BYTES,
    is_request,
)
from registry.protocols.dns.responder import Respond
from registry.protocols.host_addresses import packed_address

# The timeout for receiving a whole query and sending its answer.
IDLE_S = 10.0
# How long all connections together may spend on answers in one iteration of the event
# loop. As with UDP, this is separate from the pacer's budget for background work.
TURN_S = 0.001

_READ_BYTES = 4_096
_LENGTH_BYTES = 2
# Keep one byte more than the size limit of a query, so that a longer one is detected.
_KEPT_BYTES = _LENGTH_BYTES + MAX_QUESTION_BYTES + 1
# How long to pause after `accept` fails. Errors such as running out of file descriptors
# would otherwise repeat in a busy loop.
_ACCEPT_AGAIN_S = 0.05


class TcpServer:
    """Serves DNS on a listening socket, and takes ownership of that socket.

    When there are more than ``max_connections``, the connection that has been idle for
    longest is closed. Clients that only hold connections open therefore cannot lock out
    other clients.
    """

    def __init__(
        self,
        listener: socket.socket,
        respond: Respond,
        *,
        max_connections: int,
        idle_s: float = IDLE_S,
    ) -> None:
        self._listener = listener
        self._respond = respond
        self._max_connections = max_connections
        self._idle_s = idle_s
        self._loop = asyncio.get_running_loop()
        # The connection that has been idle for longest comes first.
        self._open: OrderedDict[socket.socket, asyncio.Task[None]] = OrderedDict()
        self._turn = asyncio.Lock()
        self._spent_s = 0.0
        # The number of connections that were closed after a timeout, or to make room.
        self.cut_off = 0
        self._accepting = asyncio.create_task(self._accept())

    @property
    def connections(self) -> int:
        return len(self._open)

    async def close(self) -> None:
        tasks = [self._accepting, *self._open.values()]
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        self._listener.close()

    async def _accept(self) -> None:
        while True:
            try:
                connection, _ = await self._loop.sock_accept(self._listener)
            except OSError:
                await asyncio.sleep(_ACCEPT_AGAIN_S)
                continue
            self._begin(connection)
            if len(self._open) > self._max_connections:
                self.cut_off += 1
                oldest = next(iter(self._open.values()))
                oldest.cancel()
                await asyncio.wait([oldest])
            await asyncio.sleep(0)

    def _begin(self, connection: socket.socket) -> None:
        # Clean up in a callback, because the task may be cancelled before it starts.
        def end(_: object) -> None:
            del self._open[connection]
            connection.close()

        self._open[connection] = task = asyncio.create_task(self._serve(connection))
        task.add_done_callback(end)

    async def _serve(self, connection: socket.socket) -> None:
        with suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            address = packed_address(connection.getsockname()[0]) or b""
            client, received = connection.getpeername()[0], bytearray()
            try:
                while await self._answer_one(connection, received, address, client):
                    self._open.move_to_end(connection)
            except TimeoutError:
                self.cut_off += 1

    async def _answer_one(
        self,
        connection: socket.socket,
        received: bytearray,
        address: bytes,
        client: str,
    ) -> bool:
        """Answer one query. Return False if the connection must be closed."""
        async with asyncio.timeout(self._idle_s):
            packet = await self._next_packet(connection, received)
            if packet is None:
                return False
            answer = await self._in_turn(packet, address, client)
            if answer is None:
                return False
            framed = len(answer).to_bytes(_LENGTH_BYTES) + answer
            await self._loop.sock_sendall(connection, framed)
        return True

    async def _next_packet(
        self, connection: socket.socket, received: bytearray
    ) -> bytes | None:
        """Return the next packet, truncated if it is too long. Return None at EOF."""
        dropped = 0
        while True:
            if len(received) >= _LENGTH_BYTES:
                end = _LENGTH_BYTES + int.from_bytes(received[:_LENGTH_BYTES]) - dropped
                packet = bytes(received[_LENGTH_BYTES : min(end, _KEPT_BYTES)])
                if len(received) >= end:
                    del received[:end]
                    return packet
                if len(packet) >= HEADER_BYTES and not is_request(packet):
                    return b""  # Not DNS, so do not wait for the rest.
                dropped += max(0, len(received) - _KEPT_BYTES)
                del received[_KEPT_BYTES:]
            more = await self._loop.sock_recv(connection, _READ_BYTES)
            if not more:
                return None
            received += more

    async def _in_turn(
        self, packet: bytes, address: bytes, client: str
    ) -> bytes | None:
        """Answer a query, without keeping the event loop busy for too long.

        The time spent on answers is added up over all connections. Once the sum reaches
        ``TURN_S``, we let other tasks run before we answer.
        """
        async with self._turn:
            if self._spent_s >= TURN_S:
                self._spent_s = 0.0
                await asyncio.sleep(0)
            began_s = perf_counter()
            answer = self._respond(packet, address, client)
            self._spent_s += perf_counter() - began_s
            return answer
