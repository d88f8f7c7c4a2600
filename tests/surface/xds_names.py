"""xDS over REST and gRPC: the fields of its answers and of the resources in them."""

import importlib
import json
from itertools import product
from queue import SimpleQueue
from typing import Any

import grpc
from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf.json_format import MessageToJson

from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK
from tests.surface.answer_names import document_of, field_names, head_names, requested
from tests.surface.names import Names
from tests.surface.replica import Replica

CHOICES = {
    "@type", "api_type", "cluster", "cluster_name", "domains[]", "header_name",
    "health_status", "lb_policy", "name", "resource_api_version", "retry_on",
    "route_config_name", "service_name", "transport_api_version", "type", "type_url",
}  # fmt: skip
SERVICES = ["cart", "pay", "shop", "stock"]
CLUSTERS = [*SERVICES, "shop/0", "shop/1.0"]
# For each kind of resource: its message, and the names to ask for.
KINDS = {
    "cluster": ("Cluster", CLUSTERS),
    "endpoint": ("ClusterLoadAssignment", CLUSTERS),
    "listener": ("Listener", SERVICES),
    "route": ("RouteConfiguration", [*SERVICES, "registry/all"]),
}
ADS = "discovery.v3.AggregatedDiscoveryService/{}AggregatedResources"
# Envoy and gRPC's clients get different resources.
AGENTS = ("envoy", "gRPC")
# Protobuf decodes a message inside another one only if its module was imported.
MODULES = (
    *(f"config.{kind}.v3.{kind}" for kind in KINDS),
    "extensions.filters.http.router.v3.router",
    "extensions.filters.network.http_connection_manager.v3.http_connection_manager",
    "extensions.load_balancing_policies.least_request.v3.least_request",
    "extensions.load_balancing_policies.round_robin.v3.round_robin",
    "extensions.load_balancing_policies.wrr_locality.v3.wrr_locality",
    "extensions.retry.host.previous_hosts.v3.previous_hosts",
    "extensions.upstreams.http.v3.http_protocol_options",
)


def xds_names(replica: Replica) -> Names:
    """Ask a replica that has the sample services for each kind of resource."""
    return _rest_names(replica.url) | _grpc_names(replica.xds_port)


def _rest_names(url: str) -> Names:
    names: Names = {}
    for kind in ("cluster", "endpoint", "route"):
        route = f"POST /v3/discovery:{kind}s"
        body = {"node": _node("envoy"), "resource_names": KINDS[kind][1]}
        with requested(url, route, body) as answer:
            document = document_of(answer)
            names |= head_names(route, answer)
            names |= field_names(f"{route} answer", [document], CHOICES)
        known = {**body, "version_info": document.get("version_info")}
        with requested(url, route, known) as answer:
            names |= head_names(f"{route} unchanged", answer)
    node = _node("envoy") | {"metadata": {"registry_stable_names": True}}
    route = "POST /v3/discovery:routes"
    with requested(url, route, {"node": node, "resource_names": ["shop"]}) as answer:
        names |= field_names(f"{route} stable names", [document_of(answer)], CHOICES)
    return names


def _grpc_names(port: int) -> Names:
    for module in MODULES:
        importlib.import_module(f"envoy.{module}_pb2")
    names: Names = {}
    no_proxy = [("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(f"{LOOPBACK}:{port}", no_proxy) as channel:
        for kind, variant in product(KINDS, ("Stream", "Delta")):
            title = kind.title()
            own = f"{kind}.v3.{title}DiscoveryService/{variant}{title}s"
            for method in (own, ADS.format(variant)):
                response = _first_response(channel, method, kind, "gRPC")
                # The fields of the resources are recorded once, below.
                for each in response.get("resources", ()):
                    resource = each.get("resource", each)
                    for field in resource.keys() - {"@type", "name", "cluster_name"}:
                        del resource[field]
                names |= field_names(f"{method} {kind}", [response], CHOICES)
        for kind, agent in product(KINDS, AGENTS):
            response = _first_response(channel, ADS.format("Stream"), kind, agent)
            if resources := response.get("resources"):  # Envoy gets no listeners.
                names |= field_names(f"{kind} for {agent}", resources, CHOICES)
    return names


def _first_response(channel: Any, method: str, kind: str, agent: str) -> Any:
    message, wanted = KINDS[kind]
    prefix = "Delta" if "/Delta" in method else ""
    request = getattr(discovery_pb2, f"{prefix}DiscoveryRequest")(
        node=_node(agent),
        type_url=f"type.googleapis.com/envoy.config.{kind}.v3.{message}",
        **{"resource_names_subscribe" if prefix else "resource_names": wanted},
    )
    # The queue keeps our side of the stream open until the response has come.
    requests: SimpleQueue[bytes | None] = SimpleQueue()
    requests.put(request.SerializeToString())
    call = channel.stream_stream(f"/envoy.service.{method}")(
        iter(requests.get, None), timeout=TIMEOUT_S
    )
    try:
        decode = getattr(discovery_pb2, f"{prefix}DiscoveryResponse").FromString
        text = MessageToJson(decode(next(call)), preserving_proto_field_name=True)
        return json.loads(text)
    finally:
        requests.put(None)
        call.cancel()


def _node(agent: str) -> dict[str, object]:
    return {"id": "surface", "user_agent_name": agent, "locality": {"zone": "eu-1a"}}
