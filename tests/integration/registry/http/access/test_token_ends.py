"""No request outlives its token, even if nothing else changes."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import pytest
from aiohttp import ClientPayloadError
from msgspec.structs import replace

from registry.client import AsyncRegistry
from registry.client.watching import view
from registry.http import watchers
from registry.http.access import token_file
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.consul.keys.tree_reads import TreeReads
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.xds.frontend import XdsFrontend
from registry.protocols.xds.rest import TIMEOUT_HEADER
from tests.support.api.key_tokens import OPS, gate_with
from tests.support.api.protocols import running_protocol
from tests.support.api.tokens import bearer, made_in_cluster, set_in_cluster
from tests.support.until import STEP_DEADLINE_S, until

pytestmark = pytest.mark.slow

PERMISSIONS = {
    "discover": ("shop",),
    "read_keys": ("a*",),
    "lock": ("job",),
    "backup": True,
}
EXPIRES_S = 10**10
CLUSTERS = "/v3/discovery:clusters"


@pytest.fixture(autouse=True)
def sweeps_often(monkeypatch):
    monkeypatch.setattr(watchers, "CHECK_TOKENS_S", 0.005)


@asynccontextmanager
async def with_team(**options):
    protocols = ConsulFrontend, EurekaFrontend, XdsFrontend
    async with running_protocol(*protocols, gate=gate_with(), **options) as api:
        await api.add("shop", headers=OPS)
        await api.request("PUT", "/v1/kv/a", raw=b"1", headers=OPS)
        made = made_in_cluster(
            api.context, "team", expires_ms=EXPIRES_S * 1000, **PERMISSIONS
        )
        async with asyncio.timeout(STEP_DEADLINE_S):
            yield api, bearer(await made)


async def remove(api):
    await set_in_cluster(api.context, "team")


async def expire(api):
    api.context.gate.wall_s = lambda: EXPIRES_S


async def change(api, **rights):
    (token,) = api.context.catalog.tokens.holders["team"].tokens
    await set_in_cluster(api.context, "team", replace(token.entry, **rights))


async def narrow(api):
    await change(api, discover=(), read_keys=("b",), lock=(), backup=False)


async def waits_of(api, team):
    """Begin each kind of wait."""
    get, index = partial(api.get, headers=team), api.context.catalog.index
    agent = "/v1/agent/service/shop-1"
    paths = {
        "list": f"/services/shop?index={index}&wait=60s",
        "lock": f"/locks/job?index={index}&wait=60s",
        "events": "/events?service=shop",
        "export": f"/export?wait=true&cursor={(await get('/export')).json['cursor']}",
        "agent": f"{agent}?hash={(await get(agent)).json['ContentHash']}",
    }
    for name, path in (("key", "/v1/kv/a"), ("health", "/v1/health/service/shop")):
        paths[name] = f"{path}?index={(await get(path)).headers['X-Consul-Index']}"
    waits = {name: asyncio.create_task(get(path)) for name, path in paths.items()}
    ask = partial(
        api.request, "POST", CLUSTERS, headers=team | {TIMEOUT_HEADER: "60000"}
    )
    known = {"version_info": (await ask(body={})).json["version_info"]}
    waits["xds"] = asyncio.create_task(ask(body=known))
    await until(lambda: api.context.watchers.count == len(waits))
    return waits


@pytest.mark.parametrize(
    ("end", "plain"),
    [(remove, False), (remove, True), (expire, False), (narrow, False)],
)
async def test_every_wait_ends_with_its_token(end, plain):
    async with with_team(plain=plain) as (api, team):
        waits = await waits_of(api, team)
        await end(api)
        statuses = {name: (await wait).status for name, wait in waits.items()}
        assert api.context.watchers.count == 0

    refused = dict.fromkeys(waits, 403 if end is narrow else 401)
    refused |= {"events": 200, "key": 403, "health": 403, "agent": 403}
    assert statuses == refused | ({"xds": 304, "agent": 404} if end is narrow else {})


async def test_the_end_of_another_token_wakes_no_client():
    async with with_team() as (api, team):
        waits = await waits_of(api, team)
        other = bearer(await made_in_cluster(api.context, "other", **PERMISSIONS))
        path = f"/locks/job?index={api.context.catalog.index}&wait=60s"
        ended = asyncio.create_task(api.get(path, other))
        await until(lambda: api.context.watchers.count > len(waits))
        await set_in_cluster(api.context, "other")
        assert (await ended).status == 401
        await api.get("/access", team)
        assert not any(wait.done() for wait in waits.values())
        await remove(api)
        await asyncio.gather(*waits.values())


def during_barrier(api, monkeypatch, action):
    async def barrier(*, deadline_s):
        await action(api)
        return api.consensus.index

    monkeypatch.setattr(api.consensus, "barrier", barrier)
    monkeypatch.setattr(api.consensus, "read_barrier", barrier)


@pytest.mark.parametrize("end", [remove, narrow])
@pytest.mark.parametrize(
    ("line", "body"),
    [
        ("GET /services/shop?consistent=true", None),
        ("GET /events?service=shop&consistent=true", None),
        ("GET /snapshot?consistent=true", None),
        ("GET /v1/kv/a?consistent", None),
        ("GET /v1/kv/absent?consistent", None),
        ("PUT /v1/txn?consistent", [{"KV": {"Verb": "get", "Key": "a"}}]),
        ("POST /services/shop/policy/preview?consistent=true", {}),
        ("POST /route?consistent=true", {"picks": [{"service": "shop"}]}),
    ],
)
async def test_a_read_that_waited_gets_no_data(line, body, end, monkeypatch):
    async with with_team() as (api, team):
        await api.get("/v1/kv/a?consistent", team)  # It is cached now.
        during_barrier(api, monkeypatch, end)
        answer = await api.request(*line.split(), body=body, headers=team)

    if end is narrow and "/route" in line:
        assert b"not_permitted" in answer.body
    else:
        assert answer.status == (403 if end is narrow or "/v1/" in line else 401)


async def test_a_write_whose_body_comes_after_the_removal_is_refused():
    async def body():
        yield b"2"
        await until(lambda: bool(api.context.gate.used))
        await remove(api)

    async with with_team() as (api, team):
        await change(api, write_keys=("a",))
        api.context.gate.used.clear()
        answer = await api.request("PUT", "/v1/kv/a", raw=body(), headers=team)
        assert answer.status == 403


async def test_a_contender_that_waited_gets_no_lock(monkeypatch):
    async def hand_over(api):
        await remove(api)
        await api.request("DELETE", "/locks/job/the-first-contender", headers=OPS)

    async with with_team() as (api, team):
        await api.request("PUT", "/locks/job/the-first-contender", headers=OPS)
        during_barrier(api, monkeypatch, hand_over)
        answer = await api.request("PUT", "/locks/job/the-next-contender", headers=team)
        assert answer.status == 401
        assert api.context.lock_service.describe("job").state == "free"


@pytest.mark.parametrize("end", [remove, narrow])
@pytest.mark.parametrize("path", ["/v1/kv/a?recurse", "/snapshot"])
async def test_a_long_answer_breaks_off_only_if_it_loses_its_right(
    path, end, monkeypatch
):
    actions = [partial(change, read_keys=("*",), discover=()), end]

    async def pieces(*_):
        yield b"first"
        await actions.pop(0)(api)
        yield b"second"

    async with with_team() as (api, team):
        for key in range(4):
            await api.request("PUT", f"/v1/kv/a{key}", raw=b"1" * 500_000, headers=OPS)
        monkeypatch.setattr(TreeReads, "_streamed", pieces)
        monkeypatch.setattr(api.consensus, "save", pieces)
        assert (await api.get(path, team)).body[:20] == b"firstsecond"
        with pytest.raises(ClientPayloadError):
            await api.get(path, team)


async def test_a_wait_at_a_starting_replica_ends_when_it_learns_of_the_removal():
    async with with_team() as (api, team):
        path = f"/locks/job?stale=true&index={api.context.catalog.index}&wait=60s"
        api.consensus.not_caught_up()
        wait = asyncio.create_task(api.get(path, team))
        await until(lambda: api.context.watchers.count == 1)
        await api.consensus.elect()
        await remove(api)
        assert (await wait).status == 401


async def test_an_unconfirmed_token_gets_the_status_that_its_client_retries(
    monkeypatch,
):
    monkeypatch.setattr("registry.http.context.PARTITIONED_WAIT_S", 0.0)
    new = bearer(token_file.mint(for_cluster=True)[0])
    retried = {"/v1/kv/a": 500, "/v1/catalog/services": 503, "/eureka/apps": 504}
    async with with_team() as (api, _):
        api.consensus.silent_leader(99)
        assert {path: (await api.get(path, new)).status for path in retried} == retried


async def test_the_library_logs_why_its_lists_stand_still(monkeypatch, caplog):
    monkeypatch.setattr(view, "LOG_AFTER_S", 0.001)  # The second failure is logged.
    async with with_team() as (api, team):
        secret = team["Authorization"].removeprefix("Bearer ")
        async with AsyncRegistry(api.url, token=secret) as registry:
            shop = await registry.watch("shop")
            await remove(api)

            await until(lambda: "token of 'team' was removed" in caplog.text)
            assert shop.instances
