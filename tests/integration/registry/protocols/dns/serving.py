"""A DNS server on the catalog of a replica with Consul's API."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.integration.registry.protocols.consul.writing.machines import (
    Consul,
    consul_api,
)
from tests.support.dns_bed import DnsBed


@asynccontextmanager
async def serving() -> AsyncIterator[tuple[Consul, DnsBed]]:
    async with consul_api() as consul:
        bed = DnsBed(machine=consul.api.cases.machine)
        async with bed.running():
            yield consul, bed
