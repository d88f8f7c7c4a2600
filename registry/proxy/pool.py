"""Connections to instances.

aiohttp and uvloop can lose the last bytes of a connection that closes, such as the
refusal of an upload. The classes here keep them.
"""

import asyncio
import errno
import os
import ssl
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any, cast

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection
from yarl import URL

from registry.client.calling.outcomes import NOT_CONNECTED
from registry.client.instance import Instance
from registry.http.connections.aiohttp_private import tls_protocol
from registry.http.connections.sockets import detect_dead_peers
from registry.outbound import client_tls
from registry.proxy.errors import ProxyError

# aiohttp stops reading a body when twice as much waits to be sent on.
BUFFER_BYTES = 64 * 1024
# Shorter than any usual server's, so that none closes a connection that we reuse.
IDLE_S = 1.0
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
