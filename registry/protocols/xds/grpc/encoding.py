"""Turns resources into protobuf, once for all streams.

Concatenating two encoded messages yields one message with the fields of both. We can
therefore build a response by concatenating a header and the cached bytes of each
resource. In the same way, a list of endpoints is built from the cached bytes of each
endpoint.
"""

import asyncio
import importlib
from collections.abc import Mapping
from functools import cached_property
from typing import Any
from weakref import WeakValueDictionary

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.service.discovery.v3.discovery_pb2 import (
    DeltaDiscoveryResponse,
    DiscoveryResponse,
)
from google.protobuf.json_format import ParseDict

from registry.limits.budgets.pacer import Lane
from registry.protocols.xds.grpc.subscription import Response
from registry.protocols.xds.resources import Resource, ResourceType, encoded

_MESSAGES = {
    ResourceType.CLUSTER: Cluster,
    ResourceType.ENDPOINTS: ClusterLoadAssignment,
    ResourceType.LISTENER: Listener,
    ResourceType.ROUTE: RouteConfiguration,
}
# ParseDict knows an "@type" inside a document only if its module was imported.
for _extension in (
    "filters.http.router.v3.router_pb2",
    "filters.network.http_connection_manager.v3.http_connection_manager_pb2",
    "load_balancing_policies.least_request.v3.least_request_pb2",
    "load_balancing_policies.round_robin.v3.round_robin_pb2",
    "load_balancing_policies.wrr_locality.v3.wrr_locality_pb2",
    "retry.host.previous_hosts.v3.previous_hosts_pb2",
    "retry.priority.previous_priorities.v3.previous_priorities_config_pb2",
    "transport_sockets.tls.v3.tls_pb2",
    "upstreams.http.v3.http_protocol_options_pb2",
):
    importlib.import_module(f"envoy.extensions.{_extension}")

# Maps the JSON of each item in a long list to the item's protobuf bytes. The next
# version of the resource reuses most of these bytes.
Pieces = dict[bytes, bytes]


class Encoded:
    """One version of a resource, encoded for state-of-the-world or delta responses."""

    def __init__(
        self, kind: ResourceType, resource: Resource, value: bytes, pieces: Pieces
    ) -> None:
        self.version = resource.version
        self.clusters = resource.clusters
        # A route configuration is also kept in its JSON form, because ``transitions``
        # extends that form.
        self.routes = resource if kind is ResourceType.ROUTE else None
        self.pieces = pieces
        self._name = resource.name
        self._any = {"type_url": kind.value, "value": value}

    @cached_property
    def in_state(self) -> bytes:
        return _bytes(DiscoveryResponse(resources=[self._any]))

    @cached_property
    def in_delta(self) -> bytes:
        entry = {"name": self._name, "version": self.version, "resource": self._any}
        return _bytes(DeltaDiscoveryResponse(resources=[entry]))


class Encoder:
    """Encodes resources, and caches each version for as long as a stream holds it."""

    def __init__(self, lane: Lane) -> None:
        self._lane = lane
        self._known: WeakValueDictionary[tuple[ResourceType, str, str], Encoded] = (
            WeakValueDictionary()
        )
        self._newest: WeakValueDictionary[tuple[ResourceType, str], Encoded] = (
            WeakValueDictionary()
        )
        # The encodings in progress. Another stream that needs the same resource waits
        # for the event instead of encoding it again.
        self._building: dict[tuple[ResourceType, str, str], asyncio.Event] = {}

    async def encode(self, kind: ResourceType, resource: Resource) -> Encoded:
        key = (kind, resource.name, resource.version)
        while key in self._building:
            await self._building[key].wait()
            await self._lane.pause()
        if (known := self._known.get(key)) is None:
            self._building[key] = asyncio.Event()
            try:
                known = await self._build(kind, resource)
            finally:
                self._building.pop(key).set()
            self._known[key] = self._newest[kind, resource.name] = known
        return known

    async def _build(self, kind: ResourceType, resource: Resource) -> Encoded:
        newest = self._newest.get((kind, resource.name))
        former = {} if newest is None else newest.pieces
        pieces: Pieces = {}

        async def fill(message: Any, document: Mapping[str, Any], field: str) -> None:
            # Parse item by item, with pauses: ParseDict takes 0.1 ms per endpoint.
            ParseDict(_without(document, field), message)
            for item in document.get(field, ()):
                await self._lane.pause()
                text = encoded(item)
                pieces[text] = former.get(text) or _bytes(
                    ParseDict({field: [item]}, type(message)())
                )
                message.MergeFromString(pieces[text])

        message, document = _MESSAGES[kind](), _without(resource.document, "@type")
        if kind is ResourceType.ENDPOINTS:
            ParseDict(_without(document, "endpoints"), message)
            for locality in document.get("endpoints", ()):
                await fill(message.endpoints.add(), locality, "lb_endpoints")
        elif kind is ResourceType.ROUTE:
            await fill(message, document, "virtual_hosts")
        else:
            ParseDict(document, message)
        return Encoded(kind, resource, _bytes(message), pieces)


def response_bytes(
    kind: ResourceType, response: Response[Encoded], version: str, *, is_delta: bool
) -> bytes:
    """Encode a response.

    ``version`` is the catalog's index. It may change even if no resource has changed.
    That is harmless, because clients compare the resources' content.
    """
    common = {"type_url": kind.value, "nonce": response.nonce}
    resources = response.resources.values()
    if is_delta:
        header = DeltaDiscoveryResponse(
            system_version_info=version, removed_resources=response.removed, **common
        )
        return b"".join([_bytes(header), *(each.in_delta for each in resources)])
    header = DiscoveryResponse(version_info=version, **common)
    return b"".join([_bytes(header), *(each.in_state for each in resources)])


def _without(document: Mapping[str, Any], field: str) -> dict[str, Any]:
    return {key: value for key, value in document.items() if key != field}


def _bytes(message: Any) -> bytes:
    value: bytes = message.SerializeToString()
    return value
