"""Machines, through our own API and the command line."""

import asyncio
import json
from typing import Any
from urllib.parse import quote

import msgspec
import pytest
from structlog.testing import capture_logs

from registry.discovery.machines.records import MAX_AT_AN_ADDRESS, record_request
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.wire.explanations import Why
from registry.wire.machines import Machines, MachineWithInstances
from tests.support.api.crowds import DB, describe, fail, read, run, separate, serving
from tests.support.api.harness import Harness
from tests.support.api.tokens import ENTRIES, TOKENS, by, gate_of

MAINTENANCE = "/machines/db-1/maintenance"
WRITES = [("PUT", MAINTENANCE), ("DELETE", MAINTENANCE), ("DELETE", "/machines/db-1")]


def status_of(harness: Harness, service_id: str) -> str:
    instance = harness.context.catalog.instance(service_id)
    assert instance is not None
    return instance.status.value


@pytest.mark.slow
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
        msgspec.convert(await read(harness, "/why?q=pg"), Why)
        removed = await run(harness, "machine", "remove", "db-1")
        again = await run(harness, "machine", "remove", "db-1")

        assert status_of(harness, "pg-1") == "healthy"
    machine = msgspec.json.decode(raw.body, type=MachineWithInstances)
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
        why = await run(harness, "why", "c")

    def names(page: Any) -> list[str]:
        return [one["name"] for one in page["machines"]]

    assert [names(p) for p in (first, second, troubled)] == [
        ["A", "b/1"],
        ["c"],
        ["b/1"],
    ]
    assert "next" not in second
    assert why.stdout == "c: 0 of 0 healthy\n- machine c is healthy\n"


@pytest.mark.slow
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


def two_teams() -> Gate:
    """The token `guest` may register and discover only `cafe`."""
    rights = {Permission.REGISTER: ["cafe"], Permission.DISCOVER: ["cafe"]}
    entries = ENTRIES | {"guest": token_file.entry("guest", rights, admin=False)}
    return Gate(token_file.read("".join(e % TOKENS[n][1] for n, e in entries.items())))


async def two_nodes(harness: Harness) -> None:
    """Two tokens name 10.0.0.5 differently, and `pg` only has it as its host."""
    for token, node, name in (("shop", "n1", "shop"), ("guest", "n2", "cafe")):
        service = {"Service": name, "Port": 80}
        entry = {"Node": node, "Address": "10.0.0.5", "Service": service}
        await harness.request(
            "PUT", "/v1/catalog/register", body=entry, headers=by(token)
        )
    await separate(harness, "pg")


def held(harness: Harness) -> list[str]:
    names = harness.context.catalog.names()
    return [name for name in names if status_of(harness, name) == "draining"]


async def test_an_address_with_two_names_reaches_everything_there() -> None:
    at, ops = "/machines/10.0.0.5", by("ops")
    async with serving(gate=two_teams()) as harness:
        await two_nodes(harness)
        assert (await read(harness, at, ops))["instance_count"] == 3

        for _ in range(2):
            began = await harness.request("PUT", f"{at}/maintenance", headers=ops)
            assert (began.json["name"], began.json["instances"]) == ("10.0.0.5", 3)
        assert (await read(harness, at, ops))["taken_off"] == 3
        for path in (f"{at}/maintenance", "/machines/n1/maintenance"):
            answer = await harness.request("DELETE", path, headers=by("shop"))
            assert answer.code == "not_permitted"
        assert held(harness) == ["cafe", "pg", "shop"]
        assert "shop" not in str(await read(harness, at, by("guest")))

        await harness.request("PUT", "/machines/n2/maintenance", headers=ops)
        ended = await harness.request("DELETE", f"{at}/maintenance", headers=ops)
        assert (held(harness), ended.json.get("warnings")) == ([], None)

        await harness.request("PUT", f"{at}/maintenance", headers=by("shop"))
        assert held(harness) == ["shop"]
        await harness.request("DELETE", at, headers=by("guest"))
        assert held(harness) == ["shop"]
        await harness.request("DELETE", at, headers=ops)
        assert harness.context.catalog.machines.find() == []


async def test_a_narrow_token_cannot_pull_another_machine_to_an_address() -> None:
    at = "/machines/10.0.0.5/maintenance"
    async with serving() as harness:
        await describe(harness, "db-9", ("shop",))
        await separate(harness, "pg", host="10.0.0.9", machine=("db-9",))

        await harness.request("PUT", at)
        assert held(harness) == []
        await harness.request("PUT", "/machines/db-9/maintenance")
        ended = await harness.request("DELETE", at)

        assert held(harness) == ["pg"]
    assert "a maintenance of db-9 stays" in ended.json["warnings"][0]


async def test_an_address_of_very_many_machines_can_only_end_a_maintenance() -> None:
    at = "/machines/10.0.0.5/maintenance"
    async with serving() as harness:
        await separate(harness, "pg")
        await harness.request("PUT", at)
        names = (f"n{n}" for n in range(MAX_AT_AN_ADDRESS + 1))
        await asyncio.gather(*(describe(harness, name) for name in names))

        assert (await harness.request("PUT", at)).status == 400
        await harness.request("DELETE", at)
        assert held(harness) == []


async def test_the_list_has_hosts_on_request_and_each_machine_once() -> None:
    async with serving(gate=gate_of("ops", "guest")) as harness:
        await describe(harness)
        await separate(harness, "pg", zone="eu")
        await separate(harness, "cafe", name="cafe", host="10.0.0.6")
        await separate(harness, "spring", host="Web-1", machine=("Web-1", "10.0.0.7"))
        await separate(harness, "box", host="172.17.0.2", machine=("172.17.0.2", "h"))
        await separate(harness, "dead", host="10.0.0.8")
        await harness.request("DELETE", "/deregister/dead?crashed=1", headers=by("ops"))

        plain = await read(harness, "/machines", by("ops"))
        narrow = await read(harness, "/machines?hosts=true", by("guest"))
        paged, after = {}, ""
        while after is not None:
            path = f"/machines?hosts=true&limit=2&after={after}"
            page = await read(harness, path, by("ops"))
            msgspec.convert(page, Machines)
            paged |= {one["name"]: one["usage"] for one in page["machines"]}
            after = page.get("next")
        lists = [
            (
                await run(harness, "machine", "list", *more, token=TOKENS["ops"][0])
            ).stdout
            for more in ((), ("--with-record",))
        ]

    assert [(m["name"], "usage" in m) for m in plain["machines"]] == [("db-1", False)]
    assert [one["name"] for one in narrow["machines"]] == ["10.0.0.6"]
    assert list(paged) == ["10.0.0.6", "10.0.0.8", "172.17.0.2", "db-1", "h", "web-1"]
    assert (paged["db-1"]["listed"], paged["db-1"]["zones"]) == (1, ["eu"])
    assert (paged["10.0.0.8"]["lost"], paged["10.0.0.8"]["services"]) == (1, ["pg"])
    every, recorded = ([row.split() for row in text.splitlines()] for text in lists)
    assert [row[0] for row in every[1:]] == list(paged)
    assert recorded == [every[0], every[4]]


@pytest.mark.parametrize("way", ["own", "command", "agent", "catalog", "eureka"])
async def test_a_registration_that_lands_in_a_maintenance_is_warned(way: str) -> None:
    host = "10.0.0.5"
    eureka = {"app": "PG", "hostName": "pg-1", "ipAddr": host, "port": {"$": 80}}
    eureka["dataCenterInfo"] = {"name": "MyOwn"}
    requests = {
        "own": ("POST", "/register", {"name": "pg", "host": host, "port": 80}),
        "agent": ("PUT", "/v1/agent/service/register", {"Name": "pg", "Address": host}),
        "catalog": (
            "PUT",
            "/v1/catalog/register",
            {"Node": host, "Address": host, "Service": {"Service": "pg"}},
        ),
        "eureka": ("POST", "/eureka/apps/PG", {"instance": eureka}),
    }

    async def said() -> str:
        if way == "command":
            return (await run(harness, "register", "pg", host, "80")).stderr
        method, path, body = requests[way]
        answer = await harness.request(method, path, body=body)
        assert answer.status < 300, answer.body
        return f"{answer.headers.get('X-Registry-Warning')} {answer.body!r}"

    async with serving() as harness:
        await harness.request("PUT", MAINTENANCE)
        assert "maintenance" not in await said()
        await harness.request("PUT", f"/machines/{host}/maintenance")
        assert f"`registry machine maintenance {host} --end`" in await said()


async def test_a_maintenance_names_emptied_and_uncovered_services() -> None:
    token, digest = token_file.mint()
    rights = {Permission.REGISTER: ["shop*"], Permission.DISCOVER: ["shop*", "billing"]}
    entry = token_file.entry("team", rights, admin=False) % digest
    async with serving(gate=Gate(token_file.read(entry))) as harness:
        await describe(harness)
        for name in ("shop", "shop-web", "billing", "secret"):
            await separate(harness, f"{name}-1", name=name)
        await separate(harness, "shop-web-2", name="shop-web", host="10.9.9.9")

        began = await run(harness, "machine", "maintenance", "db-1", token=token)

    assert began.exit_code == 0
    assert "no healthy instance of shop\n" in began.stderr
    assert "calls to billing can still reach this machine" in began.stderr
