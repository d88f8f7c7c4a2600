"""A replica in this process with the paths of another protocol, over real HTTP."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from registry.config.settings import Config
from registry.http.access.gate import Gate
from registry.protocols import frontend
from registry.protocols.host_addresses import HostAddresses
from tests.support.api.harness import Harness, running
from tests.support.api.use_cases import UseCases


def uses_of(
    cases: UseCases, config: Config | None = None, hosts: HostAddresses | None = None
) -> frontend.UseCases:
    """Return what a protocol gets, wired as the product wires it.

    A test that needs host names resolved passes ``hosts``, and runs them.
    """
    cases.consensus.skip()  # The log's first entry is never a command.
    if hosts is None:
        hosts = HostAddresses(cases.machine.catalog)
    cases.machine.listeners.append(hosts)
    return frontend.UseCases(
        config=config or Config(),
        registrar=cases.registrar,
        discovery=cases.discovery,
        catalog=cases.machine.catalog,
        watch=cases.watch,
        hosts=hosts,
        listen=cases.machine.listeners.append,
        view=cases.consensus.view,
        clock=cases.clock,
        metrics=cases.metrics,
        gate=Gate(),
        certificates=None,
    )


@asynccontextmanager
async def running_protocol(
    make: Callable[[UseCases], frontend.Frontend], **options: Any
) -> AsyncIterator[Harness]:
    """As ``running``, with its options. No leader's duties run: no TTL ever ends."""
    async with running(frontends=lambda cases: [make(cases)], **options) as api:
        background = asyncio.create_task(api.frontends[0].run())
        try:
            yield api
        finally:
            background.cancel()
            await asyncio.wait([background])
        if not background.cancelled():
            background.result()
