"""At each limit of one replica, only the heaviest user is refused."""

import asyncio

import pytest

from registry.http.reading import large_bodies
from registry.protocols.consul.reading.query_cache import Bounds
from registry.protocols.xds.resources import ResourceType
from tests.integration.registry.protocols.xds.grpc.serving import serving
from tests.support.api.consul import running_consul
from tests.support.api.harness import running
from tests.support.api.key_tokens import entry, gate_with
from tests.support.api.tokens import bearer
from tests.support.until import until

pytestmark = pytest.mark.slow

PERMISSIONS = {
    "register": ["*"],
    "discover": ["*"],
    "report": ["*"],
    "write_keys": ["*"],
}
TOKENS = (
    entry("buggy", **PERMISSIONS)
    + entry("shop", **PERMISSIONS)
    + entry("ops", backup=True)
)
BUGGY, SHOP = bearer("buggy"), bearer("shop")
MOST = "this client holds the most"


def fillers(context):
    return {u.limit: (u.filler_kind, u.filler) for u in context.quotas.uses()}


async def test_watchers_count_by_address_and_name_the_watched_prefix():
    async with running_consul(max_connections=20) as api:
        buggy, other = ({"X-Forwarded-For": f"10.0.0.{n}"} for n in (1, 2))
        await api.request("PUT", "/v1/kv/a", raw=b"1")
        index = (await api.get("/v1/kv/a")).headers["X-Consul-Index"]

        def watch(key, headers):
            return asyncio.create_task(api.get(f"/v1/kv/{key}?index={index}", headers))

        held = [watch(f"jobs/{n}", buggy) for n in range(15)]
        await until(lambda: api.context.watchers.count == 15)
        assert MOST.encode() in (await watch("a", buggy)).body
        held.append(watch("a", other))
        await until(lambda: api.context.watchers.count == 16)

        assert fillers(api.context)["watchers"] == ("keys", "jobs/*")
        # A connection counts for its user only once it has lasted a moment.
        await until(lambda: fillers(api.context)["connections"] == ("keys", "jobs/*"))
        await api.server.stop()
        await asyncio.gather(*held)


@pytest.mark.parametrize(
    ("bound", "row"), [("streams", "xds_streams"), ("names_in_all", "xds_resources")]
)
async def test_xds_streams_and_their_resources(bound, row):
    async with serving(gate=gate_with(TOKENS), **{bound: 11}) as xds:

        async def watch(headers):
            stream = xds.stream(headers={k.lower(): v for k, v in headers.items()})
            await stream.ask(ResourceType.ENDPOINTS, "web")
            return stream

        held = [await watch(BUGGY) for _ in range(11)]
        for stream in held:
            await stream.take()
        assert MOST in (await (await watch(BUGGY)).end())[1]
        await (await watch(SHOP)).take()
        assert fillers(xds.frontend._context)[row] == ("services", "web")


@pytest.mark.parametrize("bound", ["queries", "of_scope"])
async def test_consul_queries(bound):
    bounds = Bounds(**{bound: 3})
    async with running_consul(gate=gate_with(TOKENS), bounds=bounds) as api:
        path = "/v1/health/service/web?tag="
        index = (await api.get(f"{path}0", BUGGY)).headers["X-Consul-Index"]
        held = [
            asyncio.create_task(api.get(f"{path}{n}&index={index}", BUGGY))
            for n in range(3)
        ]
        await until(lambda: api.context.watchers.count == 3)

        for tag in "ab":  # The leak does not get the place of an unused query.
            assert (await api.get(path + tag, SHOP)).status == 200
            assert MOST.encode() in (await api.get(f"{path}9", BUGGY)).body
        await api.server.stop()
        await asyncio.gather(*held)


async def test_tracked_picks():
    async with running(gate=gate_with(TOKENS)) as api:
        await api.add("web", headers=SHOP)
        api.context.picker._leases._max_leases = 3
        answers = [
            await api.get("/route/web?lease_ms=60000", headers)
            for headers in (*[BUGGY] * 4, SHOP)
        ]
        assert [answer.status for answer in answers] == [200, 200, 200, 503, 200]


async def test_large_bodies(monkeypatch):
    monkeypatch.setattr(large_bodies, "MAX_HELD_BYTES", 1_000_000)
    async with running_consul(gate=gate_with(TOKENS)) as api:

        def put(size_bytes, headers):
            sent = api.request(
                "PUT", "/v1/kv/a", raw=bytes(size_bytes), headers=headers
            )
            return asyncio.create_task(sent)

        api.consensus.hold()
        held = [put(500_000, BUGGY), put(500_000, BUGGY)]
        await until(lambda: api.context.large_bodies.held_bytes == 1_000_000)
        assert MOST.encode() in (await put(70_000, BUGGY)).body
        held.append(put(70_000, SHOP))
        await until(lambda: api.context.large_bodies.held_bytes == 1_070_000)
        api.consensus.release()
        assert {answer.status for answer in await asyncio.gather(*held)} == {200}
