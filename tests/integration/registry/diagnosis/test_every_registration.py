"""Operators see every registration, by every id, with its checks and kept bodies."""

from typing import Any

import orjson
import pytest

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf
from tests.support.api.crowds import DB, SLOW, fail, read, run, separate, serving
from tests.support.api.harness import Harness
from tests.support.api.tokens import SHOP, by, gate_of

BODY = '{"db": "pool exhausted"}\x1b[2J\n- forged'


def ids_in(entries: Any) -> list[str]:
    return [one["service_id"] for one in entries]


async def on_node(
    harness: Harness, node: str, name: str, consul_id: str, headers: Any = None
) -> None:
    service = {"ID": consul_id, "Service": name, "Port": 80}
    body = {"Node": node, "Address": f"10.0.1.{node[-1]}", "Service": service}
    path = "/v1/catalog/register"
    answer = await harness.request("PUT", path, body=body, headers=headers)
    assert answer.status == 200, answer.body


@pytest.mark.parametrize("query", ["pg", "10.0.0.5:5432", "10.0.0.5"])
async def test_why_shows_each_instance_at_an_address(query: str) -> None:
    async with serving() as harness:
        await separate(harness, "pg-master", "pg-replica", checks=(DB,))
        await fail(harness, "pg-master")

        why = await read(harness, f"/why?q={query}")
        listed = await read(harness, "/services/pg?status=all")
        said = (await run(harness, "why", query)).stdout

    assert why["counts"] == {"instances": 2, "healthy": 1}
    assert ids_in(why["instances"]) == ["pg-master", "pg-replica"]
    assert {one["instances_at_address"] for one in why["instances"]} == {2}
    assert [(i["service_id"], i["separate"]) for i in listed["instances"]] == [
        ("pg-replica", True)
    ]
    assert "10.0.0.5:5432 (pg-master) is unhealthy" in said
    assert "(pg-replica)" in said


async def test_why_names_the_older_registrations_of_a_shared_instance() -> None:
    async with serving() as harness:
        await harness.register(SHOP)
        await harness.register(SHOP | {"service_id": "shop-2"})

        said = (await run(harness, "why", "shop-1")).stdout
        page = await read(harness, "/services/shop/registrations?shared=true")

    assert "(shop-2) also stands for older registrations: shop-1" in said
    assert ids_in(page["registrations"]) == ["shop-1", "shop-2"]
    assert "separate" not in page["registrations"][0]


@pytest.mark.parametrize("schema", [SchemaOf.separate_instances - 1, SCHEMA])
@pytest.mark.parametrize("consul_id", ["app", "my app"])
async def test_consuls_id_finds_all_machines_that_use_it(
    consul_id: str, schema: int
) -> None:
    async with serving(schema=schema) as harness:
        for node, name in (("n1", "shop"), ("n2", "shop"), ("n3", "cafe")):
            await on_node(harness, node, name, consul_id)

        found = (await read(harness, f"/why?q={consul_id}"))["instances"]
        exact = await read(harness, f"/why?q={consul_id}&exact=true")
        said = (await run(harness, "why", consul_id)).stdout

    assert [one.get("client_id", one["service_id"]) for one in found] == [consul_id] * 3
    assert len(exact["instances"]) == (consul_id == "app")
    assert f"client's id {consul_id})" in said


async def test_a_clients_id_finds_only_services_that_the_token_may_discover() -> None:
    async with serving(gate=gate_of("ops", "guest", "shop")) as harness:
        await on_node(harness, "n1", "cafe", "app", by("ops"))
        await on_node(harness, "n2", "shop", "app", by("shop"))

        of_guest = await harness.get("/why?q=app", by("guest"))
        of_ops = await read(harness, "/why?q=app", by("ops"))
        refused = await harness.get("/services/shop/registrations", by("guest"))

    assert of_guest.json["names"] == ["cafe"]
    assert b"shop" not in of_guest.body
    assert of_ops["names"] == ["cafe", "shop"]
    assert refused.status == 403


async def test_eurekas_id_finds_its_instance_also_after_the_end() -> None:
    own = "web-1:shop:8080"
    instance = {
        "instanceId": own,
        "app": "SHOP",
        "hostName": "10.0.0.1",
        "ipAddr": "10.0.0.1",
        "dataCenterInfo": {"name": "MyOwn"},
        "port": {"$": 8080, "@enabled": "true"},
    }
    async with serving() as harness:
        made = await harness.request(
            "POST",
            "/eureka/apps/SHOP",
            body={"instance": instance},
            headers={"Content-Type": "application/json"},
        )
        assert made.status == 204, made.body
        present = await read(harness, f"/why?q={own}")
        await harness.request("DELETE", f"/eureka/apps/SHOP/{own}")
        said = (await run(harness, "why", own)).stdout

    assert [one["client_id"] for one in present["instances"]] == [own]
    assert "- 10.0.0.1:8080 is gone" in said
    assert f"client's id {own})" in said


@pytest.mark.slow
async def test_ten_thousand_instances_at_one_address_come_in_pages() -> None:
    ids = [f"t-{number:05}" for number in range(10_000)]
    async with serving() as harness:
        await separate(harness, *reversed(ids))
        await separate(harness, "alone", host="10.0.0.6")
        path, found, after = "/services/pg/registrations?shared=1&limit=1000", [], ""
        for _ in range(10):
            page = await read(harness, f"{path}&after={after}")
            found += ids_in(page["registrations"])
            after = page.get("next")

        said = (await run(harness, "why", "10.0.0.5:5432")).stdout
        table = await run(harness, "services", "pg")
        drained = await run(harness, "drain", "10.0.0.5:5432")
        why = await read(harness, "/why?q=pg")

    assert (found, after, page["total"]) == (ids, None, 10_000)
    assert "10000 of 10000 healthy\nonly 50 are shown" in said
    assert "10000 registrations share addresses" in table.stderr
    assert "drains all instances of this service there: 10000" in drained.stderr
    assert why["counts"] == {"instances": 10_001, "healthy": 1}


async def test_a_pipe_gets_no_note_among_the_rows() -> None:
    async with serving() as harness:
        await separate(harness, "a", "b")
        table = await run(harness, "services", "pg", "--all")

    assert [line.split()[0] for line in table.stdout.splitlines()] == [
        "service_id",
        "b",
    ]
    assert "2 registrations share addresses" in table.stderr


@pytest.mark.slow
async def test_commands_by_address_reach_each_separate_instance() -> None:
    async with serving() as harness:
        await separate(harness, *(f"t-{number}" for number in range(60)))

        assert (await run(harness, "drain", "10.0.0.5:5432")).exit_code == 0
        assert (await run(harness, "undrain", "10.0.0.5:5432")).exit_code == 0
        one = await run(harness, "deregister", "10.0.0.5:5432")
        every = await run(harness, "deregister", "10.0.0.5:5432", "--all")

        assert "60 registrations are at 10.0.0.5:5432" in one.stderr
        assert every.exit_code == 0
        assert harness.context.catalog.registrations == 0


async def test_undrain_of_a_host_ends_a_maintenance_behind_a_healthy_one() -> None:
    async with serving() as harness:
        await separate(harness, "pg-master", "pg-replica")
        await harness.request(
            "PUT", "/v1/agent/service/maintenance/pg-master?enable=true"
        )
        before = await read(harness, "/instances/pg-master")
        await harness.request("POST", "/hosts/10.0.0.5/undrain")
        after = await read(harness, "/instances/pg-master")

    assert (before["status"], after["status"]) == ("draining", "healthy")


async def test_a_breaker_is_set_by_any_id_at_its_address_and_is_told_once() -> None:
    async with serving() as harness:
        await separate(harness, "pg-master", "pg-replica")
        path = "/breakers/pg/pg-master/force-open"
        answer = await harness.request("POST", path, body={"reason": "slow"})
        why = await read(harness, "/why?q=pg")

    assert answer.status == 200, answer.body
    assert [one["code"] for one in why["findings"]] == ["breaker_forced_open"]


async def test_prometheus_gets_each_instance_with_its_own_labels() -> None:
    async with serving() as harness:
        for role in ("master", "replica"):
            await separate(harness, role, metadata={"role": role}, checks=(DB,))
        await fail(harness, "master")

        async def roles(query: str) -> list[str]:
            answer = await harness.get(f"/sd/prometheus?{query}")
            targets = orjson.loads(answer.body)
            return [t["labels"]["__meta_registry_metadata_role"] for t in targets]

        assert await roles("") == ["master", "replica"]
        assert await roles("status=healthy") == ["replica"]
        assert await roles("metadata.role=master") == ["master"]


async def test_each_check_shows_its_plan_and_only_why_has_the_body() -> None:
    async with serving() as harness:
        await separate(harness, "pg-1", checks=(SLOW, DB))
        await fail(harness, "pg-1", BODY)

        said = (await run(harness, "why", "pg")).stdout
        one = await read(harness, "/instances/pg-1")
        for path in (
            "/services/pg?status=all",
            "/services/pg/registrations",
            "/services/pg/history",
            "/sd/prometheus",
        ):
            assert b"exhausted" not in (await harness.get(path)).body

    assert [probe.get("body") for probe in one["probes"]] == [None, BODY]
    assert "tcp every 300 s, time-out 5 s; failures to fail: 3, passes to" in said
    assert "http every 0.5 s, time-out 30 s; failures to fail: 10," in said
    assert 'it answered: {"db": "pool exhausted"}' in said
    assert "\x1b" not in said
    assert "\n- forged" not in said
    assert "keep_body_from" not in said


@pytest.mark.parametrize("check_id", ["", DB.id])
async def test_advice_says_why_no_body_is_kept(check_id: str) -> None:
    check = {"checks": (DB,)} if check_id else {"health_endpoint": "/health"}
    async with serving() as harness:
        await separate(harness, "pg-1", **check)
        await fail(harness, "pg-1", check_id=check_id)
        without = (await run(harness, "why", "pg")).stdout
        await fail(harness, "pg-1", "full", check_id)
        with_body = (await run(harness, "why", "pg")).stdout

    assert "health_check.keep_body_from" in without
    assert "keep_body_from" not in with_body
    assert "it answered: full" in with_body


@pytest.mark.parametrize("schema", [SchemaOf.separate_instances - 1, SCHEMA])
async def test_advice_promises_a_revival_only_if_a_heartbeat_revives(
    schema: int,
) -> None:
    settings = RegistrationDefaults(ttl_seconds=300, exclusive=True)
    async with serving(schema=schema, settings=settings) as harness:
        await harness.register(SHOP)
        await harness.register(SHOP | {"name": "cafe", "service_id": "cafe-1"})

        said = (await run(harness, "why", "shop-1")).stdout
        gone = await read(harness, "/instances/shop-1")
        beat = await harness.request("POST", "/heartbeat/shop-1")

    revives = beat.status == 200
    assert revives == (schema == SCHEMA) == gone["revivable"]
    assert ("`exclusive: false`" in said) == revives
