"""A client of Consul's API for these tests."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import orjson

from tests.support.api.consul import running_consul
from tests.support.api.harness import Answer, Harness

TTL = {"TTL": "30s", "Status": "passing"}


class Reader:
    def __init__(self, api: Harness) -> None:
        self.api = api
        self.headers: dict[str, str] = {}

    async def get(self, path: str) -> Answer:
        return await self.api.get(f"/v1/{path}", self.headers)

    async def json(self, path: str) -> Any:
        answer = await self.get(path)
        assert answer.status == 200, answer.body
        return orjson.loads(answer.body)

    async def ids(self, path: str) -> list[str]:
        return [entry["Service"]["ID"] for entry in await self.json(path)]

    async def index(self, path: str) -> int:
        return index_of(await self.get(path))

    async def put(self, path: str, body: object = None) -> None:
        answer = await self.api.request(
            "PUT", f"/v1/{path}", body=body, headers=self.headers
        )
        assert answer.status == 200, answer.body

    async def register(self, service_id: str, **more: object) -> None:
        """Register ``NAME-N`` at 10.0.0.N."""
        name, _, number = service_id.rpartition("-")
        body = {"ID": service_id, "Name": name, "Address": f"10.0.0.{number}"}
        # On a kept connection, as some tests leave no room for another one.
        await self.put(
            "agent/service/register", {"Name": "web", "Port": 80} | body | more
        )

    async def watching(self, path: str, count: int = 1) -> asyncio.Task[Answer]:
        """Return a blocking query once the replica holds ``count`` in all."""
        separator = "&" if "?" in path else "?"
        index = await self.index(path)
        task = asyncio.create_task(self.get(f"{path}{separator}index={index}"))
        await self.until_watchers(count)
        return task

    async def until_watchers(self, count: int) -> None:
        line = f"\nregistry_watchers {count}.0\n".encode()
        async with asyncio.timeout(20.0):
            while line not in (await self.api.get("/metrics", self.headers)).body:
                await asyncio.sleep(0.002)


def index_of(answer: Answer) -> int:
    assert answer.status == 200, answer.body
    return int(answer.headers["X-Consul-Index"])


@asynccontextmanager
async def reader(**options: Any) -> AsyncIterator[Reader]:
    async with running_consul(**options) as api:
        yield Reader(api)
