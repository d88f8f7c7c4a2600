"""Instances that have their address in common all arrive, or the command names them."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from click.testing import Result

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.sync.importing.mirror import RETRY_REFUSED_S
from tests.integration.registry.sync.importing.consul_source import (
    A,
    put,
    real_consul,
    register,
)
from tests.integration.registry.sync.importing.eureka_source import (
    netflix,
    send,
    since,
)
from tests.integration.registry.sync.importing.rig import (
    AFTER,
    BEFORE,
    Rig,
    agree,
    listed,
    read,
    registrations,
    rig_of,
    run,
)
from tests.support.api.consul import running_consul
from tests.support.api.eureka import instance_body, running_eureka
from tests.support.api.harness import Harness
from tests.support.api.tokens import TOKENS, gate_of
from tests.support.fakes.canned_server import canned_server

EXCLUSIVE = RegistrationDefaults(ttl_seconds=300.0, exclusive=True)
FINALIZE = "`registry upgrade finalize`"


def reported(result: Result) -> dict[str, list[dict[str, Any]]]:
    """The replicas in this process log to the same stdout."""
    (line,) = [e for e in result.stdout.splitlines() if e.startswith('{"copied"')]
    return {word: found for word, found in json.loads(line).items() if found}


async def imported(rig: Rig, **settings: str) -> Result:
    options = ("--from", rig.kind, "--output", "json")
    return await run(rig.here.url, rig.there.url, *options, **settings)


async def ids(api: Harness, name: str, query: str = "") -> list[str]:
    found = await read(api, f"/v1/health/service/{name}{query}")
    return sorted(one["Service"]["ID"] for one in found)


async def postgres(api: Harness) -> None:
    for role in ("master", "replica"):
        await register(api, Name="pg", ID=f"pg-{role}", Tags=[role])


async def targets(api: Harness) -> None:
    for number in range(100):
        body = {"Name": "target", "ID": f"t{number}", "Meta": {"n": str(number)}}
        await put(api, "service/register", body)


@contextmanager
def one_route() -> Iterator[str]:
    instances = [
        {"instanceId": f"shop-{n}", "status": status} | since(n)
        for n, status in enumerate(("UP", "UP", "STARTING"), 1)
    ]
    with canned_server(netflix(*instances)) as eureka:
        yield eureka.url


async def test_each_id_of_consul_arrives() -> None:
    async with rig_of("consul") as rig:
        await postgres(rig.there)
        await put(rig.there, "check/fail/service:pg-replica")
        await targets(rig.there)
        first, second = await imported(rig), await imported(rig)

        assert await ids(rig.here, "pg") == ["pg-master", "pg-replica"]
        assert await ids(rig.here, "pg", "?passing") == ["pg-master"]
        assert len(await ids(rig.here, "target", "?passing")) == 100
    assert (first.exit_code, len(reported(first)["copied"])) == (0, 102)
    assert (second.exit_code, len(reported(second)["known"])) == (0, 102)


@pytest.mark.slow
async def test_before_the_finalize_only_what_is_listed_counts_as_copied() -> None:
    async with rig_of("consul", schema=BEFORE) as rig:
        await postgres(rig.there)
        await targets(rig.there)
        result = await imported(rig)
        arrived = await ids(rig.here, "pg") + await ids(rig.here, "target")

    events = reported(result)
    assert (result.exit_code, set(events)) == (1, {"copied", "refused"})
    assert sorted(one["service_id"] for one in events["copied"]) == arrived
    assert [FINALIZE in one["note"] for one in events["refused"]] == [True] * 100
    assert "100 could not be copied" in result.stderr


@pytest.mark.slow
async def test_lost_copies_wait_for_the_finalize_and_then_arrive() -> None:
    async with rig_of("consul", schema=BEFORE) as rig:
        await targets(rig.there)
        await rig.start()
        rig.reported()
        index = rig.here.cases.machine.catalog.index
        await rig.look(after_s=RETRY_REFUSED_S)
        assert (rig.reported(), rig.here.cases.machine.catalog.index) == ([], index)

        agree(rig.here, AFTER)
        await rig.look(1)
        assert registrations(rig.here) == 100


@pytest.mark.parametrize(("schema", "copied"), [(AFTER, 3), (BEFORE, 1)])
async def test_eurekas_instances_on_one_route(schema: int, copied: int) -> None:
    async with running_eureka(gate=gate_of("shop")) as here:
        agree(here, schema)
        with one_route() as url:
            result = await run(
                *(here.url, url, "--output", "json"),
                SERVICE_REGISTRY_TOKEN=TOKENS["shop"][0],
            )
        assert registrations(here) == copied

    events = reported(result)
    assert (result.exit_code, len(events["copied"])) == (int(copied < 3), copied)
    notes = [one["note"] for one in events.get("refused", ())]
    assert [FINALIZE in note for note in notes] == [True] * (3 - copied)


async def test_move_of_one_id_leaves_the_other_at_its_address() -> None:
    async with rig_of("consul") as rig:
        await postgres(rig.there)
        await rig.start(is_both_ways=True)
        rig.reported()
        await put(rig.there, "service/deregister/pg-master")
        await register(rig.here, Name="pg", ID="pg-master")
        await rig.look(3)

        assert rig.reported() == [("pg-master", "exported"), ("pg-master", "moved")]
        for side in (rig.here, rig.there):
            assert await ids(side, "pg") == ["pg-master", "pg-replica"]


async def test_each_id_at_an_address_is_exported() -> None:
    async with rig_of("consul") as rig:
        await postgres(rig.here)
        await put(rig.here, "check/fail/service:pg-replica")
        await rig.start(is_both_ways=True)

        assert await ids(rig.there, "pg") == ["pg-master", "pg-replica"]
        assert await ids(rig.there, "pg", "?passing") == ["pg-master"]


async def two_names(rig: Rig) -> None:
    for name in ("web", "admin"):
        if rig.kind == "consul":
            await register(rig.there, Name=name, Port=8080)
        else:
            body = instance_body(name.upper(), instanceId=name)
            await send(rig.there, "POST", f"/eureka/apps/{name}", body)


@pytest.mark.parametrize("kind", ["consul", "eureka"])
@pytest.mark.parametrize("schema", [BEFORE, AFTER])
async def test_two_services_at_an_exclusive_address(kind: str, schema: int) -> None:
    async with rig_of(kind, settings_here=EXCLUSIVE, schema=schema) as rig:
        await two_names(rig)
        result = await imported(rig)
        if schema == BEFORE:
            (refused,), (_,) = reported(result)["refused"], reported(result)["copied"]
            assert result.exit_code == 1
            assert "addresses are exclusive" in refused["note"]
            assert FINALIZE in refused["note"]
            agree(rig.here, AFTER)
            result = await imported(rig)

        assert result.exit_code == 0, result.output
        for name in ("web", "admin"):
            assert await listed(rig.here, name) == [f"{A}:8080"]


@pytest.mark.parametrize("kind", ["consul", "eureka"])
async def test_two_services_at_an_exclusive_address_both_move(kind: str) -> None:
    async with rig_of(kind, settings_here=EXCLUSIVE) as rig:
        await two_names(rig)
        await rig.start()
        rig.reported()
        for name in ("web", "admin"):
            if kind == "consul":
                await put(rig.here, f"check/pass/service:{name}")
            else:
                await send(rig.here, "PUT", f"/eureka/apps/{name}/{name}")
            await rig.look(1, after_s=31.0)

        assert rig.reported() == [("admin", "moved"), ("web", "moved")]
        assert registrations(rig.here) == 2


async def test_copy_ends_no_service_that_lives_at_its_address() -> None:
    async with rig_of("consul", settings_here=EXCLUSIVE) as rig:
        await register(rig.there)
        await register(rig.here, Name="admin")
        await rig.start()

        assert registrations(rig.here) == 2


@pytest.mark.parametrize("kind", ["consul", "eureka"])
async def test_new_service_here_ends_the_copy_at_its_address(kind: str) -> None:
    async with rig_of(kind, settings_here=EXCLUSIVE) as rig:
        if kind == "consul":
            await register(rig.there, Port=8080)
        else:
            await send(rig.there, "POST", "/eureka/apps/SHOP", instance_body())
        await rig.start()
        body = {"name": "new", "host": A, "port": 8080}
        await rig.here.request("POST", "/register", body=body)
        await rig.look(3, after_s=31.0)

        assert (rig.events[-1].result, rig.run.missing) == ("ended", 0)
        assert "belongs to new" in rig.events[-1].note
        assert registrations(rig.here) == 1


async def test_nodes_with_one_id_at_one_address_are_named() -> None:
    answers = real_consul(("one", A, {}), ("two", A, {"serfHealth": "critical"}))
    status, text = answers["GET /v1/health/service/web"]
    answers["GET /v1/health/service/web"] = status, text.replace(": 81", ": 80")
    async with running_consul() as here:
        with canned_server(answers) as consul:
            result = await run(here.url, f"{consul.url}/v1")
        assert await listed(here, "web") == [f"{A}:80"]

    assert result.exit_code == 1
    assert "2 nodes have web with the id web" in result.stderr


async def test_own_api_of_a_source_does_not_show_all_instances() -> None:
    async with rig_of("consul") as rig:
        for role in ("master", "replica"):
            await register(rig.there, Name="pg", ID=f"pg-{role}", Check=None)
        result = await run(rig.here.url, rig.there.url, "--health-endpoint", "")

    assert result.exit_code == 1
    assert "has 1 more" in result.stderr
    assert "--from consul" in result.stderr


async def test_warnings_of_this_registry_are_shown_once() -> None:
    five = [{"instanceId": f"s{n}", "hostName": f"10.0.0.{n}"} for n in range(1, 6)]
    async with running_eureka() as here:
        with canned_server({}) as eureka:
            for dirty_ms in (9, 5):  # The older documents get a warning.
                changed = {"lastDirtyTimestamp": dirty_ms}
                eureka.answers.update(netflix(*(one | changed for one in five)))
                result = await run(here.url, eureka.url)

    (warning,) = [e for e in result.stderr.splitlines() if "registry warns" in e]
    assert "lastDirtyTimestamp" in warning
    assert warning.endswith("(and 4 more like this)")
    assert result.exit_code == 0


@pytest.mark.parametrize("has_moved", [True, False])
async def test_failing_node_leaves_nothing_behind(*, has_moved: bool) -> None:
    checks = {"_node_maintenance": "critical", "service:web": "passing"}
    async with rig_of("consul") as rig:
        with canned_server(real_consul(("one", A, checks))) as consul:
            await rig.start(url=consul.url)
            assert await listed(rig.here, "web") == []
            if has_moved:
                await put(rig.here, "check/pass/service:web")
            else:
                del checks["_node_maintenance"]
                consul.answers.update(real_consul(("one", A, checks)))
            await rig.look(1)

        assert await listed(rig.here, "web") == [f"{A}:80"]
        assert not list(rig.here.cases.machine.catalog.machines.find())
