"""Which instances become endpoints, with which address, weight and priority."""

import asyncio

import pytest

from registry.health.probes.causes import NAME_NOT_FOUND
from registry.model import BreakerState, ServiceName, Status
from registry.protocols import host_addresses
from registry.protocols.xds.resources import Client, ResourceType
from tests.support.until import until
from tests.unit.registry.protocols.xds.bed import (
    Bed,
    address_of,
    addresses_in,
    running_bed,
)

SPLIT = {
    "split": [
        {"subset": {"version": "v1"}, "pct": 90},
        {"subset": {"version": "v2"}, "pct": 10},
    ]
}


async def weights(bed: Bed, client: Client) -> list[tuple[int, list[int]]]:
    """Return the weight of each locality of shop, and those of its endpoints."""
    key = "load_balancing_weight"
    groups = (await bed.get(ResourceType.ENDPOINTS, "shop", client))["endpoints"]
    return [(g[key], [each[key] for each in g["lb_endpoints"]]) for g in groups]


async def pcts(bed: Bed, zone: str = "") -> dict[int, float]:
    """Return the share of shop's calls that gRPC sends to each port."""
    document = await bed.get(ResourceType.ENDPOINTS, "shop", Client.GRPC, zone)
    found = {
        address_of(each)[1]: group["load_balancing_weight"] / len(group["lb_endpoints"])
        for group in document["endpoints"]
        if group["priority"] == 0
        for each in group["lb_endpoints"]
    }
    return {port: round(100 * w / sum(found.values()), 3) for port, w in found.items()}


async def test_only_listed_instances_are_endpoints() -> None:
    async with running_bed() as bed:
        assert await bed.ports("shop") == []
        for port in (0, 1, 2, 3):
            bed.add("shop", port)
        bed.add("shop", 4, initial_status=Status.STARTING)
        bed.driver.set_breaker((ServiceName("shop"), "10.0.0.1", 2), BreakerState.OPEN)

        assert await bed.ports("shop") == [[1, 3]]


async def test_breakers_empty_no_list_unless_an_operator_opened_them() -> None:
    async with running_bed() as bed:
        for port in (1, 2, 3):
            bed.add("shop", port)
        for port, state in ((1, BreakerState.OPEN), (2, BreakerState.FORCED_OPEN)):
            bed.driver.set_breaker((ServiceName("shop"), "10.0.0.1", port), state)
        assert await bed.ports("shop") == [[3]]
        bed.set_policy("shop", balancing={"panic_pct": 50})
        assert await bed.ports("shop") == [[1, 3]]

        bed.driver.deregister("shop-3")
        assert await bed.ports("shop") == [[1]]


async def test_weight_0_is_a_reserve() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1, weight=0)
        assert await weights(bed, Client.ENVOY) == [(1, [1])]
        bed.add("shop", 2)
        assert await bed.ports("shop") == [[2]]


async def test_each_client_gets_weights_where_it_reads_them() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1, zone="a")
        bed.add("shop", 2, zone="a", weight=3)
        bed.add("shop", 3, zone="b", weight=5)
        assert await weights(bed, Client.ENVOY) == [(4, [1, 3]), (5, [5])]
        assert await weights(bed, Client.GRPC) == [(1, [1]), (3, [3]), (5, [5])]

        bed.set_policy("shop", balancing={"policy": "consistent_hash"})
        assert await weights(bed, Client.GRPC) == [(1, [1, 3, 5])]
        bed.set_policy("shop", balancing={"policy": "round_robin"})
        assert await weights(bed, Client.GRPC) == [(2, [1, 1]), (1, [1])]


async def test_the_callers_zone_comes_first_while_it_is_strong_enough() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1, zone="a")
        bed.add("shop", 2, zone="b")
        assert await bed.ports("shop", zone="a") == [[1], [2]]
        assert await bed.ports("shop", zone="c") == [[1, 2]]

        bed.add("shop", 3, zone="a", initial_status=Status.UNHEALTHY)
        assert await bed.ports("shop", zone="a") == [[1, 2]]
        assert await pcts(bed, zone="a") == {1: 70, 2: 30}
        bed.set_policy("shop", balancing={"spill_factor": 2})
        assert await bed.ports("shop", zone="a") == [[1], [2]]
        bed.set_policy("shop", balancing={"zone": "require"})
        assert await bed.ports("shop", zone="a") == [[1]]
        assert await bed.ports("shop", zone="c") == []
        bed.set_policy("shop", balancing={"zone": "ignore", "spill_factor": 2})
        assert await bed.ports("shop", zone="a") == [[1, 2]]


async def test_failover_leaves_no_gap_and_no_address_twice() -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", failover=["none", "same", "spare"])
        for name, port in (("shop", 1), ("same", 1), ("spare", 2)):
            bed.add(name, port)
        assert await bed.ports("shop") == [[1], [2]]

        bed.add("spare", 3)
        assert await bed.ports("shop") == [[1], [2, 3]]


async def test_failover_service_divides_calls_by_its_own_split() -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", failover=["spare"])
        for port, version in enumerate(("v1", "v1", "v2", "v3"), 1):
            bed.add("spare", port, version=version)
        assert await bed.ports("shop") == [[1, 2, 3, 4]]

        bed.set_policy("spare", routes=[SPLIT])
        await until(lambda: any("shop" in (each or ()) for each in bed.told))
        assert await pcts(bed) == {1: 45, 2: 45, 3: 10}
        overlapping = [{"subset": {}, "pct": 90}, SPLIT["split"][1]]
        bed.set_policy("spare", routes=[{"split": overlapping}])
        assert await pcts(bed) == {1: 22.5, 2: 22.5, 3: 32.5, 4: 22.5}


async def test_backups_have_no_canary_and_no_instance_that_is_cut_off() -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", failover=["spare"], breaker={"min_healthy": 0})
        bed.set_policy("spare", routes=[SPLIT])
        bed.add("shop", 9)
        for port in (1, 2):
            bed.add("spare", port, version=f"v{port}")
        assert await bed.ports("shop") == [[9], [1]]

        bed.driver.set_breaker((ServiceName("shop"), "10.0.0.1", 9), BreakerState.OPEN)
        assert await bed.ports("shop") == [[1, 2]]


async def test_failover_service_sees_the_headers_of_our_route() -> None:
    async with running_bed() as bed:
        beta = {"match": {"header.x-beta": "1"}, "subset": {"version": "v2"}}
        bed.set_policy("shop", routes=[beta], failover=["spare"])
        bed.set_policy("spare", routes=[beta, {"subset": {"version": "v1"}}])
        for port in (1, 2):
            bed.add("spare", port, version=f"v{port}")
        assert (await bed.ports("shop"), await bed.ports("shop/0")) == ([[1]], [[2]])


async def test_an_empty_share_of_a_split_gets_the_instances_of_another() -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", routes=[SPLIT])
        bed.add("shop", 1, version="v1")
        bed.add("shop", 3)
        assert await bed.ports("shop/0.1") == [[1]]
        bed.add("shop", 2, version="v2")
        assert await bed.ports("shop/0.1") == [[2]]


async def test_host_names_become_addresses_and_are_followed() -> None:
    async with running_bed() as bed:
        bed.resolver.names |= {
            "localhost": ("::1", "127.0.0.1"),
            "six": ("FD00::A",),
            "typo": NAME_NOT_FOUND,
        }
        for host in ("localhost", "127.0.0.1", "six", "typo"):
            bed.add("shop", 80, host, service_id=host)
        found = addresses_in(await bed.get(ResourceType.ENDPOINTS, "shop"))
        assert found == [("127.0.0.1", 80), ("fd00::a", 80)]

        await until(lambda: bool(bed.told))
        bed.told.clear()
        bed.resolver.names["six"] = ("fd00::b",)
        await until(lambda: {"shop"} in bed.told)
        assert ("fd00::b", 80) in addresses_in(
            await bed.get(ResourceType.ENDPOINTS, "shop")
        )


async def test_the_first_list_waits_for_host_names_but_later_ones_do_not() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1)
        bed.add("shop", 2, "slow")
        first = asyncio.create_task(bed.ports("shop"))
        await until(lambda: bed.resolver.under_way > 1)
        assert not first.done()
        bed.resolver.names["slow"] = ("10.0.0.2",)
        assert await first == [[1, 2]]

        bed.add("shop", 3, "slower")
        bed.driver.deregister("shop-1")
        later = asyncio.create_task(bed.ports("shop"))
        for _ in range(20):
            await asyncio.sleep(0)
        assert later.result() == [[2]]


async def test_a_silent_name_server_gives_no_empty_list(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(host_addresses, "FIRST_LOOKUP_S", 0.02)
    async with running_bed() as bed:
        bed.add("shop", 1, "slow")
        assert await bed.cache.get(ResourceType.ENDPOINTS, "shop", Client.GRPC) is None

        bed.resolver.names["slow"] = ("10.0.0.2",)
        await until(lambda: {"shop"} in bed.told)
        assert addresses_in(await bed.get(ResourceType.ENDPOINTS, "shop", Client.GRPC))
