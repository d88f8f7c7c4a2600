"""The proxy's pool of connections to instances.

Some servers, such as uWSGI, close each connection after one response without sending
`Connection: close`. A request that is sent just before that close is lost. So the pool
stops reusing connections to such a server (a *closer*). Now and then it keeps one
connection to a closer idle, as a probe. If the probe stays open, the pool reuses
connections to that server again.
"""

import asyncio
import errno
import math
import ssl
import time
from collections import deque
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any, Protocol, cast

import aiohttp
from aiohttp.connector import Connection
from yarl import URL

from registry.client.instance import Instance
from registry.client.integrations.target import host_header
from registry.client.picking.outcomes import NOT_CONNECTED
from registry.http.connections.sockets import detect_dead_peers, kernel_unsent_bytes
from registry.proxy.buffers import ReadBudget
from registry.proxy.errors import ProxyError
from registry.support.outbound import client_tls
from registry.support.outbound.resolver import SystemResolver
from registry.support.private_apis.response_handler import (
    Connector,
    RepairedResponseHandler,
)

# The idle timeout of pooled connections. It is shorter than the idle timeouts of common
# servers, so that a server never closes a connection that the proxy is about to reuse.
IDLE_S = 1.0
PROBE_EVERY_S, PROBE_S = 5.0, 1.5
_MAX_CACHED = 1_024

# Returns a connection to the pool of idle connections for its origin.
Keep = Callable[[str, Connection], None]


class Waiting(Protocol):
    """A fast-path call, which reads its response without aiohttp; see ``ShortCall``."""

    def received(self, protocol: InstanceProtocol, data: bytes) -> bool:
        """Handle bytes of the response; return False if aiohttp must parse them."""

    def hand_over(self) -> None:
        """Let aiohttp read the response."""


class InstanceProtocol(RepairedResponseHandler):
    """One connection to an instance. It knows whether it may be reused."""

    idle_since_s = 0.0
    awaits_head = False
    # True if the instance closed the connection after one response, without reading the
    # next request.
    was_stale = False
    responses = 0
    # The instance's scheme and address, in the form `https://HOST:PORT`.
    origin = ""
    short: Waiting | None = None

    def __init__(self, closers: dict[str, float], keep: Keep) -> None:
        super().__init__(asyncio.get_running_loop())
        self._closers, self._keep = closers, keep

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        detect_dead_peers(transport.get_extra_info("socket"))
        if transport.get_extra_info("sslcontext") is not None:
            cast(Any, transport).set_write_buffer_limits(high=1, low=0)

    def release(self, connection: Connection) -> None:
        """After a complete response, return the connection to the pool, or close it.

        Some servers close each connection after one response, so we do not pool their
        connections. Now and then we leave one of them open and unused, to test whether
        the server still closes it. See the module's docstring.
        """
        self.idle_since_s = now_s = time.monotonic()
        self.responses += 1
        if self.transport is None:
            self._note_close()
        if self.transport is None or self.should_close:
            connection.close()
        elif self.responses > 1 or self.origin not in self._closers:
            self._keep(self.origin, connection)
        elif now_s < self._closers[self.origin]:
            connection.close()
        else:
            self._closers[self.origin] = now_s + PROBE_EVERY_S
            asyncio.get_running_loop().call_later(PROBE_S, self._end_probe, connection)

    def _end_probe(self, connection: Connection) -> None:
        if self.is_connected():
            self._closers.pop(self.origin, None)
        connection.close()

    def _note_close(self, *, is_unread: bool = False) -> None:
        now_s, closers = time.monotonic(), self._closers
        is_early = self.awaits_head or now_s < self.idle_since_s + IDLE_S
        if self.responses == 1 and is_early:
            self.was_stale |= is_unread
            closers.setdefault(self.origin, now_s + PROBE_EVERY_S)
            if len(closers) > _MAX_CACHED:
                del closers[next(iter(closers))]

    def eof_received(self) -> None:
        if self.short is not None:
            self.short.hand_over()
        if (own := self.transport) is not None:
            self._note_close(is_unread=kernel_unsent_bytes(own) > 0)

    def data_received(self, data: bytes) -> None:
        if self.short is not None and self.short.received(self, data):
            return
        # Close an idle connection that receives bytes, as they would be mistaken for
        # the next response.
        if self.idle_since_s and data:
            self.close()
            return
        if self.awaits_head and data:
            # Feed the headers separately: the parser drops a whole response if stray
            # bytes follow it in the same chunk.
            self.awaits_head = False
            head, end, data = data.partition(b"\r\n\r\n")
            super().data_received(head + end)
        super().data_received(data)

    def connection_lost(self, exc: BaseException | None) -> None:
        if self.short is not None:
            self.short.hand_over()
        if isinstance(exc, ConnectionError):
            self._note_close(is_unread=True)
        super().connection_lost(exc)


class InstancePool:
    """Opens and pools connections. Without ``tls``, the system's CAs are trusted."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._loop = asyncio.get_running_loop()
        # The servers that close each connection after one response. This maps a
        # server's origin to the time when it is next probed; see the module's
        # docstring.
        self._closers: dict[str, float] = {}
        self._connector = Connector(
            SystemResolver(),
            partial(InstanceProtocol, self._closers, self._keep),
            # The TLS context is loaded lazily: the system's CAs take 1 MB, and most
            # proxies never need them.
            lambda: tls or client_tls.system_https(),
            partial(ReadBudget().limit, reads_rest=True),
        )
        self._request_for = lru_cache(_MAX_CACHED)(self._new_request)
        # The idle connections by origin, oldest first. ``_timer`` closes expired
        # connections, and runs only while there are idle connections.
        self._idle: dict[str, deque[Connection]] = {}
        self._timer: asyncio.TimerHandle | None = None
        # The cache of ``place_of``. It is keyed by ``id``, as an instance is not
        # hashable.
        self._places: dict[int, tuple[Instance, str, str]] = {}

    def place_of(self, instance: Instance) -> tuple[Instance, str, str]:
        """Return (the instance, its origin, the ``Host`` header for calls to it).

        The origin has the form ``https://HOST:PORT``. The result is cached.
        """
        if (place := self._places.get(id(instance))) is None:
            if len(self._places) >= _MAX_CACHED:
                self._places.clear()
            netloc = instance.netloc
            place = instance, f"{instance.scheme}://{netloc}", host_header(netloc)
            self._places[id(instance)] = place
        return place

    def reuse(self, origin: str) -> Connection | None:
        """Return an idle connection, if there is one."""
        idle, oldest_s = self._idle.get(origin), time.monotonic() - IDLE_S
        while idle:
            connection = idle.popleft()
            protocol = cast(InstanceProtocol, connection.protocol)
            if (
                protocol.idle_since_s >= oldest_s
                and protocol.is_connected()
                and (protocol.responses > 1 or origin not in self._closers)
            ):
                return connection
            connection.close()
        return None

    async def connect(self, instance: Instance, limit_s: float | None) -> Connection:
        """Return an idle connection, or else a new one. Raises ProxyError."""
        origin = self.place_of(instance)[1]
        if connection := self.reuse(origin):
            return connection
        try:
            request = self._request_for(origin)
            limit = aiohttp.ClientTimeout(connect=limit_s)
            connection = await self._connector.connect(request, [], limit)
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise connect_error(error.__cause__ or error) from None
        cast(InstanceProtocol, connection.protocol).origin = origin
        return connection

    async def close(self) -> None:
        """Close all connections."""
        await self._connector.close(abort_ssl=True)
        self._close_idle(math.inf)

    def _keep(self, origin: str, connection: Connection) -> None:
        if (idle := self._idle.get(origin)) is None:
            idle = self._idle[origin] = deque()
            self._timer = self._timer or self._loop.call_later(IDLE_S, self._close_idle)
        idle.append(connection)

    def _close_idle(self, early_s: float = 0.0) -> None:
        oldest_s = time.monotonic() - IDLE_S + early_s
        for idle in self._idle.values():
            while idle and cast(Any, idle[0].protocol).idle_since_s < oldest_s:
                idle.popleft().close()
        self._idle = {origin: idle for origin, idle in self._idle.items() if idle}
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        if self._idle:
            self._timer = self._loop.call_later(IDLE_S, self._close_idle)

    def _new_request(self, origin: str) -> aiohttp.ClientRequest:
        return aiohttp.ClientRequest("GET", URL(origin), loop=self._loop)


def refuse_own_port(instance: Instance, sockname: tuple[Any, ...] | None) -> None:
    """Raise ProxyError if the instance is the proxy's own port, to avoid a loop."""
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
