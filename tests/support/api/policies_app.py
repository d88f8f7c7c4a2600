"""A server of the paths of policies and breakers alone, and a client of it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import msgspec
import orjson
from aiohttp import ClientSession, ClientTimeout, web
from click.testing import CliRunner, Result
from multidict import CIMultiDict
from structlog.testing import capture_logs

from bench.fakes.clock import LoopClock
from registry.commands.root import root
from registry.model import BreakerState, ServiceName
from registry.protocols.native.endpoints.breakers import BreakerApi
from registry.protocols.native.endpoints.policies import PolicyApi
from registry.state.catalog.commands import SetBreaker
from registry.state.catalog.machine import CatalogMachine
from tests.support.api.harness import LOOPBACK, Answer
from tests.support.api.surface import app_of, context_of
from tests.support.api.use_cases import UseCases


@dataclass(frozen=True, slots=True)
class Served:
    """One running server."""

    cases: UseCases
    url: str
    session: ClientSession

    async def request(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        raw: bytes | None = None,
        headers: dict[str, str] | None = None,
    ) -> Answer:
        """Send one request; ``body`` goes as JSON, ``raw`` as it is."""
        data = raw if body is None else orjson.dumps(body)
        async with self.session.request(
            method, self.url + path, data=data, headers=headers
        ) as response:
            content = await response.read()
            return Answer(response.status, CIMultiDict(response.headers), content)

    def meddle(self) -> None:
        """Move the breaker of web's 10.0.0.1:80, as the judge of a leader would."""
        machine = self.cases.machine
        key = (ServiceName("web"), "10.0.0.1", 80)
        shown = machine.catalog.shown(key)
        assert shown is not None
        command = SetBreaker(
            key=key,
            generation=shown.registration.generation,
            epoch=0 if shown.breaker is None else shown.breaker.epoch,
            state=BreakerState.HALF_OPEN,
            cause="tried",
            at_ms=0,
        )
        position = self.cases.consensus.skip() << 8
        machine.apply(position, msgspec.msgpack.encode(command))

    async def get(self, path: str, headers: dict[str, str] | None = None) -> Answer:
        """Send a GET."""
        return await self.request("GET", path, headers=headers)

    async def run(
        self, *arguments: str, stdin: str = "", env: dict[str, str] | None = None
    ) -> Result:
        """Run a command of the command line against it."""
        environment = {"SERVICE_REGISTRY_URL": self.url} | (env or {})
        invoke = CliRunner().invoke
        return await asyncio.to_thread(
            invoke, root, arguments, env=environment, input=stdin
        )


@asynccontextmanager
async def served(
    *, machine: CatalogMachine | None = None, request_deadline_s: float = 5.0
) -> AsyncIterator[Served]:
    """Serve the two APIs on a free port while the context lasts."""
    cases = UseCases(clock=LoopClock(), machine=machine)
    context = context_of(cases, request_deadline_s=request_deadline_s)
    app = app_of(context, PolicyApi(context), BreakerApi(context))
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        await web.TCPSite(runner, LOOPBACK, 0).start()
        url = f"http://{LOOPBACK}:{runner.addresses[0][1]}"
        timeout = ClientTimeout(total=20.0)
        # Commands run in this process, and print where logs would go.
        with capture_logs():
            async with ClientSession(timeout=timeout) as session:
                yield Served(cases, url, session)
    finally:
        await runner.cleanup()


def open_ms(document: dict[str, object]) -> object:
    """Return the one field that these tests change."""
    breaker = document["breaker"]
    assert isinstance(breaker, dict)
    return breaker["open_ms"]


def split(**pcts: float) -> dict[str, object]:
    shares = [{"subset": {"version": v}, "pct": pct} for v, pct in pcts.items()]
    return {"split": shares}
