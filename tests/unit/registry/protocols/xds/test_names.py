"""What the name of a subset means while its policy changes."""

import asyncio
from itertools import permutations

import pytest

from bench.launchers.releases import SCHEMAS
from registry.protocols.xds import former_policies
from registry.protocols.xds.resources import ANY_CALLER, Client, Document, ResourceType
from registry.protocols.xds.routes import clusters_in
from registry.state.catalog.commands import SCHEMA
from tests.support.until import until
from tests.unit.registry.protocols.xds.bed import Bed, running_bed

V1, V2, V9 = ({"subset": {"version": each}} for each in ("v1", "v2", "v9"))
REST: Document = {"subset": {}}
BETA = {"match": {"header.x-beta": "1"}}


def split(*shares: tuple[Document, int]) -> Document:
    return {"split": [subset | {"pct": pct} for subset, pct in shares]}


def add_versions(bed: Bed) -> None:
    for port in (1, 2, 3):
        bed.add("shop", port, version=f"v{port}")


async def routed(bed: Bed) -> list[str]:
    routes = await bed.get(ResourceType.ROUTE, "shop", Client.GRPC)
    return sorted(clusters_in(routes["virtual_hosts"]))


async def test_no_policy_changes_the_endpoints_of_former_routes() -> None:
    policies: list[list[Document]] = [
        [],
        [V1],
        [BETA | V9, V1],
        [BETA | V2, V1],
        [split((V1, 95), (V2, 5), (REST, 0))],
        [split((V2, 5), (V1, 95), (REST, 0))],
        [split((V9, 100), (V2, 0))],
    ]
    async with running_bed() as bed, running_bed() as other_replica:
        add_versions(bed)
        add_versions(other_replica)
        for former, new in permutations(policies, 2):
            bed.set_policy("shop", routes=former)
            had = {name: await bed.ports(name) for name in await routed(bed)}
            for replica in (bed, other_replica):
                replica.set_policy("shop", routes=new)
                assert {name: await replica.ports(name) for name in had} == had


async def test_stable_name_falls_back_in_the_order_of_the_shares() -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", routes=[split((V2, 100), (V1, 0), (REST, 0))])
        (name,) = await routed(bed)
        assert name == "shop/0.0/v2,v1,*"
        listed = await bed.cache.names(ResourceType.CLUSTER, Client.GRPC)
        assert listed == ("shop", name)
        for port in (3, 1, 2):
            bed.add("shop", port, version=f"v{port}")
            assert await bed.ports(name) == [[port]]
        cluster = await bed.get(ResourceType.CLUSTER, name)
        assert cluster["alt_stat_name"] == "shop/0.0"


@pytest.mark.parametrize(
    "subset",
    [
        {"version": "*"},
        {"version": '=1,2/"ü%41'},
        {"version": "v1", "zone": "eu", "tags": ["a"], "metadata": {"k": True}},
    ],
)
async def test_any_replica_reads_any_subset_from_its_name(subset: Document) -> None:
    async with running_bed() as bed, running_bed() as other_replica:
        bed.set_policy("shop", routes=[{"subset": subset}])
        (name,) = await routed(bed)
        tags = tuple(subset.get("tags", ()))
        other_replica.add("shop", 1, **subset | {"tags": tags})
        other_replica.add("shop", 2, version="v1")

        assert await other_replica.ports(name) == [[1]]


async def test_made_up_subset_has_no_endpoints() -> None:
    async with running_bed() as bed:
        add_versions(bed)
        for word in ("=a", "=e30e", "=WzFd", "=_w==", "%ff"):
            assert await bed.ports(f"shop/0/{word}") == []
        for words in ("", '"', "v" * 1_024, ",".join("v" * 17)):
            name = f"shop/0/{words}"
            assert not await bed.cache.get(ResourceType.ENDPOINTS, name, Client.GRPC)


async def test_subset_that_is_too_long_keeps_its_name_by_position() -> None:
    async with running_bed() as bed:
        tags = [letter * 60 for letter in "abcdefghijklmnop"]
        bed.set_policy("shop", routes=[BETA | {"subset": {"tags": tags}}, V1])
        assert await routed(bed) == ["shop/0", "shop/1/v1"]


async def test_name_by_position_keeps_its_subset_until_clients_have_new_routes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(former_policies, "RECENT_S", 3600.0)
    async with running_bed() as bed:
        add_versions(bed)
        bed.set_policy("shop", routes=[V1])
        bed.set_policy("shop", routes=[BETA | V9, V1])
        assert await bed.ports("shop/0") == [[1]]
        bed.set_policy("shop", routes=[V2])
        assert (await bed.ports("shop/0"), await bed.ports("shop/1")) == ([[2]], [[1]])


async def test_name_by_position_follows_the_policy_in_the_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(former_policies, "RECENT_S", 0.01)
    async with running_bed() as bed:
        add_versions(bed)
        bed.set_policy("shop", routes=[BETA | V2, V1])
        bed.set_policy("shop", routes=[V9])
        await bed.ports("shop/0")
        await until(lambda: not bed.cache.former.recent("shop"))

        assert await bed.ports("shop/0") == []
        assert await bed.ports("shop/1") == [[1, 2, 3]]


async def test_former_routes_keep_their_failover() -> None:
    async with running_bed() as bed:
        add_versions(bed)
        bed.add("spare", 9)
        bed.set_policy("shop", routes=[V9], failover=["spare"])
        bed.set_policy("shop", routes=[V1])
        assert await bed.ports("shop/0/v9") == [[9]]


async def test_policies_of_a_replayed_log_get_no_calls() -> None:
    async with running_bed() as bed:
        bed.cases.consensus.not_caught_up()
        add_versions(bed)
        bed.set_policy("shop", routes=[V1])
        bed.set_policy("shop", routes=[V9])
        assert await bed.ports("shop/0") == []


async def test_stable_names_begin_when_the_upgrade_is_finalized() -> None:
    async with running_bed(schema=SCHEMAS["0.3.0"]) as bed:
        bed.set_policy("shop", routes=[V1])
        assert await routed(bed) == ["shop/0"]
        assert "shop/0" in await bed.cache.names(ResourceType.CLUSTER, Client.GRPC)
        await asyncio.sleep(0)
        bed.told.clear()

        bed.driver.machine.agreed(SCHEMA)
        bed.add("other", 1)
        await until(lambda: any("shop" in (each or ()) for each in bed.told))
        assert await routed(bed) == ["shop/0/v1"]
        assert "shop/0/v1" in await bed.cache.names(ResourceType.CLUSTER, Client.GRPC)
        assert await bed.cache.former_clusters(Client.GRPC, ANY_CALLER) == ["shop/0"]


async def test_routes_of_a_forgotten_policy_are_not_guessed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(former_policies, "MAX_FORMER_POLICIES", 1)
    async with running_bed() as bed:
        indexes = []
        for route in (V1, V2, V9):
            bed.set_policy("shop", routes=[route])
            indexes.append(bed.driver.index)

        found = [bed.cache.former_grpc_routes("shop", index) for index in indexes]
        assert [each and each.clusters for each in found] == [None, {"shop/0/v2"}, None]
