"""A replica in this process with the paths of another protocol, over real HTTP."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from registry.config.settings import Config
from registry.protocols.frontend import Context, Frontend
from tests.support.api.harness import Harness, prepare_for_protocols, running
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases


def protocol_context(
    cases: UseCases, config: Config | None = None, **fields: Any
) -> Context:
    """Return the context for a test of another protocol that needs no HTTP."""
    context = context_of(cases, config, **fields)
    prepare_for_protocols(cases, context)
    return context


@asynccontextmanager
async def running_protocol(
    *protocols: Callable[[Context], Frontend], **options: Any
) -> AsyncIterator[Harness]:
    """As ``running``, with its options. No leader's duties run: no TTL ever ends."""
    async with running(protocols=protocols, **options) as api:
        tasks = [asyncio.create_task(frontend.run()) for frontend in api.frontends]
        try:
            yield api
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        for task in tasks:
            if not task.cancelled():
                task.result()
