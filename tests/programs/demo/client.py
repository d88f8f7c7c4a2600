"""The client: it calls a service, writes and reads, many times a second each."""

import asyncio
import itertools
import uuid
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Self

import aiohttp

from registry.client import AsyncRegistry, RegistryError
from tests.programs.demo.recording import CALL, READ, WRITE, Asked, Recording

SERVICE = "shop"
# What is written: registrations that are never called.
LEDGER = "ledger"
EVERY_S = 0.025
ANSWER_S = 2.0
TRIES = 3
PATIENCE_S = 40.0


class Client:
    """Asks all the while, from ``async with`` on."""

    def __init__(self, urls: list[str], recording: Recording) -> None:
        # Ids of what was written.
        self.acknowledged: set[str] = set()
        self.registry = AsyncRegistry(urls, timeout_s=PATIENCE_S)
        self._recording = recording
        self._web = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(ANSWER_S))
        self._ports = itertools.count(1)
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        work = {CALL: self._call, WRITE: self._write, READ: self._read}
        self._tasks = [
            asyncio.create_task(self._again(kind, one), name=kind)
            for kind, one in work.items()
        ]
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._web.close()
        await self.registry.close()

    async def missing(self) -> int:
        """Return how many acknowledged registrations the registry does not list."""
        written = set(self.acknowledged)
        listed = await self.registry.discover(LEDGER)
        return len(written - {one.service_id for one in listed})

    async def _again(self, kind: str, work: Callable[[], Awaitable[int]]) -> None:
        while True:
            began_s = self._recording.now_s
            tries = await work()
            took_s = self._recording.now_s - began_s
            self._recording.asked.append(
                Asked(kind, began_s, took_s, abs(tries), is_done=tries > 0)
            )
            await asyncio.sleep(max(0.0, EVERY_S - took_s))

    async def _call(self) -> int:
        """Call the service; an unreachable instance is left out of the next try."""
        failed: list[str] = []
        for number in range(1, TRIES + 1):
            try:
                async with self.registry.call(SERVICE, exclude=failed) as instance:
                    failed.append(instance.address)
                    async with self._web.get(instance.url("/orders")) as answer:
                        answer.raise_for_status()
                        await answer.read()
                return number
            except aiohttp.ClientError, TimeoutError, RegistryError:
                continue
        return -TRIES

    async def _write(self) -> int:
        service_id = str(uuid.uuid4())
        try:
            await self.registry.register(
                LEDGER, "10.0.0.1", next(self._ports), ttl_s=0, service_id=service_id
            )
        except RegistryError:
            return -1
        self.acknowledged.add(service_id)
        return 1

    async def _read(self) -> int:
        try:
            await self.registry.discover(SERVICE)
        except RegistryError:
            return -1
        return 1
