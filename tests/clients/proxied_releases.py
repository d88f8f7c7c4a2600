"""Good and bad releases whose callers know only the URL of a proxy."""

import asyncio
from contextlib import suppress
from typing import ClassVar

import aiohttp
from aiohttp import web

from tests.support.processes.releasing import WORSE, Hangs, Platform, Service


class PlainPlatform(Platform):
    async def open_clients(self, stack):
        session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0), timeout=aiohttp.ClientTimeout()
        )
        self.aiohttp = await stack.enter_async_context(session)
        self._tasks = await stack.enter_async_context(asyncio.TaskGroup())
        self._stack = stack

    def start(self, call):
        """Make a call without waiting for it."""
        self._stack.callback(self._tasks.create_task(call).cancel)


class Good(Service):
    """It gets 20 calls a second, however long they take."""

    pause_s = 0.05

    def __init__(self, folder, prefix):
        super().__init__(folder, prefix)
        # The answers that its callers should not have got.
        self.surprises = []

    async def call(self, clients, number):
        clients.start(self._noting_errors(clients.aiohttp, number))

    async def _noting_errors(self, session, number):
        try:
            await self.send(session, number)
        except (aiohttp.ClientError, AssertionError) as error:
            self.surprises.append(repr(error))

    async def send(self, session, number):
        await self.get(session)

    async def get(self, session, path="", statuses=(200,)):
        async with session.get(self.url + path) as response:
            text = await response.text()
        assert response.status in statuses, (response.status, text)


class Fails(Good):
    exit_code, reason = 1, WORSE + "calls failed;"

    async def new(self, at, request):
        return 200 if self.served[at] % 5 else 500

    async def send(self, session, number):
        await self.get(session, statuses=(200, 500))


class FailsAlways(Fails):
    """Its breaker opens before there are enough calls for a verdict."""

    reason = "v2 is rolled back: .*(breaker|calls failed)"

    async def new(self, at, request):
        return 500 if self.command else 200


class HiddenByRetries(Fails):
    policy: ClassVar = {"retry": {"attempts": 4, "on": ["5xx"], "budget_pct": 100}}
    send = Good.send


class Slow(Good):
    exit_code, reason = 1, WORSE + "took longer than"

    async def new(self, at, request):
        for _ in range(20):  # In parts, so that a busy machine prolongs this, too.
            await asyncio.sleep(0.01)
        return 200


class GivenUp(Good, Hangs):
    callers = 1

    async def send(self, session, number):
        with suppress(TimeoutError):
            async with asyncio.timeout(2):
                await self.get(session)


class AwaitedForEver(Good, Hangs):
    """A call without an answer counts after 30 s, so the step must be longer."""

    callers, every = 1, "2m"

    async def send(self, session, number):
        await self.get(session, statuses=(200, 504))


class OddCalls(Good):
    """Both versions get calls that look like failures, many of a kind in a row."""

    every = "60s"

    async def handle(self, at, request):
        if request.path == "/socket":
            socket = web.WebSocketResponse()
            await socket.prepare(request)
            async for message in socket:
                await socket.send_str(message.data)
            return socket
        if request.path == "/download":
            response = web.StreamResponse()
            await response.prepare(request)
            await response.write(b"the beginning")
            await asyncio.Future()
        await request.read()
        await asyncio.sleep(float(request.query.get("wait", 0)))
        return web.Response(status=404 if request.path == "/missing" else 200)

    async def send(self, session, number):
        match number // 20 % 12:
            case 0:
                await self.get(session, "?wait=35")
            case 1:
                await self.get(session, "?wait=3")
            case 2:
                await self.get(session, "missing", statuses=(404,))
            case 3:
                await _hang_up(self.get(session, "?wait=35"))
            case 4:
                await _hang_up(self.get(session, "download"))
            case 5:
                await _hang_up(session.post(self.url, data=_endless_upload()))
            case 6:
                await self._chat(session, 35 if number % 2 else 3)
            case _:
                await self.get(session)

    async def _chat(self, session, silence_s):
        async with session.ws_connect(self.url + "socket") as socket:
            await asyncio.sleep(silence_s)
            await socket.send_str("hello")
            assert (await socket.receive()).data == "hello"


async def _hang_up(call):
    with suppress(TimeoutError):
        answer = await asyncio.wait_for(call, 0.5)
        raise AssertionError(f"the call has ended by itself: {answer}")


async def _endless_upload():
    yield b"the beginning"
    await asyncio.Future()


WITHOUT_FAILURES = (OddCalls, Slow, Good)
KINDS = (
    AwaitedForEver,
    *WITHOUT_FAILURES,
    GivenUp,
    Fails,
    FailsAlways,
    HiddenByRetries,
)
