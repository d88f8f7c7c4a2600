"""A session that names checks gets those of its own node or machine."""

import asyncio

import pytest

from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.sessions.expiry import SessionExpiry
from registry.http.access import token_file
from registry.http.access.gate import Gate
from tests.integration.registry.protocols.consul.writing.machines import (
    A,
    B,
    Consul,
    consul_api,
    needs_addresses,
)
from tests.support.api.tokens import bearer
from tests.support.until import until

pytestmark = needs_addresses
PASSING = {"TTL": "10s", "Status": "passing"}
ALIVE = {"CheckID": "alive", "Name": "alive"}


async def create(consul: Consul, body: dict, **options: object) -> str:
    return (await consul.ok("session/create", body, **options)).json["ID"]


async def service_check(consul: Consul) -> tuple[dict, str, object]:
    await consul.register(Check=PASSING)
    body = {"ServiceChecks": [{"ID": "service:web"}]}
    return body, "agent/check/fail/service:web", None


async def removed_check(consul: Consul) -> tuple[dict, str, object]:
    await consul.register(Checks=[PASSING | ALIVE, PASSING])
    return {"Checks": ["serfHealth", "alive"]}, "agent/check/deregister/alive", None


async def service_without_checks(consul: Consul) -> tuple[dict, str, object]:
    await consul.register()
    return {"Checks": ["service:web"]}, "agent/service/deregister/web", None


async def machine_check(consul: Consul) -> tuple[dict, str, object]:
    await consul.ok("agent/check/register", {"Name": "disk"} | PASSING)
    return {"NodeChecks": ["disk"], "Node": "any-name"}, "agent/check/fail/disk", None


async def check_of_a_node(consul: Consul) -> tuple[dict, str, object]:
    node = {"Node": "db-1", "Address": "10.0.0.5"}
    await consul.ok("catalog/register", node | {"Check": ALIVE | {"Status": "warning"}})
    failed = node | {"Check": ALIVE | {"Status": "critical"}}
    return {"Node": "db-1", "Checks": ["alive"]}, "catalog/register", failed


@pytest.mark.slow
@pytest.mark.parametrize(
    "prepare",
    [
        service_check,
        removed_check,
        service_without_checks,
        machine_check,
        check_of_a_node,
    ],
)
async def test_a_session_ends_with_its_check(prepare) -> None:
    async with consul_api() as consul:
        context = consul.api.context
        duty = asyncio.create_task(SessionExpiry(context, ApplyTimes(), float).run())
        body, path, sent = await prepare(consul)
        tied, other = await create(consul, body), await create(consul, {})
        await consul.ok(f"kv/leader?acquire={tied}")

        await consul.ok(path, sent)

        await until(lambda: list(context.keys.store.sessions) == [other])
        assert "Session" not in (await consul.get("kv/leader"))[0]
        duty.cancel()
        await asyncio.wait([duty])


async def test_a_missing_or_critical_check_refuses_the_session() -> None:
    async with consul_api() as consul:
        await consul.register(Check={"TTL": "10s"})

        for check_id, text in (
            ("nothing", b"Missing check 'nothing' registration"),
            ("service:web", b"Check 'service:web' is in critical state"),
        ):
            answer = await consul.put("session/create", {"Checks": [check_id]})
            assert (answer.status, answer.body.startswith(text)) == (500, True)
        assert await consul.get("session/list") == []


async def test_a_session_never_gets_the_check_of_another_machine() -> None:
    async with consul_api() as consul:
        body = {"Checks": ["service:web"]}
        await consul.register(A, Check=PASSING)
        assert (await consul.put("session/create", body, at=B)).status == 500

        await consul.register(B, Check=PASSING)
        session = consul.api.context.keys.store.sessions
        for machine in (A, B):
            (tie,) = session[await create(consul, body, at=machine)].terms.ties
            assert consul.catalog.registration(tie.service_id).host == machine


async def test_the_check_of_a_hidden_service_counts_as_missing() -> None:
    rights = {"ops": "admin = true", "locker": 'write_keys = ["*"]'}
    rights["reader"] = 'write_keys = ["*"]\ndiscover = ["web"]'
    tokens = {name: token_file.mint() for name in rights}
    entries = [
        f'[[token]]\nname = "{name}"\nsha256 = "{tokens[name][1]}"\n{rights[name]}\n'
        for name in rights
    ]
    async with consul_api(gate=Gate(token_file.read("".join(entries)))) as consul:
        await consul.register(headers=bearer(tokens["ops"][0]), Check=PASSING)

        for name, status in (("locker", 500), ("reader", 200)):
            answer = await consul.put(
                "session/create",
                {"Checks": ["service:web"]},
                headers=bearer(tokens[name][0]),
            )
            assert answer.status == status


async def test_a_session_that_cannot_end_or_has_a_typo_gets_a_warning() -> None:
    async with consul_api() as consul:
        answer = await consul.ok("session/create", {"TLL": "10s"})

        assert list(answer.json) == ["ID"]
        assert "TLL" in answer.headers["X-Registry-Warning"]
        assert "outlives its client" in answer.headers["X-Registry-Warning"]
        sound = await consul.ok("session/create", {"TTL": "10s"})
        assert "X-Registry-Warning" not in sound.headers
