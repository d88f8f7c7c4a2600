"""The reads over HTTP."""

import asyncio
import gzip

import pytest

from registry.model import ServiceId, ServiceName, Status
from registry.state.catalog.commands import Drain, Renew
from tests.integration.registry.protocols.eureka.reading.asking import read, read_xml
from tests.integration.registry.protocols.eureka.reading.replicas import instances_of
from tests.integration.registry.protocols.eureka.writing.client import Eureka
from tests.support.api.eureka import instance_body, running_eureka
from tests.support.api.tokens import by, gate_of

WEB = {"name": "Web", "host": "10.0.0.9", "port": 80, "service_id": "web-1"}


async def test_callers_get_back_what_an_instance_said() -> None:
    said = {
        "hostName": "shop.example",
        "securePort": {"$": 8443, "@enabled": "true"},
        "countryId": 2,
        "dataCenterInfo": {
            "@class": "com.netflix.appinfo.AmazonInfo",
            "name": "Amazon",
            "metadata": {"instance-id": "i-1"},
        },
        "metadata": {"management.port": "9090"},
        "appGroupName": "SALES",
        "homePageUrl": "http://shop.example:8080/?a=1&b=2",
        "vipAddress": "Store,all",
        "secureVipAddress": "safe",
        "asgName": "shop-v1",
        "lastDirtyTimestamp": "1700000000000",
    }
    async with running_eureka() as api:
        await Eureka(api).register(**said)
        instance = await read(api, "apps/shop/SHOP-1")
        assert instance | said == instance
        assert instance["overriddenStatus"] == "UNKNOWN"
        assert await read(api, "instances/shop-1") == instance
        assert await read(api, "apps/Shop") == {"name": "SHOP", "instance": [instance]}
        for path in ("apps/", "v2/apps", "vips/store", "vips/ALL", "svips/safe"):
            assert instances_of(await read(api, path)) == [instance]
        delta = instances_of(await read(api, "apps/delta"))
        assert delta == [instance | {"actionType": "MODIFIED"}]
        assert instances_of(await read(api, "svips/store")) == []
        for path in ("apps/store", "apps/other/shop-1", "instances/shop-2"):
            assert (await api.get(f"/eureka/{path}")).status == 404

        (xml,) = (await read_xml(api, "apps")).findall("application/instance")
        assert [child.tag.lower() for child in xml] == [key.lower() for key in instance]
        assert xml.findtext("overriddenstatus") == "UNKNOWN"
        assert xml.findtext("securePort[@enabled='true']") == "8443"
        assert xml.findtext("homePageUrl") == said["homePageUrl"]
        assert xml.findtext("dataCenterInfo[@class]/metadata/instance-id") == "i-1"
        assert (await read_xml(api, "apps/SHOP")).findtext("name") == "SHOP"
        assert (await read_xml(api, "instances/shop-1")).findtext("app") == "SHOP"


async def test_instance_of_our_own_api_is_there_for_springs_load_balancer() -> None:
    more = {"host": "fd00::1", "zone": "a", "weight": 5}
    async with running_eureka() as api:
        await api.register(WEB | more | {"metadata": {"secure": True, "n": 1}})
        (instance,) = instances_of(await read(api, "vips/web"))
        wanted = {
            "instanceId": "web-1",
            "app": "WEB",
            "hostName": "[fd00::1]",
            "ipAddr": "fd00::1",
            "securePort": {"$": 80, "@enabled": "true"},
            "metadata": {"secure": "true", "n": "1", "zone": "a", "weight": "5"},
            "vipAddress": "Web",
            "secureVipAddress": "Web",
        }
        assert instance | wanted == instance


async def test_no_text_breaks_the_xml() -> None:
    names = {
        "a/b c": "a_.002fb_.0020c",
        "1st": "_.0031st",
        "x:y": "x_.003ay",
        "my_key": "my__key",
        "$": "_-",
        "@class": "_.0040class",
        "größe": "größe",
        "\U0001f600": "_.d83d_.de00",
    }
    async with running_eureka() as api:
        await api.cases.register(
            metadata=dict.fromkeys([*names, ""], "<&]]>\0\r\uffff")
        )
        found = (await read_xml(api, "apps")).findall(".//metadata/*")
        assert {each.tag for each in found} == set(names.values())
        assert {each.text for each in found} == {"<&]]>\ufffd\r\ufffd"}


async def test_status_names_the_reason() -> None:
    async def status() -> tuple[str, str]:
        instance = await read(api, "instances/shop-1")
        return instance["status"], instance["overriddenStatus"]

    override = "/eureka/apps/SHOP/shop-1/status"
    async with running_eureka() as api:
        for own in ("STARTING", "DOWN", "OUT_OF_SERVICE", "UNKNOWN", "UP"):
            await Eureka(api).register(status=own)
            assert await status() == (own, "UNKNOWN")
        for value in ("OUT_OF_SERVICE", "DOWN"):
            await api.request("PUT", f"{override}?value={value}")
            assert await status() == (value, value)
        await api.request("DELETE", f"{override}?value=UP")
        assert await status() == ("UP", "UNKNOWN")
        await api.cases.report(ServiceId("shop~shop-1"), Status.UNHEALTHY)
        assert await status() == ("DOWN", "UNKNOWN")
        key = (ServiceName("shop"), "10.0.0.1", 8080)
        await api.cases.propose(Drain(keys=(key,), reason="upgrade", at_ms=0))
        assert await status() == ("OUT_OF_SERVICE", "UNKNOWN")


async def test_last_heartbeat_is_exact_in_the_read_of_one_instance() -> None:
    async with running_eureka() as api:
        await api.register(WEB)
        before = await read(api, "apps")
        at_ms = api.cases.clock.wall_ms() + 5_000
        await api.cases.propose(Renew(service_ids=(ServiceId("web-1"),), at_ms=at_ms))
        lease = (await read(api, "instances/web-1"))["leaseInfo"]
        assert lease["lastRenewalTimestamp"] == at_ms
        assert await read(api, "apps") == before


async def test_token_sees_only_its_services_with_their_hash() -> None:
    async with running_eureka(gate=gate_of("guest")) as api:
        await api.cases.register("cafe", 1)
        await read(api, "apps", by("guest"))
        await api.cases.register("cafe", 2)
        await api.cases.register("shop", 3, service_id="hidden")
        for path in ("apps", "apps/delta"):
            seen = await read(api, path, by("guest"))
            assert [app["name"] for app in seen["application"]] == ["CAFE"]
            assert seen["apps__hashcode"].startswith("UP_2_")
        assert instances_of(await read(api, "vips/shop", by("guest"))) == []
        for path in ("apps/shop", "apps/shop/hidden", "instances/hidden"):
            assert (await api.get(f"/eureka/{path}", by("guest"))).status == 404
            assert (await api.get(f"/eureka/{path}")).status == 401


async def test_replica_that_has_not_caught_up_does_not_answer() -> None:
    async with running_eureka() as api:
        api.consensus.not_caught_up()
        for path in ("apps", "apps/delta", "apps/WEB", "instances/a", "vips/web"):
            assert (await api.get(f"/eureka/{path}")).status == 503


async def test_replica_that_is_cut_off_sends_pollers_to_the_next_one() -> None:
    async with running_eureka() as api:
        await Eureka(api).register()
        api.consensus.silent_leader(29.0)
        assert instances_of(await read(api, "apps/delta"))

        api.consensus.silent_leader(31.0)
        refused = await api.get("/eureka/apps/delta")
        assert (refused.status, b"31 s behind" in refused.body) == (504, True)
        # A caller that starts now has no list to keep.
        assert instances_of(await read(api, "apps"))

        await api.consensus.elect()
        assert instances_of(await read(api, "apps/delta"))


async def test_node_client_with_the_url_of_the_others_is_told_its_own() -> None:
    async with running_eureka() as api:
        answer = await api.request("POST", "/eureka/shop", body=instance_body())
        assert (answer.status, b"end with /eureka/apps/" in answer.body) == (404, True)


@pytest.mark.parametrize("count", [1, 700])
async def test_list_is_compressed_if_accepted(count: int) -> None:
    head = b"GET /eureka/apps HTTP/1.1\r\nHost: a\r\nAccept-Encoding: %b\r\n"
    async with running_eureka() as api:
        await asyncio.gather(*[api.cases.register(port=n + 1) for n in range(count)])
        plain = await api.send(head % b"gzip;q=0, identity")
        packed = await api.send(head % b"deflate, gzip;q=0.5")
        assert packed.headers["Content-Encoding"] == "gzip"
        assert plain.headers["Content-Type"] == "application/xml"
        assert gzip.decompress(packed.body) == plain.body
        assert plain.body.count(b"<instance>") == count


async def test_client_without_user_agent_gets_whole_applications_as_its_delta() -> None:
    head = b"GET /eureka/apps/delta HTTP/1.1\r\nHost: a\r\nAccept: application/json\r\n"
    async with running_eureka() as api:
        await api.register(WEB)
        delta = (await api.send(head)).json["applications"]
        assert [i["actionType"] for i in instances_of(delta)] == ["DELETED", "ADDED"]
