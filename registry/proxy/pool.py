"""Connections to instances.

aiohttp and uvloop can lose the last bytes of a connection that closes, such as the
refusal of an upload. The classes here keep them.

Some servers, such as uWSGI, close each connection after one response without saying so.
A request that is sent just before that close is lost. So the pool stops reusing the
connections of such a *closer*, until one that it keeps idle as a probe stays open.
"""

import asyncio
import errno
import ssl
import time
from functools import lru_cache
from typing import Any, cast

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection
from yarl import URL

from registry.client.calling.outcomes import NOT_CONNECTED
from registry.client.instance import Instance
from registry.http.connections.aiohttp_private import tls_protocol
from registry.http.connections.sockets import (
    detect_dead_peers,
    kernel_unsent_bytes,
)
from registry.outbound import client_tls
from registry.proxy.buffers import ReadBudget
from registry.proxy.errors import ProxyError

# Shorter than any usual server's, so that none closes a connection that we reuse.
IDLE_S = 1.0
PROBE_EVERY_S, PROBE_S = 5.0, 1.5
_MAX_CACHED = 1_024


class InstanceProtocol(ResponseHandler):
    """aiohttp's protocol, except that each body ends as the instance has ended it."""

    idle_since_s = 0.0
    awaits_head = False
    # True if the instance closed after one response, and left the next request unread.
    was_stale = False
    responses = 0
    netloc = ""
    below_tls: asyncio.Transport | None = None

    def __init__(self, closers: dict[str, float]) -> None:
        super().__init__(asyncio.get_running_loop())
        self._closers = closers

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        detect_dead_peers(transport.get_extra_info("socket"))
        if transport.get_extra_info("sslcontext") is not None:
            cast(Any, transport).set_write_buffer_limits(high=1, low=0)

    def release(self, connection: Connection) -> None:
        """End a complete exchange: keep the connection, close it, or probe with it."""
        self.idle_since_s = now_s = time.monotonic()
        self.responses += 1
        if self.transport is None:
            self._note_close()
        if self.responses > 1 or self.netloc not in self._closers:
            connection.release()
        elif now_s < self._closers[self.netloc] or self.should_close:
            connection.close()
        else:
            self._closers[self.netloc] = now_s + PROBE_EVERY_S
            self._loop.call_later(PROBE_S, self._end_probe, connection)

    def _end_probe(self, connection: Connection) -> None:
        if self.is_connected():
            self._closers.pop(self.netloc, None)
        connection.close()

    def _note_close(self, *, is_unread: bool = False) -> None:
        now_s, closers = time.monotonic(), self._closers
        is_early = self.awaits_head or now_s < self.idle_since_s + IDLE_S
        if self.responses == 1 and is_early:
            self.was_stale |= is_unread
            closers.setdefault(self.netloc, now_s + PROBE_EVERY_S)
            if len(closers) > _MAX_CACHED:
                del closers[next(iter(closers))]

    def eof_received(self) -> None:
        if (own := self.transport) is not None:
            self._note_close(is_unread=kernel_unsent_bytes(own) > 0)

    def data_received(self, data: bytes) -> None:
        if self.idle_since_s and data:  # It would pass for the next response.
            self.close()
            return
        if self.awaits_head and data:
            # The parser drops a whole answer if stray bytes follow in the same piece.
            self.awaits_head = False
            head, end, data = data.partition(b"\r\n\r\n")
            super().data_received(head + end)
        super().data_received(data)

    def pause_reading(self) -> None:
        # A paused parser would lose its unparsed bytes when TLS closes.
        self._reading_paused = True
        if self.below_tls is None:
            self._pause_transport_reading()
        elif not self.below_tls.is_closing():
            # When the socket ends, paused TLS would drop what it has not decrypted.
            self.below_tls.pause_reading()

    def resume_reading(self, resume_parser: bool = True) -> None:
        if self._reading_paused:
            if self.below_tls is not None and not self.below_tls.is_closing():
                self.below_tls.resume_reading()
            super().resume_reading(resume_parser=False)

    def close(self) -> None:
        self.resume_reading()  # TLS waits for the other side's close.
        super().close()

    def connection_lost(self, exc: BaseException | None) -> None:
        if isinstance(exc, ConnectionError):
            self._note_close(is_unread=True)
        if exc is not None and not isinstance(exc, BrokenPipeError):
            self._parser = None  # It would take a reset for the end of an unsized body.
        body = self._payload
        super().connection_lost(exc)
        # After an invalid chunk, aiohttp would let the reader wait for ever.
        if body is not None and not body.is_eof():
            body.set_exception(aiohttp.ClientPayloadError())


class _Connector(aiohttp.TCPConnector):
    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        # For each closer's address, the time of its next probe.
        self.closers: dict[str, float] = {}
        self._reads = ReadBudget()

    async def _wrap_create_connection(self, *_: Any, **options: Any) -> Any:
        loop, connect = asyncio.get_running_loop(), super()._wrap_create_connection
        protocol = InstanceProtocol(self.closers)
        context, name = options.pop("ssl"), options.pop("server_hostname")
        if context is None:
            plain = (await connect(lambda: protocol, **options))[0]
            self._reads.limit(plain, reads_rest=True)
            return plain, protocol
        # As `start_tls` does it. A cancelled `connect` would not tell the protocol.
        protocol.below_tls = plain = (await connect(asyncio.Protocol, **options))[0]
        handshake = loop.create_future()
        try:
            if plain.is_closing():
                raise ConnectionResetError
            tls_class = tls_protocol(loop)
            tls = tls_class(loop, protocol, context, handshake, server_hostname=name)
            plain.pause_reading()
            plain.set_protocol(tls)
            self._reads.limit(plain, reads_rest=True)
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
            while True:
                connection = await self._connector.connect(key, [], limit)
                protocol = cast(InstanceProtocol, connection.protocol)
                protocol.netloc = netloc = instance.netloc
                if protocol.responses != 1 or netloc not in self._connector.closers:
                    return connection
                connection.close()
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise connect_error(error.__cause__ or error) from None

    async def close(self) -> None:
        """Close all connections."""
        await self._connector.close(abort_ssl=True)

    def _new_key(self, scheme: str, netloc: str) -> aiohttp.ClientRequest:
        return aiohttp.ClientRequest(
            "GET", URL(f"{scheme}://{netloc}"), loop=self._loop
        )


def refuse_own_port(instance: Instance, sockname: tuple[Any, ...] | None) -> None:
    """Raise ProxyError if the proxy would call itself without end."""
    if (instance.host, instance.port) == (sockname or ())[:2]:
        raise ProxyError(NOT_CONNECTED, "that is the proxy's own port")


def connect_error(cause: BaseException) -> ProxyError:
    """Return the error for a connection to an instance that could not be made."""
    if getattr(cause, "errno", None) in (errno.EMFILE, errno.ENFILE):
        return ProxyError("too_many_connections", "the proxy has too many open files")
    unnamed = "closed at once" if isinstance(cause, ConnectionError) else "timed out"
    detail = f"no connection: {str(cause) or unnamed}"
    if isinstance(cause, ssl.SSLCertVerificationError):
        detail += "; see --instance-ca-file"
    return ProxyError(NOT_CONNECTED, detail)
