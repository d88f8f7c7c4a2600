"""Three replicas with tokens and TLS, real callers, and services that can fall sick."""

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from bench.fakes.sick_services import (
    HEALTH_PATH,
    Backend,
    Behaviour,
    Caller,
    steadily,
    unlimited_session,
)
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import MAX_WAIT_S
from bench.load import cores
from bench.peers import proxies
from bench.peers.ours import library, login, secured
from bench.peers.peer import BODY, Setting
from bench.peers.processes import ports
from registry.client import AsyncRegistry, LockLost
from registry.client.integrations.aiohttp import ServiceSession
from registry.http.access.grants import Permission

GIVE_UP_S = 3.0
BAD_PATH = Behaviour(500, path="/bad")
# It is longer than any test.
FOREVER_S = 3_600.0


class Site:
    """Everything that it starts ends with ``stack``."""

    def __init__(
        self, stack: AsyncExitStack, folder: Path, *, has_xds: bool, **options: Any
    ) -> None:
        self.stack, self._folder = stack, folder
        self._xds_ports = stack.enter_context(ports(3 * has_xds))
        own, rights = self._setting("replicas"), (Permission.POLICY, Permission.REPORT)
        self.cluster = stack.enter_context(
            secured(
                own,
                names="*",
                more_permissions=rights,
                xds_ports=self._xds_ports,
                **options,
            )
        )
        self.login = login(own, self.cluster)
        ca_file = self.login["SERVICE_REGISTRY_CA_FILE"]
        self._tls = ssl.create_default_context(cafile=ca_file)
        self._session = unlimited_session()
        stack.push_async_callback(self._session.close)

    def _setting(self, name: str) -> Setting:
        return Setting(self._folder / name, cores.ALL, {})

    async def ask(self, path: str, method: str = "GET", body: object = None) -> Any:
        """Return the JSON or the text of a replica's response."""
        url = self.login["SERVICE_REGISTRY_URL"].split(",")[0] + path
        headers = {"Authorization": f"Bearer {self.cluster.token}"}
        headers["X-Registry-Caller"] = "-"
        async with self._session.request(
            method, url, json=body, headers=headers, ssl=self._tls
        ) as response:
            assert response.ok, await response.text()
            is_json = response.content_type == "application/json"
            return await (response.json() if is_json else response.text())

    async def client(self, name: str) -> AsyncRegistry:
        return await self.stack.enter_async_context(library(self.login, name))

    async def library(self, name: str = "library") -> Caller:
        return Caller(ServiceSession(await self.client(name), self._session))

    def proxy(
        self, name: str = "proxy", program: Sequence[str] = proxies.REGISTRY
    ) -> Caller:
        running = proxies.ours(self._setting(name), self.login, name, program)
        return Caller(self._session, self.stack.enter_context(running).url)

    def gateway(self, name: str, services: Sequence[str]) -> Caller:
        routes = [f"--route={service}/={service}" for service in services]
        running = proxies.envoy(
            self._setting(name), self.login, self._xds_ports, "--caller", name, *routes
        )
        return Caller(self._session, self.stack.enter_context(running).url)


@asynccontextmanager
async def sick_site(
    folder: Path, *, has_xds: bool = False, **options: Any
) -> AsyncIterator[Site]:
    """The options are those of ``secured``."""
    async with AsyncExitStack() as stack:
        yield Site(stack, folder, has_xds=has_xds, **options)


@dataclass
class Service:
    """One service, and its usual caller."""

    site: Site
    name: str
    caller: Caller
    # A caller of the same kind, with another name.
    other_caller: Caller | None = None
    # What follows the name in a URL.
    tags: str = ""
    backends: list[Backend] = field(default_factory=list)

    async def listen(self) -> Backend:
        backend = Backend(seed=self.name)
        self.backends.append(backend)
        return await self.site.stack.enter_async_context(backend.listening())

    async def add(self, **details: object) -> Backend:
        """Register an instance with a check."""
        backend = await self.listen()
        body = BODY | {"name": self.name, "host": LOOPBACK, "port": backend.port}
        body |= {"health_endpoint": HEALTH_PATH, **details}
        await self.site.ask("/register", "POST", body)
        return backend

    async def start(self, instances: int, **policy: object) -> list[Backend]:
        """Add instances, and return once each has served the caller."""
        if policy:
            await self.site.ask(f"/services/{self.name}/policy", "PUT", policy)
        for _ in range(instances):
            await self.add()
        async with asyncio.timeout(MAX_WAIT_S):
            while any(one.calls < 5 for one in self.backends):
                await self.statuses(1)
        return self.backends

    def all_become(self, behaviour: Behaviour) -> None:
        for backend in self.backends:
            backend.behaviour = behaviour

    async def statuses(
        self,
        count: float,
        path: str = "/",
        *,
        per_s: float = 10,
        give_up_s: float = GIVE_UP_S,
        by: Caller | None = None,
    ) -> list[int]:
        """Make so many calls."""
        caller, name = by or self.caller, self.name + self.tags
        call = partial(caller.call, name, path, give_up_s=give_up_s)
        return [one.status for one in await steadily(call, per_s, count / per_s)]

    @asynccontextmanager
    async def called(
        self, per_s: float, path: str = "/", **options: Any
    ) -> AsyncIterator[None]:
        """Keep calling while the block runs."""
        calls = self.statuses(per_s * FOREVER_S, path, per_s=per_s, **options)
        async with in_background(calls):
            yield

    async def works(self) -> bool:
        return await self.statuses(10) == [200] * 10

    async def state(self) -> dict[str, Any]:
        return await self.site.ask(f"/services/{self.name}/state")

    async def is_down(self) -> bool:
        return (await self.state())["health"] == "down"

    async def ejected(self) -> dict[int, Any]:
        """Return the breakers that are not closed, by port."""
        shown = await self.site.ask(f"/breakers?service={self.name}")
        return {one["port"]: one for one in shown["breakers"]}

    async def until(
        self, look: Callable[[], Awaitable[Any]], deadline_s: float = MAX_WAIT_S
    ) -> Any:
        """Return the first true result of ``look``."""
        until_s = time.monotonic() + deadline_s
        while not (found := await look()):
            assert time.monotonic() < until_s, (look.__name__, await self.state())
            await asyncio.sleep(0.5)
        return found


@asynccontextmanager
async def in_background(work: Awaitable[object]) -> AsyncIterator[None]:
    task = asyncio.ensure_future(work)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
        if not task.cancelled():
            task.result()


@asynccontextmanager
async def election(service):
    """Run two candidates that fail on one path. Give the growing list of leaders."""
    service.tags, leaders = ";tag=leader", []

    async def candidate():
        backend, client = await service.listen(), await service.site.client("-")
        place = {"host": LOOPBACK, "port": backend.port}
        async with client.registered(service.name, **place, drain_s=0) as me:
            while True:
                with suppress(LockLost):
                    async with me.leading():
                        leaders.append(backend)
                        await asyncio.Future()

    async with in_background(candidate()), in_background(candidate()):
        await service.until(service.works)
        service.all_become(BAD_PATH)
        yield leaders


async def together(cases: Mapping[str, Awaitable[object]]) -> None:
    """Run all cases to their end; then raise their errors, each with its name."""
    results = await asyncio.gather(*cases.values(), return_exceptions=True)
    errors = {
        name: result
        for name, result in zip(cases, results, strict=True)
        if isinstance(result, BaseException)
    }
    for name, error in errors.items():
        error.add_note(f"case: {name}")
    if errors:
        raise BaseExceptionGroup(", ".join(errors), list(errors.values()))
