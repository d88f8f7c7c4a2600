"""The code of the shop: an instance of any service, and the customers.

Both use only the public client library, with the settings of their environment.
"""

import asyncio
import random
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus

import aiohttp
from aiohttp import web
from aiohttp.abc import ResolveResult

from registry.client import AsyncRegistry, LockLost, RegistryError
from registry.client.integrations.aiohttp import ServiceSession
from registry.commands.get_started.dev.demo.layout import (
    ELECTING,
    ELECTION_TTL_S,
    HANGING,
    LEASE_S,
    SERVICES,
    WITH_CANARY,
    DemoInstance,
    address_of,
)
from registry.support.outbound import client_tls

CALL_TIMEOUT_S = 5.0
# For each customer: the path that it requests, and its pause in seconds after each
# response. Together, the customers send 20 requests a second.
CUSTOMERS = (*[("/browse", 0.25)] * 4, *[("/buy", 0.5)] * 2)


class DemoHosts(aiohttp.ThreadedResolver):
    """Resolves the names of the demo's hosts, which the system may not know."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return await super().resolve(address_of(host), port, family)


@asynccontextmanager
async def _session(registry: AsyncRegistry) -> AsyncIterator[ServiceSession]:
    connector = aiohttp.TCPConnector(
        resolver=DemoHosts(), ssl=client_tls.system_https()
    )
    timeout = aiohttp.ClientTimeout(total=CALL_TIMEOUT_S)
    async with aiohttp.ClientSession(connector=connector, timeout=timeout) as session:
        yield ServiceSession(registry, session)


async def _succeeds(services: ServiceSession, url: str) -> bool:
    try:
        async with services.get(url) as response:
            await response.read()
            return response.ok
    except RegistryError, aiohttp.ClientError, OSError:
        return False


class _Server:
    """Answers a request by calling the services that its path needs."""

    def __init__(
        self,
        instance: DemoInstance,
        services: ServiceSession,
        hangs: Callable[[], bool],
    ) -> None:
        self._instance = instance
        self._hangs = hangs
        self._services = services
        self.is_follower = instance.service == ELECTING
        # An instance of the bad version fails calls at regular intervals: each call
        # adds ``failure_ratio`` to this sum, and fails if the sum reaches 1. Random
        # failures would sometimes come in a burst. The breaker would then eject the
        # instance before the registry has a verdict on the canary.
        self._failures_due = 0.0

    async def answer(self, request: web.BaseRequest) -> web.Response:
        status = await self._status(request.path)
        text = f"{self._instance.name}: {status.phrase}\n"
        return web.Response(status=status, text=text)

    async def _status(self, path: str) -> HTTPStatus:
        needed = SERVICES[self._instance.service].paths.get(path)
        if needed is None:
            return HTTPStatus.NOT_FOUND
        if self._instance.service == HANGING and self._hangs():
            await asyncio.sleep(2 * CALL_TIMEOUT_S)
        if self.is_follower:
            return HTTPStatus.MISDIRECTED_REQUEST
        self._failures_due += self._instance.failure_ratio
        if self._failures_due >= 1:
            self._failures_due -= 1
            return HTTPStatus.INTERNAL_SERVER_ERROR
        for url in needed:
            if not await _succeeds(self._services, url):
                return HTTPStatus.BAD_GATEWAY
        return HTTPStatus.OK


async def serve(instance: DemoInstance, hangs: Callable[[], bool]) -> None:
    """Run an instance until its process ends.

    ``hangs()`` returns True after the user has pressed `s`.
    """
    service = SERVICES[instance.service]
    expected = len(service.hosts) + (instance.service == WITH_CANARY)
    listener = socket.create_server((address_of(instance.host), 0))
    async with AsyncRegistry() as registry, _session(registry) as services:
        server = _Server(instance, services, hangs)
        runner = web.ServerRunner(web.Server(server.answer, access_log=None))
        await runner.setup()
        await web.SockSite(runner, listener).start()
        async with registry.registered(
            instance.service,
            host=instance.host,
            port=listener.getsockname()[1],
            version=instance.version,
            zone=instance.zone,
            ttl_s=LEASE_S,
            metadata={"owner": service.owner, "registry-expect": expected},
        ) as me:
            while instance.service == ELECTING:
                with suppress(LockLost):
                    async with me.leading(ttl_s=ELECTION_TTL_S):
                        server.is_follower = False
                        await asyncio.Future()
                server.is_follower = True
            await asyncio.Future()


async def shop(count: Callable[[bool], None]) -> None:
    """Send requests until the process ends. Calls ``count`` with each outcome."""
    async with (
        AsyncRegistry(caller="customers") as registry,
        _session(registry) as services,
    ):

        async def customer(path: str, pause_s: float) -> None:
            while True:
                await asyncio.sleep(pause_s * random.uniform(0.5, 1.5))
                count(await _succeeds(services, f"registry://web{path}"))

        await asyncio.gather(*(customer(*one) for one in CUSTOMERS))
