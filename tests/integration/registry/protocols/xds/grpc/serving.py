"""A replica in this process that serves xDS over gRPC."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any

import grpc

from bench.launchers.ports import reserved_port
from registry.config.settings import Address, Config, XdsConfig
from registry.http.access.certificates import Certificates
from registry.http.access.gate import Gate
from registry.protocols.frontend import Context
from registry.protocols.host_addresses import HostAddresses, NameResolver
from registry.protocols.xds.frontend import XdsFrontend
from registry.protocols.xds.grpc.stream import Bounds
from tests.support.api.harness import LOOPBACK, Harness, running
from tests.support.api.use_cases import UseCases
from tests.support.dns_bed import ScriptedResolver
from tests.support.xds_client import OPTIONS, XdsStream


@dataclass(frozen=True, slots=True)
class Served:
    api: Harness
    frontend: XdsFrontend
    channel: Any

    @property
    def cases(self) -> UseCases:
        return self.api.cases

    def stream(self, **options: Any) -> XdsStream:
        return XdsStream(self.channel, **options)

    def has_metric(self, line: str) -> bool:
        return f"\n{line}\n" in self.cases.metrics.exposition().decode()


def config_of(port: int) -> Config:
    return Config(xds=XdsConfig(Address(LOOPBACK, port)))


@asynccontextmanager
async def serving(
    resolver: NameResolver | None = None,
    gate: Gate | None = None,
    certificates: Certificates | None = None,
    max_connections: int = 100,
    **bounds: Any,
) -> AsyncIterator[Served]:
    def parts(cases: UseCases) -> dict[str, Any]:
        hosts = HostAddresses(
            cases.machine.catalog,
            cases.pacer,
            lambda: resolver or ScriptedResolver(),
            refresh_s=0.01,
        )
        return {"hosts": hosts, "certificates": certificates}

    def xds(context: Context) -> XdsFrontend:
        # The HTTP port stays open, so that tests can register there.
        own = replace(context, gate=gate or Gate())
        own.gate.follow(own)
        vars(own)["lifetimes"] = context.lifetimes
        return XdsFrontend(own, Bounds(check_every_s=0.01, **bounds), max_connections)

    async def run() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(api.context.hosts.run())
            group.create_task(frontend.run())

    # A replica that is cut off closes its port. No other test may get it meanwhile.
    config = config_of(reserved_port())
    async with running(protocols=[xds], config=config, parts=parts) as api:
        (frontend,) = api.frontends
        assert isinstance(frontend, XdsFrontend)
        await frontend.start()
        background = asyncio.create_task(run())
        try:
            target = f"{LOOPBACK}:{frontend.port}"
            async with grpc.aio.insecure_channel(target, OPTIONS) as channel:
                yield Served(api, frontend, channel)
        finally:
            await frontend.stop()
            background.cancel()
            await asyncio.wait([background])
        if not background.cancelled():
            background.result()
