"""Every reader follows the tag `leader` from one leader to the next."""

import asyncio
from contextlib import asynccontextmanager

import orjson
import pytest

from registry.client import AsyncRegistry, LockHeld
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.native.messages.short_lists import MAX_INSTANCES
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.resources import Client, ResourceType
from tests.support.api.eureka import instance_body
from tests.support.api.protocols import running_protocol
from tests.support.api.streams import watching
from tests.support.dns_bed import DnsBed
from tests.support.until import until

LOCK = "/locks/leader:db/0123456789abcdef"
A, B, C = "10.0.0.1", "10.0.0.2", "10.0.0.3"
JSON = {"Accept": "application/json"}


class Db:
    """The service `db`: A of our API, B of Consul with its own tag, C of Eureka."""

    def __init__(self, api):
        self.api = api
        self.dns = DnsBed(machine=api.cases.machine, ttl_s=7)
        self.xds = ResourceCache(api.context)

    async def send(self, method, path, body=None):
        answer = await self.api.request(method, path, body=body, headers=JSON)
        assert answer.status < 300, answer.body
        return orjson.loads(answer.body or b"{}")

    async def get(self, path):
        return await self.send("GET", path)

    async def fill(self):
        await self.api.add("db", 1)
        b = {"ID": "b", "Name": "db", "Address": B, "Port": 80, "Tags": ["leader"]}
        await self.send("PUT", "/v1/agent/service/register", b)
        c = instance_body("DB", instanceId="c", hostName=C, ipAddr=C)
        await self.send("POST", "/eureka/apps/DB", c)

    async def elect(self, host):
        instances = self.api.context.catalog.service("db").every()
        (one,) = [i.registration for i in instances if i.registration.host == host]
        await self.send("PUT", LOCK, {"service_id": one.service_id})

    async def resign(self):
        await self.send("DELETE", LOCK)

    async def leaders(self):
        """Return the hosts that each reader finds by the tag."""
        found = {}
        for path in ("/services/db", "/services/db?status=all"):
            found[path] = tagged((await self.get(path))["instances"])
        for path in ("/services/db?tag=leader", "/services/db?tag=leader&status=all"):
            found[path] = [one["host"] for one in (await self.get(path))["instances"]]
        own = (await self.get("/services/db/registrations"))["registrations"]
        found["registrations"] = tagged(own)
        found["instances"] = tagged(
            [await self.get(f"/instances/{one['service_id']}") for one in own[:3]]
        )
        found["routing"] = tagged((await self.get("/services/db/routing"))["instances"])
        for path in ("/route/db?tag=leader", "/route/db"):
            picked = await self.api.get(path)
            found[path] = (
                [picked.json["instance"]["host"]] if picked.status == 200 else []
            )
        targets = await self.get("/sd/prometheus?service=db&tag=leader")
        found["prometheus"] = [one["targets"][0].partition(":")[0] for one in targets]
        for path in (
            "/v1/health/service/db?tag=leader&passing",
            "/v1/health/service/db?filter=leader in Service.Tags",
        ):
            found[path] = [one["Service"]["Address"] for one in await self.get(path)]
        for path in ("/v1/health/service/db", "/v1/agent/health/service/name/db"):
            services = [one["Service"] for one in await self.get(path)]
            found[path] = [s["Address"] for s in services if "leader" in s["Tags"]]
        entries = await self.get("/v1/catalog/service/db?tag=leader")
        found["catalog"] = [one["ServiceAddress"] for one in entries]
        has_tag = "leader" in (await self.get("/v1/catalog/services"))["db"]
        assert has_tag == bool(entries)
        for name in ("leader.db.service.consul", "_db._leader.service.consul"):
            answer = self.dns.found(name)
            found[name] = [] if answer == "NXDOMAIN" else answer
        await self.xds.names(ResourceType.CLUSTER, Client.GRPC)
        subset = await self.xds.get(ResourceType.ENDPOINTS, "db/0", Client.ENVOY)
        text = orjson.dumps(subset.document).decode()
        found["xds"] = [host for host in (A, B, C) if f'"{host}"' in text]
        return found


def tagged(instances):
    return [one["host"] for one in instances if "leader" in one.get("tags", ())]


@asynccontextmanager
async def service():
    async with running_protocol(ConsulFrontend, EurekaFrontend) as api:
        db = Db(api)
        following = asyncio.create_task(db.xds.run())
        async with db.dns.running():
            await db.fill()
            yield db
        following.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("others", [0, MAX_INSTANCES])
async def test_warm_caches_follow_each_change_of_leader(others):
    async with service() as db:
        for port in range(1, others + 1):
            await db.api.cases.register(
                "db", port, host="10.1.0.1", service_id=f"z{port}"
            )
        policy = {"routes": [{"subset": {"tags": ["leader"]}}]}
        await db.send("PUT", "/services/db/policy", policy)

        async def expect(*hosts):
            found = await db.leaders()
            assert found == {reader: list(hosts) for reader in found}

        await expect(B)
        await db.elect(A)
        await expect(A)
        await db.resign()
        await db.elect(C)
        await expect(C)
        await db.resign()
        await expect()
        await db.elect(B)
        await expect(B)
        eureka = await db.get("/eureka/apps/DB")
        assert len(eureka["application"]["instance"]) == 3 + others


@pytest.mark.slow
@pytest.mark.parametrize(
    "path",
    [
        "/services/db?",
        "/services/db?tag=leader&",
        "/v1/health/service/db?",
        "/v1/health/service/db?tag=leader&",
        "/v1/catalog/service/db?tag=leader&",
        "/v1/catalog/services?",
    ],
)
async def test_each_change_wakes_blocking_queries_and_ends_etags(path):
    async with service() as db:
        await db.elect(A)
        for change in (db.resign, lambda: db.elect(C), db.resign):
            before = await db.api.get(path)
            index = before.headers.get("X-Consul-Index")
            index = index or before.headers["X-Registry-Index"]
            waiting = asyncio.create_task(db.api.get(f"{path}index={index}&wait=5m"))
            await until(lambda: db.api.context.watchers.count)
            await change()
            assert (b"leader" in (await waiting).body) != (b"leader" in before.body)
            known = {"If-None-Match": before.headers.get("ETag", '"none"')}
            assert (await db.api.get(path, known)).status == 200


async def test_modify_index_rises_with_the_tag():
    async with service() as db:
        await db.elect(A)
        before = await db.get("/v1/catalog/service/db")
        await db.resign()
        after = await db.get("/v1/catalog/service/db")

    assert after[0]["ModifyIndex"] > before[0]["ModifyIndex"]


async def test_events_never_show_two_leaders_even_one_by_one():
    def has_leader(host, port=80):
        return lambda p: p.instances.get(("db", host, port), {}).get("elected")

    async with service() as db:
        await db.elect(A)
        async with watching(db.api) as live:
            await live.until(has_leader(A))
            last_id, first = live.picture.last_id, list(live.picture.events)
            # The successor changes first, and the leader's new address before its old.
            await db.send("PUT", "/v1/agent/service/maintenance/b?enable=true")
            await db.send("PUT", "/v1/agent/service/maintenance/b?enable=false")
            await db.api.add("db", 1, port=81)
            await db.resign()
            await db.elect(A)
            await live.until(has_leader(A, 81))
            await db.resign()
            await db.elect(B)
            await live.until(has_leader(B))
        async with watching(db.api, last_id=last_id) as late:
            await late.until(has_leader(B))

    for events in (live.picture.events, first + late.picture.events):
        shown = {}
        for event in events[1:]:
            shown[event.data["host"], event.data["port"]] = event.data
            assert len(tagged(shown.values())) <= 1
        assert tagged(shown.values()) == [B]


async def test_view_follows_a_leader_behind_a_newer_instance_at_its_address():
    async with service() as db, AsyncRegistry(db.api.url) as registry:
        await db.api.add("db", 1, service_id="newer", separate=True)
        view = await registry.watch("db")
        await db.send("PUT", LOCK, {"service_id": "db-1"})
        await until(
            lambda: [i.service_id for i in view.instances if i.tags] == ["db-1"]
        )


async def test_of_the_registrations_at_an_address_only_the_holder_has_the_tag():
    async with service() as db:
        await db.elect(A)
        await db.api.add("db", 1, service_id="newer")
        own = (await db.get("/services/db/registrations"))["registrations"]

        assert [one["service_id"] for one in own if "elected" in one] == ["db-1"]
        assert tagged(own) == tagged((await db.get("/services/db"))["instances"]) == [A]


async def test_resolvers_keep_a_leader_and_a_vacancy_only_for_the_ttl():
    async with service() as db:
        await db.elect(A)
        (records,) = db.dns.ask("leader.db.service.consul").answer
        await db.resign()
        (soa,) = db.dns.ask("leader.db.service.consul").authority

    assert records.ttl == soa.ttl == soa[0].minimum == 7


@pytest.mark.parametrize(("own", "leader"), [(["leader"], A), ([], B)])
@pytest.mark.parametrize("by_catalog", [False, True])
async def test_consul_client_that_writes_back_what_it_read_keeps_the_own_tag(
    own, leader, by_catalog
):
    async with service() as db:
        b = {"ID": "b", "Name": "db", "Address": B, "Port": 80, "Tags": own}
        await db.send("PUT", "/v1/agent/service/register", b)
        await db.elect(leader)
        if by_catalog:
            entry = (await db.get("/v1/health/service/db"))[1]
            entry["Service"]["Tags"].append("blue")
            node = {"Node": entry["Node"]["Node"], "Address": B}
            body = node | {"Service": entry["Service"]}
            await db.send("PUT", "/v1/catalog/register", body)
        else:
            b["Tags"] = [*(await db.get("/v1/agent/services"))["b"]["Tags"], "blue"]
            await db.send("PUT", "/v1/agent/service/register", b)

        assert sorted((await db.get("/v1/agent/service/b"))["Tags"]) == ["blue", *own]
        assert tagged((await db.get("/services/db"))["instances"]) == [leader]


@pytest.mark.parametrize("still_leads", [False, True])
async def test_leader_that_writes_back_what_it_read_stores_no_tag(still_leads):
    async with service() as db:
        await db.elect(A)
        (read,) = (await db.get("/services/db?tag=leader"))["instances"]
        if still_leads:
            del read["elected"]
        else:
            await db.resign()
        await db.send("POST", "/register", read | {"name": "db"})

        assert db.api.context.catalog.registration("db-1").tags == ()


async def test_process_does_not_lead_for_another_one_with_its_id():
    own = {"host": "http://DB-7", "port": 80, "service_id": "same", "drain_s": 0}
    async with (
        service() as db,
        AsyncRegistry(db.api.url) as registry,
        registry.registered("db", **own) as me,
    ):
        async with me.leading(wait_s=0):
            pass
        await db.api.add("db", 8, service_id="same")

        with pytest.raises(LockHeld, match="so db-7:80 cannot lead"):
            async with me.leading(wait_s=0):
                pass
