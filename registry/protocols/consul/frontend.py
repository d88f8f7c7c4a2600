"""Wires the parts of Consul's HTTP API."""

from functools import partial

from aiohttp import web

from registry.errors import RegistryError, UnknownToken
from registry.http.compression import ACCEPT_ENCODING
from registry.http.mounts import Mount
from registry.http.request import Request
from registry.protocols.consul import conventions
from registry.protocols.consul.keys.paths import KeyPaths
from registry.protocols.consul.keys.permissions import note_unknown_token
from registry.protocols.consul.missing_features import MissingFeatures
from registry.protocols.consul.reading.agent_paths import AgentPaths
from registry.protocols.consul.reading.catalog_paths import CatalogPaths
from registry.protocols.consul.reading.cluster_paths import ClusterPaths
from registry.protocols.consul.reading.query_cache import Bounds, QueryCache
from registry.protocols.consul.writing.endpoints import Writes
from registry.protocols.frontend import Context, Frontend


class ConsulFrontend(Frontend):
    def __init__(self, context: Context, bounds: Bounds | None = None) -> None:
        self._context = context
        self._queries = QueryCache(
            context.catalog, context.clock, context.pacer, bounds
        )
        context.listen(self._queries)
        context.metrics.register_source(self._queries.counters)

    async def run(self) -> None:
        await self._queries.run()

    def mount(self) -> Mount:
        context = self._context
        cluster = ClusterPaths(context)
        catalog = CatalogPaths(context, self._queries)
        writes = Writes(context)
        own = [*AgentPaths(context).routes(), *cluster.routes(), *writes.routes()]
        placed = partial(
            conventions.in_datacenter,
            own=context.config.consul.datacenter,
            catalog=context.catalog,
        )
        missing = MissingFeatures(context)
        routes = [
            missing.without_peers(placed(route, reads_links=True))
            for route in catalog.routes()
        ]
        routes += map(placed, own)
        return Mount(
            prefix=conventions.PREFIX,
            routes=routes + KeyPaths(context, missing).routes() + missing.routes(),
            authorization=conventions.authorization,
            error_response=self._error_response,
            is_about_services=conventions.is_about_services,
            varying=(conventions.TOKEN_HEADER, ACCEPT_ENCODING),
        )

    def _error_response(self, request: Request, error: RegistryError) -> web.Response:
        if isinstance(error, UnknownToken):
            note_unknown_token(request, self._context)
        return conventions.error_response(request, error, self._context.view())
