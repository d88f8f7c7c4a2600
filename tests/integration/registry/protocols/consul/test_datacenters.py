"""Consul's clients get the stand-ins of a failover, and read others by `?dc=`."""

import random

import orjson
import pytest

from registry.model import BreakerState
from tests.integration.registry.protocols.consul.reading.reader import (
    TTL,
    index_of,
    reader,
)
from tests.support.api.links import Link
from tests.support.api.tokens import by, gate_of

PASSING = "health/service/shop?passing"
OURS = ("catalog/nodes", "catalog/node/m1", "health/node/m1", "catalog/node/m1.west")
AGENT = ("agent/services", "agent/checks")
# What the west has stored of `shop-1` on its node `m1`.
ON_M1 = {
    "annotations": {
        "consul.id": "shop-1",
        "consul.node": "m1",
        "consul.node_address": "10.1.0.9",
    }
}


async def on_our_m1(consul, status="passing"):
    service = {"Service": "shop", "ID": "shop-1", "Port": 80}
    check = {"CheckID": "up", "ServiceID": "shop-1", "Status": status}
    node = {"Node": "m1", "Address": "10.0.0.1"}
    await consul.put("catalog/register", node | {"Service": service, "Check": check})


async def test_blocking_queries_follow_a_failover_and_its_end():
    async with reader() as consul:
        await consul.register("shop-1", Name="shop", Check=TTL)
        west = await Link(consul.api).report(failover=["*"])
        paths = (PASSING, "health/state/any", "health/checks/shop")
        paths += ("catalog/service/SHOP", "catalog/services")
        held = [await consul.watching(p, n) for n, p in enumerate(paths, 1)]
        await west.put("10.1.0.1", id="w", tags=["urlprefix-/shop", "leader"])
        await consul.put("agent/check/fail/service:shop-1")
        for task in held:
            body = (await task).body
            assert b"urlprefix-/shop" in body
            assert b"leader" not in body
        assert await consul.ids(PASSING) == ["w.west"]
        assert await consul.ids(f'{PASSING}&filter=Node.Datacenter=="dc1"') == []

        held = [await consul.watching(p, n) for n, p in enumerate(paths, 1)]
        await consul.put("agent/check/pass/service:shop-1")
        for task in held:
            assert b"urlprefix-/shop" not in (await task).body
        assert await consul.ids(PASSING) == ["shop-1"]


async def test_stand_in_shares_nothing_with_its_namesake_here():
    async with reader() as consul:
        await on_our_m1(consul, "critical")
        disk = {"Node": "m1", "Check": {"CheckID": "disk", "Status": "critical"}}
        await consul.put("catalog/register", disk | {"SkipNodeUpdate": True})
        before = [await consul.json(path) for path in OURS + AGENT]
        west = await Link(consul.api).report(failover=["*"])
        await west.put("10.0.0.1", 81, id="shop-1", item=ON_M1)

        own, other = await consul.json("health/service/shop")
        assert own["Node"]["ID"] != other["Node"]["ID"]
        node = [other["Node"][key] for key in ("Node", "Address", "Datacenter")]
        assert node == ["m1.west", "10.1.0.9", "west"]
        # Fabio joins these two by node and id.
        passing = await consul.json("health/state/passing")
        flat = (await consul.json("catalog/service/shop"))[1]
        for each in (*passing, *other["Checks"], flat):
            assert (each["Node"], each["ServiceID"]) == ("m1.west", "shop-1.west")
        assert (len(passing), flat["Datacenter"]) == (1, "west")
        assert [await consul.json(path) for path in OURS + AGENT] == before
        assert (await consul.get("agent/service/shop-1@west")).status == 404

        await consul.put("catalog/deregister", {"Node": "m1"})
        assert await consul.ids(PASSING) == ["shop-1.west"]
        for path in ("agent/service/shop-1", "agent/health/service/name/shop"):
            assert (await consul.get(path)).status == 404
        assert (await consul.get("agent/health/service/name/shop@west")).status == 404
        await on_our_m1(consul)
        assert await consul.ids(PASSING) == await consul.ids(f"{PASSING}&dc=west")


async def test_dc_shows_a_datacenter_under_its_own_names():
    async with reader() as consul:
        await on_our_m1(consul)
        await consul.register("cart-1", Name="cart")
        west = await Link(consul.api).report()
        await (await Link(consul.api, "asia").report()).put("10.2.0.1", name="mail")
        await west.put("10.1.0.1", id="x", item=ON_M1, tags=["leader"])
        await west.put("10.1.0.2", name="Shop", id="y", item={"trouble": "it failed"})

        assert await consul.json("catalog/datacenters") == ["dc1", "asia", "west"]
        services = await consul.json("catalog/services?dc=WEST")
        assert services == {"Shop": [], "shop": ["leader"]}
        assert await consul.ids("health/service/SHOP?dc=west") == ["y", "shop-1"]
        (entry,) = await consul.json(f"{PASSING}&datacenter=west&tag=leader")
        assert (
            entry["Service"]["Service"] == entry["Checks"][0]["ServiceName"] == "shop"
        )
        nodes = await consul.json("catalog/nodes?dc=west")
        assert nodes[1] == entry["Node"] | {"ModifyIndex": nodes[1]["ModifyIndex"]}
        found = [(node["Node"], node["Datacenter"]) for node in nodes]
        assert found == [("10.1.0.2", "west"), ("m1", "west")]
        for name in ("M1", entry["Node"]["ID"]):
            node = await consul.json(f"catalog/node/{name}?dc=west")
            assert node["Services"]["shop-1"]["Address"] == "10.1.0.1"
        for path in ("health/state/critical", "health/node/10.1.0.2"):
            (check,) = await consul.json(f"{path}?dc=west")
            assert (check["ServiceID"], check["Status"]) == ("y", "critical")
        assert b"@" not in (await consul.get("health/state/any?dc=west")).body
        assert await consul.json("catalog/services") == {"cart": [], "shop": []}
        for path in ("shop@west", "shop@west?dc=west", "cart?dc=west"):
            assert await consul.json(f"health/service/{path}") == []


async def test_blocking_query_wakes_only_for_its_own_datacenter():
    async with reader() as consul:
        west = await Link(consul.api).report()
        paths = ("health/service/shop", "catalog/services", "catalog/node/m1")
        ours = [await consul.index(path) for path in paths]
        held = [
            await consul.watching(f"{p}?dc=west", n) for n, p in enumerate(paths, 1)
        ]
        await west.put("10.1.0.1", name="Shop", item=ON_M1)
        for task in held:
            assert b"Shop" in (await task).body
        assert [await consul.index(path) for path in paths] == ours
        theirs = [await consul.index(f"{path}?dc=west") for path in paths]
        await on_our_m1(consul)
        assert [await consul.index(f"{path}?dc=west") for path in paths] == theirs


async def test_datacenter_is_unknown_again_when_its_link_ends():
    async with reader() as consul:
        paths = [f"{PASSING}&dc=west", "health/service/none?dc=west"]
        unknown = await consul.get(paths[0])
        assert unknown.status == 400
        west = await Link(consul.api).report()
        await west.put("10.1.0.1")
        for path in paths * 3:  # The fast path keeps them.
            await consul.json(path)
        held = await consul.watching(paths[0])
        await west.end()
        assert b"10.1.0.1" not in (await held).body
        for path in paths:
            answer = await consul.get(path)
            assert (answer.status, answer.body) == (400, unknown.body)
        assert await consul.json("catalog/datacenters") == ["dc1"]


async def test_replica_that_has_not_caught_up_denies_no_datacenter():
    async with reader() as consul:
        consul.api.consensus.not_caught_up()
        assert (await consul.get(f"{PASSING}&dc=west")).status == 503


async def test_unknown_datacenter_is_refused_before_any_wait(monkeypatch):
    async with reader() as consul:
        monkeypatch.setattr(consul.api.context.discovery, "reach", None)
        assert (await consul.get(f"{PASSING}&dc=west&consistent")).status == 400


async def test_reads_of_another_datacenter_make_no_caller():
    async with reader() as consul:
        await (await Link(consul.api).report(failover=["*"])).put("10.1.0.1")
        lookups = consul.api.context.lookups
        await consul.json(f"{PASSING}&dc=west")
        await consul.json("health/service/shop@west")
        assert not lookups.pending
        await consul.json(PASSING)
        assert lookups.pending


async def test_reading_another_datacenter_needs_discover_for_the_plain_name():
    async with reader(gate=gate_of("guest", "ops")) as consul:
        west = await Link(consul.api, headers=by("ops")).report()
        await west.put("10.1.0.1", name="cafe")
        await west.put("10.1.0.2", name="secret")
        consul.headers = by("guest")
        assert await consul.json("catalog/services?dc=west") == {"cafe": []}
        assert len(await consul.json("catalog/nodes?dc=west")) == 1
        assert len(await consul.ids("health/service/cafe?dc=west")) == 1
        assert (await consul.get("health/service/secret?dc=west")).status == 403


async def test_writes_for_another_datacenter_are_refused_and_change_nothing():
    async with reader() as consul:
        await on_our_m1(consul, "critical")
        west = await Link(consul.api).report(failover=["*"])
        await west.put("10.1.0.1", id="x", item=ON_M1)
        index = consul.api.cases.machine.catalog.index
        for method, path, body in (
            ("GET", "kv/a?dc=west", None),
            ("GET", "agent/services?dc=west", None),
            ("PUT", "kv/a?dc=West", None),
            ("PUT", "session/create?dc=west", None),
            ("PUT", "txn?dc=west", [{"KV": {"Verb": "set", "Key": "a"}}]),
            ("PUT", "catalog/deregister?dc=west", {"Node": "m1"}),
            ("PUT", "catalog/deregister", {"Node": "m1", "Datacenter": "west"}),
            ("PUT", "catalog/deregister", {"Node": "m1.west"}),
            ("PUT", "catalog/deregister", {"Node": "M1.west", "ServiceID": "a"}),
            ("PUT", "agent/force-leave/m1.west", None),
            ("PUT", "agent/service/deregister/shop-1.west", None),
            ("PUT", "agent/service/deregister/x@west", None),
            ("PUT", "agent/service/maintenance/shop-1.west?enable=true", None),
            ("PUT", "agent/check/fail/service:shop-1.west", None),
        ):
            answer = await consul.api.request(method, f"/v1/{path}", body=body)
            names_place = "dc=" in path or "Datacenter" in (body or ())
            assert (path, answer.status) == (path, 400 if names_place else 409)
            assert b"the registry of that datacenter" in answer.body
        assert consul.api.cases.machine.catalog.index == index
        # A client whose own id only looks like that must learn to register again.
        lost = await consul.api.request("PUT", "/v1/agent/check/pass/service:a.west")
        assert lost.status == 404


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_followed_answers_equal_new_ones_after_random_changes(seed):
    chance = random.Random(seed)
    paths = ["health/service/shop?", "health/state/any?", "catalog/services?"]
    paths += [f"{path}dc=west&" for path in (*paths, "catalog/nodes?")]

    def bare(body):
        return [part for part in body.split(b",") if b'Index"' not in part]

    async with reader() as consul:
        links = [Link(consul.api, name) for name in ("west", "north")]
        for link in links:
            await link.report(failover=["*"])
        last = {}
        for step in range(40):
            link, number = chance.choice(links), chance.randint(1, 2)
            host, kind = f"10.0.0.{number}", chance.randrange(6)
            if kind < 2:
                item = chance.choice([{}, {}, ON_M1, {"trouble": "it failed"}])
                name = chance.choice(["shop", "Shop"])
                own = f"{name}{chance.randrange(2)}{number}"
                await link.put(host, name=name, id=own, item=item, tags=[f"t{step}"])
            elif kind == 2:
                ends = f"{chance.randrange(2)}{number}@{link.datacenter}"
                await link.remove(f"shop{ends}", f"Shop{ends}")
            elif kind == 3:
                check = TTL | {"Status": chance.choice(["passing", "critical"])}
                await consul.register(f"shop-{number}", Name="shop", Check=check)
            elif kind == 4:
                await consul.put("catalog/deregister", {"Node": host})
            else:
                await link.report(failover=["*"], order=chance.randrange(3))
            for path in paths:
                followed = await consul.get(path)
                field = "ServiceID" if "state" in path else "Node"
                field = "Service.ID" if "service/" in path else field
                new = await consul.json(f'{path}filter={field}!="{step}"')
                body, index = bare(followed.body), index_of(followed)
                assert body == bare(orjson.dumps(new)), (step, path)
                former, former_index = last.get(path, (body, index))
                assert index > former_index or (index, body) == (former_index, former)
                last[path] = body, index


async def test_agent_describes_itself_to_a_client_of_a_linked_datacenter():
    async with reader() as consul:
        await Link(consul.api).report()
        own = await consul.json("agent/self")
        assert await consul.json("agent/self?dc=West") == own
        assert (await consul.get("agent/self?dc=north")).status == 400


@pytest.mark.parametrize("path", [PASSING, f"{PASSING}&tag=a"])
async def test_stand_ins_replace_cut_off_instances(path):
    async with reader() as consul:
        await consul.register("shop-1", Name="shop", Tags=["a"])
        await consul.api.set_breakers("shop", BreakerState.HALF_OPEN)
        west = await Link(consul.api).report(failover=["*"])
        assert await consul.ids(path) == ["shop-1"]
        copy = await west.put("10.1.0.1", id="w", tags=["a"])
        assert await consul.ids(path) == ["w.west"]
        await west.remove(copy)
        assert await consul.ids(path) == ["shop-1"]
