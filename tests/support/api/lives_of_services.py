"""Tells the life of the service `web` as words, and checks its states on the way.

A word is a method of ``Platform``, and ``=down:lost`` is a state and its first problem.
"""

import asyncio
from contextlib import asynccontextmanager

from registry.client.credentials import Authorization
from registry.discovery.registration.registrar import RegistrationDefaults
from registry.model import Status
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.xds.frontend import XdsFrontend
from registry.state.catalog.commands import (
    CheckExpiry,
    Expire,
    ExpireChecks,
    Expiry,
    SetStatus,
)
from registry.sync.target_registry import TargetRegistry
from tests.support.api.outages import Bed
from tests.support.api.protocols import running_protocol
from tests.support.until import until

CONTACT = {"owner": "pay", "runbook": "https://wiki.example/web"}


class Platform(Bed):
    def __init__(self, api):
        super().__init__(api, {})
        self.catalog = api.context.catalog
        self.targets = []

    def target(self):
        urls = [self.api.url]
        self.targets.append(TargetRegistry(urls, Authorization(urls, ""), None))
        return self.targets[-1]

    def later(self, seconds):
        clock = self.api.cases.clock
        before = clock.wall_ms
        clock.wall_ms = lambda: before() + int(seconds * 1000)

    async def live(self, story, step=None):
        for place, word in enumerate(words := story.split()):
            if not word.startswith("="):
                await (step or self.step)(word)
                continue
            state = await self.state("web")
            codes = [problem["code"] for problem in state["problems"][:1]]
            assert ":".join([state["health"], *codes]) == word[1:], words[:place]

    async def step(self, word):
        await getattr(self, word.replace("-", "_"))()

    async def has_declared(self, expected):
        state = await self.state("web")
        assert (state["expected"], state["expected_by"]) == (expected, "metadata")
        assert {key: state[key] for key in CONTACT} == CONTACT

    # What the leader does to the oldest instance.

    def _lease(self):
        instance = next(iter(self.catalog.instances.service("web").shown.values()))
        return self.catalog.lease(instance.registration.service_id)

    async def _lead(self, kind, **fields):
        at_ms = self.api.cases.clock.wall_ms()
        await self.api.context.propose(kind(**fields, at_ms=at_ms))

    async def expires(self):
        lease = self._lease()
        one = lease.registration
        item = Expiry(one.service_id, one.generation, lease.renewed_at, 30.0)
        await self._lead(Expire, items=(item,))

    async def check_expires(self):
        """The first time it fails, and the second time it ends the registration."""
        service_id = self._lease().registration.service_id
        (result,) = self.catalog.results.of(service_id)
        item = CheckExpiry(service_id, result.check_id, result.position)
        await self._lead(ExpireChecks, items=(item,))

    async def probe_fails(self):
        one = self._lease().registration
        await self._lead(
            SetStatus, service_id=one.service_id, generation=one.generation,
            status=Status.UNHEALTHY, cause="check_failed: 503", by_check=True,
        )  # fmt: skip

    # Callers

    async def asks(self):
        await self.keep_asking("web")

    async def watching(self, method, path, body=None, **headers):
        """Hold a request for a minute of the reporter's time."""
        request = asyncio.create_task(self.send(method, path, body, **headers))
        try:
            await until(lambda: any(self.api.context.lookups.watches()))
            for _ in range(3):
                await self.report()
        finally:
            request.cancel()
            await asyncio.wait([request])

    async def consul_watch(self):
        path = "/v1/health/service/web?passing"
        first = await self.send("GET", path, **{"X-Registry-Caller": "-"})
        await self.watching("GET", f"{path}&index={first.headers['X-Consul-Index']}")


@asynccontextmanager
async def platform(kind=Platform):
    protocols = (ConsulFrontend, EurekaFrontend, XdsFrontend)
    settings = RegistrationDefaults(ttl_seconds=300.0, exclusive=True)
    async with running_protocol(*protocols, settings=settings) as api:
        at = kind(api)
        try:
            yield at
        finally:
            for target in at.targets:
                await target.transport.close()
