"""Each fast route, with each kind of token: the same bytes both ways."""

import asyncio
import base64
import socket
from types import SimpleNamespace

import orjson
import pytest
from structlog.testing import capture_logs

from registry.http.access import token_file
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.native.frontend import NativeFrontend
from tests.support.api.differential import Settings, both
from tests.support.api.http_bytes import get, request
from tests.support.simulation.loop import SimLoop

ALL = Settings(frontends=(ConsulFrontend, EurekaFrontend))
TEAM = 'register = ["web*"]\ndiscover = ["web*"]\nreport = ["web"]\nwrite_keys = ["a*"]'
TEAM += '\nlock = ["job"]'
PERMISSIONS = {
    "admin": "admin = true",
    "team": TEAM,
    "limited": f"{TEAM}\nper_second = 25",
    "reader": 'discover = ["*"]\nread_keys = ["*"]\nbackup = true',
    "other": 'register = ["api"]\ndiscover = ["api"]',
}
TOKENS = {name: token_file.mint() for name in (*PERMISSIONS, "unknown")}


def tokens(*names):
    entries = [
        f'[[token]]\nname = "{name}"\nsha256 = "{TOKENS[name][1]}"\n'
        f"{PERMISSIONS[name]}\n"
        for name in names
    ]
    named = f'[[token]]\nname = "pod"\ncertificate = "pod.test"\n{TEAM}\n'
    return token_file.read("".join([*entries, named]))


def bearer(name):
    return f"Authorization: Bearer {TOKENS[name][0]}"


def certificate(name):
    found = {"subjectAltName": (("DNS", name),)}
    return {"ssl_object": SimpleNamespace(getpeercert=lambda: found)}


_TEAM = TOKENS["team"][0]
_LOGIN = base64.b64encode(f"any:{_TEAM}".encode()).decode()
_UNIX = SimpleNamespace(family=socket.AF_UNIX, setsockopt=lambda *_: None)
# The headers, an option of the URL, and what the connection tells.
CLIENTS = {
    "open": ([], "", {}),
    "open, behind a proxy": (["X-Forwarded-For: 10.1.1.1"], "", {}),
    "none": ([], "", {}),
    **{name: ([bearer(name)], "", {}) for name in TOKENS},
    "basic": ([f"Authorization: Basic {_LOGIN}"], "", {}),
    "our header": ([f"X-Registry-Token: {_TEAM}", bearer("admin")], "", {}),
    "Consul's header": ([f"X-Consul-Token: {_TEAM}", bearer("admin")], "", {}),
    "in the URL": ([], f"token={_TEAM}", {}),
    "certificate": ([], "", certificate("pod.test")),
    "unknown certificate": ([], "", certificate("stranger.test")),
    "socket": ([], "", {"peername": "", "socket": _UNIX}),
}

SERVICE = {"Name": "web", "ID": "c1", "Port": 7, "Check": {"TTL": "30s"}}
NODE = {"Node": "n1", "Address": "10.0.0.8"}
INSTANCE = {
    "app": "WEB",
    "instanceId": "e1",
    "hostName": "10.0.0.7",
    "port": {"$": 8},
    "ipAddr": "10.0.0.7",
    "vipAddress": "web",
    "dataCenterInfo": {"name": "MyOwn"},
}
READS = [
    *("/services", "/services/web", "/services/web?index=1", "/route/api"),
    *(f"/v1/health/{p}" for p in ("service/web", "checks/web", "state/any", "node/n1")),
    *(f"/v1/catalog/{p}" for p in ("service/web", "services", "nodes", "node/n1")),
    *("/v1/catalog/node-services/n1", "/v1/health/service/web?passing&index=1"),
    *(f"/eureka/apps{p}" for p in ("", "/delta", "/WEB", "/WEB/e1")),
    *(f"/eureka/{p}" for p in ("instances/e1", "vips/web", "svips/web", "v2/apps/")),
]
BEGINNINGS = {
    "POST /register": {"name": "web", "host": "h", "port": 1, "service_id": "n"},
    "POST /heartbeat/n": None,
    "POST /report": {"service": "web", "instance": "n", "outcome": "success"},
    "PUT /v1/agent/service/register": SERVICE,
    "PUT /v1/agent/check/register": {"Name": "x/y", "ServiceID": "c1", "TTL": "9s"},
    "PUT /v1/agent/check/fail/service:c1": None,
    "PUT /v1/agent/check/warn/x%2Fy?note=a+b%21": None,
    "PUT /v1/agent/check/update/x/y": {"Status": "passing"},
    "PUT /v1/agent/check/pass/service%3Ac1?odd": None,
    "PUT /v1/catalog/register": NODE | {"Service": {"Service": "web", "Port": 9}},
    "POST /eureka/apps/WEB": {"instance": INSTANCE},
    "PUT /eureka/apps/WEB/e1?status=UP": None,
    "PUT /locks/job/a": {"ttl_seconds": 30},
    "GET /locks/job": None,
}
ENDS = {
    "PUT /eureka/apps/WEB/e1/metadata?a=b": None,
    "PUT /eureka/apps/WEB/e1/status?value=DOWN": None,
    "DELETE /eureka/apps/WEB/e1/status": None,
    "DELETE /eureka/apps/WEB/e1": None,
    "PUT /v1/agent/service/maintenance/c1?enable=true": None,
    "PUT /v1/agent/maintenance?enable=true": None,
    "PUT /v1/agent/leave": None,
    "PUT /v1/agent/force-leave/n1": None,
    "PUT /v1/agent/check/deregister/x/y": None,
    "PUT /v1/agent/service/deregister/c1": None,
    "PUT /v1/catalog/deregister": {"Node": "n1"},
    "DELETE /deregister/n": None,
    "DELETE /locks/job/a": None,
}
# Not all of these succeed. None begins a session or writes by a transaction, as those
# commands have random ids.
ON_KEYS = {
    "PUT /v1/kv/a%2Fb%25?flags=1": {"name": "web"},
    "PUT /v1/kv/b?cas=0": 1,
    "PUT /v1/kv/a?acquire=x": None,
    "PUT /v1/txn": [{"KV": {"Verb": "get-tree", "Key": "a"}}],
    "PUT /v1/kv/a": 1,
    "PUT /v1/txn?stale": [{"KV": {"Verb": "get", "Key": "ab"}}],
    **dict.fromkeys(f"GET /v1/kv/{p}" for p in ("a?stale", "a?stale&raw", "b", "c")),
    **dict.fromkeys(f"GET /v1/kv{p}" for p in ("/a//b%25", "/a?recurse", "?keys")),
    "PUT /v1/session/create": {"TTL": "25h"},
    **dict.fromkeys(f"PUT /v1/session/{p}" for p in ("renew/x", "destroy/x", "list")),
    **dict.fromkeys(f"GET /v1/session/{p}" for p in ("info/x", "node/x", "list", "x")),
    **dict.fromkeys(("PUT /v1/kv", "DELETE /v1/kv", "DELETE /v1/kv/a?recurse")),
}


def sent(operation, body=None, headers=(), option=""):
    method, target = operation.split()
    target += option and ("&" if "?" in target else "?") + option
    return request(method, target, *headers, body=body and orjson.dumps(body))


def in_virtual_time(scenario, *, has_tokens=True):
    """No time passes between two requests, so rate limits count alike."""

    async def run():
        async with both(ALL) as sides:
            for side in (sides.plain, sides.fast):
                side.context.gate.tokens = tokens(*PERMISSIONS) if has_tokens else None
            await scenario(sides)

    loop = SimLoop()
    try:
        loop.run_until_complete(run())
    finally:
        loop.close()


@pytest.mark.slow
@pytest.mark.parametrize("client", CLIENTS)
def test_every_fast_route_answers_and_audits_as_in_aiohttp(client):
    headers, option, peer = CLIENTS[client]
    reads = [(f"GET {target}", None) for target in READS for _ in range(2)]

    async def scenario(sides):
        for target in READS:  # What an administrator has read is not for others.
            await sides.agree([get(target, bearer("admin"))])
        sides.plain.peer = sides.fast.peer = peer
        for step in (*BEGINNINGS.items(), *reads, *ENDS.items(), *reads[::2]):
            with capture_logs() as lines:
                told = await sides.agree([sent(*step, headers, option)], fast=1)
            audit = [line for line in lines if line["event"] == "Audit"]
            assert audit[::2] == audit[1::2]
            if client in ("admin", "open", "socket"):
                assert told.answers[9:10] == b"2" or "/e1" in step[0], told
        for step in ON_KEYS.items():
            await sides.agree([sent(*step, headers, option)] * 2, fast=2)
        context = sides.fast.context
        asked = {
            " ".join(k[:2]) for k in context.metrics.counts["registry_requests_total"]
        }
        for make in (NativeFrontend, *ALL.frontends):
            fast = {r.operation for r in make(context).mount().routes if r.is_fast}
            spelled = {
                o.replace("/v2", "").replace("//", "/").rstrip("/") for o in fast
            }
            assert spelled <= asked

    in_virtual_time(scenario, has_tokens=not client.startswith("open"))


@pytest.mark.parametrize("header", ["Authorization: Bearer", "X-Consul-Token:"])
def test_only_the_first_of_two_tokens_counts(header):
    async def scenario(sides):
        for names, status in (
            (("admin", "unknown"), b"200"),
            (("unknown", "admin"), b"403"),
        ):
            lines = [f"{header} {TOKENS[name][0]}" for name in names]
            told = await sides.agree([get("/v1/health/service/web", *lines)], fast=0)
            assert told.answers[9:12] == status

    in_virtual_time(scenario)


@pytest.mark.parametrize("client", ["team", "certificate", "socket", "in the URL"])
def test_a_cached_read_is_only_for_the_client_that_may_send_it(client):
    headers, option, peer = CLIENTS[client]
    path = "GET /v1/health/service/web"

    async def scenario(sides):
        sides.plain.peer = sides.fast.peer = peer
        told = await sides.agree([sent(path, None, headers, option)] * 2)
        assert told.answers.count(b"HTTP/1.1 200 ") == 2
        sides.plain.peer = sides.fast.peer = {}
        assert (await sides.agree([sent(path)])).answers.startswith(b"HTTP/1.1 403 ")

    in_virtual_time(scenario)


def test_a_cached_read_shows_each_write_at_once():
    varying = ([], ["Accept: application/json"], ["Accept-Encoding: gzip"])
    reads = [get("/v1/health/service/web"), get("/v1/catalog/services")]
    reads += [get("/eureka/apps/WEB", *headers) for headers in varying]
    note = {"PUT /v1/agent/check/pass/service:c1?note=only-the-output": None}

    async def scenario(sides):
        for step in (BEGINNINGS | note | ENDS).items():
            await sides.agree([sent(*step), *reads, *reads], fast=11)

    in_virtual_time(scenario, has_tokens=False)


@pytest.mark.parametrize("path", ["/services/web", "/v1/health/service/web"])
def test_a_revoked_token_gets_nothing_more_even_if_its_query_waits(path):
    async def scenario(sides):
        for side in (sides.plain, sides.fast):
            reading, waiting = side.connect(), side.connect()
            waiting.feed(get(f"{path}?index=3", bearer("team")))
            reading.feed(get(path, bearer("team")) * 3)
            await side.settled(reading)
            side.context.gate.tokens = tokens("admin")
            reading.feed(get(path, bearer("team")))
            await side.cases.register(port=9)
            await side.settled(waiting)

            assert reading.sent.count(b"HTTP/1.1 200 ") == 3
            assert reading.sent.count(b"HTTP/1.1 40") == 1
            assert waiting.sent.startswith(b"HTTP/1.1 40")

    in_virtual_time(scenario)


@pytest.mark.parametrize("path", ["/services/web", "/v1/health/service/web"])
def test_blocking_queries_hold_no_task_and_end_one_by_one(path):
    async def scenario(sides):
        side, tasks = sides.fast, len(asyncio.all_tasks())
        short, gone, *others = wires = [side.connect() for _ in range(200)]
        for wire in wires:
            wait = "1s" if wire is short else "5m"
            wire.feed(get(f"{path}?index=3&wait={wait}", bearer("team")))
        await side.settled(short)
        gone.abort()
        await asyncio.sleep(2 * ALL.keep_alive_s)
        assert short.sent.startswith(b"HTTP/1.1 200 ")
        assert side.context.watchers.count == len(others)
        assert len(asyncio.all_tasks()) == tasks

        await side.cases.register(port=9, service_id="the-new-one")
        await side.settled(others[-1])
        assert all(b"the-new-one" in wire.sent for wire in others)
        assert side.context.watchers.count == 0

    in_virtual_time(scenario)


def test_only_the_stream_of_a_revoked_token_ends():
    async def scenario(sides):
        side = sides.fast
        revoked, kept = side.connect(), side.connect()
        revoked.feed(get("/events?service=web", bearer("team")))
        kept.feed(get("/events?service=web", bearer("reader")))
        await side.settled(kept)
        assert b"web-1" in revoked.sent
        side.context.gate.tokens = tokens("reader")
        await side.cases.register(port=9, service_id="the-new-one")
        await asyncio.sleep(1)

        assert (b"the-new-one" in kept.sent, kept.is_closing()) == (True, False)
        assert (b"the-new-one" in revoked.sent, revoked.is_closing()) == (False, True)

    in_virtual_time(scenario)
