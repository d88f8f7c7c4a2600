"""One catalog, and the readers of several replicas over it, without HTTP."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import orjson

from bench.fakes.clock import FakeClock, stepping_pacer
from registry.limits.budgets.pacer import Pacer
from registry.protocols.eureka.reading import lists
from registry.protocols.eureka.reading.answers import Answers, Query
from registry.protocols.eureka.reading.documents import JSON
from registry.protocols.eureka.reading.mirror import MAX_DELETED, Mirror, RemoteMirror
from registry.state.catalog.commands import SCHEMA
from tests.support.catalog_driver import CatalogDriver

WHOLE = Query(lists.whole, False, None, None, JSON, False)
DELTA = replace(WHOLE, select=lists.delta, is_delta=True)
JS_DELTA = replace(DELTA, select=lists.replacing_delta)


class Replica:
    def __init__(
        self, mirror: Mirror, remote: Mirror, clock: FakeClock, pacer: Pacer
    ) -> None:
        self.mirror = mirror
        self.answers = Answers(mirror, remote, clock, pacer)

    async def read(self, query: Query) -> Any:
        pieces = (await self.answers.get(query)).pieces
        assert pieces is not None
        return orjson.loads(b"".join(pieces))["applications"]


class Cluster:
    def __init__(self, schema: int = SCHEMA) -> None:
        self.driver, self.clock = CatalogDriver(schema=schema), FakeClock()
        self.driver.index = 1
        machine = self.driver.machine
        self.catalog, self.machine = machine.catalog, machine
        self.tasks: list[asyncio.Task[None]] = []

    def replica(self, max_deleted: int = MAX_DELETED) -> Replica:
        pacer = stepping_pacer()
        mirror = Mirror(self.catalog, self.clock, pacer, max_deleted)
        remote = RemoteMirror(self.catalog, self.clock, pacer, max_deleted)
        for each in (mirror, remote):
            self.machine.listen(each)
            self.tasks.append(asyncio.create_task(each.run()))
        return Replica(mirror, remote, self.clock, pacer)

    def register(self, own: str, name: str, host: str, **more: Any) -> None:
        self.driver.register(own, name, host, 80, at_ms=self.clock.wall_ms(), **more)

    def deregister(self, own: str) -> None:
        self.driver.deregister(own, at_ms=self.clock.wall_ms())


@asynccontextmanager
async def cluster(schema: int = SCHEMA) -> AsyncIterator[Cluster]:
    made = Cluster(schema)
    try:
        yield made
    finally:
        for task in made.tasks:
            task.cancel()
        for result in await asyncio.gather(*made.tasks, return_exceptions=True):
            assert isinstance(result, asyncio.CancelledError)


def instances_of(applications: Any) -> list[dict[str, Any]]:
    return [each for app in applications["application"] for each in app["instance"]]
