"""What clients of xDS get of another datacenter."""

from typing import Any

import pytest
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as managers,
)

from registry.protocols.xds.resources import ALL_ROUTES, ResourceType
from tests.integration.xds.grpc.serving import serving
from tests.integration.xds.test_rest import document, names_in, running_envoy
from tests.support.api.links import Link
from tests.support.dns_bed import ScriptedResolver
from tests.support.xds_client import clusters_of, ports_of, values_of

THERE = "10.1.0.1"


def routes_of_listeners(response: Any) -> dict[str, str]:
    return {
        each.name: managers.HttpConnectionManager.FromString(
            each.api_listener.api_listener.value
        ).rds.route_config_name
        for each in map(Listener.FromString, values_of(response))
    }


@pytest.mark.parametrize("is_delta", [False, True], ids=["state", "delta"])
async def test_stream_follows_a_failover_from_its_start_to_its_end(
    is_delta: bool,
) -> None:
    async with serving() as xds:
        ours = await xds.cases.register("shop", 80)
        west = await Link(xds.api).report(failover=["*"])
        first = await west.put(THERE, 90)
        stream = xds.stream(is_delta=is_delta)
        await stream.ask(ResourceType.CLUSTER)
        assert clusters_of(await stream.take()) == ["shop"]
        await stream.ask(ResourceType.ENDPOINTS, "shop")
        assert ports_of(await stream.take()) == {"shop": [80]}

        await xds.api.request("DELETE", f"/deregister/{ours}")
        assert ports_of(await stream.take()) == {"shop": [90]}
        await west.put(THERE, 91)
        assert ports_of(await stream.take()) == {"shop": [90, 91]}
        await west.remove(first)
        assert ports_of(await stream.take()) == {"shop": [91]}
        await xds.cases.register("shop", 81)
        assert ports_of(await stream.take()) == {"shop": [81]}


async def test_envoy_finds_a_service_that_never_had_an_instance_here() -> None:
    async with running_envoy() as envoy:
        west = await Link(envoy.api).report(failover=["*"])
        endpoints = await envoy.watching("endpoints", "shop")
        clusters = await envoy.watching("clusters", count=2)
        routes = await envoy.watching("routes", ALL_ROUTES, count=3)

        only = await west.put(THERE)
        assert THERE.encode() in (await endpoints).body
        assert names_in(await clusters) == ["shop"]
        assert b'"shop:*"' in (await routes).body
        assert b"@west" not in routes.result().body

        endpoints = await envoy.watching("endpoints", "shop")
        clusters = await envoy.watching("clusters", count=2)
        await west.remove(only)
        assert document(await endpoints)["resources"][0]["endpoints"] == []
        assert names_in(await clusters) == []


async def test_host_names_of_stand_ins_are_resolved() -> None:
    resolver = ScriptedResolver()
    resolver.names["shop.west.invalid"] = (THERE,)
    async with serving(resolver) as xds:
        west = await Link(xds.api).report(failover=["*"])
        await west.put("shop.west.invalid", 90)
        stream = xds.stream()
        await stream.ask(ResourceType.ENDPOINTS, "shop")
        assert ports_of(await stream.take()) == {"shop": [90]}

        resolver.names["shop.west.invalid"] = (THERE, "10.1.0.2")
        assert ports_of(await stream.take()) == {"shop": [90, 90]}


async def test_remote_name_with_a_port_takes_no_calls_from_our_service() -> None:
    async with serving() as xds:
        west = await Link(xds.api).report(failover=["*"])
        await west.put(THERE, 90, "shop")
        await west.put(THERE, 91, "shop:80")
        stream = xds.stream(user_agent_name="gRPC Go")
        await stream.ask(ResourceType.LISTENER, "shop:80")
        assert routes_of_listeners(await stream.take()) == {"shop:80": "shop:80"}

        ours = await xds.cases.register("shop", 80)
        assert routes_of_listeners(await stream.take()) == {"shop:80": "shop"}
        gateway = xds.stream()
        await gateway.ask(ResourceType.ROUTE, ALL_ROUTES)
        (routes,) = map(RouteConfiguration.FromString, values_of(await gateway.take()))
        hosts = routes.virtual_hosts[1:]
        assert {each.routes[0].route.cluster for each in hosts} == {"shop"}

        await xds.api.request("DELETE", f"/deregister/{ours}")
        assert routes_of_listeners(await stream.take()) == {"shop:80": "shop:80"}
