"""No route shows the name of a token to a client that may not know it.

The rule is ``hidden_names.token_name_for``. The routes come from the protocols' tables.
"""

import asyncio
import re
from contextlib import asynccontextmanager
from itertools import product

import pytest
from aiohttp import ClientSession

from registry.protocols import PROTOCOLS
from registry.protocols.native.api import ENDPOINTS
from registry.protocols.native.frontend import NativeFrontend
from tests.support.api.eureka import instance_body
from tests.support.api.harness import running
from tests.support.api.key_tokens import entry, gate_with
from tests.support.api.links import Link
from tests.support.api.outages import Bed
from tests.support.api.tokens import bearer

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("token_kind")]

NAME = "merger-team"
OURS = ["shop", "gone"]
ELSE = {right: ["else"] for right in ("register", "policy", "lock", "write_keys")}
FILE = (
    entry(NAME, admin=True, backup=True)
    + entry("stranger", discover=OURS, read_keys=["*"], **ELSE)
    + entry("friend", discover=[*OURS, NAME], read_keys=["*"], **ELSE)
    + entry("partner", discover=OURS, policy=OURS, register=OURS, write_keys=["shop"])
)
ID = "0123456789abcdef"
# What a part of a path may stand for. Any other part gets the names of the services.
PARTS = {
    "service_id": ["shop-1", "gone-1"],
    "lock": ["leader:shop", "shop"],
    "sync": ["shop", "@west"],
    "machine": ["10.0.0.1"],
    "state": ["any"],
    "node": ["10.0.0.1"],
}
QUERIES = {
    "GET /why": ["q=shop", "q=gone", "q=shop-1", "q=10.0.0.1", "q=shop@west"],
}
EXAMPLES = {k: v.example for k, v in ENDPOINTS.items()}
SYNC = {"kind": "files", "holder": "test", "ttl_seconds": 600}
SHARED = {
    "GET /history",
    "GET /locks",
    "GET /locks/{lock}",
    "GET /services/{service_name}/history",
    "GET /services/{service_name}/policy/history",
    "GET /services/{service_name}/traffic/history",
    "GET /sessions",
    "GET /why",
}


@asynccontextmanager
async def with_traces():
    """Yield a server where the token has left its name wherever one is stored."""
    others = [one for one in PROTOCOLS if one is not NativeFrontend]
    async with running(gate=gate_with(FILE), protocols=others) as api:
        headers = bearer(NAME)
        bed = Bed(api, headers)

        async def send(method, path, body=None):
            answer = await api.request(method, path, body=body, headers=headers)
            assert answer.status < 300, answer.body
            return answer

        for name, number in (("shop", 1), ("shop", 2), ("gone", 1)):
            await api.add(name, number, version=f"v{number}", headers=headers)
            await send("PUT", f"/services/{name}/policy", {})
            await send("GET", f"/route/{name}")
        await send("PUT", "/services/shop/canary", {"version": "v2", "pct": 10})
        await send("DELETE", "/deregister/gone-1?crashed=killed")
        await send("POST", "/eureka/apps/SHOP", instance_body("SHOP"))
        await send("PUT", f"/locks/leader:shop/{ID}", {"service_id": "shop-1"})
        await send("PUT", f"/locks/shop/{ID}")
        session = (await send("PUT", "/v1/session/create", {"TTL": "60s"})).json["ID"]
        await send("PUT", f"/v1/kv/shop?acquire={session}")
        await send("PUT", "/syncs/shop", SYNC)
        await (await Link(api, headers=headers).report()).put("10.1.0.1")
        await bed.report()
        tasks = [asyncio.create_task(one.run()) for one in api.frontends]
        yield api, PARTS | {"id": [ID, session, "shop-1"]}
        for task in tasks:
            task.cancel()


def targets(operation, parts):
    path = operation.partition(" ")[2]
    names = re.findall(r"\{(\w+)\}", path)
    queries = ["", "service=shop"] if operation.startswith("GET") else [""]
    for values in product(*(parts.get(name, OURS) for name in names)):
        filled = path.format_map(dict(zip(names, values, strict=True)))
        yield from (f"{filled}?{query}" for query in QUERIES.get(operation, queries))


async def content_of(answer):
    if answer.content_type != "text/event-stream":
        return await answer.read()
    content = await answer.content.readany()
    await asyncio.sleep(0.05)  # A stream has no end to wait for.
    return content + answer.content.read_nowait()


async def showing(reader, *, only_reads=False):
    """Return the operations whose answers or refusals have the name."""
    found, headers = set(), bearer(reader) | {"X-Registry-Policies": "1"}
    async with with_traces() as (api, parts), ClientSession(api.url) as session:
        mounts = [one.mount() for one in (NativeFrontend(api.context), *api.frontends)]
        routes = [route for mount in filter(None, mounts) for route in mount.routes]
        for route in sorted(routes, key=lambda route: route.method != "GET"):
            if only_reads and route.method != "GET":
                break
            body = EXAMPLES.get(route.operation) or None
            for target in targets(route.operation, parts):
                async with session.request(
                    route.method, target, json=body, headers=headers
                ) as answer:
                    content = await content_of(answer)
                if NAME in f"{answer.headers} {content}".lower():
                    found.add(route.operation)
    return found


async def test_no_route_shows_the_name_to_a_stranger():
    assert await showing("stranger") == set()


async def test_a_client_that_may_discover_the_name_sees_it():
    of_callers = {"GET /dependencies", "GET /services/{service_name}/callers"}

    assert await showing("friend", only_reads=True) >= SHARED | of_callers


async def test_a_client_with_the_same_right_sees_who_else_has_used_it():
    assert await showing("partner", only_reads=True) == SHARED


async def test_a_search_for_locks_does_not_confirm_the_name():
    async with with_traces() as (api, _):
        for reader, count in (("stranger", 0), ("friend", 1)):
            answer = await api.get(f"/locks?search={NAME[:4]}", bearer(reader))
            assert len(answer.json["locks"]) == count
