"""The id ``app~host`` of 0.2.0 works in our API, beside the one from the metadata."""

from typing import Any

import pytest

from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.conventions import CAUSE_HEADER
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.eureka.stored import service_id_of
from registry.state.catalog.rules import SchemaOf
from tests.integration.registry.protocols.eureka.writing.client import (
    APP,
    Eureka,
    eureka_api,
)
from tests.integration.registry.protocols.eureka.writing.fields import AMAZON, NO_ID
from tests.support.api.consul import finalize
from tests.support.api.harness import Answer, running
from tests.support.api.tokens import by, gate_of

SHORT, FIRST, SECOND = "shop~web", "shop~web:1", "shop~web:2"
# In an order in which all can succeed.
BY_ID = (
    "POST /heartbeat/{}",
    "GET /instances/{}",
    "POST /instances/{}/drain",
    "POST /instances/{}/undrain",
    "POST /breakers/shop/{}/reset",
    "DELETE /deregister/{}",
    "GET /instances/{}",
)


async def send(eureka: Eureka, line: str, its_id: str, token: str = "ops") -> Answer:
    method, path = line.format(its_id).split()
    return await eureka.api.request(method, path, headers=by(token))


@pytest.mark.parametrize("has_tokens", [False, True])
@pytest.mark.parametrize(
    ("fields", "short_id"),
    [
        ({}, SHORT),
        ({}, FIRST),
        ({"dataCenterInfo": AMAZON | {"metadata": {"instance-id": "i-1"}}}, "shop~i-1"),
        ({"app": "LÄDEN", "vipAddress": "shop"}, service_id_of("LÄDEN", "web")),
    ],
)
async def test_each_path_takes_both_ids(
    fields: dict[str, Any], short_id: str, has_tokens: bool
) -> None:
    async with eureka_api(**{"gate": gate_of("ops")} if has_tokens else {}) as eureka:
        await eureka.register(
            by("ops"), **NO_ID | {"metadata": {"instanceId": 1}} | fields
        )
        full_id = service_id_of(fields.get("app", "SHOP"), "web:1")

        for line in BY_ID:
            answer = await send(eureka, line, short_id)
            assert (line, answer.status) == (line, 200)
            assert answer.json["service_id"] == full_id
        assert eureka.catalog.registrations == 0
        assert (await send(eureka, "POST /heartbeat/{}", short_id)).status == 404


async def test_consuls_paths_take_the_short_id() -> None:
    async with running(protocols=[EurekaFrontend, ConsulFrontend]) as api:
        eureka = Eureka(api)
        await eureka.register(by("ops"), metadata={"instanceId": 1}, **NO_ID)

        for line in (
            "GET /v1/agent/service/{}",
            "PUT /v1/agent/service/maintenance/{}?enable=true",
            "PUT /v1/agent/service/deregister/{}",
        ):
            assert (line, (await send(eureka, line, SHORT)).status) == (line, 200)
        assert eureka.catalog.registrations == 0


async def test_why_finds_the_short_id() -> None:
    async with eureka_api() as eureka:
        await eureka.register(by("ops"), metadata={"instanceId": 1}, **NO_ID)

        (found,) = (await send(eureka, "GET /why?q={}", SHORT)).json["instances"]
        assert (found["service_id"], found["client_id"]) == (FIRST, "web:1")


async def test_an_ambiguous_id_changes_nothing() -> None:
    async with eureka_api() as eureka:
        await eureka.register(by("ops"), metadata={"instanceId": 1}, port=1, **NO_ID)
        assert (await send(eureka, "POST /heartbeat/{}", SHORT)).status == 200
        await eureka.register(by("ops"), metadata={"instanceId": 2}, port=2, **NO_ID)
        before = eureka.catalog.service("shop")

        for line in BY_ID:
            answer = await send(eureka, line, SHORT)
            assert (line, answer.status, answer.code) == (line, 409, "ambiguous_id")
            assert answer.json["detail"].endswith(f"{FIRST}, {SECOND}")
        cancelled = await send(eureka, f"DELETE {APP}/{{}}", "web")
        assert "fits 2 instances" in cancelled.headers[CAUSE_HEADER]
        assert eureka.catalog.service("shop") is before

        await send(eureka, "DELETE /deregister/{}", SECOND)
        assert (await send(eureka, BY_ID[0], SHORT)).json["service_id"] == FIRST


async def test_two_runs_at_one_address_are_one_only_for_drains_and_breakers() -> None:
    async with eureka_api() as eureka:
        for run in (1, 2):
            await eureka.register(by("ops"), metadata={"instanceId": run}, **NO_ID)

        statuses = [(await send(eureka, line, SHORT)).status for line in BY_ID]
        assert statuses == [409, 409, 200, 200, 200, 409, 409]


async def test_the_short_id_outlives_the_registration_that_had_it() -> None:
    async with eureka_api(schema=SchemaOf.separate_instances - 1) as eureka:
        await eureka.register(**NO_ID, metadata={"instanceId": 1})
        assert (await send(eureka, BY_ID[0], SHORT)).json["service_id"] == SHORT
        finalize(eureka.api)
        await eureka.register(by("ops"), metadata={"instanceId": 1}, **NO_ID)

        assert (await send(eureka, BY_ID[0], SHORT)).json["service_id"] == FIRST


async def test_a_full_id_comes_before_a_short_one() -> None:
    async with eureka_api() as eureka:
        await eureka.register(by("ops"), metadata={"instanceId": 1}, port=1, **NO_ID)
        await eureka.register(**NO_ID, port=2)

        assert (await send(eureka, BY_ID[0], SHORT)).json["service_id"] == SHORT


async def test_a_repeated_deregistration_of_a_full_id_ends_no_other_instance() -> None:
    async with eureka_api() as eureka:
        await eureka.register(by("ops"), metadata={"instanceId": 1}, port=1, **NO_ID)
        await eureka.register(**NO_ID, port=2)

        ends = [await send(eureka, "DELETE /deregister/{}", SHORT) for _ in range(2)]

        assert [answer.status for answer in ends] == [200, 404]
        assert eureka.catalog.registration(FIRST) is not None


async def test_only_the_services_of_the_token_count() -> None:
    async with eureka_api(gate=gate_of("shop", "guest", "ops")) as eureka:
        await eureka.register(
            by("ops"), metadata={"instanceId": 2}, port=2, vipAddress="billing", **NO_ID
        )
        assert (await send(eureka, BY_ID[0], SHORT, "shop")).status == 403
        assert (await send(eureka, BY_ID[1], SHORT, "guest")).status == 404
        await eureka.register(by("shop"), metadata={"instanceId": 1}, port=1, **NO_ID)

        assert (await send(eureka, BY_ID[0], SHORT)).status == 409
        assert (await send(eureka, BY_ID[1], SHORT, "guest")).status == 404
        ended = await send(eureka, "DELETE /deregister/{}", SHORT, "shop")
        assert ended.json["service_id"] == FIRST
        assert eureka.catalog.names() == ("billing",)


async def test_unknown_ids_do_not_read_the_catalog_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with eureka_api() as eureka:
        await eureka.register(by("ops"), metadata={"instanceId": 1}, **NO_ID)
        scans: list[None] = []
        keys = eureka.catalog.instances.own_keys
        monkeypatch.setattr(
            eureka.catalog.instances, "own_keys", lambda: scans.append(None) or keys()
        )

        for its_id in (FIRST, "unknown"):
            await send(eureka, BY_ID[0], its_id)
        assert not scans
        for its_id in ("shop~a", "shop~b", SHORT):
            await send(eureka, BY_ID[0], its_id)
        assert len(scans) == 1
