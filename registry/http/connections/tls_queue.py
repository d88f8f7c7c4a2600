"""Queues TLS handshakes, so that one begins per iteration of the event loop.

    connected --first bytes--> queue --its turn--> the loop's own TLS protocol
              --a plain HTTP request--> refused

A handshake takes milliseconds of processor time, and thousands of clients can ask for
one in the same moment. Running them all at once would delay the leader's heartbeats to
its followers. A client enters the queue only when its first bytes arrive, because a
silent connection costs no processor time. A client that disconnects is removed from the
queue, or else clients that keep reconnecting would fill it. `handshakes.py` decides
which client goes next.
"""

import asyncio
from collections.abc import Callable
from typing import cast

from registry.http.connections import plain_requests, sockets
from registry.http.connections.handshakes import (
    RECORD_HEADER_BYTES,
    Client,
    Handshake,
    HandshakeQueues,
)
from registry.http.connections.limits import Closable
from registry.limits.budgets.holdings import Holdings
from registry.support.private_apis.tls import release_pages

# Reading pauses once a queued client has sent this many bytes. A ClientHello is much
# smaller.
MAX_HELLO_BYTES = 64 * 1024

# Makes the protocol that speaks TLS over a transport.
MakeTls = Callable[[asyncio.Transport, Handshake], asyncio.BufferedProtocol]


class QueuedHandshake(asyncio.Protocol):
    """A connection before its handshake.

    Until its first TLS bytes arrive, the connection has a timeout, and may be closed to
    make room (``Closable``). The same is true of a connection that has sent a plain
    HTTP request.
    """

    def __init__(
        self,
        queues: HandshakeQueues,
        make_tls: MakeTls,
        held: Holdings[Closable],
        *,
        within_s: float,
        all_have_tls: Callable[[], bool] = lambda: True,
    ) -> None:
        """Prepare a connection that waits up to ``within_s`` for its first bytes.

        ``all_have_tls`` returns True if all other replicas are known to use TLS. Only
        then may a plain HTTP request get an error response; see `plain_requests.py`.
        """
        self._all_have_tls = all_have_tls
        self._held = held
        self.remote, self.idle_since_s = "", 0.0
        self.user: str | None = None
        self._queues = queues
        self._make_tls: MakeTls | None = make_tls
        self._within_s = within_s
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._received = b""
        self._has_hung_up = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the first bytes."""
        self._transport = cast(asyncio.Transport, transport)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(self._within_s, self._transport.abort)
        peer = transport.get_extra_info("peername")
        self.remote, self.idle_since_s = peer[0] if peer else "", loop.time()
        self._held.put(self.remote, self)

    @property
    def _client(self) -> Client:
        return self.remote, self._received[:RECORD_HEADER_BYTES]

    def cut_off(self) -> None:
        """See ``Closable``."""
        if self._transport is not None:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        """Enter the queue when the client's first bytes arrive.

        Reading continues while the connection is queued. Otherwise we would not notice
        if the client closed it.
        """
        assert self._transport is not None
        assert self._timer is not None
        if self._has_hung_up:
            return
        self._received += data
        if self._waiter is not None:
            if len(self._received) > MAX_HELLO_BYTES:
                self._transport.pause_reading()
            return
        if plain_requests.is_plain_request(self._received):
            self._refuse_plain_request(self._transport)
            return
        self._timer.cancel()
        self._held.remove(self)
        queue = self._queues.of(self._client, self._received)
        if queue.enter():
            self._begin()
            return
        self._waiter = queue.wait()
        self._waiter.add_done_callback(self._leave_queue)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Leave the queue."""
        self._held.remove(self)
        if self._timer is not None:
            self._timer.cancel()
        if self._waiter is not None:
            self._waiter.cancel()
        self._transport = None

    def _refuse_plain_request(self, transport: asyncio.Transport) -> None:
        """Respond once the headers have arrived, and discard the request's body."""
        is_too_long = len(self._received) > plain_requests.MAX_HEADERS_BYTES
        if is_too_long or plain_requests.END_OF_HEADERS in self._received:
            if self._all_have_tls():
                transport.write(plain_requests.response_to(self._received))
            self._received, self._has_hung_up = b"", True
            sockets.hang_up(transport, asyncio.get_running_loop())

    def _leave_queue(self, waiter: asyncio.Future[None]) -> None:
        self._waiter = None
        if waiter.cancelled():
            return
        is_refused = waiter.exception() is not None
        if self._transport is None:
            return
        if is_refused:
            self._transport.abort()
        else:
            self._begin()

    def _begin(self) -> None:
        """Give the connection to the TLS protocol, with the bytes received so far."""
        transport, self._transport = self._transport, None
        assert transport is not None
        assert self._make_tls is not None
        if transport.is_closing():
            return
        transport.pause_reading()
        protocol = self._make_tls(transport, self._queues.begin(self._client))
        # After a failed handshake, a traceback keeps this object alive. So drop
        # ``_make_tls``, which refers to the pending connection. Otherwise that
        # connection would still count towards the limit.
        self._make_tls = None
        release_pages(protocol)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        data = self._received
        while data and not transport.is_closing():
            room = memoryview(protocol.get_buffer(len(data)))
            size = min(len(room), len(data))
            room[:size] = data[:size]
            protocol.buffer_updated(size)
            data = data[size:]
        if not transport.is_closing():
            transport.resume_reading()
