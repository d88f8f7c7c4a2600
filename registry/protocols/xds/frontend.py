"""Runs xDS: REST on the HTTP port, and gRPC on a replica with ``xds.bind_address``."""

import asyncio
import os
from dataclasses import replace
from typing import TYPE_CHECKING

import structlog

from registry.config.settings import Config
from registry.http.connections.open_files import for_xds, read_limit
from registry.http.mounts import Mount
from registry.protocols.frontend import CannotListen, Context, Frontend
from registry.protocols.xds.rejections import Rejections
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.rest import RestDiscovery
from registry.state.catalog.limits import with_reserve
from registry.support.wording.extras import install_advice

if TYPE_CHECKING:
    from registry.protocols.xds.grpc.discovery import GrpcDiscovery
    from registry.protocols.xds.grpc.stream import Bounds

# gRPC reads these variables when it is imported. We turn off its logging, because its
# lines on stderr are not JSON, and any client could trigger them. We turn off fork
# support, because a replica never forks.
_GRPC_ENVIRONMENT = {"GRPC_VERBOSITY": "NONE", "GRPC_ENABLE_FORK_SUPPORT": "0"}

log = structlog.get_logger()


class XdsFrontend(Frontend):
    def __init__(
        self,
        context: Context,
        bounds: Bounds | None = None,
        connections_limit: int | None = None,
    ) -> None:
        self._context = context
        self._bounds = bounds
        self._cache = ResourceCache(context)
        self._rejections = Rejections()
        self._grpc: GrpcDiscovery | None = None
        # The port on which the gRPC server listens, or 0 before it has started.
        self.port = 0
        context.metrics.register_families(self._rejections.families)
        self._connections_limit = connections_limit or for_xds(read_limit()[0])
        if context.config.xds.bind_address is not None:
            self.max_connections = with_reserve(self._connections_limit)

    def mount(self) -> Mount:
        rest = RestDiscovery(self._context, self._cache, self._rejections).mount()

        def end_watches() -> None:
            rest.end_watches()
            if self._grpc is not None:
                self._grpc.stop()

        return replace(rest, end_watches=end_watches)

    async def start(self) -> None:
        where = self._context.config.xds.bind_address
        if where is None:
            return
        discovery = await asyncio.to_thread(_import_grpc)
        self._grpc = discovery(
            self._context,
            self._cache,
            self._rejections,
            self._connections_limit,
            self._bounds,
        )
        self.pool = self._grpc.pool
        self.port = await self._grpc.server.listen(
            where, max_connections=self.max_connections
        )
        tls = self._context.config.tls
        log.info(
            "Serving xDS over gRPC",
            xds=str(where),
            tls=bool(tls.cert_file),
            needs_certificate=bool(tls.client_ca_file),
        )

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._cache.run())
            if self._grpc is not None:
                group.create_task(self._grpc.streams.run())
                group.create_task(self._grpc.logs.run())
                group.create_task(self._grpc.logs.sums.run())
                group.create_task(self._grpc.run_pauses())

    async def stop(self) -> None:
        if self._grpc is not None:
            self._grpc.stop()
            await self._grpc.server.close()


def missing_libraries(config: Config) -> list[str]:
    """Return an error message for each needed library that is not installed."""
    try:
        if config.xds.bind_address is not None:
            _import_grpc()
    except CannotListen as error:
        return [str(error)]
    return []


def _import_grpc() -> type[GrpcDiscovery]:
    """Import gRPC only if it is used: it is optional, and takes long to import."""
    for name, value in _GRPC_ENVIRONMENT.items():
        os.environ.setdefault(name, value)
    try:
        from registry.protocols.xds.grpc.discovery import GrpcDiscovery
    except ImportError as error:
        raise CannotListen(
            f"SERVICE_REGISTRY_XDS_BIND needs the package extra grpc ({error}); xDS"
            " over REST works without this setting. To add the extra,"
            f" {install_advice('server,grpc')}"
        ) from error
    return GrpcDiscovery
