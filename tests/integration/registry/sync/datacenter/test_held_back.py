"""A link tells which versions its source has rolled back or retired."""

from tests.integration.registry.sync.datacenter.sites import datacenters

POLICY = "/services/shop/policy"


async def split(api, **pcts):
    shares = [{"subset": {"version": v}, "pct": pct} for v, pct in pcts.items()]
    routes = [{"split": [*shares, {"subset": {}, "pct": 0}]}]
    assert (await api.request("PUT", POLICY, body={"routes": routes})).status == 200


async def rolled_back(api):
    await api.add("shop", 1, version="v1")
    await api.add("shop", 2, version="v2")
    await split(api, v1=100, v2=0)


async def marks(api, path="/services/shop@west"):
    found = (await api.request("GET", path)).json["instances"]
    return {one["version"]: one.get("held_back") for one in found}


async def test_rolled_back_version_is_listed_with_a_mark_and_not_picked():
    async with datacenters() as (sites, east, west):
        await rolled_back(west)

        await sites.link(east, "west", west, failover=["*"]).round()

        for name in ("shop", "shop@west"):
            for path in (f"/services/{name}", f"/services/{name}/routing"):
                assert await marks(east, path) == {"v1": None, "v2": True}
            picks = [await east.request("GET", f"/route/{name}") for _ in range(4)]
            assert {one.json["instance"]["version"] for one in picks} == {"v1"}
        assert await marks(west, "/services/shop") == {"v1": None, "v2": None}


async def test_change_of_policy_rewrites_only_the_copies_whose_mark_changes():
    async with datacenters() as (sites, east, west):
        await rolled_back(west)
        link = await sites.link(east, "west", west).round()

        async def written():
            link.changes.clear()
            await link.round()
            return [one.copy.service_id for one in link.changes], await marks(east)

        await split(west, v1=95, v2=5)
        assert await written() == (["shop-2@west"], {"v1": None, "v2": None})
        await split(west, v1=50, v2=50)
        assert await written() == ([], {"v1": None, "v2": None})
        await split(west, v2=100, v1=0)
        assert await written() == (["shop-1@west"], {"v1": True, "v2": None})
        await west.request("DELETE", POLICY)
        assert await written() == (["shop-1@west"], {"v1": None, "v2": None})


async def test_copy_of_a_former_cluster_keeps_its_mark_when_it_loses_the_lead():
    async with datacenters() as (sites, east, west):
        await rolled_back(west)
        lock = "/locks/leader:shop/me"
        await west.request("PUT", lock, body={"service_id": "shop-2"})
        await (await sites.link(east, "west", west).round()).stop()

        link = await sites.link(east, "west", await sites.add("w2")).round()

        assert len(link.changes) == 1
        assert await marks(east) == {"v1": None, "v2": True}


async def test_link_reads_the_whole_list_again_when_its_source_finalizes():
    async with datacenters() as (sites, _, _):
        west = await sites.add("w2", schema=12)
        pages = [(await west.get("/export")).json]
        for schema in (12, 13, 13, 14):
            west.cases.machine.agreed(schema)
            pages.append((await west.get(f"/export?cursor={pages[-1]['cursor']}")).json)

    assert [page["first"] for page in pages] == [True, False, True, False, True]
