"""Tokens, errors and options that all paths under /v1/ share."""

import pytest
from structlog.testing import capture_logs

from registry.config.settings import Config, ConsulConfig
from tests.integration.registry.protocols.consul.reading.reader import TTL, reader
from tests.support.api.tokens import TOKENS, by, gate_of

GUEST = TOKENS["guest"][0]
REGISTER = "/v1/agent/service/register"
SHOP = {"Name": "shop", "Address": "10.0.0.1", "Port": 80}


async def test_a_token_counts_in_each_place_and_an_empty_one_is_absent() -> None:
    places = (
        (f"?token={GUEST}", {"X-Consul-Token": "", "Authorization": "Bearer other"}),
        ("?token=", {"X-Consul-Token": GUEST, "Authorization": "Basic cDpw"}),
        ("?token=", {"X-Consul-Token": "", **by("guest")}),
    )
    async with reader(gate=gate_of("guest")) as consul:
        for query, headers in places:
            path = f"/v1/health/service/cafe{query}"
            assert (await consul.api.get(path, headers)).status == 200

        assert (await consul.api.get(f"/services/cafe?token={GUEST}")).status == 401
        assert (await consul.get("status/leader")).status == 200


@pytest.mark.parametrize(
    ("token", "text"),
    [
        ("", b"Permission denied"),
        ("x", b"ACL not found"),
        (GUEST, b"Permission denied"),
    ],
    ids=["none", "unknown", "for another service"],
)
async def test_a_refused_token_gets_403_in_plain_text(token: str, text: bytes) -> None:
    async with reader(gate=gate_of("guest")) as consul:
        answer = await consul.get(f"health/service/shop?token={token}")

    assert (answer.status, answer.body.partition(b":")[0]) == (403, text)
    assert answer.headers["Content-Type"].startswith("text/plain")


async def test_a_token_for_some_services_sees_only_these() -> None:
    lists = (
        "catalog/services", "catalog/nodes", "catalog/node/10.0.0.1", "agent/checks",
        "health/state/any", "health/node/10.0.0.1", "agent/services",
    )  # fmt: skip
    async with reader(gate=gate_of("guest", "ops")) as consul:
        consul.headers = by("ops")
        for service_id in ("cafe-1", "shop-1", "shop-2"):
            await consul.register(service_id, Check=TTL)
        for path in lists:
            consul.headers = by("ops")
            everything = (await consul.get(path)).body
            consul.headers = by("guest")
            part = (await consul.get(path)).body

            assert b"cafe" in part or b"10.0.0.1" in part
            assert not any(word in part for word in (b"shop", b"10.0.0.2"))
            assert part != everything
        assert (await consul.get("agent/service/shop-1")).status == 404
        assert (await consul.get("agent/health/service/id/shop-1")).status == 404
        assert (await consul.get("agent/health/service/name/shop")).status == 403


async def test_another_letter_case_is_no_way_round_the_rights() -> None:
    async with reader(gate=gate_of("guest", "ops")) as consul:
        consul.headers = by("ops")
        await consul.register("CAFE-1")
        assert await consul.ids("health/service/cafe") == ["CAFE-1"]

        consul.headers = by("guest")
        assert await consul.ids("health/service/cafe") == []


async def test_a_token_in_the_query_is_never_shown() -> None:
    token = TOKENS["shop"][0]
    async with reader(gate=gate_of("shop")) as consul:
        with capture_logs() as lines:
            path = f"{REGISTER}?token={token}"
            denied = await consul.api.request("PUT", path, body=SHOP | {"Name": "x"})
            consul.api.consensus.breaks = RuntimeError("a defect")
            failed = await consul.api.request("PUT", path, body=SHOP)
        refusals = await consul.api.get("/refusals", by("shop"))

    assert (denied.status, failed.status) == (403, 500)
    assert {"Audit", "Request failed unexpectedly"} <= {x["event"] for x in lines}
    assert REGISTER.encode() in refusals.body
    assert token not in repr((lines, denied, failed, refusals))


async def test_another_web_page_cannot_write() -> None:
    page = {"Origin": "http://other.example"}
    async with reader() as consul:
        answer = await consul.api.request("PUT", REGISTER, body=SHOP, headers=page)

        assert answer.status == 403
        assert await consul.json("catalog/services") == {}


async def test_what_is_not_offered_says_so() -> None:
    async with reader() as consul:
        query = await consul.get("query?token=")
        method = await consul.api.get(REGISTER.replace("service/", "check/"))

    assert (query.status, query.headers["X-Consul-Index"]) == (404, "1")
    assert b"no prepared queries" in query.body
    assert (method.status, method.headers["Allow"]) == (405, "PUT")


async def test_our_own_options_mean_nothing_here() -> None:
    async with reader() as consul:
        await consul.register("web-1")
        answer = await consul.get(
            "health/service/web?Tag=a&tags=b&status=x&near=_agent"
        )

    assert b"web-1" in answer.body
    assert "X-Registry-Warning" not in answer.headers


async def test_only_its_own_datacenter_and_the_default_namespace_exist() -> None:
    async with reader(config=Config(consul=ConsulConfig("ams"))) as consul:
        assert await consul.json("catalog/datacenters") == ["ams"]
        assert (await consul.json("agent/self"))["Config"]["Datacenter"] == "ams"
        assert await consul.json("catalog/services?dc=AMS&ns=default&partition=") == {}

        other = await consul.get("catalog/services?dc=dc1")
        assert (other.status, b"this registry is ams" in other.body) == (400, True)
        assert (await consul.get("catalog/services?ns=team")).status == 400


@pytest.mark.parametrize(
    "query",
    ["index=x", "index=-1", "wait=5", "passing=maybe", "stale&consistent", "filter=("],
)
async def test_a_wrong_option_gets_400(query: str) -> None:
    async with reader() as consul:
        assert (await consul.get(f"health/service/web?{query}")).status == 400
