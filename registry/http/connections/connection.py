"""The part of a connection that aiohttp handles. See `fast/protocol.py` for the rest.

Even input that is not valid HTTP gets an error response in our usual format.

When the replica stops, or a connection is old, its next response says ``Connection:
close``. So the client sends nothing more on it, and no request is lost.
"""

import asyncio
import re
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import Any, Protocol, cast

from aiohttp import web
from aiohttp.abc import AbstractAccessLogger
from aiohttp.http_exceptions import LineTooLong

from registry.errors import HeadTooLarge, RegistryError
from registry.health.leases.batch_delay import Pace
from registry.http.answers import NODE_HEADER, UNMATCHED
from registry.http.connections import sockets
from registry.http.connections.half_close import DiscardingTransport
from registry.http.connections.limits import Connection
from registry.http.connections.sockets import LINGER_S
from registry.http.problems import from_status, problem_response, unexpected
from registry.support.private_apis.request_handler import RequestHandler
from registry.telemetry.counters import Counters

MAX_LINE_BYTES = 8 * 1024
# A write's request line may be this long, provided that it exceeds MAX_LINE_BYTES only
# because of an explanation in the query, such as a stack trace.
MAX_EXPLAINED_LINE_BYTES = 256 * 1024
_EXPLANATION = re.compile(r"[?&](?:crashed|note|reason)=[^&]*")
MAX_HEADERS = 64
# aiohttp pauses reading once it has buffered twice this many bytes of a body for the
# handler.
READ_BUFFER_BYTES = 16 * 1024
READS = ("GET", "HEAD")
# aiohttp has no exception class for too many headers, only this message.
TOO_MANY_HEADERS = "Too many headers received"
# A client that has closed its connection is gone, but a client that has closed only its
# sending side (a half-close) still reads the response. The server sees an EOF in both
# cases, and can tell them apart only by timing: a script half-closes right after it has
# sent its request. So if the EOF arrives after the request has waited this long for a
# leader, we assume that the client has given up.
GIVES_UP_AFTER_S = 1.0
# After the end of the input we poll whether all requests are answered, because aiohttp
# has no callback for that. These are the first and the longest polling interval.
FIRST_POLL_S, LOOK_EVERY_S = 0.001, 0.1


def judge_long_line(request: web.Request) -> None:
    """Raise HeadTooLarge for a request whose URL exceeds MAX_LINE_BYTES.

    There is one exception. A write may carry a long free text in its query, for example
    in `reason=`. Such a write is accepted if its URL is short enough without that text.
    """
    path, mark, query = request.raw_path.partition("?")
    rest = path + _EXPLANATION.sub("", mark + query)
    if request.method in READS or len(rest) > MAX_LINE_BYTES:
        raise _head_too_large()


def _head_too_large() -> HeadTooLarge:
    return HeadTooLarge(
        f"at most {MAX_HEADERS} headers, each line of at most {MAX_LINE_BYTES} bytes"
    )


@dataclass(frozen=True, slots=True)
class ConnectionSettings:
    """The settings that are shared by all connections of a server."""

    manager: web.Server
    loop: asyncio.AbstractEventLoop
    node_id: str
    observer: Counters
    keep_alive_s: float
    on_closed: Callable[[Connection], None]
    now_s: Callable[[], float]
    has_leader: Callable[[], bool]
    body_follows_s: float
    # Returns extra headers for the last response of a connection.
    last_headers: Callable[[], dict[str, str]] = dict


class ConnectionListener(Protocol):
    """Receives a connection's events during one request."""

    def resumed(self) -> None:
        """Called when the write buffer has room again."""

    def lost(self) -> None:
        """Called when the connection has ended."""


class CancelWhenLost:
    """Implements ``ConnectionListener``: cancels a future when the client has gone.

    That also ends the handler that awaits the future.
    """

    def __init__(self, waiter: asyncio.Future[Any]) -> None:
        self._waiter = waiter

    def resumed(self) -> None:
        """Do nothing: no response is being sent yet."""

    def lost(self) -> None:
        """Cancel the future."""
        self._waiter.cancel()


class NoAccessLog(AbstractAccessLogger):
    """Logs nothing, since the metrics already count the requests.

    This class exists because aiohttp does not accept None as its access logger.
    """

    @property
    def enabled(self) -> bool:
        """False, so that aiohttp measures nothing for the log."""
        return False

    def log(
        self, request: web.BaseRequest, response: web.StreamResponse, time: float
    ) -> None:
        """Do nothing."""


class ApiProtocol(RequestHandler):
    """aiohttp's protocol, extended with a graceful close."""

    __slots__ = (
        "__weakref__",
        "_is_ending",
        "_is_watching",
        "_left_without_leader_s",
        "_on_closed",
        "_open_transport",
        "_settings",
        "belong_to",
        "has_input_ended",
        "listener",
        "pace",
    )

    def __init__(
        self,
        settings: ConnectionSettings,
        on_closed: Callable[[], None],
        belong_to: Callable[[str], None],
    ) -> None:
        super().__init__(
            settings.manager,
            loop=settings.loop,
            # Connections inherit TCP keepalive from the listening socket. Setting it
            # again fails on macOS if the client has already reset the connection.
            tcp_keepalive=False,
            keepalive_timeout=settings.keep_alive_s,
            lingering_time=LINGER_S,
            access_log_class=NoAccessLog,
            max_line_size=MAX_EXPLAINED_LINE_BYTES,
            max_field_size=MAX_LINE_BYTES,
            max_headers=MAX_HEADERS,
            read_bufsize=READ_BUFFER_BYTES,
            # A small compressed body can unpack to a huge one, so we refuse all
            # compressed bodies.
            auto_decompress=False,
        )
        self._settings = settings
        self._on_closed = on_closed
        self.belong_to = belong_to
        # Our own reference to the transport, kept until the connection has ended.
        # aiohttp drops its reference as soon as it begins to close.
        self._open_transport: asyncio.Transport | None = None
        # Whether the next response is the last one.
        self._is_ending = False
        # The listener of the current request, if the request waits or has a long
        # response.
        self.listener: ConnectionListener | None = None
        # Whether the present request is a stream or a blocking query.
        self._is_watching = False
        self.has_input_ended = False
        self.pace: Pace | None = None
        # The time at which the client ended its input, if the cluster had no leader
        # then.
        self._left_without_leader_s = -inf

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._open_transport = cast(asyncio.Transport, transport)
        # Make aiohttp cache the peer's address now: a lost socket no longer knows it.
        _ = self.peername

    def connection_lost(self, exc: BaseException | None) -> None:
        """Finish the requests that arrived, then tell the listener and the server."""
        if self._has_work() and not self._is_answering():
            lost = cast(asyncio.Transport, self.transport)
            self.transport = self._open_transport = DiscardingTransport(
                lost, self, self.peername
            )
            self.end_input()
            return
        self._open_transport = None
        super().connection_lost(exc)
        if self.listener is not None:
            self.listener.lost()
        # These two callbacks form reference cycles with this object, so replace them.
        # Once `gc.freeze` has frozen a cycle, the garbage collector never frees it.
        self.belong_to = lambda _: None
        on_closed, self._on_closed = self._on_closed, lambda: None
        on_closed()

    def resume_writing(self) -> None:
        """Continue a response that waited for the client to read."""
        super().resume_writing()
        if self.listener is not None:
            self.listener.resumed()

    @contextmanager
    def listened_by(
        self, listener: ConnectionListener, *, is_watching: bool = False
    ) -> Iterator[None]:
        """Send the connection's events to ``listener`` during the ``with`` block.

        This is meant for read requests. Pass ``is_watching`` for a stream or a blocking
        query: the connection then closes as soon as the client sends EOF.
        """
        self.listener, self._is_watching = listener, is_watching
        if self.transport is None or isinstance(self.transport, DiscardingTransport):
            listener.lost()  # The connection was lost before the block began.
        try:
            yield
        finally:
            self.listener, self._is_watching = None, False

    def cut_off(self) -> None:
        """End the connection and its request at once. Unsent responses are lost."""
        if self.task is not None:
            self.task.cancel()
        if self._open_transport is not None:
            sockets.reset_at_close(self._open_transport, resets=self._is_watching)
            self._open_transport.abort()
        self.force_close()

    # -- used by the fast path

    @property
    def is_idle(self) -> bool:
        """True if aiohttp waits for a request and does nothing else."""
        is_blocked = self.writing_paused or self.is_full or self.has_input_ended
        return self.is_waiting and not is_blocked

    def leave(self) -> float:
        """Detach aiohttp from the connection, but keep the connection open.

        Return the time of the last response.
        """
        self.transport = self._open_transport = None
        super().connection_lost(None)
        return self.answered_s

    def drop_transport(self) -> bool:
        """Let go of the transport of a lost connection, and return True.

        The calling code can then call ``connection_lost`` at a later time. But if a
        request still has to be carried out, keep the transport and return False.
        """
        if self.has_queued or self._has_work():
            return False
        self.transport = self._open_transport = None
        return True

    # -- the end of the input

    def end_input(self) -> None:
        """Handle the client's EOF: close once all requests are answered."""
        if self.has_input_ended:
            return
        self.has_input_ended = True
        if not self._settings.has_leader():
            self._left_without_leader_s = self._settings.now_s()
        self._close_when_done(FIRST_POLL_S)

    def has_given_up(self, since_s: float) -> bool:
        """True if the client left after waiting too long for a leader.

        ``since_s`` is the time at which its request began to wait.
        """
        return self._left_without_leader_s - since_s > GIVES_UP_AFTER_S

    def _close_when_done(self, pause_s: float) -> None:
        if self._has_work():
            next_s = min(2 * pause_s, LOOK_EVERY_S)
            self.loop.call_later(pause_s, self._close_when_done, next_s)
            return
        # After the last response aiohttp no longer has the transport.
        if self.transport is None and self._open_transport is not None:
            sockets.close(self._open_transport)
        self.force_close()

    def _has_work(self) -> bool:
        """True while a fully received request has not been answered yet."""
        if self.transport is None or self.task is None or self._is_watching:
            return False
        if self.request is not None:
            return self.request.content.is_eof()
        return not self.is_waiting

    def _is_answering(self) -> bool:
        """True if a lost connection may drop its remaining work.

        That is so in two cases: the client has stopped reading its responses, or the
        last remaining request is a GET or HEAD.
        """
        is_read = self.request is not None and self.request.method in READS
        return self.writing_paused or (is_read and not self.has_queued)

    # -- the last response

    def end_soon(self) -> None:
        """Make the next response announce a close, and then close the connection."""
        self._is_ending = True

    def finish_response(
        self,
        request: web.BaseRequest,
        resp: web.StreamResponse,
        start_time: float | None,
    ) -> Coroutine[Any, Any, tuple[web.StreamResponse, bool]]:
        """Send a response. aiohttp calls this for each one, refusals included."""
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
            resp.headers.update(self._settings.last_headers())
            if request.version < (1, 1):  # aiohttp omits the header for HTTP/1.0.
                resp.headers["Connection"] = "close"
        finished = await super().finish_response(request, resp, start_time)
        # If the request's body is incomplete, do not hang up: aiohttp reads the rest of
        # the body by itself, and then closes.
        if not resp.keep_alive and request.content.is_eof():
            self._hang_up()
        return finished

    def _has_more(self, *, has_whole_body: bool) -> bool:
        """True if more (pipelined) requests have arrived, which must be answered, too.

        If ``has_whole_body`` is False, unread bytes belong to the current request.
        """
        if self.has_more_input:
            return True
        transport = self._open_transport if has_whole_body else None
        return transport is not None and sockets.has_unread(transport)

    def _hang_up(self) -> None:
        if (transport := self.transport) is not None:
            self.close()  # From now on, aiohttp ignores what it reads.
            self.transport = None  # Otherwise aiohttp would close the socket at once.
            sockets.hang_up(transport, self.loop)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Respond to invalid HTTP, which never reaches the middleware."""
        if request.writer.output_size > 0:
            raise ConnectionError("the answer has begun, so no error can be sent")
        error: RegistryError
        reason = (message or "").partition("\n")[0].rstrip(": ")
        if isinstance(exc, LineTooLong) or reason == TOO_MANY_HEADERS:
            error = _head_too_large()
        elif status < 500:
            error = from_status(status, reason)
        else:
            error = unexpected(exc, request.method, request.raw_path)
        response = problem_response(error)
        response.headers[NODE_HEADER] = self._settings.node_id
        self._settings.observer.observe_request(request.method, UNMATCHED, error.status)
        response.force_close()
        return response
