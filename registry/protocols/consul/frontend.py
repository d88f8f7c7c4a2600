"""Wires the parts of Consul's HTTP API."""

from random import Random

from registry.http.mounts import Hold, Mount
from registry.protocols.consul import conventions
from registry.protocols.consul.reading.agent_paths import AgentPaths
from registry.protocols.consul.reading.catalog_paths import CatalogPaths
from registry.protocols.consul.reading.cluster_paths import ClusterPaths
from registry.protocols.consul.reading.query_cache import Bounds, QueryCache
from registry.protocols.consul.writing.endpoints import Writes
from registry.protocols.frontend import Frontend, UseCases


class ConsulFrontend(Frontend):
    def __init__(self, uses: UseCases, bounds: Bounds | None = None) -> None:
        self._uses = uses
        self._queries = QueryCache(uses.catalog, uses.watch, uses.clock, bounds)
        uses.listen(self._queries)
        uses.metrics.register_source(self._queries.counters)

    async def run(self) -> None:
        await self._queries.run()

    def restored(self) -> None:
        self._queries.restored()

    def mount(self, hold: Hold) -> Mount:
        uses = self._uses
        catalog = CatalogPaths(uses, self._queries, hold, Random().random)
        parts = (catalog, AgentPaths(uses, hold), ClusterPaths(uses), Writes(uses))
        routes = [route for part in parts for route in part.routes()]
        datacenter = uses.config.consul.datacenter
        return Mount(
            prefix=conventions.PREFIX,
            routes=[conventions.in_datacenter(route, datacenter) for route in routes],
            authorization=conventions.authorization,
            error_response=lambda request, error: conventions.error_response(
                request, error, uses.view()
            ),
            end_watches=catalog.end_watches,
        )
