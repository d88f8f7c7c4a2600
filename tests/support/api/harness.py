"""A real HTTP server on loopback over the use cases, and a client of it."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
from aiohttp import ClientSession, ClientTimeout
from multidict import CIMultiDict

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import LoopClock
from bench.launchers.ports import ReservedPorts
from registry.config.settings import Config
from registry.discovery.registration.registrar import RegistrationDefaults
from registry.http.access.gate import Gate
from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.turn_queue import Share
from registry.http.server import ApiServer
from registry.model import BreakerState
from registry.protocols.frontend import Context, Frontend
from registry.state.catalog.commands import SCHEMA, SetBreaker
from registry.state.catalog.limits import LIMITS, Limits
from tests.support.api.surface import context_of, server_of
from tests.support.api.use_cases import UseCases
from tests.support.registrations import registration
from tests.support.until import STEP_DEADLINE_S

LOOPBACK = "127.0.0.1"


def reset(writer: asyncio.StreamWriter) -> None:
    """End a connection with RST, as the kernel does if answers are unread."""
    own = writer.get_extra_info("socket")
    own.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


@dataclass(frozen=True, slots=True)
class Answer:
    """One HTTP answer, read whole."""

    status: int
    # By name in any case.
    headers: Mapping[str, str]
    body: bytes

    @property
    def json(self) -> dict[str, object]:
        """The body as a JSON object."""
        document: dict[str, object] = orjson.loads(self.body)
        return document

    @property
    def code(self) -> object:
        """The stable code of a problem document, which this must be."""
        assert self.headers["Content-Type"] == "application/problem+json"
        document = self.json
        assert document["status"] == self.status
        assert {"type", "title", "detail"} <= document.keys()
        return document["code"]


class Harness:
    """One running replica surface."""

    def __init__(
        self,
        cases: UseCases,
        context: Context,
        server: ApiServer,
        session: ClientSession,
        frontends: Sequence[Frontend] = (),
    ) -> None:
        self.frontends = frontends
        self.cases = cases
        self.context = context
        self.consensus = cases.consensus
        self.server = server
        self._session = session

    @property
    def port(self) -> int:
        """Where it listens."""
        return self.server.port

    @property
    def url(self) -> str:
        """The registry's URL, as clients are configured with it."""
        return f"http://{LOOPBACK}:{self.port}"

    async def request(
        self,
        method: str,
        path: str,
        *,
        body: object = None,
        raw: bytes | AsyncIterator[bytes] | None = None,
        headers: dict[str, str] | None = None,
    ) -> Answer:
        """Send one request; ``body`` goes as JSON, ``raw`` as it is."""
        data = raw if body is None else orjson.dumps(body)
        async with self._session.request(
            method, self.url + path, data=data, headers=headers
        ) as response:
            return Answer(
                response.status, CIMultiDict(response.headers), await response.read()
            )

    async def get(self, path: str, headers: dict[str, str] | None = None) -> Answer:
        """Send a GET."""
        return await self.request("GET", path, headers=headers)

    async def send(self, head: bytes, body: bytes = b"") -> Answer:
        """Send bytes as they are; read the answer until the server hangs up."""
        reader, writer = await asyncio.open_connection(LOOPBACK, self.port)
        writer.write(head + b"Connection: close\r\n\r\n" + body)
        async with asyncio.timeout(STEP_DEADLINE_S):
            received = await reader.read()
        writer.close()
        await writer.wait_closed()
        top, _, rest = received.partition(b"\r\n\r\n")
        status, *lines = top.decode().split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines)
        return Answer(int(status.split()[1]), headers, rest)

    async def register(
        self, body: object | None = None, headers: dict[str, str] | None = None
    ) -> Answer:
        """Send a registration, by default of ``web``. It may be refused."""
        body = body or registration()
        return await self.request("POST", "/register", body=body, headers=headers)

    async def add(
        self,
        name: str,
        number: int = 1,
        *,
        headers: dict[str, str] | None = None,
        **fields: Any,
    ) -> Answer:
        """Register ``NAME-NUMBER`` at 10.0.0.NUMBER, port 80. It must succeed."""
        usual = registration(name, f"10.0.0.{number}", service_id=f"{name}-{number}")
        answer = await self.register(usual | fields, headers)
        assert answer.status == 200, answer.body
        return answer

    async def set_breakers(self, name: str, state: BreakerState) -> None:
        """Move the breakers of all our instances of a service."""
        for key, one in list(
            self.context.catalog.instances.service(name).shown.items()
        ):
            command = SetBreaker(
                key=key, generation=one.registration.generation, epoch=one.epoch,
                state=state, cause="errors", limit_ms=600_000, at_ms=1,
            )  # fmt: skip
            await self.cases.context.propose(command)


def prepare_for_protocols(cases: UseCases, context: Context) -> None:
    """Do what a real replica has done before other protocols answer."""
    cases.consensus.skip()  # The log's first entry is never a command.
    cases.machine.listen(context.hosts)


@asynccontextmanager
async def running(
    *,
    schema: int = SCHEMA,
    limits: Limits = LIMITS,
    request_deadline_s: float | None = None,
    stop_within_s: float = 5.0,
    body_within_s: float = 10.0,
    keep_alive_s: float = 75.0,
    stuck_s: float = 30.0,
    max_connections: int | None = None,
    plain: bool = False,
    gate: Gate | None = None,
    has_open_metrics: bool = False,
    admin_socket: Path | None = None,
    tls: Any = None,
    settings: RegistrationDefaults | None = None,
    shares: Mapping[Priority, Share] = SHARES,
    protocols: Sequence[Callable[[Context], Frontend]] = (),
    config: Config | None = None,
    parts: Callable[[UseCases], dict[str, Any]] = lambda _: {},
) -> AsyncIterator[Harness]:
    """Start a server on a free port, and stop it at the end; ``plain``: by aiohttp.

    ``parts`` returns further parts of the context.
    """
    machine = AgreedMachine(limits, schema)
    cases = UseCases(LoopClock(), machine, settings, gathers=True)
    context = context_of(
        cases,
        config,
        request_deadline_s=request_deadline_s,
        body_within_s=body_within_s,
        keep_alive_s=keep_alive_s,
        gate=gate,
        has_open_metrics=has_open_metrics,
        shares=shares,
        **parts(cases),
    )
    if protocols:
        prepare_for_protocols(cases, context)
    frontends = [make(context) for make in protocols]
    # The port stays ours if a test stops the server, or starts another one there.
    ports = ReservedPorts()
    server = server_of(
        context,
        frontends,
        host=LOOPBACK,
        port=ports.take(),
        stop_within_s=stop_within_s,
        stuck_s=stuck_s,
        max_connections=max_connections,
        plain=plain,
        admin_socket=admin_socket,
        tls=tls,
    )
    with closing(ports):
        await server.start()
        try:
            async with ClientSession(timeout=ClientTimeout(total=20.0)) as session:
                yield Harness(cases, context, server, session, frontends)
        finally:
            await server.stop()
