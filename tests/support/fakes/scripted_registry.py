"""A replica with scripted answers, for answers that real ones give only in trouble.

It speaks the contract of `GET /events` and of the plain requests, on loopback. A test
takes each stream as it is opened, and says what is sent on it and how it ends.
"""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from aiohttp import web

from bench.launchers.ports import LOOPBACK
from registry.selection.defaults import DEFAULTS_HEADER, USUAL

WAIT_S = 60.0
CLUSTER = "c0ffee00"


def instance(
    name: str, port: int, *, listed: bool = True, **fields: object
) -> tuple[str, dict[str, object]]:
    """Return the event that an instance of 10.0.0.1 is there."""
    shown = {"service_name": name, "index": 1, "listed": listed}
    shown |= {"service_id": f"{name}-{port}", "host": "10.0.0.1", "port": port}
    return "instance", shown | {"status": "healthy", "weight": 1} | fields


def gone(name: str, port: int) -> tuple[str, dict[str, object]]:
    """Return the event that it is there no more."""
    return "gone", {"service_name": name, "host": "10.0.0.1", "port": port}


def reset(reason: str = "start") -> tuple[str, dict[str, object]]:
    """Return the event before a whole state."""
    return "reset", {"reason": reason}


@dataclass
class ScriptedStream:
    """One client that listens."""

    request: web.BaseRequest
    response: web.StreamResponse
    over: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def last_id(self) -> str:
        """What it says that it knows."""
        return self.request.headers.get("Last-Event-ID", "")

    @property
    def names(self) -> list[str]:
        """What it wants to know of."""
        return self.request.query.getall("service", [])

    @property
    def caller(self) -> str:
        """The name that it gives itself."""
        return self.request.headers.get("X-Registry-Caller", "")

    async def send(
        self,
        *events: tuple[str, dict[str, object]],
        at: int = 0,
        cluster: str = CLUSTER,
    ) -> None:
        """Send events; with ``at`` they are a whole block."""
        lines = [f"event: {kind}\ndata: {json.dumps(data)}\n" for kind, data in events]
        end = f"id: {cluster}-{at}\n\n" if at else "\n"
        await self.send_raw(("\n".join(lines) + end).encode())

    async def send_raw(self, data: bytes) -> None:
        """Send bytes as they are."""
        await self.response.write(data)

    def cut(self) -> None:
        """Reset the connection."""
        assert self.request.transport is not None
        self.request.transport.abort()
        self.over.set()

    def end(self) -> None:
        """End it properly."""
        self.over.set()


class ScriptedRegistry:
    """Answers as it is told; keeps what it was asked."""

    def __init__(self) -> None:
        self.url = ""
        self.asked: list[str] = []
        self.bodies: list[object] = []
        self.callers: list[str] = []
        # By method and path, without the query.
        self.answers: dict[str, tuple[int, object]] = {}
        self.headers: dict[str, str] = {"X-Registry-Index": "7"} | USUAL.header()
        # How many seconds an answer takes.
        self.delays: dict[str, float] = {}
        self._streams: asyncio.Queue[ScriptedStream] = asyncio.Queue()
        self._open: list[ScriptedStream] = []

    async def stream(self) -> ScriptedStream:
        """Return the next stream that a client opens."""
        async with asyncio.timeout(WAIT_S):
            return await self._streams.get()

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer one request."""
        asked = f"{request.method} {request.path}"
        self.asked.append(f"{request.method} {request.path_qs}")
        self.callers.append(request.headers.get("X-Registry-Caller", ""))
        self.bodies.append(await request.json() if request.body_exists else None)
        if asked in self.delays:
            await asyncio.sleep(self.delays[asked])
        if asked in self.answers:
            status, document = self.answers[asked]
            return web.json_response(document, status=status, headers=self.headers)
        if request.path == "/events":
            return await self._listen(request)
        if request.path.startswith("/services/"):
            return web.json_response({"instances": []}, headers=self.headers)
        done = {"service_id": "as-asked", "status": "ok"}
        return web.json_response(done, headers=self.headers)

    async def _listen(self, request: web.BaseRequest) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        if DEFAULTS_HEADER in self.headers:
            response.headers[DEFAULTS_HEADER] = self.headers[DEFAULTS_HEADER]
        await response.prepare(request)
        stream = ScriptedStream(request, response)
        self._open.append(stream)
        self._streams.put_nowait(stream)
        await stream.over.wait()
        return response

    def hang_up(self) -> None:
        """End all streams."""
        for stream in self._open:
            stream.end()


@asynccontextmanager
async def scripted_registry() -> AsyncIterator[ScriptedRegistry]:
    """Serve on a free port while the ``with`` lasts."""
    registry = ScriptedRegistry()
    server = web.Server(registry.handle)
    runner = web.ServerRunner(server, shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, LOOPBACK, 0)
    await site.start()
    registry.url = f"http://{LOOPBACK}:{runner.addresses[0][1]}"
    try:
        yield registry
    finally:
        registry.hang_up()
        await runner.cleanup()
