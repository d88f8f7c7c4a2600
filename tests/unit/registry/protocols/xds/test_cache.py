"""What is built when, who is told, and what a name means."""

import asyncio

import orjson
import pytest

from registry.protocols.xds.resources import ALL_ROUTES, Client, ResourceType
from tests.support.until import until
from tests.unit.registry.protocols.xds.bed import running_bed


async def test_it_follows_nothing_until_it_is_asked() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1, "shop-1")
        bed.set_policy("shop")
        list(bed.driver.machine.restore(iter(bed.driver.snapshot())))
        await asyncio.sleep(0)

        assert (bed.told, len(bed.hosts)) == ([], 0)


async def test_clients_share_a_resource_and_a_heartbeat_changes_nothing() -> None:
    async with running_bed() as bed:
        for port in range(1, 1_000):
            bed.add("shop", port)
        first, *others = await asyncio.gather(
            *[bed.resource(ResourceType.ENDPOINTS, "shop") for _ in range(5)]
        )
        cluster = await bed.resource(ResourceType.CLUSTER, "shop")
        bed.driver.renew("shop-1")
        others.append(await bed.resource(ResourceType.ENDPOINTS, "shop"))
        await asyncio.sleep(0)
        assert all(each is first for each in others)
        assert bed.told == []

        bed.driver.deregister("shop-1")
        bed.driver.deregister("shop-2")
        await until(lambda: bool(bed.told))
        assert bed.told == [{"shop"}]
        assert (
            await bed.resource(ResourceType.ENDPOINTS, "shop")
        ).version != first.version
        assert await bed.resource(ResourceType.CLUSTER, "shop") is cluster


async def test_versions_depend_on_the_content_alone() -> None:
    async with running_bed() as one, running_bed() as other:
        other.add("gone", 9)
        other.driver.deregister("gone-9")
        for port in (1, 2, 3):
            one.add("shop", port, zone=f"z{port}")
            other.add("shop", 4 - port, zone=f"z{4 - port}")

        for kind, name in (
            (ResourceType.ENDPOINTS, "shop"),
            (ResourceType.ROUTE, ALL_ROUTES),
        ):
            assert await one.resource(kind, name) == await other.resource(kind, name)


async def test_a_policy_without_instances_is_noticed_in_the_next_turn() -> None:
    async with running_bed() as bed:
        bed.add("spare", 1)
        assert await bed.cache.names(ResourceType.CLUSTER, Client.ENVOY) == ("spare",)
        await asyncio.sleep(0)
        bed.set_policy("shop", failover=["spare"], routes=[{"subset": {}}])
        await asyncio.sleep(0)
        assert {"shop", "*"} in bed.told
        names = await bed.cache.names(ResourceType.CLUSTER, Client.ENVOY)
        assert set(names) == {"shop", "shop/0", "spare"}

        bed.add("spare", 2)
        await until(lambda: {"shop", "spare"} in bed.told)


async def test_a_snapshot_changes_everything() -> None:
    async with running_bed() as bed, running_bed() as leader:
        for each in (bed, leader):
            each.add("old", 1)
        assert await bed.ports("shop") == []
        leader.add("Shop", 2)
        leader.driver.deregister("old-1")
        for _ in bed.driver.machine.restore(iter(leader.driver.snapshot())):
            pass

        await until(lambda: None in bed.told)
        assert await bed.cache.names(ResourceType.CLUSTER, Client.ENVOY) == ("Shop",)
        assert bed.cache.service_of(ResourceType.LISTENER, "shop") == "Shop"
        assert await bed.ports("old") == []


@pytest.mark.parametrize(
    ("target", "service"),
    [
        ("shop", "shop"),
        ("SHOP:50051", "shop"),
        ("billing", "Billing"),
        ("db:5432", "db:5432"),
        ("Later:80", "later"),
    ],
)
async def test_a_target_may_have_a_port_and_any_letter_case(
    target: str, service: str
) -> None:
    async with running_bed() as bed:
        for name in ("shop", "Billing", "db:5432", "db"):
            bed.add(name, 1)
        listener = await bed.get(ResourceType.LISTENER, target, Client.GRPC)

        rds = listener["api_listener"]["api_listener"]["rds"]
        assert (listener["name"], rds["route_config_name"]) == (target, service)
        assert bed.cache.service_of(ResourceType.LISTENER, target) == service


async def test_envoy_gets_no_listeners_and_impossible_names_get_nothing() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1)

        assert not await bed.cache.names(ResourceType.LISTENER, Client.ENVOY)
        assert await bed.cache.get(ResourceType.LISTENER, "shop", Client.ENVOY) is None
        for kind in ResourceType:
            for name in ("", "*", "a b", "shop/x", "shop\n", "x" * 500):
                assert await bed.cache.get(kind, name, Client.GRPC) is None
        assert bed.cache._entries.size == 0


async def test_names_that_do_not_exist_cannot_fill_the_memory() -> None:
    async with running_bed(max_bytes=10_000) as bed:
        for number in range(200):
            assert await bed.ports(f"unknown-{number}") == []

        assert 0 < bed.cache._entries.size <= 10_000


async def test_the_routes_for_all_services_have_each_host_once() -> None:
    async with running_bed() as bed:
        for name in ("SHOP", "shop", "Billing", *[f"s{n}" for n in range(50)]):
            bed.add(name, 1)
        resource = await bed.resource(ResourceType.ROUTE, ALL_ROUTES)

        hosts = list(resource.document["virtual_hosts"])
        domains = [domain for host in hosts for domain in host["domains"]]
        assert len(domains) == len(set(domains)) == 2 * 52 + 1
        by_domain = {host["domains"][0]: host["name"] for host in hosts}
        assert (by_domain["shop"], by_domain["billing"]) == ("shop", "Billing")
        assert orjson.loads(b"".join(resource.pieces))["virtual_hosts"] == hosts
        assert bed.cache.service_of(ResourceType.ROUTE, ALL_ROUTES) == "*"
