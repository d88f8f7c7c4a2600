"""Machines, through our own API and the command line."""

import json
from typing import Any
from urllib.parse import quote

import msgspec
import pytest
from structlog.testing import capture_logs

from registry.protocols.native.openapi import answers
from registry.services.machines import record_request
from tests.integration.api.crowds import (
    DB,
    describe,
    fail,
    read,
    run,
    separate,
    serving,
)
from tests.support.api.harness import Harness
from tests.support.api.tokens import TOKENS, by, gate_of

MAINTENANCE = "/machines/db-1/maintenance"
WRITES = [("PUT", MAINTENANCE), ("DELETE", MAINTENANCE), ("DELETE", "/machines/db-1")]


def status_of(harness: Harness, service_id: str) -> str:
    instance = harness.context.catalog.instance(service_id)
    assert instance is not None
    return instance.status.value


@pytest.mark.parametrize("word", ["db-1", "DB-1", "10.0.0.5"])
async def test_maintenance_by_name_or_address_holds_for_later_instances(
    word: str,
) -> None:
    async with serving() as harness:
        await describe(harness)
        await separate(harness, "pg-1")
        await separate(harness, "pg-2", host="10.9.9.9", machine=("db-1",))

        began = await run(harness, "machine", "maintenance", word, "--reason", "kernel")
        await separate(harness, "late", name="cache")
        during = [status_of(harness, one) for one in ("pg-1", "pg-2", "late")]
        why = (await run(harness, "why", word)).stdout
        doctor = (await run(harness, "doctor")).stdout
        ended = await run(harness, "machine", "maintenance", word, "--end")
        again = await run(harness, "machine", "maintenance", word, "--end")

        assert status_of(harness, "late") == "healthy"
    assert began.stdout.startswith("db-1: in maintenance with 2 instances;")
    assert during == ["draining"] * 3
    assert "db-1 is in maintenance, and takes 3 of its 3 instances off" in why
    assert "try: `registry machine maintenance db-1 --end` ends it" in why
    assert "undrain" not in why
    assert "machine db-1 is in maintenance" in doctor
    assert ended.stdout == "db-1: the maintenance is over\n"
    assert again.stdout == "db-1: it was not in maintenance\n"


async def test_a_failing_check_is_shown_with_its_body_until_the_removal() -> None:
    async with serving() as harness:
        record = await describe(harness, checks=(DB,), metadata={"rack": "7"})
        await separate(harness, "pg-1")
        await fail(harness, record, "disk \x1b[31mfull")

        raw = await harness.get("/machines/db-1")
        listed = await run(harness, "machine", "list", "--output", "json")
        shown = (await run(harness, "machine", "show", "10.0.0.5")).stdout
        why = (await run(harness, "why", "pg")).stdout
        msgspec.convert(await read(harness, "/why?q=pg"), answers.Why)
        removed = await run(harness, "machine", "remove", "db-1")
        again = await run(harness, "machine", "remove", "db-1")

        assert status_of(harness, "pg-1") == "healthy"
    machine = msgspec.json.decode(raw.body, type=answers.MachineWithInstances)
    assert (machine.addresses, machine.metadata) == (["10.0.0.5"], {"rack": "7"})
    assert (machine.services, machine.taken_off) == (["*"], 1)
    assert machine.checks[0].body == "disk \x1b[31mfull"
    assert [one["name"] for one in json.loads(listed.stdout)["machines"]] == ["db-1"]
    assert "full" not in listed.stdout
    for said in (shown, why):
        assert "it answered: disk " in said
        assert "\x1b" not in said
        assert "pg-1" in said
    assert "when the checks of its machine pass" in why
    assert (removed.exit_code, again.exit_code) == (0, 1)
    assert "unknown_machine" in again.stderr


async def test_machines_come_in_pages_and_one_without_instances_is_found() -> None:
    async with serving() as harness:
        for name in ("c", "A", "b/1"):
            await describe(harness, name)
        await harness.request("PUT", "/machines/b%2F1/maintenance")

        first = await read(harness, "/machines?limit=2")
        second = await read(harness, f"/machines?limit=2&after={first['next']}")
        troubled = await read(harness, "/machines?troubled=true")
        ambiguous = await harness.request("PUT", "/machines/10.0.0.5/maintenance")
        why = await run(harness, "why", "c")

    def names(page: Any) -> list[str]:
        return [one["name"] for one in page["machines"]]

    assert [names(p) for p in (first, second, troubled)] == [
        ["A", "b/1"],
        ["c"],
        ["b/1"],
    ]
    assert "next" not in second
    assert ambiguous.status == 400
    assert why.stdout == "c: 0 of 0 healthy\n- machine c is healthy\n"


@pytest.mark.parametrize("named", [["pg-1"], ["--host", "10.0.0.5"], ["10.0.0.5:5432"]])
@pytest.mark.parametrize("is_drained", [True, False])
async def test_undrain_says_that_a_maintenance_still_holds(
    named: list[str], *, is_drained: bool
) -> None:
    async with serving() as harness:
        await separate(harness, "pg-1", machine=("db-1",))
        await harness.request("PUT", MAINTENANCE)
        if is_drained:
            await run(harness, "drain", *named)

        said = (await run(harness, "undrain", *named)).stderr

        assert status_of(harness, "pg-1") == "draining"
    assert "`registry machine maintenance db-1 --end` ends it" in said


async def test_a_token_reaches_and_ends_only_its_own_services() -> None:
    async with serving(gate=gate_of("ops", "shop", "guest")) as harness:
        await describe(harness)
        for name in ("shop", "billing"):
            await separate(harness, f"{name}-1", name=name)

        with capture_logs() as logs:
            own = await harness.request("PUT", MAINTENANCE, headers=by("shop"))
        assert own.json["instances"] == 1
        assert any("/machines/" in str(line) and "shop" in str(line) for line in logs)
        assert status_of(harness, "shop-1") == "draining"
        assert status_of(harness, "billing-1") == "healthy"

        await harness.request("PUT", MAINTENANCE, headers=by("ops"))
        end = ("machine", "maintenance", "db-1", "--end")
        partly = await run(harness, *end, token=TOKENS["shop"][0])
        assert "a maintenance of db-1 stays" in partly.stderr
        for method, path in WRITES[1:]:
            answer = await harness.request(method, path, headers=by("shop"))
            assert answer.code == "not_permitted"
        for method, path in WRITES:
            answer = await harness.request(method, path, headers=by("guest"))
            assert answer.code == "not_permitted"
        assert status_of(harness, "shop-1") == "draining"


async def test_a_reader_sees_nothing_of_other_services() -> None:
    async with serving(gate=gate_of("ops", "guest")) as harness:
        record = await describe(harness, services=("cafe", "secret"), checks=(DB,))
        await describe(harness, services=("secret",), metadata={"of": "secret"})
        await describe(harness, "secret-box", ("secret",))
        await separate(harness, "cafe-1", name="cafe")
        await separate(harness, "secret-1", name="secret")
        await fail(harness, record, "secret body")

        for path in ("/machines", "/machines/10.0.0.5", "/why?q=db-1", "/why?q=cafe"):
            answer = await harness.get(path, by("guest"))
            assert b'"services":["cafe"]' in answer.body
            assert b"secret" not in answer.body
        hidden = await harness.get("/machines/secret-box", by("guest"))

    assert hidden.code == "unknown_machine"


@pytest.mark.parametrize(("method", "path"), WRITES)
async def test_writes_wait_for_the_finalize_and_stay_local_without_tokens(
    method: str, path: str
) -> None:
    async with serving(schema=8) as harness:
        early = await harness.request(method, path)
        by_proxy = await harness.request(method, path, headers={"Via": "1.1 proxy"})

        assert (await read(harness, "/machines"))["machines"] == []
    assert (early.code, by_proxy.code) == ("upgrade_pending", "local_only")


async def test_a_maintenance_warns_of_an_empty_machine_and_has_no_time_limit() -> None:
    async with serving() as harness:
        limited = await harness.request("PUT", MAINTENANCE, body={"seconds": 60})
        unprintable = await harness.request("PUT", "/machines/a%0Ab/maintenance")
        await harness.request("PUT", MAINTENANCE, body={"reason": "first"})
        empty = await run(harness, "machine", "maintenance", "db-1", "--reason", "new")
        machine = await read(harness, "/machines/db-1")

    assert limited.status == unprintable.status == 400
    assert "no instance that you may register is on db-1" in empty.stderr
    assert [one["reason"] for one in machine["maintenance"]] == ["new"]


@pytest.mark.parametrize("token", ["", "ops", "shop"])
async def test_the_id_of_a_record_is_unknown_on_the_routes_of_instances(
    token: str,
) -> None:
    headers = by(token) if token else None
    async with serving(gate=gate_of(token) if token else None) as harness:
        record = await describe(harness)
        await separate(harness, "shop-1", name="shop")
        before, quoted = harness.context.catalog.index, quote(record, safe="")

        for method, path in (
            ("POST", "/heartbeat/{}"),
            ("DELETE", "/deregister/{}"),
            ("POST", "/instances/{}/drain"),
            ("POST", "/instances/{}/undrain"),
            ("GET", "/instances/{}"),
        ):
            for spelling in (quoted, record):
                answer = await harness.request(
                    method, path.format(spelling), headers=headers
                )
                assert answer.status in (404, 405), (path, spelling, answer.body)
        body = {"name": "shop", "host": "10.0.0.1", "port": 80, "service_id": record}
        taken = await harness.request("POST", "/register", body=body, headers=headers)
        breaker = await harness.request(
            "POST", f"/breakers/shop/{quoted}/reset", headers=headers
        )
        pick = await harness.get(f"/route/shop?exclude={quoted}", headers)
        why = await read(harness, f"/why?q={quoted}", headers)

        assert harness.context.catalog.index == before
    assert taken.status == 400
    assert breaker.status in (403, 404)
    assert pick.status == 200, pick.body
    assert why["matched"] == "nothing"


@pytest.mark.parametrize("word", ["db-1", "10.0.0.5"])
async def test_a_narrow_record_does_not_steer_a_wider_maintenance(word: str) -> None:
    async with serving() as harness:
        await describe(harness)
        await separate(harness, "pg-1", host="10.9.9.9", machine=("db-1",))
        await separate(harness, "bill-1", name="billing", host="10.0.0.9")
        for name in ("db-1", "10.0.0.5"):
            narrow = record_request(name, ["shop"], ["10.0.0.9"])
            deadline_s = harness.context.deadline_s()
            await harness.cases.registrar.register(narrow, deadline_s=deadline_s)

        answer = await harness.request("PUT", f"/machines/{word}/maintenance")

        assert (answer.json["name"], answer.json["instances"]) == ("db-1", 1)
        assert "does not cover 10.0.0.9" in str(answer.json["warnings"])
        assert status_of(harness, "pg-1") == "draining"
        assert status_of(harness, "bill-1") == "healthy"


async def test_a_machine_that_a_token_can_only_read_is_not_called_unknown() -> None:
    async with serving(gate=gate_of("shop")) as harness:
        await describe(harness)
        answer = await harness.request("DELETE", "/machines/db-1", headers=by("shop"))

    assert answer.code == "not_permitted"


async def test_an_instance_that_consuls_catalog_moves_leaves_its_machine() -> None:
    service = {"ID": "pg-1", "Service": "pg", "Address": "10.0.0.9", "Port": 5432}
    entry = {"Node": "10.0.0.5", "SkipNodeUpdate": True, "Service": service}
    async with serving() as harness:
        await separate(harness, "pg-1", machine=("10.0.0.5", "10.1.0.5"))
        await harness.request("PUT", "/v1/catalog/register", body=entry)
        await harness.request("PUT", "/machines/10.0.0.9/maintenance")

        assert status_of(harness, "pg-1") == "draining"
