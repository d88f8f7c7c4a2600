"""A replica whose look-ups are noted when the test says so."""

from contextlib import asynccontextmanager
from dataclasses import replace

from bench.fakes.clock import LoopClock
from registry.routing.callers.reporter import ROUND_S, CallerReporter
from registry.state.catalog.outages.setbacks import LOOKS_OF_A_MISS
from tests.support.api.harness import running
from tests.support.api.tokens import by, gate_of


class _Hurried(LoopClock):
    ahead_s = 0.0

    def now_s(self):
        return super().now_s() + self.ahead_s


class Bed:
    def __init__(self, api, headers):
        self.api, self.headers = api, headers
        self._clock = _Hurried()
        context = replace(api.context, clock=self._clock)
        self.reporter = CallerReporter(context, api.context.lookups)

    async def send(self, method, path, body=None, **headers):
        headers = self.headers | headers
        return await self.api.request(method, path, body=body, headers=headers)

    async def get(self, path, **headers):
        answer = await self.send("GET", path, **headers)
        assert answer.status == 200, answer.body
        return answer.json

    async def start(self, name, host="10.0.0.1", **more):
        body = {"name": name, "host": host, "port": 80} | more
        return (await self.send("POST", "/register", body)).json["service_id"]

    async def crash(self, name, host="10.0.0.1", **more):
        service_id = await self.start(name, host, **more)
        await self.send("DELETE", f"/deregister/{service_id}?crashed=exit+code+3")

    async def look_up(self, name, caller=""):
        await self.get(f"/services/{name}", **{"X-Registry-Caller": caller})
        await self.report()

    async def keep_asking(self, name, caller=""):
        for _ in range(LOOKS_OF_A_MISS):
            await self.look_up(name, caller)

    async def report(self):
        """Have the look-ups written, and begin the next round."""
        for _ in range(2):
            await self.reporter.report()
            self._clock.ahead_s += ROUND_S
        await self.reporter.report()

    async def state(self, name, **headers):
        return await self.get(f"/services/{name}/state", **headers)

    async def down(self):
        found = (await self.get("/outages"))["down"]
        return {one["service_name"]: one["reason"] for one in found}


@asynccontextmanager
async def bed(*tokens, **options):
    async with running(gate=gate_of(*tokens) if tokens else None, **options) as api:
        yield Bed(api, by("ops") if tokens else {})
