"""What a link copies from another datacenter."""

import pytest

from registry.client import Refused
from registry.http.access.grants import Permission
from registry.model import BreakerState
from registry.state.catalog import limits
from registry.state.catalog.commands import SetBreaker
from tests.integration.registry.sync.datacenter.sites import (
    copies,
    datacenters,
    permit,
)
from tests.support.api.eureka import instance_body
from tests.support.api.tokens import TOKENS, by


def token_file(folder, client):
    (file := folder / "token").write_text(TOKENS[client][0])
    return file


async def test_copies_follow_the_source_with_its_status():
    async with datacenters() as (sites, east, west):
        await west.add("shop", tags=["a"], zone="z", version="2", metadata={"k": 1})
        await west.add("shop", 2, initial_status="starting")
        await west.add("shop", 3)
        await west.add("shop", 3, service_id="twin", separate=True)
        await west.add("cafe", 4)
        link = await sites.link(east, "west", west, services=["sh*"]).round()
        (first,) = (await east.get("/services/shop@west?tag=a")).json["instances"]
        wanted = {"tags": ["a"], "zone": "z", "version": "2", "metadata": {"k": 1}}
        assert wanted.items() <= first.items()

        await west.request("POST", "/instances/shop-1/drain")
        await west.request("DELETE", "/deregister/shop-3")
        await west.add("shop", 5, service_id="twin", separate=True)
        await west.add("shop", 6)
        await west.request("PUT", "/machines/10.0.0.6/maintenance", body={})
        await link.round()

        assert copies(east) == {
            "shop-1@west": "draining",
            "shop-2@west": "starting",
            "twin@west": "healthy",
            "shop-6@west": "draining",
        }
        assert east.context.catalog.copies.get("twin@west").host == "10.0.0.5"
        shown = (await east.get("/services/shop@west?status=all")).json["instances"]
        assert {(i["cause"].split(":")[0], i["cause_kind"]) for i in shown} == {
            ("reported draining by its source", "ending_at_source"),
            ("reported starting by its source", "starting_at_source"),
            ("registered", "registered"),
        }


async def test_a_change_costs_one_copy_and_a_heartbeat_or_restart_none():
    async with datacenters() as (sites, east, west):
        for number in (1, 2, 3):
            await west.add("shop", number)
        link = await sites.link(east, "west", west).round()
        await west.add("shop", 2, version="2")
        await link.round()
        assert [one.service_id for one in link.reconciler.listing.wanted] == [
            "shop-2@west"
        ]
        index = east.context.catalog.index

        await west.request("POST", "/heartbeat/shop-1")
        await link.round()
        await link.stop()
        again = await sites.link(east, "west", west).round()

        assert (again.changes, east.context.catalog.index) == ([], index + 3)


async def test_a_cut_off_instance_is_listed_only_while_the_source_lists_it():
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        await west.add("shop", 2)
        link = await sites.link(east, "west", west).round()
        generation = west.context.catalog.registration("shop-1").generation
        await west.cases.context.propose(
            SetBreaker(
                key=("shop", "10.0.0.1", 80), state=BreakerState.OPEN, cause="failed",
                at_ms=0, epoch=0, generation=generation,
            )
        )  # fmt: skip
        await link.round()
        assert copies(east)["shop-1@west"] == "unhealthy"

        await west.request("DELETE", "/deregister/shop-2")
        await link.round()

        assert copies(east) == {"shop-1@west": "healthy"}


async def test_links_both_ways_and_in_a_ring_copy_only_what_is_at_home():
    async with datacenters() as (sites, east, west):
        north = await sites.add("n")
        await west.add("shop")
        await east.add("cafe")
        links = [
            sites.link(east, "west", west, failover=["*"]),
            sites.link(west, "east", east, failover=["*"]),
            sites.link(north, "east", east, failover=["*"]),
            sites.link(west, "north", north, failover=["*"]),
        ]
        for link in links * 2:
            await link.round()
        assert [sorted(copies(one)) for one in (east, west, north)] == [
            ["shop-1@west"],
            ["cafe-1@east"],
            ["cafe-1@east"],
        ]

        await west.add("shop", 2)
        await east.request("DELETE", "/deregister/cafe-1")
        for link in links * 2:
            await link.round()

        assert (len(copies(east)), copies(west), copies(north)) == (2, {}, {})


async def test_what_callers_of_consul_and_eureka_get_crosses_without_secrets():
    async with datacenters() as (sites, east, west):
        service = {
            "Name": "db", "ID": "db 1", "Address": "10.0.0.7",
            "Weights": {"Passing": 3, "Warning": 2}, "EnableTagOverride": True,
            "TaggedAddresses": {"wan": {"Address": "192.0.2.1", "Port": 1}},
            "Check": {"HTTP": "http://10.0.0.7/?token=hunter2", "Interval": "9s"},
        }  # fmt: skip
        await west.request("PUT", "/v1/agent/service/register", body=service)
        ports = [{"Name": "http", "Port": 80, "Default": True}]
        node = {"Node": "vm", "Address": "10.0.0.8", "NodeMeta": {"rack": "1"}}
        node["Service"] = {"Service": "web", "Ports": ports}
        await west.request("PUT", "/v1/catalog/register", body=node)
        body = instance_body(
            vipAddress="shop,store", statusPageUrl="http://me:hunter2@10.0.0.1/"
        )
        await west.request("POST", "/eureka/apps/SHOP", body=body)

        link = await sites.link(east, "west", west).round()

        assert link.reconciler.problems() == []
        text = (await west.get("/export")).body.decode()
        assert not any(word in text for word in ("hunter2", "origin", "127.0.0.1"))
        found = {r.name: r for r in map(east.context.catalog.copies.get, copies(east))}
        db, web, shop = (found[f"{name}@west"] for name in ("db", "web", "shop"))
        assert (db.port, db.weight, db.has_any_check) == (0, 3, False)
        assert dict(db.annotations)["consul.id"] == "db 1"
        assert {"consul.node", "consul.ports"} <= dict(web.annotations).keys()
        assert '"shop,store"' in dict(shop.annotations)["eureka"]


async def test_the_longest_name_and_id_and_an_elected_leader_cross():
    name, service_id = "n" * limits.MAX_NAME_LENGTH, "i" * limits.MAX_SERVICE_ID_LENGTH
    there, tags = "d" * 63, [f"t{number}" for number in range(limits.MAX_TAGS)]
    async with datacenters() as (sites, east, west):
        await west.add(name, service_id=service_id, tags=tags)
        link = await sites.link(east, there, west).round()
        lock = f"/locks/leader:{name}/me"
        answer = await west.request("PUT", lock, body={"service_id": service_id})
        assert answer.status == 200, answer.json
        await link.round()
        copy = east.context.catalog.copies.get(f"{service_id}@{there}")
        assert (copy.name, copy.tags) == (f"{name}@{there}", (*tags, "leader"))

        await west.request("DELETE", f"/deregister/{service_id}")
        await link.round()

        assert copies(east) == {}


async def test_a_name_that_is_barred_at_the_source_stays_out_of_reach(tmp_path):
    async with datacenters() as (sites, east, west):
        mine = {
            Permission.REGISTER: ["Shop", "db", "cafe", "till"],
            Permission.DISCOVER: ["*"],
        }
        permit(west, guest=mine)
        await west.add("shop", headers=by("ops"))
        await west.add("primary.db", 2, headers=by("ops"))
        await west.add("Shop", 3, headers=by("guest"))
        await west.add("db", 4, tags=["Primary", "v2"], headers=by("guest"))
        await west.add("Till", 5, headers=by("ops"))
        body = instance_body("TILL", vipAddress="cafe,till")
        await west.request("POST", "/eureka/apps/TILL", body=body, headers=by("guest"))

        file = token_file(tmp_path, "guest")
        await sites.link(east, "west", west, token_file=file).round()

        found = {r.name: r for r in map(east.context.catalog.copies.get, copies(east))}
        assert ("Shop@west" in found, found["db@west"].tags) == (False, ("v2",))
        said = dict(found["cafe@west"].annotations)["eureka"]
        assert '"app":"CAFE"' in said
        assert '"vip_address":"cafe"' in said


async def test_a_link_follows_its_rights_but_a_refusal_removes_nothing(tmp_path):
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        await west.add("cafe", 2)
        permit(west, guest={Permission.DISCOVER: ["shop"]})
        file = token_file(tmp_path, "guest")
        link = sites.link(east, "west", west, services=["s*", "cafe"], token_file=file)
        await link.round()
        assert list(copies(east)) == ["shop-1@west"]
        assert "may not discover cafe in west" in link.reconciler.problems()[0]

        permit(west, guest={Permission.DISCOVER: ["cafe", "salon"]})
        await link.round()
        assert list(copies(east)) == ["cafe-2@west"]
        (problem,) = link.reconciler.problems()
        assert "may not discover shop in west" in problem

        for rights in ({"guest": {Permission.REGISTER: ["x"]}}, {}):
            permit(west, **rights)
            await link.round()
            assert (bool(link.source.error), len(copies(east))) == (True, 1)

        token_file(tmp_path, "ops")
        await link.round()
        assert (link.source.error, len(copies(east))) == ("", 2)
        assert link.reconciler.problems() == []


@pytest.mark.parametrize("process", ["same", "standby", "new"])
async def test_a_revoked_service_is_a_problem_until_a_restart(tmp_path, process):
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        await west.add("cafe", 2)
        permit(west, guest={Permission.DISCOVER: ["*"]})
        file = token_file(tmp_path, "guest")
        link, other, restarted = (
            sites.link(east, "west", west, token_file=file) for _ in range(3)
        )
        await link.round()
        if process == "standby":
            await other.read()

        permit(west, guest={Permission.DISCOVER: ["cafe"]})
        if process != "new":
            await link.round()
        if process != "same":
            await link.stop()
            link = await other.round()
        await link.round()
        assert list(copies(east)) == ["cafe-2@west"]
        (problem,) = link.reconciler.problems()
        assert "may not discover shop in west" in problem

        await link.stop()
        assert (await restarted.round()).reconciler.problems() == []


async def test_a_service_that_ends_or_is_left_out_is_no_problem(tmp_path):
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        await west.add("cafe", 2)
        await (await sites.link(east, "west", west).round()).stop()
        await west.request("DELETE", "/deregister/cafe-2")
        permit(west, guest={Permission.DISCOVER: ["cafe"]})

        file = token_file(tmp_path, "guest")
        link = sites.link(east, "west", west, services=["c*"], token_file=file)
        await link.round()
        assert (copies(east), link.reconciler.problems()) == ({}, [])


async def test_each_side_gets_only_its_own_token(tmp_path, monkeypatch):
    monkeypatch.setenv("SERVICE_REGISTRY_TOKEN", TOKENS["ops"][0])
    async with datacenters() as (sites, east, west):
        permit(east)
        permit(west)
        link = await sites.link(east, "west", west).round()
        assert "give its token with --from-token-file" in link.source.error

        monkeypatch.delenv("SERVICE_REGISTRY_TOKEN")
        link = sites.link(east, "west", west, token_file=token_file(tmp_path, "ops"))
        with pytest.raises(Refused, match="token_required"):
            await link.round()
        assert link.source.error == ""


async def test_a_warning_of_a_consul_check_crosses():
    async with datacenters() as (sites, east, west):
        service = {"Name": "db", "Address": "10.0.0.7", "Check": {"TTL": "1h"}}
        await west.request("PUT", "/v1/agent/service/register", body=service)
        link = sites.link(east, "west", west)
        for verb, status in [("pass", "passing"), ("warn", "warning")] * 2:
            await west.request("PUT", f"/v1/agent/check/{verb}/service:db")
            await link.round()
            (check,) = (await east.get("/v1/health/checks/db?dc=west")).json
            assert check["Status"] == status
        assert (await east.get("/v1/health/service/db?dc=west&passing")).json == []


async def test_the_elected_leader_of_the_source_is_found_but_takes_no_failover():
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        body = {"service_id": "shop-1"}
        lead = await west.request("PUT", "/locks/leader:shop/first", body=body)
        assert lead.status == 200, lead.body

        await sites.link(east, "west", west, failover=["*"]).round()

        async def found(path):
            return len((await east.get(f"/services/{path}")).json["instances"])

        assert await found("shop@west?tag=leader") == await found("shop") == 1
        assert await found("shop?tag=leader") == 0


async def test_two_datacenters_that_are_both_cut_off_do_not_flap():
    async with datacenters() as (sites, east, west):
        links = [
            sites.link(east, "west", west, failover=["*"]),
            sites.link(west, "east", east, failover=["*"]),
        ]
        for number, site in enumerate((east, west), 1):
            await site.add("shop", number)
            await site.set_breakers("shop", BreakerState.HALF_OPEN)
        for link in links * 2:
            await link.round()

        assert all(site.context.catalog.failovers.get("shop") for site in (east, west))
