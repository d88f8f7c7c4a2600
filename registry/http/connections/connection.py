"""One HTTP connection: aiohttp's protocol, with the bounds that it lacks.

Bytes that are no valid HTTP are answered with a problem document, too. A connection
without a whole request is closed after a while. One whose client stops reading is cut
off: it would keep its answers and its descriptor for ever.

When the replica stops, the next answer of a connection says ``Connection: close``. So
the client sends nothing more on it, and no request is lost.

A client may stop sending, or close the connection, without waiting for its answers.
Requests that arrived whole are carried out all the same, and answered if it still
reads. Only streams and blocking queries end with the input.
"""

import asyncio
import fcntl
import socket
import sys
import termios
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import Any, Protocol, cast

from aiohttp import web
from aiohttp.abc import AbstractAccessLogger
from aiohttp.http_exceptions import LineTooLong

from registry.errors import HeadTooLarge, RegistryError
from registry.http.answers import NODE_HEADER, UNMATCHED
from registry.http.connections.half_close import DiscardingTransport, allow_half_close
from registry.http.problems import from_status, problem_response, unexpected
from registry.telemetry.counters import Counters

MAX_LINE_BYTES = 8 * 1024
MAX_HEADERS = 64
READS = ("GET", "HEAD")
# aiohttp has no exception class for too many headers, only this message.
TOO_MANY_HEADERS = "Too many headers received"
# How long to read on after a refusal or the last answer, so that the client can still
# read it.
LINGER_S = 2.0
# A close and a half-close look the same. A client that ends its input after it has
# waited so long for a leader has given up; a script does so at once.
GIVES_UP_AFTER_S = 1.0
# After the end of the input we poll whether all requests are answered, because aiohttp
# does not tell. These are the first and the longest pause.
FIRST_LOOK_S, LOOK_EVERY_S = 0.001, 0.1
# The place of ``tcpi_bytes_acked`` in Linux' ``tcp_info``.
_BYTES_ACKED = slice(120, 128)


@dataclass(frozen=True, slots=True)
class ConnectionSettings:
    """What all connections of a server share."""

    node_id: str
    observer: Counters
    keep_alive_s: float
    on_closed: Callable[["ApiProtocol"], None]
    now_s: Callable[[], float]
    has_leader: Callable[[], bool]


class ConnectionListener(Protocol):
    """Hears of changes of a connection during one request."""

    def resumed(self) -> None:
        """More can be sent again."""

    def lost(self) -> None:
        """The connection has ended."""


class CancelWhenLost:
    """Implements ``ConnectionListener``: cancels a future when the client has gone.

    That ends the handler that waits for the future, too.
    """

    def __init__(self, waiter: "asyncio.Future[Any]") -> None:
        self._waiter = waiter

    def resumed(self) -> None:
        """Nothing is sent yet."""

    def lost(self) -> None:
        """Cancel the future."""
        self._waiter.cancel()


class NoAccessLog(AbstractAccessLogger):
    """Logs nothing: metrics count requests. aiohttp takes no None here."""

    @property
    def enabled(self) -> bool:
        """False, so that aiohttp measures nothing for the log."""
        return False

    def log(
        self, request: web.BaseRequest, response: web.StreamResponse, time: float
    ) -> None:
        """Do nothing."""


def remote_of(peer: object) -> str | None:
    """Return the client's address, as ``request.remote`` would.

    ``peer`` is the ``peername`` of aiohttp's protocol.
    """
    return str(peer[0]) if isinstance(peer, tuple) else None


class RefusedConnection(asyncio.Protocol):
    """A connection beyond the limit."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Close it without an answer, because sending one could block."""
        cast(asyncio.Transport, transport).abort()


class PendingConnection(asyncio.Protocol):
    """A connection whose TLS handshake is not finished, and may never be.

    A failed handshake is not reported, so this object must disappear with its last
    reference. aiohttp's protocols do not, as they are parts of cycles.
    """

    def __init__(
        self,
        ready: Callable[["PendingConnection"], "ApiProtocol | RefusedConnection"],
    ) -> None:
        """``ready`` makes the protocol for the time after the handshake."""
        self._ready = ready
        # With TLS: the transport below it.
        self.tcp: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Hand over to the protocol that speaks HTTP."""
        protocol = self._ready(self)
        transport.set_protocol(protocol)
        if self.tcp is not None and isinstance(protocol, ApiProtocol):
            allow_half_close(self.tcp, transport, protocol.end_input)
        protocol.connection_made(transport)


class ApiProtocol(web.RequestHandler):
    """One HTTP connection, with time limits and an orderly end."""

    __slots__ = (
        "__weakref__",
        "_acked_bytes",
        "_first_request_timer",
        "_is_ending",
        "_is_watching",
        "_left_without_leader_s",
        "_open_transport",
        "_settings",
        "_stuck_checks",
        "_unsent_bytes",
        "has_input_ended",
        "listener",
    )

    def __init__(
        self,
        manager: web.Server,
        *,
        loop: asyncio.AbstractEventLoop,
        settings: ConnectionSettings,
    ) -> None:
        super().__init__(
            manager,
            loop=loop,
            keepalive_timeout=settings.keep_alive_s,
            lingering_time=LINGER_S,
            access_log_class=NoAccessLog,
            max_line_size=MAX_LINE_BYTES,
            max_field_size=MAX_LINE_BYTES,
            max_headers=MAX_HEADERS,
            # A small compressed body can unpack to a huge one. Such bodies are refused.
            auto_decompress=False,
        )
        self._settings = settings
        self._first_request_timer: asyncio.TimerHandle | None = None
        # Kept until the connection has ended: aiohttp drops its transport when it
        # begins to close.
        self._open_transport: asyncio.Transport | None = None
        self._unsent_bytes = 0
        self._acked_bytes = 0
        self._stuck_checks = 0
        # Whether the next answer is the last one.
        self._is_ending = False
        # The listener of the present request, if that waits or has a long answer.
        self.listener: ConnectionListener | None = None
        # Whether the present request is a stream or a blocking query.
        self._is_watching = False
        self.has_input_ended = False
        # When the input ended, if the cluster had no leader then.
        self._left_without_leader_s = -inf

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Bound the wait for the first request.

        Older versions of aiohttp would wait for ever. Newer ones set a timer, too, but
        do not count the connection. So ours is set first.
        """
        self._first_request_timer = self._loop.call_later(
            self._settings.keep_alive_s, self._close_if_silent
        )
        super().connection_made(transport)
        self._open_transport = cast(asyncio.Transport, transport)
        _ = self.peername  # aiohttp caches it now: a lost socket has no peer.

    def connection_lost(self, exc: BaseException | None) -> None:
        """Finish the requests that arrived, then tell the listener and the server."""
        if self._has_work() and not self._is_answering():
            lost = cast(asyncio.Transport, self.transport)
            self.transport = self._open_transport = DiscardingTransport(lost, self)
            self.end_input()
            return
        if self._first_request_timer is not None:
            self._first_request_timer.cancel()
        self._open_transport = None
        super().connection_lost(exc)
        if self.listener is not None:
            self.listener.lost()
        self._settings.on_closed(self)

    def resume_writing(self) -> None:
        """Continue an answer that waited for the client to read."""
        super().resume_writing()
        if self.listener is not None:
            self.listener.resumed()

    @contextmanager
    def listened_by(
        self, listener: ConnectionListener, *, is_watching: bool = False
    ) -> Iterator[None]:
        """Tell ``listener`` of changes until the block ends. It is for reads only.

        ``is_watching``: the end of the input ends the connection.
        """
        self.listener, self._is_watching = listener, is_watching
        if self.transport is None or isinstance(self.transport, DiscardingTransport):
            listener.lost()  # before we began
        try:
            yield
        finally:
            self.listener, self._is_watching = None, False

    def cut_off_if_stuck(self, checks: int) -> None:
        """Cut the connection off if the client read nothing in ``checks`` checks.

        Counted in checks, not in time, so that a paused process cuts off no client when
        it continues. The amount to be sent may stay the same while the client reads: a
        long answer is sent in pieces, each as soon as there is room.
        """
        if self._open_transport is None:
            return
        unsent_bytes, acked_bytes = self._open_transport.get_write_buffer_size(), 0
        if unsent_bytes:
            unsent_bytes += _kernel_unsent_bytes(self._open_transport)
            acked_bytes = _acked_bytes(self._open_transport)
        is_less = not 0 < self._unsent_bytes <= unsent_bytes
        if is_less or acked_bytes != self._acked_bytes:
            self._stuck_checks = 0
        else:
            self._stuck_checks += 1
        self._unsent_bytes, self._acked_bytes = unsent_bytes, acked_bytes
        if self._stuck_checks >= checks:
            self._settings.observer.observe_cut_off()
            self.cut_off()

    @property
    def has_unsent(self) -> bool:
        """True if the client has not received all that was written."""
        transport = self._open_transport
        return transport is not None and bool(
            transport.get_write_buffer_size() or _kernel_unsent_bytes(transport)
        )

    def cut_off(self) -> None:
        """End the connection and its request at once. Unsent answers are lost."""
        if self._task_handler is not None:
            self._task_handler.cancel()
        if self._open_transport is not None:
            self._open_transport.abort()
        self.force_close()

    def _close_if_silent(self) -> None:
        if self._request_count == 0:
            self._settings.observer.observe_cut_off()
            self.force_close()

    # -- the end of the input

    def eof_received(self) -> bool:  # type: ignore[override]
        """Return True if the connection stays open for its answers."""
        if not self._has_work():
            return False
        self.end_input()
        return True

    def end_input(self) -> None:
        """Close the connection as soon as its requests are answered."""
        if self.has_input_ended:
            return
        self.has_input_ended = True
        if not self._settings.has_leader():
            self._left_without_leader_s = self._settings.now_s()
        self._close_when_done(FIRST_LOOK_S)

    def has_given_up(self, since_s: float) -> bool:
        """True if the client left after it had waited for a leader from ``since_s``."""
        return self._left_without_leader_s - since_s > GIVES_UP_AFTER_S

    def _close_when_done(self, pause_s: float) -> None:
        if self._has_work():
            next_s = min(2 * pause_s, LOOK_EVERY_S)
            self._loop.call_later(pause_s, self._close_when_done, next_s)
            return
        # After the last answer aiohttp no longer has the transport.
        if self.transport is None and self._open_transport is not None:
            self._open_transport.close()
        self.force_close()

    def _has_work(self) -> bool:
        """True while a request that can end without more input is not answered."""
        task = self._task_handler
        if self.transport is None or task is None or task.done() or self._is_watching:
            return False
        if self._current_request is not None:
            return self._current_request.content.is_eof() or self._holds_input()
        return self._waiter is None or self._waiter.done() or self._holds_input()

    def _is_answering(self) -> bool:
        """True if only a read is left, or the client has stopped reading answers."""
        request = self._current_request
        is_read = request is not None and request.method in READS
        return self._paused or (is_read and not self._messages)

    def _holds_input(self) -> bool:
        """True if bytes have arrived that aiohttp has not got, or will not get."""
        return False

    # -- the last answer

    @property
    def is_kept(self) -> bool:
        """True if the client may send another request."""
        return self.transport is not None and not self.transport.is_closing()

    def end_soon(self) -> None:
        """Close the connection after the next answer, which announces that."""
        self._is_ending = True

    def finish_response(
        self,
        request: web.BaseRequest,
        resp: web.StreamResponse,
        start_time: float | None,
    ) -> Coroutine[Any, Any, tuple[web.StreamResponse, bool]]:
        """Send an answer. aiohttp calls this for each one, refusals included."""
        if self._is_ending:
            return self._finish_last(request, resp, start_time)
        return super().finish_response(request, resp, start_time)

    async def _finish_last(
        self,
        request: web.BaseRequest,
        resp: web.StreamResponse,
        start_time: float | None,
    ) -> tuple[web.StreamResponse, bool]:
        has_whole_body = request.content.is_eof()
        if not resp.prepared and not self._has_more(has_whole_body=has_whole_body):
            resp.force_close()
            # aiohttp leaves it out for HTTP/1.0.
            resp.headers["Connection"] = "close"
        finished = await super().finish_response(request, resp, start_time)
        # aiohttp reads the rest of a body by itself before it closes.
        if not resp.keep_alive and request.content.is_eof():
            self._hang_up()
        return finished

    def _has_more(self, *, has_whole_body: bool = True) -> bool:
        """True if more requests have arrived. They are answered, too.

        ``has_whole_body``: if not, unread bytes belong to the present request.
        """
        if self._messages or self._message_tail:
            return True
        transport = self._open_transport if has_whole_body else None
        return transport is not None and _has_unread(transport)

    def _hang_up(self) -> None:
        """Close the connection so that the client can still read the last answer.

        A socket that is closed with unread bytes resets the connection, which destroys
        answers on their way. So we only end our direction, and read on until the client
        closes. TLS does that by itself.
        """
        transport = self.transport
        if transport is None:
            return
        if not transport.can_write_eof():
            self.force_close()
            return
        self.close()  # From now on, aiohttp ignores what it reads.
        self.transport = None  # Else it would close the socket at once.
        transport.write_eof()
        self._loop.call_later(LINGER_S, transport.close)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer bytes that are no valid HTTP: they never reach the middleware."""
        if request.writer.output_size > 0:
            raise ConnectionError("the answer has begun, so no error can be sent")
        error: RegistryError
        reason = (message or "").partition("\n")[0].rstrip(": ")
        if isinstance(exc, LineTooLong) or reason == TOO_MANY_HEADERS:
            error = HeadTooLarge(
                f"at most {MAX_HEADERS} headers, each line of at most {MAX_LINE_BYTES}"
                " bytes"
            )
        elif status < 500:
            error = from_status(status, reason)
        else:
            error = unexpected(exc, request.method, request.raw_path)
        response = problem_response(error)
        response.headers[NODE_HEADER] = self._settings.node_id
        self._settings.observer.observe_request(request.method, UNMATCHED, error.status)
        response.force_close()
        return response


def _kernel_unsent_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes in the kernel's buffer that the client has not acknowledged.

    That buffer holds megabytes, and takes more only when a third is free. So a slow
    client reads for long before our own buffer shrinks.
    """
    held = bytes(4)
    try:
        held = fcntl.ioctl(transport.get_extra_info("socket"), termios.TIOCOUTQ, held)
    except (OSError, ValueError, TypeError):
        # Not Linux: only our own buffer can be checked.
        return 0
    return int.from_bytes(held, sys.byteorder)


def _has_unread(transport: asyncio.Transport) -> bool:
    """True if the client has sent something that was not read yet."""
    unread = bytes(4)
    try:
        unread = fcntl.ioctl(
            transport.get_extra_info("socket"), termios.FIONREAD, unread
        )
    except (OSError, ValueError, TypeError):
        return False  # The connection has ended.
    return any(unread)


def _acked_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes that the client has acknowledged so far; 0: not known."""
    own = transport.get_extra_info("socket")
    try:
        info = own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.stop)
    except (OSError, ValueError, AttributeError):
        return 0  # Not Linux, or the socket in the data directory.
    return int.from_bytes(info[_BYTES_ACKED], sys.byteorder)
