"""xDS gets the addresses of hosts in our own zone from the DNS server."""

import asyncio

from registry.protocols.dns.server import DnsServer
from registry.protocols.xds.resources import ResourceType
from tests.integration.registry.protocols.xds.grpc.serving import serving
from tests.support.api.links import Link
from tests.support.xds_client import ports_of


async def test_host_of_a_stand_in_is_resolved_in_its_own_datacenter():
    async with serving() as xds:
        server = DnsServer(xds.api.context)
        xds.api.context.listen(server)
        running = asyncio.create_task(server.run())
        try:
            west = await Link(xds.api).report(failover=["shop"])
            await west.put("10.1.0.1", name="db")
            await west.put("db.service.consul", 90)
            stream = xds.stream()
            await stream.ask(ResourceType.ENDPOINTS, "shop")
            assert ports_of(await stream.take()) == {"shop": [90]}
        finally:
            running.cancel()
            await asyncio.wait([running])
