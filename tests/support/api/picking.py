"""The picks of one replica behind a socket, and a client of them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import orjson
from aiohttp import ClientSession, ClientTimeout, web
from multidict import CIMultiDict

from bench.fakes.clock import LoopClock
from registry.model import BreakerState, ServiceId, ServiceName
from registry.ports import Clock
from registry.protocols.native.endpoints.route import RouteApi
from registry.state.catalog.commands import SetBreaker, SetPolicy
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy
from tests.support.api.harness import Answer
from tests.support.api.surface import app_of, context_of
from tests.support.api.use_cases import UseCases
from tests.support.catalog_driver import T0_MS
from tests.unit.registry.routing.picks.pick_world import picker_over

LOOPBACK = "127.0.0.1"


class Routes:
    """One replica's picks behind a socket."""

    def __init__(self, cases: UseCases, session: ClientSession, url: str) -> None:
        self.cases = cases
        self._session = session
        self._url = url

    async def get(self, path: str) -> Answer:
        """Send a GET."""
        return await self.request("GET", path)

    async def request(self, method: str, path: str, body: object = None) -> Answer:
        """Send a request; what is no bytes goes as JSON."""
        data = body if isinstance(body, bytes) else orjson.dumps(body)
        async with self._session.request(
            method, self._url + path, data=None if body is None else data
        ) as response:
            return Answer(
                response.status, CIMultiDict(response.headers), await response.read()
            )

    async def cut_off(self, service_id: ServiceId, state: BreakerState) -> None:
        """Open or otherwise move an instance's breaker."""
        registration = self.cases.machine.catalog.registration(service_id)
        assert registration is not None
        proposed = await self.cases.propose(
            SetBreaker(
                key=(registration.name, registration.host, registration.port),
                generation=registration.generation,
                epoch=0,
                state=state,
                cause="failing",
                at_ms=T0_MS,
                permits=(("a", 1),),
                limit_ms=10_000 if state is BreakerState.HALF_OPEN else 0,
            )
        )
        assert proposed.outcome.code is Code.OK

    async def policy(self, name: str, policy: Policy) -> None:
        """Give a service a policy."""
        await self.cases.propose(
            SetPolicy(name=ServiceName(name), policy=policy, at_ms=T0_MS)
        )


@asynccontextmanager
async def picking(
    *, request_deadline_s: float = 5.0, clock: Clock | None = None
) -> AsyncIterator[Routes]:
    """Serve the picks of a replica called a on a free port; in real time by default."""
    cases = UseCases(clock=clock or LoopClock())
    context = context_of(
        cases,
        request_deadline_s=request_deadline_s,
        body_within_s=1.0,
        picker=picker_over(cases.machine, cases.clock),
    )
    api = RouteApi(context)
    app = app_of(context, api)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    site = web.TCPSite(runner, LOOPBACK, 0)
    await site.start()
    try:
        async with ClientSession(timeout=ClientTimeout(total=20.0)) as session:
            routes = Routes(cases, session, f"http://{LOOPBACK}:{_port(runner)}")
            yield routes
    finally:
        await runner.cleanup()


def _port(runner: web.AppRunner) -> int:
    port = runner.addresses[0][1]
    assert isinstance(port, int)
    return port


def port_of(answer: Answer) -> int:
    """Return which instance was picked."""
    instance = answer.json["instance"]
    assert isinstance(instance, dict)
    port = instance["port"]
    assert isinstance(port, int)
    return port
