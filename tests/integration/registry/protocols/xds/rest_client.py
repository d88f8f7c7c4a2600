"""A replica in this process with REST discovery, and a client that asks as Envoy."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import orjson

from registry.http.mounts import Mount
from registry.protocols.frontend import Context, Frontend
from registry.protocols.xds import rest
from registry.protocols.xds.rejections import Rejections
from registry.protocols.xds.resource_cache import ResourceCache
from tests.support.api.harness import Answer, Harness
from tests.support.api.protocols import running_protocol

NODE = {"id": "gateway", "user_agent_name": "envoy"}


class RestOnly(Frontend):
    def __init__(self, context: Context) -> None:
        self._context = context
        self._cache = ResourceCache(self._context)

    def mount(self) -> Mount:
        return rest.RestDiscovery(self._context, self._cache, Rejections()).mount()

    async def run(self) -> None:
        await self._cache.run()


class Envoy:
    def __init__(self, api: Harness) -> None:
        self.api = api
        self.headers: dict[str, str] = {}

    async def ask(self, kind: str, *names: str, ms: int = 0, **more: object) -> Answer:
        body = {"node": NODE, "resource_names": names, **more}
        headers = {rest.TIMEOUT_HEADER: str(ms), "Host": "my_registry", **self.headers}
        path = f"/v3/discovery:{kind}"
        return await self.api.request("POST", path, body=body, headers=headers)

    async def version(self, kind: str, *names: str) -> str:
        return str(document(await self.ask(kind, *names))["version_info"])

    async def watching(
        self, kind: str, *names: str, count: int = 1
    ) -> asyncio.Task[Answer]:
        """Return a held request once the replica holds ``count`` in all."""
        version = await self.version(kind, *names)
        asking = self.ask(kind, *names, ms=60_000, version_info=version)
        task = asyncio.create_task(asking)
        await self.until_held(count)
        return task

    async def held(self) -> int:
        text = (await self.api.get("/metrics")).body
        return int(float(text.partition(b"\nregistry_watchers ")[2].split()[0]))

    async def until_held(self, count: int) -> None:
        async with asyncio.timeout(20.0):
            while await self.held() != count:
                await asyncio.sleep(0.002)

    async def add(self, name: str, port: int) -> None:
        await self.api.cases.register(name, port, service_id=f"{name}-{port}")


@asynccontextmanager
async def running_envoy(**options: Any) -> AsyncIterator[Envoy]:
    async with running_protocol(RestOnly, **options) as api:
        yield Envoy(api)


def document(answer: Answer) -> Any:
    assert answer.status == 200, answer.body
    return orjson.loads(answer.body)


def names_in(answer: Answer) -> list[str]:
    resources = document(answer)["resources"]
    return [each.get("name") or each["cluster_name"] for each in resources]
