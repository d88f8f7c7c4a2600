"""A replica in this process with Consul's paths, over real HTTP."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from registry.config.settings import Config
from registry.protocols import frontend
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.consul.reading.query_cache import Bounds
from tests.support.api.harness import Harness, running
from tests.support.api.use_cases import UseCases


def consul_of(
    cases: UseCases, config: Config | None = None, bounds: Bounds | None = None
) -> ConsulFrontend:
    """Return the frontend, wired as the product wires it."""
    cases.consensus.skip()  # The log's first entry is never a command.
    return ConsulFrontend(
        frontend.UseCases(
            config=config or Config(),
            registrar=cases.registrar,
            discovery=cases.discovery,
            catalog=cases.machine.catalog,
            watch=cases.watch,
            listen=cases.machine.listeners.append,
            view=cases.consensus.view,
            clock=cases.clock,
            metrics=cases.metrics,
        ),
        bounds,
    )


@asynccontextmanager
async def running_consul(
    config: Config | None = None, bounds: Bounds | None = None, **options: Any
) -> AsyncIterator[Harness]:
    """As ``running``, with its options. No leader's duties run: no TTL ever ends."""
    async with running(
        frontends=lambda cases: [consul_of(cases, config, bounds)], **options
    ) as api:
        background = asyncio.create_task(api.frontends[0].run())
        try:
            yield api
        finally:
            background.cancel()
            await asyncio.wait([background])
        if not background.cancelled():
            background.result()
