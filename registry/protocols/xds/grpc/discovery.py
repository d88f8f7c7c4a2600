"""Runs xDS over gRPC, and closes the port periodically while partitioned.

A partitioned replica should send its clients to another replica. Ending their streams
is not enough for that: a gRPC client keeps its connection, and when it does reconnect,
it takes the first address that accepts. We therefore close the port. The port cannot
stay closed, though, because if no replica has a leader, a newly started client still
needs the last known state.
"""

import asyncio

import structlog

from registry.errors import NotCaughtUp
from registry.protocols.frontend import CannotListen, Context
from registry.protocols.xds.grpc.access_logs import AccessLogs
from registry.protocols.xds.grpc.pool import Pool
from registry.protocols.xds.grpc.server import Server
from registry.protocols.xds.grpc.stream import PARTITIONED, Bounds, Shared
from registry.protocols.xds.grpc.streams import Streams
from registry.protocols.xds.rejections import Rejections
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.resources import ResourceType

log = structlog.get_logger()


class GrpcDiscovery:
    def __init__(
        self,
        context: Context,
        cache: ResourceCache,
        rejections: Rejections,
        max_connections: int,
        bounds: Bounds | None = None,
    ) -> None:
        self.pool = Pool(max_connections, has_tls=context.certificates is not None)
        self._shared = Shared(context, cache, rejections, bounds or Bounds(), self.pool)
        self.streams = Streams(self._shared)
        # Each access log stream takes a connection of its own. Allow only half as many
        # of these streams as connections, so that the other half is left for discovery.
        self.logs = AccessLogs(self._shared, max_connections // 2)
        self.server = Server(self.streams, self.logs, context.certificates)
        cache.on_change.append(self.streams.changed)
        context.quotas.add_source(self.pool.uses)
        context.metrics.register_families(self._families)
        context.metrics.register_source(self._counters)

    def _families(self) -> dict[str, dict[str, int]]:
        counts = {kind.label: self._shared.responses[kind] for kind in ResourceType}
        return {
            "registry_xds_responses_total": counts,
            "registry_xds_log_entries_total": dict(self.logs.entries),
        }

    def _counters(self) -> dict[str, float]:
        return {
            "registry_xds_streams": len(self.streams),
            "registry_xds_streams_cut_off_total": self.streams.cut_off
            + self.logs.cut_off,
            "registry_xds_log_streams": len(self.logs),
        }

    def stop(self) -> None:
        """End all streams and take no new ones."""
        self.streams.stop()
        self.logs.stop()

    async def run_pauses(self) -> None:
        """Close the port periodically while this replica is stale. Runs forever."""
        bounds = self._shared.bounds
        while True:
            await self._until_stale()
            log.warning("Sending xDS clients to other replicas")
            while self._shared.is_partitioned() or not self._is_caught_up():
                await self._pause()
                await asyncio.sleep(bounds.open_s)

    def _is_caught_up(self) -> bool:
        return self._shared.context.view().caught_up

    async def _until_stale(self) -> None:
        shared = self._shared
        behind_s = 0.0
        while behind_s <= shared.bounds.silence_s:
            await asyncio.sleep(shared.bounds.check_every_s)
            if not self._is_caught_up():
                behind_s += shared.bounds.check_every_s
            elif shared.is_partitioned():
                return
            else:
                behind_s = 0.0

    async def _pause(self) -> None:
        bounds = self._shared.bounds
        self.streams.end_all(lambda: NotCaughtUp(PARTITIONED))
        self.logs.end_all(lambda: NotCaughtUp(PARTITIONED))
        await self.server.pause()
        await asyncio.sleep(bounds.closed_s)
        # Keep the port closed until this replica has caught up, because it would refuse
        # every client anyway.
        while not self._is_caught_up():
            await asyncio.sleep(bounds.check_every_s)
        while True:
            try:
                return await self.server.resume()
            except CannotListen as error:
                log.error("Cannot open the port of xDS again", reason=str(error))
                await asyncio.sleep(bounds.open_s)
