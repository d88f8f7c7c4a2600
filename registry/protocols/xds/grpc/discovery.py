"""Wires the parts of xDS over gRPC."""

from registry.protocols.frontend import Context
from registry.protocols.xds.grpc.pauses import Pauses
from registry.protocols.xds.grpc.server import Server
from registry.protocols.xds.grpc.stream import Bounds, Shared
from registry.protocols.xds.grpc.streams import Streams
from registry.protocols.xds.rejections import Rejections
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.resources import Kind


class GrpcDiscovery:
    def __init__(
        self,
        context: Context,
        cache: ResourceCache,
        rejections: Rejections,
        bounds: Bounds | None = None,
    ) -> None:
        self._shared = Shared(context, cache, rejections, bounds or Bounds())
        self.streams = Streams(self._shared)
        self.server = Server(self.streams, context.certificates)
        self.pauses = Pauses(self._shared, self.streams, self.server)
        cache.on_change.append(self.streams.changed)
        context.metrics.register_families(self._families)
        context.metrics.register_source(self._counters)

    def _families(self) -> dict[str, dict[str, int]]:
        counts = {kind.label: self._shared.responses[kind] for kind in Kind}
        return {"registry_xds_responses_total": counts}

    def _counters(self) -> dict[str, float]:
        return {
            "registry_xds_streams": len(self.streams),
            "registry_xds_streams_cut_off_total": self.streams.cut_off,
        }
