"""Tokens permit the same writes as in our own API."""

from base64 import b64encode

import pytest
from structlog.testing import capture_logs

from registry.discovery.registration.registrar import RegistrationDefaults
from tests.integration.registry.protocols.eureka.writing.client import APP, eureka_api
from tests.support.api.eureka import instance_body
from tests.support.api.tokens import TOKENS, by, gate_of

pytestmark = pytest.mark.usefixtures("token_kind")

SHOP, OPS = by("shop"), by("ops")


def writes(app: str) -> list[tuple[str, str, object]]:
    """Return one of each, in an order in which all can succeed."""
    instance = f"/eureka/v2/apps/{app}/shop-1"
    return [
        ("POST", f"/eureka/apps/{app}", instance_body(app)),
        ("PUT", instance, None),
        ("PUT", f"{instance}/status?value=DOWN", None),
        ("DELETE", f"{instance}/status/", None),
        ("PUT", f"{instance}/metadata?a=b", None),
        ("DELETE", instance, None),
    ]


async def test_each_write_needs_the_right_for_its_service() -> None:
    async with eureka_api(gate=gate_of("shop", "guest", "ops")) as eureka:
        send = eureka.api.request
        for method, path, body in writes("BILLING"):
            index = eureka.catalog.index
            for headers, status in (({}, 401), (by("guest"), 403), (SHOP, 403)):
                answer = await send(method, path, body=body, headers=headers)
                assert (path, answer.status) == (path, status)
            assert eureka.catalog.index == index
            assert (await send(method, path, body=body, headers=OPS)).status < 300
        for method, path, body in writes("SHOP"):
            assert (await send(method, path, body=body, headers=SHOP)).status < 300


async def test_the_token_may_be_the_password_in_the_url() -> None:
    login = b64encode(f"any:{TOKENS['shop'][0]}".encode()).decode()
    async with eureka_api(gate=gate_of("shop")) as eureka:
        refused = await eureka.post()
        assert refused.headers["WWW-Authenticate"].startswith("Basic ")
        assert b"http://any:TOKEN@HOST/eureka/" in refused.body

        await eureka.register({"Authorization": f"Basic {login}"})


async def test_a_token_must_cover_each_name_under_which_callers_find_it() -> None:
    async with eureka_api(gate=gate_of("shop")) as eureka:
        for fields in (
            {"app": "BILLING", "vipAddress": "shop"},
            {"vipAddress": "shop,billing"},
            {"secureVipAddress": "billing"},
        ):
            answer = await eureka.post(SHOP, **fields)
            assert (answer.status, b"billing" in answer.body) == (403, True)


async def test_a_token_ends_no_other_service_by_id_or_address() -> None:
    gate, exclusive = (
        gate_of("shop", "ops"),
        RegistrationDefaults(300.0, exclusive=True),
    )
    async with eureka_api(gate=gate, settings=exclusive) as eureka:
        await eureka.register(OPS, vipAddress="billing")

        assert await eureka.put("", SHOP) == 404
        await eureka.register(SHOP)
        assert eureka.catalog.names() == ("billing", "shop")
        # Callers can tell only one instance by this id: they keep the first.
        listed = await eureka.api.request("GET", APP, headers=SHOP)
        assert b"<vipAddress>billing<" in listed.body


async def test_changes_are_audited_and_heartbeats_are_not() -> None:
    async with eureka_api(gate=gate_of("shop")) as eureka:
        with capture_logs() as lines:
            await eureka.register(SHOP)
            assert await eureka.put("", SHOP) == 200
            assert await eureka.put("/status?value=DOWN", SHOP) == 200

        first, second = (line for line in lines if line["event"] == "Audit")
        assert (first["who"], first["of_name"]) == ("shop", "shop")
        assert (second["of_instance_id"], second["of_status"]) == ("shop-1", "DOWN")
