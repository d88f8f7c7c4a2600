"""The connections of callers: their limit, their errors, and their graceful close."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import cast

import structlog
from aiohttp import web
from aiohttp.http_exceptions import LineTooLong

from registry.http.connections.sockets import hang_up, has_unread
from registry.http.problems import PROBLEM_JSON
from registry.proxy import http2
from registry.proxy.buffers import BUFFER_BYTES, ReadBudget
from registry.proxy.counters import ProxyCounters
from registry.proxy.errors import ERROR_HEADER, ProxyError
from registry.proxy.exchange import MAX_HEADERS, MAX_LINE_BYTES
from registry.proxy.plain import plain_request
from registry.proxy.short_calls import ShortCall, ShortCalls
from registry.support.private_apis.request_handler import RequestHandler

# The idle timeout of callers' connections. It is longer than the idle timeouts of
# common clients, so that the proxy never closes a connection that a client is about to
# reuse.
IDLE_S = 3_600.0
FIRST_REQUEST_S = 120.0
_POLL_EVERY_S = 0.05

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

log = structlog.get_logger()


class CallerConnections:
    """The open connections of all ports."""

    def __init__(
        self,
        most: int,
        counters: ProxyCounters,
        on_refusal: Callable[[ProxyError], None] = lambda _: None,
    ) -> None:
        """``on_refusal`` gets the errors of HTTP calls that reach no handler."""
        self.on_refusal = on_refusal
        self.most = most
        self.counters = counters
        self.reads = ReadBudget()
        # For each connection, a function that returns True while it has a call in
        # flight.
        self.open: dict[asyncio.Transport, Callable[[], bool]] = {}
        # Refused connections. They stay open for a moment, so that the error response
        # reaches the caller.
        self.refused: set[asyncio.Transport] = set()

    def admit(self, transport: asyncio.Transport, is_busy: Callable[[], bool]) -> None:
        """Add a connection to ``open``. Raises ProxyError at the connection limit.

        The connection's protocol must remove it from ``open`` again.
        """
        if len(self.open) >= self.most:
            detail = f"the proxy has {self.most} connections; see --max-connections"
            raise ProxyError("too_many_connections", detail)
        self.open[transport] = is_busy
        self.reads.limit(transport)

    def count_busy(self) -> int:
        """Count the calls in flight, including those with an unsent response."""
        return sum(
            is_busy() or transport.get_write_buffer_size() > 0 or has_unread(transport)
            for transport, is_busy in self.open.items()
        )

    async def finish(self, grace_s: float, hurry: asyncio.Event) -> None:
        """Wait up to ``grace_s`` for the calls in flight; then close all connections.

        Setting ``hurry`` ends the wait early.
        """
        loop = asyncio.get_running_loop()
        end_s = loop.time() + grace_s
        await asyncio.sleep(_POLL_EVERY_S)  # Let requests in transit arrive.
        while (
            (busy := self.count_busy()) and loop.time() < end_s and not hurry.is_set()
        ):
            await asyncio.sleep(_POLL_EVERY_S)
        if busy:
            log.warning("Proxy ends calls that have not finished", calls=busy)
        for transport in list(self.open):
            transport.abort()
        # Let the cancelled handlers record their calls.
        await asyncio.sleep(_POLL_EVERY_S)

    def http_protocol(
        self, handler: Handler, short_calls: ShortCalls | None = None
    ) -> Callable[[], asyncio.Protocol]:
        """Return an HTTP port's protocol factory. ``handler`` may raise ProxyError."""

        async def handle(request: web.BaseRequest) -> web.StreamResponse:
            try:
                response = await handler(request)
            except ProxyError as error:
                self.counters.failed(error)
                response = error.response()
                if request.method == "CONNECT" or not request.content.is_eof():
                    response.force_close()
            if response.keep_alive is not False:
                cast(_CallerProtocol, request.protocol).handled += 1
            return response

        server = web.Server(handle, handler_cancellation=True)
        return lambda: _CallerProtocol(server, self, short_calls)


def take_short_call(request: web.BaseRequest) -> ShortCall | None:
    """Return the call that the fast path has begun for this request, if any.

    The request's handler must then end that call.
    """
    protocol = cast(_CallerProtocol, request.protocol)
    call, protocol.short = protocol.short, None
    return call


class _CallerProtocol(RequestHandler):
    def __init__(
        self,
        server: web.Server,
        connections: CallerConnections,
        short_calls: ShortCalls | None,
    ) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            # TCP keepalive is inherited from the listening socket. Setting it again
            # fails on macOS if the connection has been reset.
            tcp_keepalive=False,
            keepalive_timeout=IDLE_S,
            access_log=None,  # type: ignore[arg-type]
            max_line_size=MAX_LINE_BYTES,
            max_field_size=MAX_LINE_BYTES,
            max_headers=MAX_HEADERS,
            read_bufsize=BUFFER_BYTES,
            auto_decompress=False,
        )
        self._connections = connections
        self.parse_leniently()
        # The bytes received so far, if the caller speaks HTTP/2.
        self._http2 = b""
        self._is_refused = False
        self._short_calls = short_calls
        self.short: ShortCall | None = None
        # The number of requests that aiohttp has finished without closing the
        # connection.
        self.handled = 0
        # How many bytes of the current request's body have not arrived yet. It is 0
        # between requests, and only then can the fast path take a request. If
        # ``plain_request`` does not recognize a request, only aiohttp knows where that
        # request ends. The number then becomes negative, and stays so for the rest of
        # the connection.
        self._missing_bytes = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Keep our own reference to the transport, because aiohttp drops its reference
        # when it begins to close the transport.
        self.wire = own = cast(asyncio.Transport, transport)
        self._timer = self.loop.call_later(FIRST_REQUEST_S, self._close_if_silent)
        try:
            self._connections.admit(own, self._is_busy)
        except ProxyError as error:
            self._refuse(error)
        else:
            super().connection_made(transport)

    def _is_busy(self) -> bool:
        return self.is_handling or self.short is not None

    def data_received(self, data: bytes) -> None:
        if self._is_refused:
            return
        if self.short is not None:
            self.short.hand_over()
        if self._missing_bytes or not data or self._short_calls is None:
            self._missing_bytes -= len(data)
        elif (request := plain_request(data)) is None:
            self._missing_bytes = -1
        else:
            self._missing_bytes = request.body_bytes - len(request.body)
            is_idle = self.handled == self.request_count and not self._is_busy()
            if is_idle and not (self._missing_bytes or self.writing_paused):
                self.keep_open(IDLE_S)
                self._timer.cancel()
                if self._short_calls.begin(self, request, data):
                    return
        self.parse(data)

    def parse(self, data: bytes) -> None:
        """Pass bytes to aiohttp's parser, or refuse the connection if it is HTTP/2."""
        if self._http2 or (not self.request_count and data.startswith(http2.PREFACE)):
            if not self._http2:
                self.wire.write(http2.GREETING)
            self._http2 += data
            if refusal := http2.refusal(self._http2):
                self._refuse(ProxyError("bad_request", http2.ADVICE), refusal)
            return
        super().data_received(data)
        request = self.request
        # If aiohttp cannot parse a request's body, it queues the error as if it were
        # the next request. The current request would wait for the rest of its body
        # forever. So we detect this case, and close the connection.
        if request is not None and self.has_queued and not request.content.is_eof():
            self.drop_queued()
            if not request.writer.output_size:
                self._refuse(ProxyError("bad_request", "the body has an invalid chunk"))
            self.force_close()

    def _refuse(self, error: ProxyError, answer: bytes = b"") -> None:
        connections, own = self._connections, self.wire
        connections.counters.failed(error)
        if self.request is None:
            connections.on_refusal(error)
        self._is_refused = True
        own.write(answer or _raw_response(error))
        if len(connections.refused) < connections.most:
            connections.refused.add(own)
            hang_up(own, self.loop)
        else:
            # Close at once, because the admitted calls need the remaining file
            # descriptors.
            own.close()

    def connection_lost(self, exc: BaseException | None) -> None:
        self._timer.cancel()
        if (call := self.short) is not None:
            self.short = None
            call.cancel()
        self._connections.open.pop(self.wire, None)
        self._connections.refused.discard(self.wire)
        super().connection_lost(exc)

    def _close_if_silent(self) -> None:
        if not self.request_count:
            self.force_close()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        # Keep only the start of the message. The rest quotes the request, which may
        # hold secrets.
        reason = (message or "").partition(":")[0]
        if isinstance(exc, LineTooLong) or reason.startswith("Too many headers"):
            bounds = f"{MAX_HEADERS} headers, and {MAX_LINE_BYTES} bytes in a line"
            error = ProxyError("head_too_large", f"a request may have {bounds}")
        elif status < 500:
            error = ProxyError("bad_request", f"this is not valid HTTP/1.1: {reason}")
        else:
            log.error("Proxy had an internal error", exc_info=exc)
            error = ProxyError("internal_error", "see the proxy's log")
        self._connections.counters.failed(error)
        if status < 500:
            self._connections.on_refusal(error)
        if request.writer.output_size > 0:
            raise ConnectionError("the answer has begun, so no error can be sent")
        response = error.response()
        response.force_close()
        return response


def _raw_response(error: ProxyError) -> bytes:
    answer = error.response()
    body = cast(bytes, answer.body)
    return (
        f"HTTP/1.1 {answer.status} {answer.reason}\r\n{ERROR_HEADER}: {error.code}\r\n"
        f"Content-Type: {PROBLEM_JSON}\r\nContent-Length: {len(body)}\r\n"
        "Connection: close\r\n\r\n"
    ).encode() + body
