"""Sends a request to an instance of its service, and passes the response back."""

import asyncio
import time
from collections.abc import Awaitable
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from typing import Protocol

from aiohttp import ClientPayloadError, web
from aiohttp.connector import Connection

from registry.client.calling.attempts import TIMEOUT, Attempts, Options
from registry.client.calling.bodies import EVENT_STREAM
from registry.client.calling.calls import Call
from registry.client.errors import NoInstance
from registry.client.picking.outcomes import CANCELLED, NOT_CONNECTED, RESET
from registry.client.watching.view import View
from registry.http.connections.sockets import has_hung_up, reset_at_close
from registry.proxy.addressing import Target
from registry.proxy.counters import ProxyCounters
from registry.proxy.errors import ProxyError, StaleConnection
from registry.proxy.exchange import Exchange, ask_for_body, body_timeout
from registry.proxy.heads import (
    UPGRADE,
    Request,
    answer_head,
    codings,
    is_websocket,
    request_head,
)
from registry.proxy.pool import InstancePool, connect_error, refuse_own_port
from registry.proxy.records import CallRecord
from registry.proxy.services import Services
from registry.proxy.websockets import relay_websocket

# A request body of up to this length is buffered, so that the request can be retried.
MAX_KEPT_BYTES = 64 * 1024
# The total time that one call may spend on connecting, over all its tries.
CONNECT_S = 10.0
# A trial call counts as passed once its response body has flowed for this long. Waiting
# for the end of the body would delay the next trial call.
TRIAL_BODY_S = 0.5
# A trial call counts as given up once its body has stalled for this long.
TRIAL_STALL_S = 5.0
LOOK_EVERY_S = 0.05
_WITHOUT_BODY = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


class Begun(Protocol):
    """A call that the fast path (``short_calls``) has begun, and handed over."""

    # The call's tries. The first try has already begun, unless the pick has failed. In
    # that case, ``error`` holds the exception.
    attempts: Attempts
    error: Exception | None
    # If the request has been sent: its connection, and the timeout for the response.
    connection: Connection | None
    limit_s: float


class _Sent(web.StreamResponse):
    """Tells aiohttp that we wrote the response, and whether to keep the connection."""

    def __init__(self, *, keeps_alive: bool) -> None:
        super().__init__()
        self._keeps_alive = keeps_alive

    @property
    def keep_alive(self) -> bool:
        return self._keeps_alive

    async def prepare(self, request: web.BaseRequest) -> None:
        pass

    async def write_eof(self, data: bytes = b"") -> None:
        pass


_KEEP, _CLOSE = _Sent(keeps_alive=True), _Sent(keeps_alive=False)


@dataclass(slots=True)
class HttpRelay:
    """Relays HTTP/1.1 calls."""

    services: Services
    pool: InstancePool
    counters: ProxyCounters
    options: Options
    timeout_s: float
    rewrites_cookies: bool
    # True during shutdown: each connection is then closed after its next response.
    is_stopping: bool = False

    def attempts(
        self, view: View, request: Request, target: Target, *, has_stream: bool
    ) -> Attempts:
        """Return the ``Attempts`` of a request, with no try begun yet."""
        return Attempts(
            self.services.calls,
            view,
            self.options,
            request.method,
            request.headers,
            connect_s=CONNECT_S,
            answer_s=self.timeout_s,
            path=target.path,
            has_stream=has_stream,
            tags=target.name.tags,
        )

    def limit_s(self, attempts: Attempts) -> float:
        """Return how long the current try may wait for its response."""
        return attempts.answer_s(self.timeout_s) or 0.0

    async def call(
        self,
        request: web.BaseRequest,
        target: Target,
        record: CallRecord,
        begun: Begun | None = None,
    ) -> web.StreamResponse:
        """Relay one request. Raises ProxyError only before the response has begun."""
        body: bytes | None
        if begun is None:
            view = await self.services.view(target.name, has_port=target.has_port)
            record.view = view
            body = await self._kept_body(request) if request.body_exists else b""
            attempts = self.attempts(view, request, target, has_stream=body is None)
        else:
            body, attempts = request.content.read_nowait(), begun.attempts
        watch = asyncio.create_task(_notice_hang_up(request)) if body is None else None
        try:
            if begun and begun.error:
                raise begun.error
            async with attempts:
                while True:
                    trying = self._try(request, target, body, attempts, record, begun)
                    if (sent := await trying) is not None:
                        return sent
                    self.counters.retries += 1
                    begun = None
        except NoInstance as error:
            raise ProxyError("no_instance", error.detail) from None
        finally:
            if watch is not None:
                watch.cancel()

    async def _kept_body(self, request: web.BaseRequest) -> bytes | None:
        """Read and return a short request body; return None if it must be streamed."""
        length = request.content_length
        if length is None or length > MAX_KEPT_BYTES:
            return None
        await ask_for_body(request)
        try:
            async with asyncio.timeout(self.timeout_s):
                return await request.content.readexactly(length)
        except TimeoutError:
            raise body_timeout() from None

    async def _try(
        self,
        request: web.BaseRequest,
        target: Target,
        body: bytes | None,
        attempts: Attempts,
        record: CallRecord,
        begun: Begun | None,
    ) -> _Sent | None:
        """Run the current try. Return None if it failed and a retry has begun."""
        call = attempts.call
        record.tries.append(call)
        try:
            if begun and begun.connection:
                head, connection, limit_s = None, begun.connection, begun.limit_s
            else:
                head = request_head(
                    request,
                    target,
                    call.instance,
                    has_stream=body is None,
                    replaced=record.trace_headers(call),
                )
                limit_s = self.limit_s(attempts)
                if target.has_port:
                    refuse_own_port(call.instance, request.get_extra_info("sockname"))
                connect_s = attempts.limited_s(attempts.connect_s)
                connecting = self.pool.connect(call.instance, connect_s)
                connection = await connected(attempts, connecting)
            with closing(Exchange(connection, call, limit_s)) as exchange:
                await exchange.send(request, head, body)
                if attempts.answered(exchange.answer.code):
                    return None
                return await self._answer(request, target, exchange, attempts, record)
        except ProxyError as error:
            retry_or_raise(attempts, error)
            return None

    async def _answer(
        self,
        request: web.BaseRequest,
        target: Target,
        exchange: Exchange,
        attempts: Attempts,
        record: CallRecord,
    ) -> _Sent:
        call, answer = attempts.call, exchange.answer
        is_upgraded = answer.code == HTTPStatus.SWITCHING_PROTOCOLS
        if is_upgraded and not (answer.upgrade and is_websocket(request)):
            raise ProxyError(RESET, "the answer switches to an unknown protocol")
        if request.version < (1, 1) and codings(answer):
            raise ProxyError("bad_request", "its Transfer-Encoding needs HTTP/1.1")
        self.counters.answers[answer.code // 100] += 1
        record.responded(answer.code)
        head = answer_head(
            answer,
            request,
            target,
            call.instance,
            rewrites_cookies=self.rewrites_cookies,
        )
        kind = answer.headers.get("Content-Type", "")
        attempts.expect_body(answer.headers)
        trial = None
        if is_upgraded or kind.startswith(EVENT_STREAM):
            # Report the call now: a stream may last for days, and if a deployment ends
            # it, that is not a failure.
            attempts.report_now()
        elif call.is_trial:
            trial = asyncio.create_task(_judge_trial(attempts))
        try:
            if not is_upgraded:
                return await self._pass_body(request, exchange, head, call)
            await request.writer.write(head + UPGRADE + b"\r\n")
            await relay_websocket(request, exchange)
        except ClientPayloadError:
            call.outcome = record.error = RESET
            call.read_ended()
            detail = f"{call.service} at {call.instance.address}: the answer broke off"
            self.counters.failed(ProxyError(RESET, detail))
            _reset(request)
        except ConnectionError:  # The caller has hung up.
            record.error = CANCELLED
        finally:
            if trial is not None:
                trial.cancel()
        return _CLOSE

    async def _pass_body(
        self, request: web.BaseRequest, exchange: Exchange, head: bytes, call: Call
    ) -> _Sent:
        answer, body, writer = exchange.answer, exchange.body, request.writer
        is_http_11 = request.version >= (1, 1)
        has_body = request.method != "HEAD" and answer.code not in _WITHOUT_BODY
        is_chunked = is_http_11 and has_body and "Content-Length" not in answer.headers
        is_reusable = is_http_11 and request.keep_alive and request.content.is_eof()
        is_last = self.is_stopping or not is_reusable
        if is_last:
            head += b"Connection: close\r\n"
        if is_chunked:
            head += b"Transfer-Encoding: %bchunked\r\n\r\n" % codings(answer)
            await writer.write(head)
            writer.enable_chunking()
        else:
            await writer.write(head + b"\r\n" + body.read_nowait())
        while not body.at_eof():
            await writer.drain()
            call.read_began()
            piece = await body.readany()
            call.read_ended()
            await writer.write(piece)
        call.body_ended()
        await writer.write_eof()
        if exchange.upload and answer.code < HTTPStatus.MULTIPLE_CHOICES:
            # Let the upload finish: the instance may have sent a success status before
            # it has read the whole request.
            await asyncio.wait([exchange.upload], timeout=self.timeout_s)
        return _CLOSE if is_last else _KEEP


async def _notice_hang_up(request: web.BaseRequest) -> None:
    """Poll until the caller disconnects, and then abort the caller's connection.

    The event loop would not notice the disconnect, because it does not read the
    caller's socket while an upload stalls.
    """
    while (transport := request.transport) is not None:
        if has_hung_up(transport):
            transport.abort()
        await asyncio.sleep(LOOK_EVERY_S)


async def _judge_trial(attempts: Attempts) -> None:
    call = attempts.call
    await asyncio.sleep(TRIAL_BODY_S)
    while call.reading_s and call.flowed_s < TRIAL_BODY_S and not call.is_stream:
        if time.monotonic() - call.reading_s >= TRIAL_STALL_S:
            break
        await asyncio.sleep(LOOK_EVERY_S)
    else:
        call.read_ended()
    attempts.report_now()


async def connected[T](attempts: Attempts, connecting: Awaitable[T]) -> T:
    """Await a connection. Raises ProxyError.

    If a service has only one instance, the try at that instance gets the whole connect
    timeout. If a second instance becomes listed during that try, the wait ends early,
    so that time is left for a retry.
    """

    def end_early() -> None:
        if not span.expired() and attempts.should_connect_elsewhere():
            span.reschedule(0)

    try:
        async with asyncio.timeout(None) as span:
            attempts.call.on_late = end_early
            return await connecting
    except TimeoutError as error:
        raise connect_error(error) from None
    finally:
        attempts.call.on_late = None


def retry_or_raise(attempts: Attempts, error: ProxyError) -> None:
    """Record a failed try, and begin a retry. Raises ProxyError if none is allowed."""
    call, is_instances = attempts.call, error.code in (NOT_CONNECTED, RESET, TIMEOUT)
    outcome = error.code if is_instances else CANCELLED
    reported = CANCELLED if isinstance(error, StaleConnection) else outcome
    if not attempts.failed(outcome, reported_as=reported):
        detail = f"{call.service} at {call.instance.address}: {error.detail}"
        raise ProxyError(error.code, detail) from None


def _reset(request: web.BaseRequest) -> None:
    """Reset the caller's connection if the caller uses HTTP/1.0.

    This tells the caller that the response broke off. In HTTP/1.0, closing the
    connection can mark the end of a body. So after a normal close, the caller would
    take the partial body for a complete one.
    """
    if request.version < (1, 1) and (transport := request.transport) is not None:
        reset_at_close(transport)
        transport.abort()
