"""Two registries in this process, and an import between them that goes step by step."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any

import orjson
from click.testing import CliRunner, Result

from registry.client.credentials import Authorization
from registry.commands.root import root
from registry.discovery.registration.registrar import RegistrationDefaults
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf
from registry.sync.importing.adapter import ImportEvent
from registry.sync.importing.connecting import Options, connected
from registry.sync.importing.following import Run
from registry.sync.importing.source import Source
from tests.support.api.harness import Harness
from tests.support.api.protocols import running_protocol

# Longer than a look takes, so that the next one is due.
STEP_S = 2.0
# The schemas on both sides of the finalize that lets each id be an instance.
BEFORE, AFTER = SchemaOf.separate_instances - 1, SCHEMA


def agree(api: Harness, schema: int) -> None:
    api.cases.machine.agreed(schema)


class Rig:
    """The import's clock stands still between its steps."""

    run: Run[Any]

    def __init__(
        self, kind: str, there: Harness, here: Harness, stack: AsyncExitStack
    ) -> None:
        self.kind, self.there, self.here = kind, there, here
        self.events: list[ImportEvent] = []
        self.warnings: list[str] = []
        self.time_s = 0.0
        self._stack = stack

    async def start(self, *, is_both_ways: bool = False, url: str = "") -> None:
        """Begin a run that knows nothing of the one before, and look once."""
        options = Options(
            source=Source(url or self.there.url, self.kind),
            tls=None,
            urls=[self.here.url],
            token=Authorization([self.here.url]),
            is_followed=True,
            is_both_ways=is_both_ways,
        )
        self.run = await self._stack.enter_async_context(
            connected(
                options, self.events.extend, self.warnings.append, lambda: self.time_s
            )
        )
        await self.look(1)

    async def look(self, times: int = 2, *, after_s: float = STEP_S) -> None:
        """An instance must be missing in two lists before it has left."""
        for _ in range(times):
            self.time_s += after_s
            await self.run.read()
            await self.run.copy()
            await self.run.export()

    def reported(self) -> list[tuple[str, str]]:
        """Return the ids and results that were reported since the last call."""
        reported = sorted((one.found.service_id, one.result) for one in self.events)
        self.events.clear()
        return reported


@asynccontextmanager
async def rig_of(
    kind: str,
    settings_here: RegistrationDefaults | None = None,
    schema: int = AFTER,
    **options: Any,
) -> AsyncIterator[Rig]:
    """``schema`` is the target's. ``options`` go to ``running``, for both."""
    running = partial(running_protocol, ConsulFrontend, EurekaFrontend)
    async with (
        running(**options) as there,
        running(settings=settings_here, **options) as here,
        AsyncExitStack() as stack,
    ):
        there.consensus.refound("old")
        agree(here, schema)
        yield Rig(kind, there, here, stack)


async def read(api: Harness, path: str) -> Any:
    answer = await api.get(path, {"Accept": "application/json"})
    assert answer.status == 200, answer
    return orjson.loads(answer.body)


async def listed(api: Harness, name: str) -> list[str]:
    """Return the addresses that callers get."""
    instances = (await read(api, f"/services/{name}"))["instances"]
    return sorted(f"{one['host']}:{one['port']}" for one in instances)


def registrations(api: Harness) -> int:
    catalog = api.cases.machine.catalog
    slots = map(catalog.instances.slots_at, catalog.instances.own_keys())
    return sum(len(slot.ids) for of_address in slots for slot in of_address)


async def run(url: str, *arguments: str, **settings: str) -> Result:
    unset = dict.fromkeys(("CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"))
    return await asyncio.to_thread(
        CliRunner().invoke,
        root,
        ["import", *arguments, "--url", url],
        env=unset | settings,
    )
