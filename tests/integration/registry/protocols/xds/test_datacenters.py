"""What clients of xDS get of another datacenter."""

from typing import Any

import pytest
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as managers,
)

from registry.protocols.xds.resources import (
    ALL_ROUTES,
    REMOTE_SERVICES_KEY,
    ResourceType,
)
from tests.integration.registry.protocols.xds.grpc.serving import serving
from tests.integration.registry.protocols.xds.rest_client import (
    NODE,
    document,
    names_in,
    running_envoy,
)
from tests.support.api.links import Link
from tests.support.api.tokens import by, gate_of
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


async def test_remote_service_has_resources_of_each_type() -> None:
    async with serving() as xds:
        await xds.cases.register("shop", 80)
        west = await Link(xds.api).report()
        await west.put(THERE, 90)
        await west.put(THERE, 95, "Cart")
        stream = xds.stream(user_agent_name="gRPC Go")
        targets = ("shop@west", "SHOP@west:80", "cart@west", "shop@mars")
        await stream.ask(ResourceType.LISTENER, *targets)
        meant = ("shop@west", "shop@west", "Cart@west", "shop@mars")
        found = routes_of_listeners(await stream.take())
        assert found == dict(zip(targets, meant, strict=True))
        await stream.ask(ResourceType.ROUTE, "shop@west")
        (routes,) = map(RouteConfiguration.FromString, values_of(await stream.take()))
        assert routes.virtual_hosts[0].routes[0].route.cluster == "shop@west"
        await stream.ask(ResourceType.CLUSTER, "shop@west")
        assert clusters_of(await stream.take()) == ["shop@west"]
        await stream.ask(ResourceType.ENDPOINTS, "shop@west", "shop@mars")
        assert ports_of(await stream.take()) == {"shop@west": [90], "shop@mars": []}

        await west.put(THERE, 90, item={"trouble": "its check fails"})
        assert ports_of(await stream.take()) == {"shop@west": []}


async def test_wildcard_has_a_remote_service_on_request_or_for_a_route() -> None:
    async with serving() as xds:
        await xds.cases.register("shop", 80)
        west = await Link(xds.api).report()
        plain, asking = xds.stream(), xds.stream(metadata={REMOTE_SERVICES_KEY: True})
        for stream in (plain, asking):
            await stream.ask(ResourceType.CLUSTER)
            assert clusters_of(await stream.take()) == ["shop"]

        await west.put(THERE)
        await west.put(THERE, name="cart")
        while len(found := clusters_of(await asking.take())) < 3:
            pass
        assert found == ["cart@west", "shop", "shop@west"]
        await plain.ask(ResourceType.ROUTE, "shop@west")
        assert clusters_of(await plain.take()) == ["shop", "shop@west"]


async def test_rest_gives_remote_services_on_request_and_by_the_token() -> None:
    async with running_envoy(gate=gate_of("guest", "ops")) as envoy:
        west = await Link(envoy.api, headers=by("ops")).report()
        await west.put(THERE)
        await west.put(THERE, name="cafe")
        node = NODE | {"metadata": {REMOTE_SERVICES_KEY: True}}
        envoy.headers = by("ops")
        assert b"@west" not in (await envoy.ask("routes", ALL_ROUTES)).body
        assert (
            b'"shop@west:*"' in (await envoy.ask("routes", ALL_ROUTES, node=node)).body
        )

        envoy.headers = by("guest")
        assert names_in(await envoy.ask("clusters")) == []
        assert names_in(await envoy.ask("clusters", node=node)) == ["cafe@west"]
        assert THERE.encode() in (await envoy.ask("endpoints", "cafe@west")).body
        assert (await envoy.ask("endpoints", "shop@west")).status == 403


async def test_policy_fails_over_to_a_remote_service_except_for_the_leader() -> None:
    async with running_envoy() as envoy:
        west = await Link(envoy.api).report()
        route = {"match": {"header.write": "1"}, "subset": {"tags": ["leader"]}}
        policy = {"failover": ["shop@west"], "routes": [route]}
        answer = await envoy.api.request("PUT", "/services/shop/policy", body=policy)
        assert answer.status == 200, answer.body
        endpoints = await envoy.watching("endpoints", "shop")
        clusters = await envoy.watching("clusters", count=2)

        await west.put(THERE, tags=["grpc", "leader"])
        assert THERE.encode() in (await endpoints).body
        assert names_in(await clusters) == ["shop", "shop/0"]
        assert b"http2_protocol_options" in clusters.result().body
        assert THERE.encode() not in (await envoy.ask("endpoints", "shop/0")).body
        await envoy.add("shop", 80)
        (shop,) = document(await envoy.ask("endpoints", "shop"))["resources"]
        assert [each["priority"] for each in shop["endpoints"]] == [0, 1]
        assert THERE in str(shop["endpoints"][1])


async def set_policy(xds: Any, **policy: object) -> None:
    answer = await xds.api.request("PUT", "/services/shop/policy", body=policy)
    assert answer.status == 200, answer.body


@pytest.mark.parametrize("by_link", [False, True], ids=["policy", "link"])
async def test_our_release_divides_the_calls_of_a_failover(by_link: bool) -> None:
    async with serving() as xds:
        west = await Link(xds.api).report(failover=["*"] if by_link else [])
        await west.put(THERE, 91, version="v1")
        await west.put(THERE, 93, version="v3")
        shares = (({"version": "v2"}, 95), ({"version": "v3"}, 5), ({}, 0))
        routes = [{"split": [{"subset": one, "pct": pct} for one, pct in shares]}]
        await set_policy(xds, routes=routes, failover=[] if by_link else ["shop@west"])
        # No policy has the last cluster.
        expected = {"shop/0.0": [91], "shop/0.1": [93], "shop/7.1/v4,v2,v3,*": [91]}
        stream = xds.stream()
        await stream.ask(ResourceType.ENDPOINTS, *expected)
        assert ports_of(await stream.take()) == expected


async def test_held_back_version_is_sent_only_without_any_other() -> None:
    async with serving() as xds:
        west = await Link(xds.api).report()
        old = await west.put(THERE, 91, version="v1")
        await west.put(THERE, 92, version="v2")
        await set_policy(xds, failover=["shop@west"])
        stream = xds.stream()
        await stream.ask(ResourceType.ENDPOINTS, "shop")
        assert ports_of(await stream.take()) == {"shop": [91, 92]}

        await west.put(THERE, 92, version="v2", held_back=True)
        assert ports_of(await stream.take()) == {"shop": [91]}
        await west.remove(old)
        assert ports_of(await stream.take()) == {"shop": [92]}


async def test_failover_avoids_an_address_that_our_instance_has_vacated() -> None:
    async with running_envoy() as envoy:
        west = await Link(envoy.api).report()
        await west.put(THERE)
        await set_policy(envoy, failover=["shop@west"])
        assert THERE.encode() in (await envoy.ask("endpoints", "shop")).body

        ours = {"name": "shop", "service_id": "ours", "host": THERE, "port": 80}
        await envoy.api.request("POST", "/register", body=ours)
        await envoy.api.request("POST", "/instances/ours/drain", body={})
        await envoy.api.request("DELETE", "/deregister/ours")
        assert THERE.encode() not in (await envoy.ask("endpoints", "shop")).body

        endpoints = await envoy.watching("endpoints", "shop")
        await envoy.api.request("POST", f"/hosts/{THERE}/undrain", body={})
        assert THERE.encode() in (await endpoints).body
