"""Starts a proxy, and stops it without failing a call in flight."""

import asyncio
import socket
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import structlog
from aiohttp import web

from registry.client import AsyncRegistry
from registry.client.calling.attempts import Options
from registry.client.calling.names import UrlName
from registry.http.connections.sockets import detect_dead_peers
from registry.proxy.access_log import AccessLog
from registry.proxy.addressing import OWN_PREFIX, target_of, with_advice
from registry.proxy.buffers import BUFFER_BYTES
from registry.proxy.connections import CallerConnections, take_short_call
from registry.proxy.counters import ProxyCounters, ServiceCounters
from registry.proxy.errors import ProxyError
from registry.proxy.pool import InstancePool
from registry.proxy.records import CallRecord, Recorder
from registry.proxy.relay import HttpRelay
from registry.proxy.services import Services
from registry.proxy.short_calls import ShortCalls
from registry.proxy.status import ProxyStatus
from registry.proxy.tcp import TcpRelay
from registry.support.names.addresses import host_port, is_loopback

if TYPE_CHECKING:
    from registry.proxy.tracing import Tracing

BACKLOG = 1_024

log = structlog.get_logger()


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxySettings:
    """The options of `registry proxy`."""

    # The bound socket of the HTTP port.
    listener: socket.socket | None
    http_ports: Mapping[socket.socket, UrlName] = field(default_factory=dict)
    tcp_ports: Mapping[socket.socket, UrlName] = field(default_factory=dict)
    timeout_s: float
    grace_s: float
    max_connections: int
    offered: Sequence[str] = ()
    by_host: bool = False
    rewrites_cookies: bool = True
    zone: str = ""
    instance_tls: ssl.SSLContext | None = None
    status_listener: socket.socket | None = None
    access_log: AccessLog | None = None
    tracing: Tracing | None = None


async def serve(
    settings: ProxySettings, registry: AsyncRegistry, stop: asyncio.Event
) -> None:
    """Serve until ``stop`` is set.

    Setting ``stop`` a second time aborts the calls in flight.
    """
    loop = asyncio.get_running_loop()
    counters = ProxyCounters()
    services = Services(registry.calls, settings.offered)
    for name in (*settings.http_ports.values(), *settings.tcp_ports.values()):
        services.follow(name)
    by_service = ServiceCounters(name.name for name in services.missing)
    recorder = Recorder(by_service, settings.access_log, settings.tracing)
    registry.calls.span_kind = "CLIENT"
    connections = CallerConnections(
        settings.max_connections, counters, recorder.refused
    )
    lines = settings.access_log.lines if settings.access_log else None
    status = ProxyStatus(services, connections, by_service, lines)
    pool = InstancePool(settings.instance_tls)
    options = Options(zone=settings.zone)
    relay = HttpRelay(
        services, pool, counters, options, settings.timeout_s, settings.rewrites_cookies
    )
    tcp = TcpRelay(services, connections, options, recorder)

    async def handle(
        only: UrlName | None, is_local: bool, request: web.BaseRequest
    ) -> web.StreamResponse:
        try:
            target = target_of(
                request, is_local=is_local, by_host=settings.by_host, only=only
            )
        except ProxyError as error:
            recorder.refused(error, request)
            raise
        if target.prefix == OWN_PREFIX:
            return status.answer(OWN_PREFIX + target.path)
        if begun := take_short_call(request):
            record = begun.record
        else:
            name = target.name.name
            record = CallRecord(recorder, "http", name, request, target.path)
        try:
            with record:
                return await relay.call(request, target, record, begun)
        except ProxyError as error:
            raise with_advice(error, target) from None

    async with AsyncExitStack() as at_end:
        if settings.status_listener:
            await at_end.enter_async_context(status.serving(settings.status_listener))
        at_end.push_async_callback(pool.close)
        at_end.push_async_callback(tcp.close)
        at_end.callback(loop.create_task(services.load_offered()).cancel)
        at_end.push_async_callback(connections.finish, settings.grace_s, stop)
        for listener in filter(None, (settings.listener, *settings.http_ports)):
            detect_dead_peers(listener)
            only = settings.http_ports.get(listener)
            host, number = listener.getsockname()[:2]
            handler = partial(handle, only, is_loopback(host))
            short = ShortCalls(
                relay, recorder, number, by_host=settings.by_host, only=only
            )
            # Tracing turns off the fast path (``ShortCalls``), which runs without a
            # task. A span needs a task's context.
            protocol = connections.http_protocol(
                handler, None if settings.tracing else short
            )
            named = {"service_name": only.name} if only else {}
            log.info("Proxy is listening", url=_url("http", listener), **named)
            server = await loop.create_server(protocol, sock=listener, backlog=BACKLOG)
            at_end.push_async_callback(_stop_listening, server, listener, protocol)
        for port, name in settings.tcp_ports.items():
            accept = partial(tcp.accept, name)
            log.info(
                "Proxy is listening", url=_url("tcp", port), service_name=name.name
            )
            server = await asyncio.start_server(
                accept, sock=port, backlog=BACKLOG, limit=BUFFER_BYTES
            )
            at_end.callback(server.close)
        await stop.wait()
        stop.clear()
        relay.is_stopping = status.is_stopping = True
        log.info("Proxy is stopping", calls=connections.count_busy())


async def _stop_listening(
    server: asyncio.Server,
    listener: socket.socket,
    protocol: Callable[[], asyncio.Protocol],
) -> None:
    """Close a listening socket, but first accept the connections in its backlog.

    Closing the socket would reset them.
    """
    waiting: list[socket.socket] = []
    with suppress(OSError):
        while len(waiting) < 2 * BACKLOG:
            waiting.append(listener.accept()[0])
    server.close()
    adopt = partial(asyncio.get_running_loop().connect_accepted_socket, protocol)
    await asyncio.gather(*map(adopt, waiting), return_exceptions=True)


def _url(scheme: str, listener: socket.socket) -> str:
    return f"{scheme}://{host_port(*listener.getsockname()[:2])}"
