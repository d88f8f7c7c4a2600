"""One try of a request, on a connection to an instance.

This module uses aiohttp's pool, parser and writer, but no ``ClientSession``: a session
adds headers, follows redirects and repeats requests, and it cannot relay a WebSocket's
bytes.
"""

import asyncio
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import cast

import aiohttp
from aiohttp import StreamReader, web
from aiohttp.connector import Connection
from aiohttp.http import HttpProcessingError, RawResponseMessage, StreamWriter

from registry.client.calling.attempts import TIMEOUT
from registry.client.calling.calls import Call
from registry.client.calling.progress import HeadersTimer, pieces
from registry.client.picking.outcomes import RESET
from registry.http.connections.sockets import LINGER_S
from registry.proxy.buffers import BUFFER_BYTES
from registry.proxy.errors import ProxyError, StaleConnection
from registry.proxy.heads import CONTINUE
from registry.proxy.pool import InstanceProtocol

MAX_HEADERS = 128
MAX_LINE_BYTES = 32 * 1024


class Exchange:
    """One request and its response.

    The response may begin before the request's body has been sent completely.
    """

    answer: RawResponseMessage
    body: StreamReader

    def __init__(self, connection: Connection, call: Call, limit_s: float) -> None:
        """``limit_s`` is how long the request may stall before the response begins."""
        self._connection = connection
        self._call = call
        self._limit_s = limit_s
        self._loop = asyncio.get_running_loop()
        self.protocol = cast(InstanceProtocol, connection.protocol)
        self.writer = StreamWriter(self.protocol, self._loop)
        self.upload: asyncio.Task[None] | None = None
        self._is_sent = False

    async def send(
        self, request: web.BaseRequest, head: bytes | None, body: bytes | None
    ) -> None:
        """Send the request, and wait for the response headers. Raises ProxyError.

        ``head`` is the request line and headers, or None if the request has already
        been sent. If ``body`` is None, the body is streamed from ``request``.
        """
        call = self._call
        limit_s = min(self._limit_s, call.timeout_s or self._limit_s)
        expire = partial(self._time_out, limit_s)
        timer = HeadersTimer(call, limit_s, expire, call.took_s if head is None else 0)
        try:
            if head is not None:
                await_response(self.protocol, has_body=request.method != "HEAD")
                await self.writer.write(head + (body or b""), drain=False)
            if body is None:
                self.upload = self._loop.create_task(self._upload(request))
            else:
                self._is_sent = True
            while True:
                self.answer, self.body = await self.protocol.read()
                status = self.answer.code
                if status >= HTTPStatus.OK or status == HTTPStatus.SWITCHING_PROTOCOLS:
                    return
                if status == HTTPStatus.CONTINUE and body is None:
                    await ask_for_body(request)
        except HttpProcessingError as error:
            # Keep only the start of the message, as the rest quotes the response.
            cause = error.message.partition(":")[0]
            raise ProxyError(
                RESET, f"invalid HTTP/1.1 in the answer: {cause}"
            ) from None
        except aiohttp.ClientError, OSError:
            if self.protocol.was_stale:
                raise StaleConnection from None
            if call.waits_for_caller:
                call.resume()
                if call.has_paused:
                    raise body_timeout() from None
            raise ProxyError(RESET, "the connection broke before the answer") from None
        finally:
            timer.cancel()

    def close(self) -> None:
        """Return the connection to the pool, or close it if the call is incomplete."""
        if self.upload is not None:
            self.upload.cancel()
        transport = self._connection.transport
        if transport is not None and transport.get_write_buffer_size():
            self._is_sent = False
            self._loop.call_later(LINGER_S, transport.abort)
        if self._is_sent and self._call.status and not self.answer.should_close:
            self.protocol.release(self._connection)
        else:
            self._connection.close()

    async def _upload(self, request: web.BaseRequest) -> None:
        if request.content_length is None:
            self.writer.enable_chunking()
        call = self._call
        call.pause()
        # Ignore a write error here, as reading the response will also fail.
        with suppress(OSError):
            while part := await self._next_part(request):
                for piece in pieces(part, call):
                    await self.writer.write(piece, LIMIT=0)
            call.resume()
            await self.writer.write_eof()
            self._is_sent = True

    async def _next_part(self, request: web.BaseRequest) -> bytes:
        timer = self._loop.call_later(self._limit_s, self._stalled)
        try:
            return await request.content.readany()
        finally:
            timer.cancel()

    def _stalled(self) -> None:
        if not self._call.status:
            self.protocol.set_exception(body_timeout())

    def _time_out(self, limit_s: float) -> None:
        cause = "--timeout" if limit_s == self._limit_s else "the policy's timeout_ms"
        detail = f"no answer within {limit_s:.3g} s; see {cause}"
        self.protocol.set_exception(ProxyError(TIMEOUT, detail))


def await_response(protocol: InstanceProtocol, *, has_body: bool) -> None:
    """Set up aiohttp's parser for the next response on this connection."""
    protocol.idle_since_s, protocol.awaits_head = 0.0, True
    if not has_body:
        # Do not reuse the connection: some servers send a body even for HEAD.
        protocol.force_close()
    protocol.set_response_params(
        skip_payload=not has_body,
        read_until_eof=True,
        auto_decompress=False,
        read_bufsize=BUFFER_BYTES,
        max_line_size=MAX_LINE_BYTES,
        max_field_size=MAX_LINE_BYTES,
        max_headers=MAX_HEADERS,
    )


async def ask_for_body(request: web.BaseRequest) -> None:
    """Answer ``Expect: 100-continue``, if the caller has sent it."""
    if "Expect" in request.headers and request.version >= (1, 1):
        with suppress(ConnectionError):
            await request.writer.write(CONTINUE)


def body_timeout() -> ProxyError:
    """Return the error for a caller that stops sending its body."""
    return ProxyError("body_timeout", "the request's body has stopped arriving")
