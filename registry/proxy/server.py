"""Starts a proxy, and stops it without failing a call in flight."""

import asyncio
import socket
import ssl
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass

import structlog
from aiohttp import web

from registry.client import AsyncRegistry
from registry.client.integrations.target import Options
from registry.http.connections.sockets import detect_dead_peers
from registry.names.addresses import host_port, is_loopback
from registry.proxy.addressing import OWN_PREFIX, target_of
from registry.proxy.connections import CallerConnections
from registry.proxy.counters import ProxyCounters
from registry.proxy.relay import HttpRelay
from registry.proxy.services import Services
from registry.proxy.status import ProxyStatus
from registry.proxy.upstream import InstancePool

BACKLOG = 1_024

log = structlog.get_logger()


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxySettings:
    """The options of `registry proxy`."""

    # The bound socket of the HTTP port.
    listener: socket.socket
    timeout_s: float
    grace_s: float
    max_connections: int
    offered: Sequence[str] = ()
    zone: str = ""
    instance_tls: ssl.SSLContext | None = None
    status_listener: socket.socket | None = None


async def serve(
    settings: ProxySettings, registry: AsyncRegistry, stop: asyncio.Event
) -> None:
    """Serve until ``stop`` is set. Setting it again ends the calls in flight."""
    loop = asyncio.get_running_loop()
    counters = ProxyCounters()
    services = Services(registry.calls, settings.offered)
    connections = CallerConnections(settings.max_connections, counters)
    status = ProxyStatus(services, connections)
    pool = InstancePool(settings.instance_tls)
    options = Options(zone=settings.zone)
    relay = HttpRelay(services, pool, counters, options, settings.timeout_s)
    host, port = settings.listener.getsockname()[:2]
    is_local = is_loopback(host)

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        target = target_of(request, services, is_local=is_local)
        if target.prefix != OWN_PREFIX:
            return await relay.call(request, target)
        return status.answer(OWN_PREFIX + target.path)

    async with AsyncExitStack() as at_end:
        if settings.status_listener:
            await at_end.enter_async_context(status.serving(settings.status_listener))
        at_end.push_async_callback(pool.close)
        at_end.callback(loop.create_task(services.load_offered()).cancel)
        at_end.push_async_callback(connections.finish, settings.grace_s, stop)
        detect_dead_peers(settings.listener)
        server = await loop.create_server(
            connections.http_protocol(handle), sock=settings.listener, backlog=BACKLOG
        )
        at_end.callback(server.close)
        log.info("Proxy is listening", url=f"http://{host_port(host, port)}")
        await stop.wait()
        stop.clear()
        relay.is_stopping = status.is_stopping = True
        log.info("Proxy is stopping", calls=connections.count_busy())
