"""Instances that can fall sick while their checks pass, and steady calls to them."""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from typing import NamedTuple

import aiohttp

from bench.launchers.ports import LOOPBACK
from registry.client import RegistryError
from registry.client.integrations.aiohttp import ServiceSession

HEALTH_PATH = "/health"
USUAL_S = 0.01
NO_RESPONSE = 0
# What follows the status line.
SHORT = b"Content-Length: 2\r\n\r\nok"
ENDLESS = b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n"


class Behaviour(NamedTuple):
    """How an instance responds."""

    status: int = 200
    delay_s: float = USUAL_S
    content: bytes = SHORT
    # It sends the response up to this position, and waits until the caller hangs up.
    hangs_at: int | None = None
    # The calls that are treated so. The others succeed.
    share: float = 1.0
    path: str = "/"


WORKS, FAILS, HANGS = Behaviour(), Behaviour(500), Behaviour(hangs_at=0)
HANGS_IN_BODY = Behaviour(hangs_at=-1)


class Backend:
    """One instance. It takes only requests without a body."""

    def __init__(self, seed: str) -> None:
        self.behaviour = WORKS
        self.port = 0
        self.calls = 0
        self._random = random.Random(seed)
        self._connections: set[asyncio.Task[None]] = set()

    @asynccontextmanager
    async def listening(self) -> AsyncIterator[Backend]:
        """Serve on a free port."""
        with closing(await asyncio.start_server(self._accept, LOOPBACK, 0)) as server:
            self.port = server.sockets[0].getsockname()[1]
            try:
                yield self
            finally:
                server.close()
                await asyncio.sleep(0)  # A task that never began would close nothing.
                for task in self._connections:
                    task.cancel()
                await asyncio.gather(*self._connections, return_exceptions=True)

    def _accept(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)

    async def _serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
            while True:
                request = await reader.readuntil(b"\r\n\r\n")
                now = self._behaviour_at(request.split()[1].decode())
                await asyncio.sleep(now.delay_s)
                if writer.is_closing():
                    return
                response = b"HTTP/1.1 %d X\r\n%b" % (now.status, now.content)
                writer.write(response[: now.hangs_at])
                if now.hangs_at is not None:
                    await reader.read()

    def _behaviour_at(self, path: str) -> Behaviour:
        if path == HEALTH_PATH:
            return WORKS
        self.calls += 1
        is_drawn = self._random.random() < self.behaviour.share
        is_hit = is_drawn and path.startswith(self.behaviour.path)
        return self.behaviour if is_hit else WORKS


class Result(NamedTuple):
    """One call, as its caller saw it."""

    status: int
    took_s: float


class Caller(NamedTuple):
    """Calls services through the library, or through a proxy that reads `Host`."""

    session: aiohttp.ClientSession | ServiceSession
    proxy_url: str = ""

    async def call(
        self, service: str, path: str = "/", *, give_up_s: float, key: str = ""
    ) -> Result:
        """Send a GET request, and read the whole response."""
        url = (self.proxy_url or f"registry://{service}") + path
        headers = {"Host": service} if self.proxy_url else {}
        if key:
            headers["X-Registry-Key"] = key
        status, began_s = NO_RESPONSE, time.monotonic()
        with suppress(TimeoutError, aiohttp.ClientError, RegistryError):
            # The library sees only a cancellation, just as a proxy does.
            async with (
                asyncio.timeout(give_up_s),
                self.session.get(url, headers=headers) as response,
            ):
                await response.read()
                status = response.status
        return Result(status, time.monotonic() - began_s)


def unlimited_session() -> aiohttp.ClientSession:
    """Return a session in which hanging calls never delay others."""
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))


async def steadily(
    call: Callable[[], Awaitable[Result]], per_s: float, seconds: float
) -> list[Result]:
    """Begin calls at even intervals, whether or not the earlier ones have ended."""
    tasks, due_s = [], time.monotonic()
    async with asyncio.TaskGroup() as group:
        for _ in range(round(per_s * seconds)):
            tasks.append(group.create_task(call()))
            # A stalled machine must not cause a burst of calls.
            due_s = max(due_s + 1 / per_s, time.monotonic())
            await asyncio.sleep(due_s - time.monotonic())
    return [task.result() for task in tasks]
