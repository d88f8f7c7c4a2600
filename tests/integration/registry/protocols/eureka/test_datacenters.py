"""What Eureka's clients get of another datacenter."""

from typing import Any

import orjson
import pytest

from registry.model import BreakerState
from registry.protocols.eureka.conventions import CAUSE_HEADER
from registry.protocols.eureka.stored import Original, as_annotation
from registry.state.catalog.indexes import STANDS_FOR
from tests.integration.registry.protocols.eureka.reading.asking import read, read_xml
from tests.integration.registry.protocols.eureka.reading.clients import (
    JavaClient,
    JsClient,
    PythonClient,
)
from tests.integration.registry.protocols.eureka.reading.replicas import instances_of
from tests.support.api.eureka import instance_body, running_eureka
from tests.support.api.harness import Harness
from tests.support.api.links import Link
from tests.support.api.tokens import by, gate_of

# Both datacenters have an instance with this id.
ID = "host:shop:8080"
HERE, THERE = "10.0.0.1", "10.1.0.1"


async def announce(api: Harness, app: str = "SHOP", **fields: object) -> None:
    names = {"vipAddress": "shop", "secureVipAddress": "shop"}
    body = instance_body(app, **{"instanceId": ID} | names | fields)
    assert (await api.request("POST", f"/eureka/apps/{app}", body=body)).status == 204


async def cancel(api: Harness, app: str = "SHOP") -> None:
    assert (await api.request("DELETE", f"/eureka/apps/{app}/{ID}")).status == 200


async def copy(link: Link, host: str = THERE, item: Any = (), **fields: Any) -> str:
    usual = {"app": "SHOP", "instance_id": ID, "host_name": host, "port": 8080}
    usual |= {"vip_address": "shop", "secure_vip_address": "shop"}
    annotations = dict([as_annotation(Original(**usual | fields))])
    return await link.put(host, 8080, item={"annotations": annotations} | dict(item))


def hosts(instances: Any) -> list[str]:
    return sorted(each["hostName"] for each in instances if each["status"] == "UP")


async def listed(api: Harness, path: str = "apps") -> list[str]:
    return hosts(instances_of(await read(api, path)))


class Callers:
    """A client of each kind. Java's must get by with deltas."""

    def __init__(self, api: Harness, query: str = "") -> None:
        self.api, self.query = api, query
        self.java, self.python, self.js = JavaClient(), PythonClient(), JsClient()

    async def call(self) -> list[str]:
        async def fetch(path: str) -> Any:
            return await read(self.api, f"apps/{path}{self.query}")

        async def fetch_as_js(path: str) -> Any:
            head = f"GET /eureka/apps/{path} HTTP/1.1\r\nHost: r\r\nAccept: json\r\n"
            return orjson.loads((await self.api.send(head.encode())).body)[
                "applications"
            ]

        for client in (self.java, self.python):
            await client.refresh(fetch)
        found = hosts(self.java.instances())
        assert hosts(self.python.instances()) == found
        assert self.java.full_reads == 1
        if not self.query:
            await self.js.refresh(fetch_as_js)
            assert hosts(self.js.vips.get("shop", ())) == found
        return found


async def test_callers_reach_the_west_and_come_back() -> None:
    async with running_eureka() as api:
        await announce(api)
        west = await Link(api).report(failover=["*"])
        first = await copy(west)
        callers = Callers(api)
        assert await callers.call() == [HERE]

        await cancel(api)
        assert await callers.call() == [THERE]
        for path in ("vips/shop", "svips/shop"):
            assert await listed(api, path) == [THERE]
        assert hosts((await read(api, "apps/SHOP"))["instance"]) == [THERE]
        await copy(west, "10.1.0.2", instance_id="second")
        await west.remove(first)
        assert await callers.call() == ["10.1.0.2"]
        await copy(west)
        await announce(api, status="DOWN")
        assert await callers.call() == [THERE, "10.1.0.2"]
        assert (await read(api, "apps"))["apps__hashcode"] == "DOWN_1_UP_2_"

        await announce(api)
        assert await callers.call() == [HERE]
        await api.set_breakers("shop", BreakerState.HALF_OPEN)
        assert await callers.call() == [THERE, "10.1.0.2"]
        await api.set_breakers("shop", BreakerState.CLOSED)
        assert await callers.call() == [HERE]
        await cancel(api)
        assert await callers.call() == [THERE, "10.1.0.2"]


async def test_stand_ins_look_as_at_their_source() -> None:
    async with running_eureka() as api:
        west = await Link(api).report(failover=["*"])
        await copy(west, app="STORE", app_group_name="G", home_page_url="http://h/")
        await west.put("10.1.0.2", name="Cart", id="cart-1", zone="w1")
        await west.put_unchecked("10.1.0.3", {"eureka": "{}"}, name="odd")

        found = {each["app"]: each for each in instances_of(await read(api, "apps"))}
        assert sorted(found) == ["CART", "ODD", "STORE"]
        store, cart = found["STORE"], found["CART"]
        assert (store["instanceId"], store["vipAddress"]) == (f"{ID}@west", "shop")
        assert (store["appGroupName"], store["homePageUrl"]) == ("G", "http://h/")
        assert (cart["instanceId"], cart["vipAddress"]) == ("cart-1@west", "Cart")
        assert cart["metadata"] == {"zone": "w1"}
        xml = await read_xml(api, "apps/STORE")
        assert xml.findtext("instance/instanceId") == f"{ID}@west"


async def test_new_replica_tells_of_the_stand_ins_that_have_gone() -> None:
    async with running_eureka() as api:
        west = await Link(api).report(failover=["shop"])
        await copy(west)
        await west.remove(await copy(west, "10.1.0.2", instance_id="second"))
        await west.remove(await west.put("10.1.0.3", name="cart"))
        await announce(api)

        delta = instances_of(await read(api, "apps/delta"))
        deleted = [each for each in delta if each["actionType"] == "DELETED"]
        assert sorted(each["hostName"] for each in deleted) == [THERE, "10.1.0.2"]


async def test_our_instance_keeps_an_id_that_a_stand_in_has_too() -> None:
    async with running_eureka() as api:
        await announce(api, instanceId=f"{ID}@west", status="STARTING")
        await copy(await Link(api).report(failover=["*"]))
        (shown,) = instances_of(await read(api, "apps"))
        assert shown["hostName"] == HERE


async def test_stand_in_leaves_names_to_the_instances_that_are_listed_here() -> None:
    async with running_eureka() as api:
        await announce(api, vipAddress="other,all", secureVipAddress="safe")
        west = await Link(api).report(failover=["*"])
        await copy(west, vip_address="shop, ALL", secure_vip_address="safe")
        java = JavaClient()

        async def names() -> tuple[str, ...]:
            await java.refresh(lambda path: read(api, f"apps/{path}"))
            (one,) = [each for each in java.instances() if each["hostName"] == THERE]
            return one["app"], one["vipAddress"], one.get("secureVipAddress", "")

        for _ in range(2):
            assert await names() == ("SHOP@WEST", "shop", "")
            assert hosts((await read(api, "apps/SHOP"))["instance"]) == [HERE]
            assert await listed(api, "vips/all") == [HERE]
            assert await listed(api, "svips/safe") == [HERE]
            assert await listed(api, "vips/shop") == [THERE]
            await cancel(api)
            assert await names() == ("SHOP", "shop, ALL", "safe")
            assert await listed(api, "vips/all") == [THERE]
            await announce(api, vipAddress="other,all", secureVipAddress="safe")
        assert java.full_reads == 1


@pytest.mark.parametrize("app", ["SHOP", "SHOP@WEST"])
async def test_no_id_reaches_a_remote_instance(app: str) -> None:
    async with running_eureka() as api:
        west = await Link(api).report(failover=["*"])
        said = dict([as_annotation(Original(app=app, instance_id=ID, host_name=THERE))])
        annotations = said | {STANDS_FOR: f"shop~{ID}"}
        ids = [ID, f"{ID}@west", await west.put("10.1.0.2")]
        ids.append(await west.put_unchecked(THERE, annotations))
        before = await read(api, "apps")

        for each in ids:
            path = f"/eureka/apps/{app}/{each}"
            for method, target in (
                ("GET", f"/eureka/instances/{each}"),
                ("GET", path),
                ("PUT", path),
                ("PUT", f"{path}/status?value=OUT_OF_SERVICE"),
                ("PUT", f"{path}/metadata?a=b"),
                ("DELETE", path),
            ):
                answer = await api.request(method, target)
                assert answer.status == 404, (method, target)
        assert "only a link changes" in answer.headers[CAUSE_HEADER]
        assert await read(api, "apps") == before
        await announce(api)
        assert await listed(api) == [HERE]


async def test_regions_add_the_instances_of_linked_datacenters() -> None:
    async with running_eureka() as api:
        await announce(api)
        asking, others = Callers(api, "?regions=mars,WEST"), Callers(api)
        # The repeated reads are cached, and must notice the link.
        for _ in range(3):
            assert await asking.call() == [HERE]
        west, north = await Link(api).report(), await Link(api, "north").report()
        first = await copy(west)
        await copy(north, "10.2.0.1")
        assert await asking.call() == [HERE, THERE]
        assert await others.call() == [HERE]
        assert len(await listed(api, "apps?regions=north,west")) == 3
        for path in ("apps?regions=mars", "apps?regions=", "vips/shop?regions=west"):
            assert await listed(api, path) == [HERE]

        before = await read(api, "apps/delta")
        await west.put("10.1.0.2", name="cart")
        await copy(west, item={"trouble": "a drain", "status": "draining"})
        assert await asking.call() == [HERE, "10.1.0.2"]
        assert sorted(asking.java.apps) == ["CART", "SHOP"]
        assert asking.java.apps["SHOP"][f"{ID}@west"]["status"] == "OUT_OF_SERVICE"
        await west.remove(first)
        assert await asking.call() == [HERE, "10.1.0.2"]
        assert list(asking.java.apps["SHOP"]) == [ID]
        assert await read(api, "apps/delta") == before


async def test_regions_and_a_failover_show_an_instance_once() -> None:
    async with running_eureka() as api:
        await announce(api)
        await copy(await Link(api).report(failover=["*"]))
        callers = Callers(api, "?regions=west")
        assert await callers.call() == [HERE, THERE]
        await cancel(api)
        assert await callers.call() == [THERE]
        await announce(api, vipAddress="other")
        assert await callers.call() == [HERE, THERE]
        await announce(api)
        assert await callers.call() == [HERE, THERE]


async def test_token_gets_the_remote_instances_of_its_services() -> None:
    async with running_eureka(gate=gate_of("guest", "ops")) as api:
        west = await Link(api, headers=by("ops")).report(failover=["*"])
        await copy(west)
        await west.put("10.1.0.2", name="cafe")
        for path in ("apps", "apps?regions=west", "apps/delta?regions=west"):
            found = await read(api, path, by("guest"))
            assert hosts(instances_of(found)) == ["10.1.0.2"]
            assert found["apps__hashcode"] == "UP_1_"
