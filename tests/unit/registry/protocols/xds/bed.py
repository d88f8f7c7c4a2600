"""The cache of resources over a real catalog and a scripted name server."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from registry.config.settings import Config
from registry.model import ServiceId, ServiceName
from registry.protocols.host_addresses import HostAddresses
from registry.protocols.xds.resource_cache import MAX_CACHED_BYTES, ResourceCache
from registry.protocols.xds.resources import (
    Client,
    ClientContext,
    Document,
    Resource,
    ResourceType,
)
from registry.routing.policies.policies import parsed
from registry.state.catalog.commands import SCHEMA, Register
from tests.support.api.protocols import protocol_context
from tests.support.api.use_cases import UseCases
from tests.support.catalog_driver import CatalogDriver
from tests.support.dns_bed import ScriptedResolver


class Bed:
    def __init__(self, config: Config | None, max_bytes: int, schema: int) -> None:
        self.driver = CatalogDriver(schema=schema)
        self.resolver = ScriptedResolver()
        self.cases = cases = UseCases(machine=self.driver.machine)
        self.hosts = HostAddresses(
            self.driver.catalog, cases.pacer, lambda: self.resolver, refresh_s=0.01
        )
        uses = protocol_context(cases, config, hosts=self.hosts)
        self.cache = ResourceCache(uses, max_bytes)
        self.told: list[set[str] | None] = []
        self.cache.on_change.append(self.told.append)

    def add(self, name: str, port: int, host: str = "10.0.0.1", **more: Any) -> None:
        """Register an instance with the id ``NAME-PORT``."""
        self.driver.apply(
            Register(
                service_id=ServiceId(more.pop("service_id", f"{name}-{port}")),
                name=ServiceName(name),
                host=host,
                port=port,
                at_ms=0,
                ttl_seconds=300.0,
                **more,
            )
        )

    def set_policy(self, name: str, **document: object) -> None:
        self.driver.set_policy(name, parsed(document, ServiceName(name)))

    async def resource(
        self,
        kind: ResourceType,
        name: str,
        client: Client = Client.ENVOY,
        zone: str = "",
    ) -> Resource:
        resource = await self.cache.get(kind, name, client, ClientContext(zone))
        assert resource is not None
        return resource

    async def get(
        self,
        kind: ResourceType,
        name: str,
        client: Client = Client.ENVOY,
        zone: str = "",
    ) -> Document:
        return (await self.resource(kind, name, client, zone)).document

    async def ports(self, name: str, zone: str = "") -> list[list[int]]:
        """Return the ports of a cluster's endpoints, by priority."""
        found: dict[int, list[int]] = {}
        for group in (await self.get(ResourceType.ENDPOINTS, name, zone=zone))[
            "endpoints"
        ]:
            ports = [address_of(each)[1] for each in group["lb_endpoints"]]
            found.setdefault(group["priority"], []).extend(ports)
        return [sorted(found[priority]) for priority in range(len(found))]


def address_of(endpoint: Document) -> tuple[str, int]:
    where = endpoint["endpoint"]["address"]["socket_address"]
    return where["address"], where["port_value"]


def addresses_in(document: Document) -> list[tuple[str, int]]:
    groups = document["endpoints"]
    return [address_of(each) for group in groups for each in group["lb_endpoints"]]


@asynccontextmanager
async def running_bed(
    config: Config | None = None,
    max_bytes: int = MAX_CACHED_BYTES,
    schema: int = SCHEMA,
) -> AsyncIterator[Bed]:
    bed = Bed(config, max_bytes, schema)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(part.run()) for part in (bed.hosts, bed.cache)]
        yield bed
        for task in tasks:
            task.cancel()
