"""Connections to instances, and one try of a request on such a connection.

It uses aiohttp's pool, parser and writer, but no session: a session adds headers,
follows redirects and repeats requests, and it cannot relay a WebSocket's bytes.
"""

import asyncio
import errno
import os
import ssl
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from http import HTTPStatus
from typing import Any, cast

import aiohttp
from aiohttp import StreamReader, web
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection
from aiohttp.http import HttpProcessingError, RawResponseMessage, StreamWriter
from yarl import URL

from registry.client.calling.calls import Call
from registry.client.calling.outcomes import NOT_CONNECTED, RESET
from registry.client.instance import Instance
from registry.client.integrations.target import TIMEOUT
from registry.http.connections.aiohttp_private import tls_protocol
from registry.http.connections.sockets import LINGER_S, detect_dead_peers
from registry.outbound import client_tls
from registry.proxy.errors import ProxyError
from registry.proxy.heads import CONTINUE

MAX_HEADERS = 128
MAX_LINE_BYTES = 32 * 1024
# aiohttp stops reading a body when twice as much waits to be sent on.
BUFFER_BYTES = 64 * 1024
# Shorter than any usual server's, so that none closes a connection that we reuse.
IDLE_S = 1.0
# A server may close the connection of a caller that pauses for so long.
STALLED_S = 2.0
_MAX_CACHED = 1_024


class InstanceProtocol(ResponseHandler):
    """aiohttp's protocol, except that each body ends as the instance has ended it."""

    is_idle = awaits_head = False
    _plain_socket: Any = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        own = transport.get_extra_info("socket")
        detect_dead_peers(own)
        if transport.get_extra_info("sslcontext") is None:
            self._plain_socket = own
        else:
            # When the socket ends, uvloop drops what it has not decrypted yet.
            cast(Any, transport).set_read_buffer_limits(high=1, low=0)

    def data_received(self, data: bytes) -> None:
        if self.is_idle and data:  # It would pass for the next request's answer.
            self.close()
            return
        if self.awaits_head:
            # The parser drops a whole answer if stray bytes follow in the same piece.
            self.awaits_head = False
            head, end, data = data.partition(b"\r\n\r\n")
            super().data_received(head + end)
        super().data_received(data)

    def pause_reading(self) -> None:
        # A paused parser would lose its unparsed bytes when TLS closes.
        self._reading_paused = True
        self._pause_transport_reading()

    def connection_lost(self, exc: BaseException | None) -> None:
        if exc is not None and self._plain_socket is not None:
            for rest in _unread(self._plain_socket):
                self.data_received(rest)
        if exc is not None and not isinstance(exc, BrokenPipeError):
            self._parser = None  # It would take a reset for the end of an unsized body.
        body = self._payload
        super().connection_lost(exc)
        # After an invalid chunk, aiohttp would let the reader wait for ever.
        if body is not None and not body.is_eof():
            body.set_exception(aiohttp.ClientPayloadError())


def _unread(own: Any) -> Iterator[bytes]:
    """An instance that refuses an upload closes, so a write may fail before we read."""
    with suppress(OSError):
        while rest := os.read(own.fileno(), BUFFER_BYTES):
            yield rest


@lru_cache
def _reading_to_the_end(loops_tls: Any) -> Any:
    """Return a class for TLS that also decrypts what ``_unread`` finds."""

    class Tls(loops_tls):  # type: ignore[misc]
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            self._socket = transport.get_extra_info("socket")
            super().connection_made(transport)

        def connection_lost(self, exc: BaseException | None) -> None:
            for rest in _unread(self._socket) if exc else ():
                self.get_buffer(len(rest))[: len(rest)] = rest
                self.buffer_updated(len(rest))
            super().connection_lost(exc)

    return Tls


class _Connector(aiohttp.TCPConnector):
    async def _wrap_create_connection(self, *_: Any, **options: Any) -> Any:
        loop, connect = asyncio.get_running_loop(), super()._wrap_create_connection
        protocol = InstanceProtocol(loop)
        context, name = options.pop("ssl"), options.pop("server_hostname")
        if context is None:
            return await connect(lambda: protocol, **options)
        # As `start_tls` does it. A cancelled `connect` would not tell the protocol.
        plain = (await connect(asyncio.Protocol, **options))[0]
        handshake = loop.create_future()
        try:
            if plain.is_closing():
                raise ConnectionResetError
            tls_class = _reading_to_the_end(tls_protocol(loop))
            tls = tls_class(loop, protocol, context, handshake, server_hostname=name)
            plain.pause_reading()
            plain.set_protocol(tls)
            plain.resume_reading()
            tls.connection_made(plain)
            await handshake
        except BaseException:
            plain.abort()
            raise
        return protocol.transport, protocol


class InstancePool:
    """Opens connections, and keeps idle ones. ``tls`` None: trust the system."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._loop = asyncio.get_running_loop()
        self._connector = _Connector(
            limit=0,
            keepalive_timeout=IDLE_S,
            resolver=aiohttp.ThreadedResolver(),
            ssl=tls or client_tls.system_https(),
        )
        self._key_of = lru_cache(_MAX_CACHED)(self._new_key)

    async def connect(self, instance: Instance, limit_s: float | None) -> Connection:
        """Raises ProxyError."""
        try:
            key = self._key_of(instance.scheme, instance.netloc)
            limit = aiohttp.ClientTimeout(connect=limit_s)
            return await self._connector.connect(key, [], limit)
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise connect_error(error.__cause__ or error) from None

    async def close(self) -> None:
        """Close all connections."""
        await self._connector.close(abort_ssl=True)

    def _new_key(self, scheme: str, netloc: str) -> aiohttp.ClientRequest:
        return aiohttp.ClientRequest(
            "GET", URL(f"{scheme}://{netloc}"), loop=self._loop
        )


def connect_error(cause: BaseException) -> ProxyError:
    """Return the error for a connection to an instance that could not be made."""
    if getattr(cause, "errno", None) in (errno.EMFILE, errno.ENFILE):
        return ProxyError("too_many_connections", "the proxy has too many open files")
    unnamed = "closed at once" if isinstance(cause, ConnectionError) else "timed out"
    detail = f"no connection: {str(cause) or unnamed}"
    if isinstance(cause, ssl.SSLCertVerificationError):
        detail += "; see --instance-ca-file"
    return ProxyError(NOT_CONNECTED, detail)


class Exchange:
    """One request and its answer. The answer may begin before an upload has ended."""

    answer: RawResponseMessage
    body: StreamReader

    def __init__(self, connection: Connection, call: Call, limit_s: float) -> None:
        """``limit_s``: how long the request may make no progress before its answer."""
        self._connection = connection
        self._call = call
        self._limit_s = limit_s
        self._loop = asyncio.get_running_loop()
        self.protocol = cast(InstanceProtocol, connection.protocol)
        self.writer = StreamWriter(self.protocol, self._loop)
        self.upload: asyncio.Task[None] | None = None
        # True if the caller has stopped reading the answer for STALLED_S.
        self.was_stalled = False
        self._is_sent = False
        self._waits_for_caller = False
        self._timer = self._loop.call_later(limit_s, self._check_progress)

    async def send(
        self, request: web.BaseRequest, head: bytes, body: bytes | None
    ) -> None:
        """Send the request, and wait for its answer's head. Raises ProxyError.

        Without ``body``, the request's body is streamed.
        """
        self.protocol.is_idle, self.protocol.awaits_head = False, True
        if request.method == "HEAD":
            self.protocol.force_close()  # Some servers send a body all the same.
        self.protocol.set_response_params(
            skip_payload=request.method == "HEAD",
            read_until_eof=True,
            auto_decompress=False,
            read_bufsize=BUFFER_BYTES,
            max_line_size=MAX_LINE_BYTES,
            max_field_size=MAX_LINE_BYTES,
            max_headers=MAX_HEADERS,
        )
        try:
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
            # The rest of the message quotes the answer.
            cause = error.message.partition(":")[0]
            raise ProxyError(
                RESET, f"invalid HTTP/1.1 in the answer: {cause}"
            ) from None
        except (aiohttp.ClientError, OSError):
            if self._waits_for_caller and self._call.took_s >= STALLED_S:
                raise body_timeout() from None
            raise ProxyError(RESET, "the connection broke before the answer") from None
        finally:
            self._timer.cancel()

    def close(self) -> None:
        """Keep the connection for the next request if both messages are complete."""
        if self.upload is not None:
            self.upload.cancel()
        transport = self._connection.transport
        if transport is not None and transport.get_write_buffer_size():
            self._is_sent = False
            self._loop.call_later(LINGER_S, transport.abort)
        if self._is_sent and self._call.status:
            self.protocol.is_idle = True
            self._connection.release()
        else:
            self._connection.close()

    async def _upload(self, request: web.BaseRequest) -> None:
        if request.content_length is None:
            self.writer.enable_chunking()
        with suppress(OSError):  # The reader of the answer notices that, too.
            self._waits_for_caller = True
            async for piece in request.content.iter_any():
                self._progressed()
                await self.writer.write(piece)
                self._waits_for_caller = True
            self._progressed()
            await self.writer.write_eof()
            self._is_sent = True

    def _progressed(self) -> None:
        """A long upload must not make its instance look slow."""
        self._waits_for_caller = False
        if not self._call.status:
            self._call.began_s = time.monotonic()

    def _check_progress(self) -> None:
        if (left_s := self._limit_s - self._call.took_s) > 0:
            self._timer = self._loop.call_later(left_s, self._check_progress)
        elif self._waits_for_caller:
            self.protocol.set_exception(body_timeout())
        else:
            detail = f"no answer within {self._limit_s:.3g} s; see --timeout"
            self.protocol.set_exception(ProxyError(TIMEOUT, detail))


async def ask_for_body(request: web.BaseRequest) -> None:
    """Answer ``Expect: 100-continue``, if the caller has sent it."""
    if "Expect" in request.headers and request.version >= (1, 1):
        with suppress(ConnectionError):
            await request.writer.write(CONTINUE)


def body_timeout() -> ProxyError:
    """Return the error for a caller that stops sending its body."""
    return ProxyError("body_timeout", "the request's body has stopped arriving")
