"""A client of xDS over gRPC that sends exactly what a test tells it."""

import asyncio
from collections.abc import Mapping
from typing import Any

import grpc
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from envoy.service.discovery.v3 import discovery_pb2 as messages

from registry.protocols.xds.resources import ResourceType

ADS = "envoy.service.discovery.v3.AggregatedDiscoveryService/{}AggregatedResources"
PATIENCE_S = 20.0
# Each channel has its own connection, which no proxy of the environment takes.
OPTIONS = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1))


class XdsStream:
    def __init__(
        self,
        channel: Any,
        *,
        is_delta: bool = False,
        method: str = ADS,
        headers: Mapping[str, str] | None = None,
        **node: object,
    ) -> None:
        prefix = "Delta" if is_delta else ""
        self._is_delta = is_delta
        self._request = getattr(messages, f"{prefix}DiscoveryRequest")
        response = getattr(messages, f"{prefix}DiscoveryResponse")
        self.call = channel.stream_stream(
            f"/{method.format(prefix or 'Stream')}",
            response_deserializer=response.FromString,
        )(metadata=[(name.lower(), text) for name, text in (headers or {}).items()])
        self._node: object = {"id": "test", **node}
        self._names: dict[str, tuple[str, ...]] = {}

    async def ask(self, kind: str, *names: str, **fields: object) -> None:
        """Subscribe. Only the first request has the node."""
        self._names[kind] = names
        field = "resource_names_subscribe" if self._is_delta else "resource_names"
        await self._send(kind, **{field: names}, **fields)

    async def take(self, **answer: object) -> Any:
        """Return the next response, and acknowledge it."""
        response = await self.read()
        if not self._is_delta:
            answer["resource_names"] = self._names.get(response.type_url, ())
        await self._send(response.type_url, response_nonce=response.nonce, **answer)
        return response

    async def read(self) -> Any:
        async with asyncio.timeout(PATIENCE_S):
            return await self.call.read()

    async def end(self) -> tuple[str, str]:
        """Wait until the server ends it; return the code and the reason."""
        async with asyncio.timeout(PATIENCE_S):
            return (await self.call.code()).name, await self.call.details()

    async def _send(self, kind: str, **fields: object) -> None:
        node, self._node = self._node, None
        request = self._request(type_url=str(kind), node=node, **fields)
        try:
            await self.call.write(request.SerializeToString())
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            return  # ``end`` tells why.


def values_of(response: Any) -> list[bytes]:
    """Return the encoded resources of either variant."""
    return [getattr(each, "resource", each).value for each in response.resources]


def clusters_of(response: Any) -> list[str]:
    assert response.type_url == ResourceType.CLUSTER
    return sorted(Cluster.FromString(value).name for value in values_of(response))


def ports_of(response: Any) -> dict[str, list[int]]:
    """Return the ports of the endpoints by cluster."""
    assert response.type_url == ResourceType.ENDPOINTS
    return {
        found.cluster_name: sorted(
            each.endpoint.address.socket_address.port_value
            for locality in found.endpoints
            for each in locality.lb_endpoints
        )
        for found in map(ClusterLoadAssignment.FromString, values_of(response))
    }
