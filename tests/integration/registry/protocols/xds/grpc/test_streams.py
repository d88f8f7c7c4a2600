"""Streams over real sockets: what they are sent, and when they end."""

import asyncio
import socket
from typing import Any

import grpc
import pytest
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from structlog.testing import capture_logs

from registry.protocols.frontend import CannotListen
from registry.protocols.xds.frontend import XdsFrontend
from registry.protocols.xds.resources import (
    ALL_ROUTES,
    STABLE_NAMES_KEY,
    TYPE_PREFIX,
    ResourceType,
)
from tests.integration.registry.protocols.xds.grpc.serving import config_of, serving
from tests.support.api.harness import LOOPBACK
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases
from tests.support.until import until
from tests.support.xds_client import (
    ADS,
    OPTIONS,
    PATIENCE_S,
    XdsStream,
    clusters_of,
    ports_of,
    values_of,
)

variants = pytest.mark.parametrize("is_delta", [False, True], ids=["state", "delta"])
EDS = "envoy.service.endpoint.v3.EndpointDiscoveryService/{}Endpoints"
# The stable name of a first route to the tag `beta`.
BETA = "shop/0/=eyJ0YWdzIjpbImJldGEiXX0="


@variants
async def test_services_and_instances_come_and_go(is_delta: bool) -> None:
    async with serving() as xds:
        await xds.cases.register("shop", 80)
        stream = xds.stream(is_delta=is_delta)
        await stream.ask(ResourceType.CLUSTER)
        assert clusters_of(await stream.take()) == ["shop"]
        await stream.ask(ResourceType.ENDPOINTS, "shop", "unknown")
        assert ports_of(await stream.take()) == {"shop": [80], "unknown": []}

        await xds.cases.register("shop", 81)
        assert ports_of(await stream.take()) == {"shop": [80, 81]}

        cafe = await xds.cases.register("cafe", 82)
        assert clusters_of(await stream.take()) == ["cafe", "shop"][: 2 - is_delta]
        await xds.api.request("DELETE", f"/deregister/{cafe}")
        last = await stream.take()
        assert clusters_of(last) == ([] if is_delta else ["shop"])
        assert not is_delta or last.removed_resources == ["cafe"]
        assert xds.has_metric('registry_xds_responses_total{type="cluster"} 3.0')
        assert xds.has_metric("registry_xds_streams 1.0")


@variants
async def test_service_for_one_type_needs_no_type_url(is_delta: bool) -> None:
    async with serving() as xds:
        await xds.cases.register("shop", 80)
        stream = xds.stream(is_delta=is_delta, method=EDS)
        await stream.ask("", "shop")
        assert ports_of(await stream.read()) == {"shop": [80]}


@pytest.mark.parametrize(
    ("node", "subset"),
    [
        ({"user_agent_name": "envoy"}, "shop/0"),
        ({"user_agent_name": "envoy", "metadata": {STABLE_NAMES_KEY: True}}, BETA),
        ({"user_agent_name": "gRPC Go"}, BETA),
    ],
    ids=["envoy", "envoy with stable names", "grpc"],
)
async def test_policy_is_encoded_and_its_subsets_follow_instances(
    node: dict[str, Any], subset: str
) -> None:
    policy = {
        "balancing": {"policy": "p2c"},
        "retry": {"attempts": 3},
        "routes": [{"match": {"header.x-beta": "1"}, "subset": {"tags": ["beta"]}}],
    }
    async with serving() as xds:
        await xds.api.register(
            {"name": "shop", "host": "10.0.0.1", "port": 80, "tags": ["grpc"]}
        )
        answer = await xds.api.request("PUT", "/services/shop/policy", body=policy)
        assert answer.status in (200, 201), answer.body
        stream = xds.stream(**node)
        await stream.ask(ResourceType.CLUSTER)
        assert clusters_of(await stream.take()) == ["shop", subset]
        await stream.ask(ResourceType.ROUTE, "shop", ALL_ROUTES)
        assert all(subset.encode() in value for value in values_of(await stream.take()))
        await stream.ask(ResourceType.ENDPOINTS, subset)
        await stream.take()

        await xds.cases.register("shop", 81, tags=("beta",))
        while (response := await stream.take()).type_url != ResourceType.ENDPOINTS:
            pass
        assert ports_of(response) == {subset: [81]}


async def next_routes(stream: XdsStream) -> tuple[list[str], str]:
    """Return the clusters of the next response, and its version."""
    response = await stream.take()
    (value,) = values_of(response)
    (host,) = RouteConfiguration.FromString(value).virtual_hosts
    return [each.route.cluster for each in host.routes], response.version_info


@pytest.mark.slow
@pytest.mark.parametrize("asks", [True, False], ids=["asks", "never asks"])
@pytest.mark.parametrize("reconnects", range(3))
async def test_grpc_hears_of_a_cluster_before_its_calls_go_there(
    asks: bool, reconnects: int
) -> None:
    async with serving(expected_request_s=3600.0 if asks else 0.05) as xds:
        await xds.cases.register("shop", 80)
        stream = xds.stream(user_agent_name="gRPC Go")
        await stream.ask(ResourceType.ROUTE, "shop")
        clusters, version = await next_routes(stream)
        assert clusters == ["shop"]

        policy = {"routes": [{"subset": {}}]}
        await xds.api.request("PUT", "/services/shop/policy", body=policy)
        for _ in range(reconnects or 1):
            if reconnects:
                stream = xds.stream(user_agent_name="gRPC Go")
                await stream.ask(ResourceType.ROUTE, "shop", version_info=version)
            clusters, version = await next_routes(stream)
            assert clusters == ["shop", "shop/0/*"]
        if asks:
            await stream.ask(ResourceType.ENDPOINTS, "shop", "shop/0/*")
            assert ports_of(await stream.take()) == {"shop": [80], "shop/0/*": [80]}
        clusters, version = await next_routes(stream)
        assert clusters == ["shop/0/*"]

        up_to_date = xds.stream(user_agent_name="gRPC Go")
        await up_to_date.ask(ResourceType.ROUTE, "shop", version_info=version)
        assert (await next_routes(up_to_date))[0] == ["shop/0/*"]


async def test_delta_client_that_returns_gets_its_endpoints_again() -> None:
    async with serving() as xds:
        await xds.cases.register("shop", 80)
        first, second = xds.stream(is_delta=True), xds.stream(is_delta=True)
        await first.ask(ResourceType.ENDPOINTS, "shop")
        had = {each.name: each.version for each in (await first.take()).resources}
        await second.ask(ResourceType.ENDPOINTS, "shop", initial_resource_versions=had)
        assert ports_of(await second.take()) == {"shop": [80]}


@pytest.mark.parametrize(
    "kind", [ResourceType.CLUSTER, ResourceType.ROUTE], ids=["cluster", "route"]
)
async def test_client_that_returns_need_not_ask_for_other_types(
    kind: ResourceType,
) -> None:
    async with serving(expected_request_s=0.05) as xds:
        stream = xds.stream()
        await stream.ask(kind, "*", "shop", version_info="1")
        assert (await stream.take()).type_url == kind


async def test_listener_follows_the_service_that_its_name_means() -> None:
    async with serving() as xds:
        stream = xds.stream(user_agent_name="gRPC Go")
        await stream.ask(ResourceType.LISTENER, "shop:80")
        (before,) = values_of(await stream.take())
        await xds.cases.register("SHOP")
        (after,) = values_of(await stream.take())

    assert Listener.FromString(after).name == "shop:80"
    assert (b"SHOP" in before, b"SHOP" in after) == (False, True)


async def test_rejection_is_logged_counted_and_not_answered() -> None:
    async with serving() as xds:
        await xds.cases.register("shop")
        stream = xds.stream()
        with capture_logs() as lines:
            await stream.ask(ResourceType.CLUSTER)
            await stream.take(error_detail={"message": "too green"})
            await stream.ask(f"{TYPE_PREFIX}envoy.service.runtime.v3.Runtime", "layer")
            await stream.ask(ResourceType.ENDPOINTS, "shop")
            assert ports_of(await stream.take()) == {"shop": [80]}
        assert xds.has_metric('registry_xds_rejections_total{type="cluster"} 1.0')

    rejected, unknown = lines
    assert (rejected["client"], rejected["reason"]) == ("test", "too green")
    assert unknown["type"].endswith("Runtime")


async def test_i10_replica_that_has_not_caught_up_refuses() -> None:
    async with serving() as xds:
        xds.cases.consensus.not_caught_up()
        code, reason = await xds.stream().end()

    assert (code, "not caught up" in reason) == ("UNAVAILABLE", True)


async def test_replica_without_a_leader_serves_only_clients_that_have_nothing() -> None:
    async with serving() as xds:
        await xds.cases.register("shop")
        xds.cases.consensus.silent_leader(5.0)
        new, returning = xds.stream(), xds.stream()
        await new.ask(ResourceType.CLUSTER)
        await returning.ask(ResourceType.CLUSTER, version_info="7")

        assert clusters_of(await new.take()) == ["shop"]
        code, reason = await returning.end()
        assert (code, "lost its leader" in reason) == ("UNAVAILABLE", True)


async def test_streams_end_if_the_leader_stays_silent() -> None:
    async with serving(silence_s=0.01) as xds:
        stream = xds.stream()
        await stream.ask(ResourceType.CLUSTER)
        await stream.take()
        xds.cases.consensus.silent_leader(60.0)
        code, reason = await stream.end()

    assert (code, "lost its leader" in reason) == ("UNAVAILABLE", True)


async def test_streams_end_when_the_replica_begins_to_stop() -> None:
    async with serving() as xds:
        stream = xds.stream()
        await stream.ask(ResourceType.CLUSTER)
        await stream.take()
        await xds.api.server.stop()

        for each in (stream, xds.stream()):
            code, reason = await each.end()
            assert (code, "shutting down" in reason) == ("UNAVAILABLE", True)


async def test_client_that_sends_nothing_is_cut_off() -> None:
    async with serving(first_request_s=0.05) as xds:
        ending = await xds.stream().end()

    assert ending == ("DEADLINE_EXCEEDED", "no request within 0.05 s")


@pytest.mark.slow
@variants
@pytest.mark.parametrize(
    ("bound", "cause"),
    [("streams", "1 streams"), ("names", "may name 1"), ("names_in_all", "follow 1")],
)
async def test_bounds_end_only_the_stream_beyond_them(
    bound: str, cause: str, is_delta: bool
) -> None:
    async with serving(**{bound: 1}) as xds:
        first = xds.stream()
        await first.ask(ResourceType.ENDPOINTS, "shop")
        await first.take()
        second = xds.stream(is_delta=is_delta)
        if bound != "streams":  # A write that fails would hide the server's reason.
            await second.ask(ResourceType.ENDPOINTS, "a", "b")

        code, reason = await second.end()
        assert (code, cause in reason) == ("RESOURCE_EXHAUSTED", True)
        await xds.cases.register("shop")
        assert ports_of(await first.take()) == {"shop": [80]}


@pytest.mark.parametrize(
    ("message", "code"),
    [
        (b"\xff\xff", "INVALID_ARGUMENT"),
        (b"", "INVALID_ARGUMENT"),
        (bytes(5 * 1024**2), "RESOURCE_EXHAUSTED"),
    ],
    ids=["no protobuf", "no type", "too large"],
)
async def test_wrong_request_ends_its_stream(message: bytes, code: str) -> None:
    def send(port: int) -> str:
        with grpc.insecure_channel(f"{LOOPBACK}:{port}", OPTIONS) as channel:
            method = channel.stream_stream(f"/{ADS.format('Stream')}")
            return str(method(iter([message]), timeout=PATIENCE_S).code().name)

    async with serving() as xds:
        assert await asyncio.to_thread(send, xds.frontend.port) == code


@pytest.mark.slow
async def test_client_that_does_not_read_is_cut_off() -> None:
    small_window = (("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 1024))
    async with serving(answer_s=0.2) as xds:
        target = f"{LOOPBACK}:{xds.frontend.port}"
        async with grpc.aio.insecure_channel(target, OPTIONS + small_window) as channel:
            stream = XdsStream(channel)
            with capture_logs() as lines:
                await stream.ask(
                    ResourceType.ENDPOINTS, *(f"{n:0250}" for n in range(400))
                )
                await until(
                    lambda: xds.has_metric("registry_xds_streams_cut_off_total 1.0")
                )
                await until(lambda: xds.has_metric("registry_xds_streams 0.0"))
                await stream.read()
                ending = await stream.end()

    assert ending == ("DEADLINE_EXCEEDED", "no ACK or NACK within 0.2 s")
    assert lines == []


@pytest.mark.slow
async def test_port_is_never_shared() -> None:
    async with serving() as xds:
        with pytest.raises(CannotListen, match=r"XDS_BIND.*another program"):
            await XdsFrontend(
                context_of(UseCases(), config_of(xds.frontend.port))
            ).start()
        with socket.socket() as other:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            with pytest.raises(OSError, match="in use"):
                other.bind((LOOPBACK, xds.frontend.port))
