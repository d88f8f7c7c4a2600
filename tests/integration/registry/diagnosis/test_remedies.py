"""Warnings, refusals and advice name the real cause, and a remedy that works."""

import json
from typing import Any

import pytest

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.model import REPORTED_KIND, NamedCheck
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    B,
    Consul,
    consul_api,
    needs_addresses,
)
from tests.support.api.crowds import run, separate, serving
from tests.support.api.harness import Answer, Harness
from tests.support.api.tokens import by, gate_of

EXCLUSIVE = RegistrationDefaults(300.0, exclusive=True)
WEB = {"Name": "web", "Address": "10.0.0.5", "Port": 80}
QUEUE = NamedCheck(id="queue", kind=REPORTED_KIND)
META = '"Meta": {"registry-exclusive": "false"}'


async def post(api: Harness, path: str, body: object) -> Answer:
    headers = {"Content-Type": "application/json"}
    answer = await api.request("POST", path, body=body, headers=headers)
    assert answer.status < 300, answer.body
    return answer


def warning(answer: Answer) -> str:
    return answer.headers.get("X-Registry-Warning", "")


def eurekas(**metadata: str) -> dict[str, object]:
    instance = {"instanceId": "i2", "app": "WEB", "hostName": "10.0.0.5"}
    more = {"ipAddr": "10.0.0.5", "port": {"$": 80, "@enabled": "true"}}
    center = {"dataCenterInfo": {"name": "MyOwn"}, "status": "UP"}
    return {"instance": {**instance, **more, **center, "metadata": metadata}}


@pytest.mark.parametrize(
    ("path", "body", "way_back", "opt_out"),
    [
        ("", WEB, "register again", META),
        ("", WEB | {"Check": TTL}, "report of its TTL check", META),
        ("/eureka/apps/WEB", eurekas(), "next heartbeat", "`registry.exclusive"),
        (
            "/register",
            {"name": "web", "host": "10.0.0.5", "port": 80},
            "next heartbeat",
            "`exclusive: false`",
        ),
    ],
)
async def test_a_replaced_registration_gets_the_advice_of_its_protocol(
    path: str, body: Any, way_back: str, opt_out: str
) -> None:
    async with serving(settings=EXCLUSIVE) as api:
        consul, register = Consul(api), "agent/service/register"
        await (post(api, path, body) if path else consul.ok(register, body))
        ending = await consul.ok(register, WEB | {"Name": "db"})
        again = await consul.ok(register, WEB | {"Name": "db"})
        why = (await run(api, "why", "web")).stdout

    assert way_back in why
    assert opt_out in why
    assert "ended the registration of web" in warning(ending)
    assert not warning(again)


async def test_another_protocols_way_to_share_an_address_gets_a_warning() -> None:
    async with serving() as api:
        for wrong in ({"exclusive": False}, {"Meta": {"registry.exclusive": "false"}}):
            answer = await Consul(api).ok("agent/service/register", WEB | wrong)
            assert "registry-exclusive" in warning(answer)
        body = eurekas(**{"registry-exclusive": "false"})
        assert "registry.exclusive" in warning(
            await post(api, "/eureka/apps/WEB", body)
        )


@pytest.mark.parametrize("is_finalized", [True, False])
async def test_a_check_with_only_a_service_name_is_refused(is_finalized: bool) -> None:
    check = {"Name": "x", "ServiceName": "web"}
    async with consul_api(is_finalized=is_finalized) as consul:
        await consul.register()
        for answer in (
            await consul.put("agent/check/register", check | TTL),
            await consul.put("catalog/register", {"Node": "n", "Check": check}),
        ):
            assert (answer.status, b"ServiceName" in answer.body) == (400, True)
        assert await consul.passing() == ["web"]


async def test_a_former_service_does_not_hide_a_clients_id() -> None:
    async with serving() as api:
        await separate(api, "old", name="i2")
        await run(api, "deregister", "old")
        await post(api, "/eureka/apps/WEB", eurekas())
        why = (await run(api, "why", "i2")).stdout
        drain = await run(api, "drain", "i2")

    assert why.startswith("i2 (web): 1 of 1 healthy")
    assert "- i2 at 10.0.0.5:5432 is gone" in why
    assert "`registry why i2` shows our id" in drain.output


@pytest.mark.parametrize("by_choice", [True, False])
async def test_why_names_the_services_of_a_shared_address(by_choice: bool) -> None:
    async with serving() as api:
        await separate(api, "a", shares_address=True)
        await separate(api, "b", name="db", shares_address=by_choice, checks=(QUEUE,))
        why = (await run(api, "why", "10.0.0.5:5432")).stdout

    assert "- pg at 10.0.0.5:5432 is healthy" in why
    assert "- db at 10.0.0.5:5432 (b) is " in why
    assert ("deregister" in why) is not by_choice


async def test_why_shows_a_warning_once_and_lists_reported_checks() -> None:
    async with serving() as api:
        await separate(api, "a", checks=(QUEUE,))
        await post(api, "/heartbeat/a", {"check": "queue", "status": "warning"})
        why = (await run(api, "why", "a")).stdout

    assert why.count("is healthy") == 1
    assert "- check queue of 10.0.0.5:5432 (a):\n    TTL check, sent by" in why


async def test_a_mistyped_check_can_be_undone_as_the_warning_says() -> None:
    async with serving() as api:
        await separate(api, "a", checks=(QUEUE,))
        await post(api, "/heartbeat/a", {"check": "queue", "status": "healthy"})
        answer = await post(
            api, "/heartbeat/a", {"check": "queu", "status": "critical"}
        )
        failing = (await run(api, "why", "a")).stdout
        await post(api, "/heartbeat/a", {"status": "healthy"})
        assert "1 of 1 healthy" in (await run(api, "why", "a")).stdout

    (text,) = json.loads(answer.body)["warnings"]
    assert all(part in text for part in ('"queu"', "has queue", '"healthy"}'))
    assert 'send {"status": "healthy"} to POST /heartbeat/a' in failing


@pytest.mark.parametrize(
    ("key", "meant"), [("interval", "interval_seconds"), ("failure", "failures")]
)
async def test_an_unknown_key_of_checks_gets_a_suggestion(key: str, meant: str) -> None:
    body = {"name": "web", "host": "h", "port": 80, "checks": [{"kind": "tcp", key: 2}]}
    async with serving() as api:
        answer = await post(api, "/register", body)

    assert f"did you mean {meant}?" in json.loads(answer.body)["warnings"][0]


async def test_route_picks_among_the_instances_with_all_tags() -> None:
    async with serving() as api:
        for n, tags in enumerate((("a",), ("a", "b"), ("b",))):
            await separate(api, f"pg-{n}", host=f"10.0.0.{n + 1}", tags=tags)
        for _ in range(3):
            picked = await run(api, "route", "pg", "--tag", "a", "--tag", "b")
            assert "pg-1" in picked.stdout


async def test_a_machine_has_no_port() -> None:
    async with serving() as api:
        for address in ("10.0.0.5:80", "[fd00::1]:80"):
            refused = await run(api, "machine", "maintenance", address)
            assert (refused.exit_code > 0, "has a port" in refused.output) == (
                True,
                True,
            )
        assert not api.context.catalog.machines.find()
        empty = await run(api, "machine", "maintenance", "fd00::1")

    assert (empty.exit_code, "no instance" in empty.stderr) == (0, True)


@needs_addresses
async def test_the_check_of_another_machine_is_named_as_the_cause() -> None:
    path, shop = "agent/check/deregister/disk", by("shop")
    async with consul_api(gate=gate_of("ops", "shop")) as consul:
        await consul.ok("agent/check/register", {"Name": "disk", **TTL}, headers=shop)
        answer = await consul.put(path, at=B, headers=shop)
        await consul.ok(path, headers=shop)
        await consul.ok(
            "agent/check/register", {"Name": "disk", **TTL}, headers=by("ops")
        )
        of_wider_token = await consul.put(path, at=B, headers=shop)

    assert (answer.status, b"Another machine" in answer.body) == (404, True)
    assert b"token" in of_wider_token.body
