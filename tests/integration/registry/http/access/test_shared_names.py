"""A token cannot take the calls for another token's service by a similar name."""

import asyncio
import subprocess
import sys
from contextlib import asynccontextmanager

import orjson
import pytest

from bench.launchers.replica import environment
from registry.client import AsyncRegistry
from registry.client.calling.names import url_name
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.xds.frontend import XdsFrontend
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.resources import ALL_ROUTES, Client, ResourceType
from registry.state.catalog.commands import Forget
from tests.support.api.eureka import instance_body
from tests.support.api.harness import running
from tests.support.api.links import Link
from tests.support.dns_bed import DnsBed

NAMES = ("shop", "Shop", "shop:80", "db", "DB", "primary.db", "leader.db")
PERMISSIONS = {
    name: {
        Permission.REGISTER: [name],
        Permission.POLICY: [name],
        Permission.DISCOVER: ["*"],
    }
    for name in NAMES
} | {
    "both": {Permission.REGISTER: ["shop", "Shop", "cart"]},
    "blind": {Permission.REGISTER: ["Shop"], Permission.DISCOVER: ["Shop"]},
    "ops": {},
}
TOKENS = {name: token_file.mint() for name in PERMISSIONS}
FIRST, SECOND = "10.0.0.1", "10.0.0.2"
LOCK = "/locks/leader:db/0123456789abcdef"


class Platform:
    def __init__(self, api):
        self.api = api
        self.dns = DnsBed(machine=api.cases.machine)
        self.xds = ResourceCache(api.context)

    async def send(self, token, method, path, body=None):
        headers = {
            "Authorization": f"Bearer {TOKENS[token][0]}",
            "Accept": "application/json",
        }
        return await self.api.request(method, path, body=body, headers=headers)

    async def get(self, path, token="ops"):
        return orjson.loads((await self.send(token, "GET", path)).body or b"{}")

    async def add(self, name, host, *tags, token="", **more):
        """Register, and return the warnings."""
        body = {"name": name, "host": host, "port": 80, "tags": tags}
        body |= {"service_id": f"{name}-{host}", **more}
        answer = await self.send(token or name, "POST", "/register", body)
        assert answer.status == 200, answer.body
        return answer.json.get("warnings", [])

    async def end(self, name, host):
        answer = await self.send(name, "DELETE", f"/deregister/{name}-{host}")
        assert answer.status == 200

    async def link(self):
        headers = {"Authorization": f"Bearer {TOKENS['ops'][0]}"}
        return await Link(self.api, headers=headers).report(failover=["*"])

    async def by_library(self, name):
        async with AsyncRegistry(self.api.url, token=TOKENS["db"][0]) as client:
            return (await client.calls.find(url_name(name))).name

    async def by_consul(self, name, token="ops"):
        listed = await self.get(f"/v1/health/service/{name}", token)
        return sorted(entry["Service"]["Address"] for entry in listed)

    async def by_eureka(self, name, token="ops"):
        """The application, the virtual address and the whole list must agree."""
        lists = [f"/eureka/vips/{name}", "/eureka/apps"]
        apps = [
            (await self.get(p, token))["applications"]["application"] for p in lists
        ]
        own = await self.get(f"/eureka/apps/{name}", token)
        apps.append([own["application"]] if "application" in own else [])
        found = [
            sorted(i["hostName"] for a in each for i in a["instance"]) for each in apps
        ]
        assert found[0] == found[1] == found[2]
        return found[0]

    def by_dns(self, name):
        found = self.dns.found(f"{name}.service.consul")
        return found if isinstance(found, list) else []

    async def by_xds(self, name):
        await self.xds.names(ResourceType.CLUSTER, Client.GRPC)
        return self.xds.service_of(ResourceType.LISTENER, name)

    async def by_envoy(self, host):
        await asyncio.sleep(0)  # Changes are announced in the next turn.
        routes = await self.xds.get(ResourceType.ROUTE, ALL_ROUTES, Client.ENVOY)
        hosts = routes.document["virtual_hosts"]
        return next(one["name"] for one in hosts if host in one["domains"])

    async def called(self, name):
        """Return the hosts that DNS, Consul and Eureka all give for a name."""
        found = self.by_dns(name)
        assert await self.by_consul(name) == await self.by_eureka(name) == found
        return found


@asynccontextmanager
async def platform():
    entries = [
        token_file.entry(f"t{number}", rights, admin=not rights) % TOKENS[name][1]
        for number, (name, rights) in enumerate(PERMISSIONS.items())
    ]
    gate = Gate(token_file.read("".join(entries)))
    protocols = [ConsulFrontend, EurekaFrontend, XdsFrontend]
    async with running(gate=gate, protocols=protocols) as api:
        made = Platform(api)
        tasks = [asyncio.create_task(one.run()) for one in (made.xds, *api.frontends)]
        async with made.dns.running():
            yield made
        for task in tasks:
            task.cancel()


@pytest.mark.parametrize(("first", "second"), [("shop", "Shop"), ("Shop", "shop")])
async def test_another_spelling_gets_no_calls_even_while_the_first_is_away(
    first, second
):
    async with platform() as p:
        assert await p.add(first, FIRST) == []
        assert await p.called(second) == [FIRST]

        (warning,) = await p.add(second, SECOND)

        assert (
            f"the name {second} keeps meaning another service, which had it first"
            in warning
        )
        assert await p.called(first) == await p.called(second) == [FIRST]
        assert await p.by_xds(second) == await p.by_envoy("shop") == first
        assert p.by_dns("_shop._tcp") == [FIRST]
        own = await p.get(f"/services/{second}")
        assert [each["host"] for each in own["instances"]] == [SECOND]

        await p.end(first, FIRST)
        assert await p.called(first) == []
        assert await p.by_xds(first) == await p.by_envoy("shop") == first

        assert await p.add(first, FIRST) == []
        assert await p.called(first) == [FIRST]


async def test_spellings_that_one_token_may_register_stay_merged():
    async with platform() as p:
        await p.add("shop", FIRST)
        await p.add("Shop", SECOND)
        assert await p.by_envoy("shop") == "shop"
        watched = await p.send("ops", "GET", "/v1/health/service/shop")
        index = watched.headers["X-Consul-Index"]
        waiting = asyncio.create_task(p.by_consul(f"shop?index={index}"))

        assert await p.add("Shop", SECOND, token="both") == []

        assert await waiting == await p.called("shop") == [FIRST, SECOND]
        assert await p.by_xds("Shop") == "Shop"


async def test_a_client_that_cannot_see_the_first_service_learns_nothing_of_it():
    async with platform() as p:
        await p.add("shop", FIRST)

        await p.add("Shop", SECOND)

        explained = await p.send("blind", "GET", "/why?q=Shop")
        assert b"keeps meaning another service" in explained.body
        assert b"meaning shop" not in explained.body
        assert await p.by_consul("Shop", "blind") == [SECOND]
        assert await p.by_eureka("Shop", "blind") == [SECOND]


async def test_a_dotted_name_does_not_take_a_tag_even_during_a_failover():
    async with platform() as p:
        await p.add("db", FIRST, "primary")

        (warning,) = await p.add("primary.db", SECOND)

        assert warning.startswith(
            "in DNS, the name primary.db.service keeps meaning a tag of"
        )
        assert p.by_dns("primary.db") == [FIRST]
        assert (
            p.by_dns("_primary.db._tcp") == await p.by_consul("primary.db") == [SECOND]
        )

        await p.add("db", FIRST, "replica")
        await p.add("primary.db", SECOND)
        assert p.by_dns("primary.db") == []

        assert await p.add("db", "10.0.0.3", "primary") == []
        assert p.by_dns("primary.db") == ["10.0.0.3"]


async def test_a_tag_does_not_take_a_dotted_name_even_while_that_is_away():
    async with platform() as p:
        await p.add("primary.db", FIRST)

        assert len(await p.add("db", SECOND, "primary", "blue")) == 1

        assert p.by_dns("primary.db") == [FIRST]
        assert p.by_dns("db") == p.by_dns("blue.db") == [SECOND]
        assert p.by_dns("_db._primary") == [SECOND]
        await p.end("primary.db", FIRST)
        assert p.by_dns("primary.db") == []


async def test_a_name_that_ends_like_a_port_does_not_take_a_target_of_xds():
    async with platform() as p:
        await p.add("shop", FIRST)

        assert len(await p.add("shop:80", SECOND)) == 1

        assert await p.by_xds("shop:80") == await p.by_envoy("shop:80") == "shop"


async def test_consuls_and_eurekas_clients_are_barred_and_warned():
    async with platform() as p:
        await p.add("Shop", FIRST)
        service = {"Name": "shop", "ID": "c", "Address": SECOND, "Port": 80}
        instance = instance_body("SHOP", instanceId="e")

        answers = [
            await p.send("shop", "PUT", "/v1/agent/service/register", service),
            await p.send("shop", "POST", "/eureka/apps/SHOP", instance),
        ]

        for answer in answers:
            assert (
                "keeps meaning another service" in answer.headers["X-Registry-Warning"]
            )
        check = {"Name": "more", "ServiceID": "c", "TTL": "10s", "Status": "passing"}
        changes = [
            await p.send("ops", "PUT", "/v1/agent/check/register", check),
            await p.send("ops", "PUT", "/eureka/apps/SHOP/e/metadata?k=v"),
        ]
        assert [answer.status for answer in changes] == [200, 200]
        assert await p.called("shop") == [FIRST]
        assert (await p.send("ops", "GET", "/eureka/apps/SHOP/e")).status == 404


async def test_a_barred_virtual_address_leaves_an_instance_its_other_names():
    async with platform() as p:
        await p.add("Cart", FIRST, token="ops")
        instance = instance_body("SHOP", instanceId="e", vipAddress="shop,cart")

        assert (
            await p.send("both", "POST", "/eureka/apps/SHOP", instance)
        ).status == 204

        (shown,) = (await p.get("/eureka/apps/shop"))["application"]["instance"]
        assert shown["vipAddress"] == "shop"
        (other,) = (await p.get("/eureka/vips/cart"))["applications"]["application"]
        assert other["name"] == "CART"


async def test_a_barred_instance_does_not_turn_the_reserve_off_for_eureka():
    async with platform() as p:
        await p.add("shop", FIRST, weight=0)
        await p.add("Shop", SECOND)

        (instance,) = (await p.get("/eureka/apps/shop"))["application"]["instance"]

        assert instance["status"] == "UP"


async def test_why_and_the_list_of_services_name_the_bar():
    async with platform() as p:
        await p.add("shop", FIRST)
        await p.add("Shop", SECOND)

        findings = (await p.get("/why?q=Shop"))["findings"]
        services = (await p.get("/services"))["services"]

        assert "name_barred" in [finding["code"] for finding in findings]
        assert [one.get("barred_by") for one in services] == ["shop", None]
        metrics = (await p.send("ops", "GET", "/metrics")).body
        assert b"\nregistry_registrations_barred 1.0\n" in metrics


async def test_why_tells_when_the_first_service_has_left_and_when_its_name_is_free():
    async with platform() as p:

        async def codes():
            return {one["code"] for one in (await p.get("/why?q=shop"))["findings"]}

        await p.add("Shop", FIRST)
        await p.add("shop", SECOND)
        await p.end("Shop", FIRST)
        assert "name_reserved" in await codes()

        forget = Forget(before=(p.api.context.catalog.index + 1) << 8, at_ms=0)
        await p.api.context.propose(forget, 10.0)
        assert "name_free" in await codes()
        assert await p.add("shop", SECOND) == []
        assert await p.called("shop") == [SECOND]


@pytest.mark.slow
async def test_the_doctor_names_a_service_that_is_barred_from_a_dns_name():
    async with platform() as p:
        await p.add("db", FIRST, "primary")
        await p.add("primary.db", SECOND)
        settings = environment({"SERVICE_REGISTRY_TOKEN": TOKENS["ops"][0]})
        command = [sys.executable, "-m", "registry", "doctor", "--url", p.api.url]

        done = await asyncio.to_thread(
            subprocess.run, command, env=settings, capture_output=True, timeout=60
        )

        assert b"`registry why primary.db` says which name" in done.stdout


async def test_the_library_calls_the_first_service_where_the_case_is_lost():
    async with (
        platform() as p,
        AsyncRegistry(p.api.url, token=TOKENS["db"][0]) as client,
    ):
        await p.add("Shop", FIRST)
        await p.add("shop", SECOND)

        assert (await client.calls.find(url_name("shop"))).name == "Shop"
        await p.add("shop:80", SECOND)
        with_port = url_name("shop:80", keeps_case=True)
        assert (await client.calls.find(with_port)).name == "Shop"


async def test_a_policy_cannot_take_a_name_in_xds():
    async with platform() as p:
        await p.add("Shop", FIRST)

        for token, status in (("shop", 403), ("ops", 200), ("shop", 200)):
            answer = await p.send(token, "PUT", "/services/shop/policy", {})
            assert answer.status == status


async def test_why_finds_an_ended_registration_whose_id_another_token_has_taken():
    async with platform() as p:
        await p.add("Shop", FIRST, service_id="x")
        await p.send("Shop", "DELETE", "/deregister/x?crashed=exit+code+3")

        await p.add("db", SECOND, service_id="x")

        for query in ("x", f"{FIRST}:80"):
            findings = (await p.get(f"/why?q={query}", "blind"))["findings"]
            assert any("exit code 3" in finding["text"] for finding in findings)


async def elect(p):
    await p.add("db", FIRST)
    answer = await p.send("db", "PUT", LOCK, {"service_id": f"db-{FIRST}"})
    assert answer.status == 200, answer.body
    return answer


async def test_later_services_of_other_tokens_do_not_capture_the_name_of_a_leader():
    async with platform() as p:
        await elect(p)
        assert p.by_dns("leader.db") == [FIRST]
        assert await p.add("leader.db", SECOND)
        assert await p.add("DB", SECOND, "leader")
        await p.send(
            "DB", "PUT", LOCK.replace("db", "DB"), {"service_id": f"DB-{SECOND}"}
        )
        assert p.by_dns("leader.db") == p.by_dns("_db._leader") == [FIRST]
        assert await p.by_consul("db?tag=leader") == [FIRST]
        await p.send("db", "DELETE", LOCK)

        assert p.by_dns("leader.db") == await p.by_consul("db?tag=leader") == []


async def test_election_does_not_take_the_name_of_a_senior_service():
    async with platform() as p:
        await p.add("leader.db", SECOND)
        answer = await elect(p)
        assert "leader.db.service keeps meaning" in answer.json["warnings"][0]
        assert p.by_dns("leader.db") == [SECOND]
        assert (await p.get("/services"))["services"][0]["barred"] == 1
        assert "name_barred" in str(await p.get("/why?q=db"))
        await p.end("leader.db", SECOND)

        assert p.by_dns("leader.db") == []
        assert await p.by_consul("db?tag=leader") == [FIRST]


@pytest.mark.parametrize("schema", [12, 13])
@pytest.mark.parametrize(("ours", "theirs"), [("shop", "Shop"), ("Shop", "shop")])
async def test_another_spelling_gets_no_calls_by_a_failover(ours, theirs, schema):
    async with platform() as p:
        p.api.cases.machine.agreed(schema)
        await p.add(ours, FIRST, "blue")
        west = await p.link()
        await west.put(SECOND, name=theirs, tags=["blue"])
        assert await p.called(ours) == [FIRST]

        await p.end(ours, FIRST)

        assert await p.called(ours) == await p.called(theirs) == []
        assert p.by_dns("blue.shop") == p.by_dns("_shop._tcp") == []
        assert await p.by_xds(theirs) == await p.by_envoy("shop") == ours
        assert await p.by_library("shop") == ours
        own = await p.get(f"/services/{theirs}")
        assert [each["host"] for each in own["instances"]] == [SECOND]
        assert f"keeps meaning {ours}" in str(await p.get(f"/why?q={theirs}"))

        await west.put("10.0.0.3", name=ours)
        assert await p.called(ours) == ["10.0.0.3"]
        assert await p.by_library("shop") == ours


@pytest.mark.parametrize("schema", [12, 13])
async def test_the_bar_of_a_failover_begins_and_ends_with_the_name_here(schema):
    async with platform() as p:
        p.api.cases.machine.agreed(schema)
        await (await p.link()).put(SECOND, name="Shop")
        assert await p.called("shop") == [SECOND]
        assert await p.by_xds("shop") == await p.by_envoy("shop") == "Shop"

        await p.add("shop", FIRST, status="starting")
        await p.end("shop", FIRST)
        assert await p.called("shop") == []
        assert await p.by_xds("shop") == await p.by_envoy("shop") == "shop"

        p.api.cases.machine.agreed(13)
        await p.api.context.propose(Forget(before=2**60, at_ms=0))
        assert await p.called("shop") == [SECOND]
        assert await p.by_xds("shop") == await p.by_envoy("shop") == "Shop"


async def test_a_port_a_dot_or_a_vip_gets_no_calls_by_a_failover():
    async with platform() as p:
        west = await p.link()
        for name in ("shop:80", "blue.shop", "_shop._tcp"):
            await west.put(SECOND, name=name)
        said = {"app": "CART", "instance_id": "1", "host_name": SECOND, "port": 80}
        eureka = orjson.dumps(said | {"vip_address": "cart,shop"}).decode()
        await west.put(SECOND, name="cart", item={"annotations": {"eureka": eureka}})
        assert SECOND in str(await p.get("/eureka/vips/shop"))
        await p.add("Shop", FIRST, "blue")
        assert await p.by_library("shop:80") == "Shop"

        await p.end("Shop", FIRST)

        assert await p.by_xds("shop:80") == await p.by_library("shop:80") == "Shop"
        assert p.by_dns("blue.shop") == p.by_dns("_shop._tcp") == []
        assert SECOND not in str(await p.get("/eureka/vips/shop"))
        assert SECOND in str(await p.get("/eureka/vips/cart"))
