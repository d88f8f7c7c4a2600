"""Behaviour of Consul that programs rely on, and that its manual does not promise."""

import asyncio
import cProfile
from collections.abc import Awaitable
from urllib.parse import quote

import pytest

from registry.protocols.consul.reading.query_cache import Bounds
from tests.integration.registry.protocols.consul.reading.reader import (
    TTL,
    Reader,
    index_of,
    reader,
)
from tests.integration.registry.protocols.consul.writing.machines import consul_api
from tests.support.api.consul import finalize
from tests.support.api.tokens import by, gate_of


async def routed_by_fabio(consul: Reader) -> set[str]:
    """Fabio's rule: one passing check is enough, unless there is a maintenance."""
    checks = await consul.json("health/state/any")
    critical = {c["CheckID"] for c in checks if c["Status"] == "critical"}
    passing = {c["ServiceID"] for c in checks if c["Status"] == "passing"}
    return {one for one in passing if f"_service_maintenance:{one}" not in critical}


@pytest.mark.parametrize(
    ("begin", "end"),
    [
        ("/instances/web-1/drain", "/instances/web-1/undrain"),
        ("/breakers/web/web-1/force-open", "/breakers/web/web-1/reset"),
    ],
)
@pytest.mark.parametrize("second", ["passing", "critical"])
async def test_fabio_obeys_drains_and_breakers(
    begin: str, end: str, second: str
) -> None:
    async with reader() as consul:
        for one in ("web-1", "web-2"):
            await consul.register(one, Checks=[TTL, TTL | {"Status": second}])
        for path, more in ((begin, ()), (end, ("web-1",))):
            sent = await consul.api.request("POST", path, body={"reason": "test"})
            assert sent.status == 200, sent.body
            assert await routed_by_fabio(consul) == {"web-2", *more}


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("kv/fabio/config?recurse", 404),
        ("kv/?keys", 200),
        ("session/list?", 200),
        ("event/list?name=a", 200),
        ("health/connect/web?", 200),
        ("health/service/web?peer=other", 200),
    ],
)
async def test_a_watch_of_what_is_missing_is_held(path: str, status: int) -> None:
    async with reader(gate=gate_of("ops")) as consul:
        consul.headers = by("ops")
        held = asyncio.create_task(consul.get(f"{path}&index=1&wait=1m"))
        await consul.until_watchers(1)
        await consul.register("web-1")
        await consul.put("agent/service/deregister/web-1")
        assert not held.done()

        consul.api.context.watchers.close()
        answer = await held
        assert (answer.status, answer.headers["X-Consul-Index"]) == (status, "1")


async def test_a_key_is_missing_also_for_a_client_without_a_token() -> None:
    async with reader(gate=gate_of("ops")) as consul:
        assert (await consul.get("kv/config/shop?dc=other")).status == 404


async def test_every_write_to_a_missing_feature_is_an_error() -> None:
    async with reader() as consul:
        for sent in ("PUT event/fire/a", "POST query"):
            method, path = sent.split()
            answer = await consul.api.request(method, f"/v1/{path}")
            assert answer.status == 400
            assert answer.headers["X-Registry-Code"] == "not_offered"


async def test_a_new_query_misses_no_removal_of_another_spelling() -> None:
    async with reader() as consul:
        await consul.register("Web-1")
        await consul.register("web-2")
        index = await consul.index("health/service/web")
        await consul.put("agent/service/deregister/Web-1")

        assert await consul.index("health/service/web?pretty") > index


@pytest.mark.parametrize("is_finalized", [False, True])
async def test_what_a_write_accepts_is_read_in_consuls_types(
    is_finalized: bool,
) -> None:
    sent, texts = {"external-node": True, "n": 1}, {"external-node": "true", "n": "1"}
    name = "eu/db {1}"
    service = {"Service": "db", "ID": name, "Meta": sent, "Port": "5432"}
    async with consul_api(is_finalized=is_finalized) as consul:
        node = {"Node": name, "Address": "10.0.0.5", "NodeMeta": sent}
        await consul.ok("catalog/register", node | {"Service": service})

        (health,) = await consul.get("health/service/db?node-meta=external-node:true")
        (flat,) = await consul.get("catalog/service/db")
        assert flat["NodeMeta"] == flat["ServiceMeta"] == texts
        for found in (
            health["Node"],
            (await consul.get("catalog/nodes"))[-1],
            (await consul.get(f"catalog/node/{quote(name)}"))["Node"],
            await consul.get(f"agent/service/{quote(name)}"),
        ):
            assert found["Meta"] == texts
        assert await consul.get(f"health/node/{quote(name)}")


@pytest.mark.parametrize("word", ["40e4a748-2192-161a-0510-9bf59fe950b5", "a"])
async def test_a_node_is_watched_by_its_id_or_a_replicas_name(word: str) -> None:
    node = {"Node": "a", "ID": word, "Service": {"Service": "db"}}
    async with reader() as consul:
        held = await consul.watching(f"catalog/node/{word}")
        await consul.put("catalog/register", node)

        assert (await held).json["Node"]["ID"] == word
        assert list((await consul.json(f"catalog/node/{word}"))["Services"]) == ["db"]


async def test_indexes_are_those_of_the_last_release_until_the_finalize() -> None:
    """Otherwise a client that alternates between the versions would never be held."""
    async with consul_api(is_finalized=False) as old:
        consul = Reader(old.api)
        for one in ("Web-1", "web-2", "db-3"):
            await consul.register(one, Check=TTL)
        await consul.put("agent/service/deregister/db-3")
        removed = old.catalog.index
        await consul.put("agent/check/pass/service:web-2?note=new")

        assert await consul.index("health/service/web") == old.catalog.service_index(
            "web"
        )
        for path in ("health/state/any", "catalog/nodes", "health/node/10.0.0.1"):
            assert await consul.index(path) == removed < old.catalog.index
        finalize(old.api)
        assert await consul.ids("health/service/web") == ["Web-1", "web-2"]


async def test_a_get_of_a_write_is_still_told_to_use_put() -> None:
    async with reader() as consul:
        assert (await consul.get("agent/service/deregister/web")).status == 405


async def test_a_service_with_named_ports_has_the_default_one() -> None:
    ports = [
        {"Name": "admin", "Port": 81},
        {"name": "http", "port": 82, "default": True},
    ]
    async with reader() as consul:
        await consul.register("web-1", Port=0, Ports=ports)

        (flat,) = await consul.json("catalog/service/web")
        assert [one["Default"] for one in flat["ServicePorts"]] == [False, True]
        assert flat["ServicePort"] == 82
        assert b'"port":82' in (await consul.api.get("/services/web")).body


async def test_each_node_can_be_watched_beyond_the_bound_for_all_services() -> None:
    async with reader(bounds=Bounds(of_scope=1)) as consul:
        await consul.register("web-1")
        held = [await consul.watching(f"health/node/10.0.0.{n}", n) for n in (1, 2)]
        await consul.register("web-1", Address="10.0.0.2")

        left, come = await asyncio.gather(*held)
        assert (left.body, b"web-1" in come.body) == (b"[]", True)
        assert index_of(left) == index_of(come)


async def calls_of(request: Awaitable[object]) -> int:
    """Count the calls of the product's functions, which does not depend on timing."""
    with cProfile.Profile() as profile:
        await request
    files = ((getattr(e.code, "co_filename", ""), e) for e in profile.getstats())
    return sum(
        entry.callcount for file, entry in files if "/registry/state/catalog" in file
    )


@pytest.mark.slow
@pytest.mark.parametrize("is_one_client", [False, True])
async def test_the_work_for_one_machine_does_not_grow_with_the_fleet(
    is_one_client: bool,
) -> None:
    async def work(size: int) -> list[int]:
        async with reader() as consul:
            for number in range(size, 0, -1):
                origin = f"10.0.0.{size if is_one_client else number}"
                consul.headers = {"X-Forwarded-For": origin}
                await consul.register(f"web-{number}", Check=TTL | {"CheckID": "alive"})
            consul.headers = {"X-Forwarded-For": f"10.0.0.{size}"}
            return [
                await calls_of(consul.put("agent/check/pass/alive")),
                await calls_of(consul.put("agent/service/deregister/web-4")),
                await calls_of(consul.json("health/node/10.0.0.1")),
                await calls_of(consul.json("catalog/node/10.0.0.2")),
                await calls_of(consul.put("catalog/deregister", {"Node": "10.0.0.3"})),
            ]

    for few, many in zip(await work(10), await work(100), strict=True):
        assert 0 < many <= 1.2 * few
