"""A real gateway keeps sessions: by routing keys, and under a stripped prefix."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack
from itertools import count

import aiohttp
import httpx
import pytest
from aiohttp import web

from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import Program
from bench.launchers.waiting import wait_until
from tests.clients.gateway_site import Site
from tests.clients.running import SOURCES, installed, on_path
from tests.clients.xds_callers import Document, Envoy

pytestmark = pytest.mark.clients

HASHED = {"balancing": {"policy": "consistent_hash"}}
USERS = range(1, 61)
SOCKETS = 6


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path_factory.mktemp("sessions"), stack)


def split(pct: int) -> Document:
    shares = {"v1": 100 - pct, "v2": pct}.items()
    return {
        "routes": [{"split": [{"subset": {"version": v}, "pct": p} for v, p in shares]}]
    }


def gateway(
    site: Site,
    service: str,
    policy: Document,
    options: str,
    ports: list[int] | None = None,
) -> Envoy:
    """Start a gateway before two versions. Its path /plain has no key."""
    site.ask("PUT", f"/services/{service}/policy", policy)
    for version, port in enumerate(ports or [site.one, site.two], 1):
        site.add(service, port, version=f"v{version}")
    envoy = site.envoy(service, f"--route /plain={service} {options}", "all")
    wait_until(lambda: "LIVE" in envoy.admin("/ready"), "a ready gateway")
    wait_until(
        lambda: reached(site, f"{envoy.url}/plain", {}) == {"one", "two"}, "both"
    )
    return envoy


def reached(site: Site, url: str, headers: Document, calls: int = 4) -> set[str]:
    replies = [
        site.http.send(httpx.Request("GET", url, headers=headers)) for _ in range(calls)
    ]
    return {r.json()["name"] if r.is_success else r.text for r in replies}


@pytest.mark.parametrize("policy", [HASHED, split(50)], ids=["hashed", "split"])
def test_each_key_keeps_its_instance(site: Site, policy: Document) -> None:
    (service,) = policy
    keys = {"own": "cookie", "named": "cookie:user", "address": "address"}
    routes = " ".join(f"--route /{path}={service};key={k}" for path, k in keys.items())
    options = f"{routes} --trusted-proxies 1 --remove-header X-Registry-Key"
    url = gateway(site, service, policy, options).url
    forged = {"X-Registry-Key": "1", "X-Registry-Split": "1"}

    for path, header, value in (
        ("own", "Cookie", "a=b; registry-key={}"),
        ("named", "Cookie", "superuser=1; user={}; a=b"),
        ("named", "X-Forwarded-For", "192.0.2.{}"),
        ("address", "X-Forwarded-For", "192.0.2.{}"),
        ("address", "X-Forwarded-For", "2001:db8::{}"),
    ):
        sent = [forged | {header: value.format(user)} for user in USERS]
        found = {frozenset(reached(site, f"{url}/{path}", each)) for each in sent}
        assert found == {frozenset(["one"]), frozenset(["two"])}, value
    assert reached(site, f"{url}/plain", forged, 60) == {"one", "two"}


def test_growing_share_keeps_its_users(site: Site) -> None:
    url = gateway(site, "grows", split(20), "--route /=grows;key=cookie:user").url

    def at_canary() -> set[int]:
        return {
            u for u in USERS if "two" in reached(site, url, {"Cookie": f"user={u}"}, 1)
        }

    first = at_canary()
    assert 6 <= len(first) <= 18
    site.ask("PUT", "/services/grows/policy", split(60))
    wait_until(lambda: len(at_canary()) >= 30, "the next step")
    assert first < at_canary()


@pytest.mark.parametrize("is_broken", [False, True])
def test_stranger_with_many_cookies_decides_no_verdict(
    site: Site, is_broken: bool
) -> None:
    """The stranger fails at a good canary, and succeeds at a broken one."""
    name = f"judged-{is_broken:d}"
    url = gateway(
        site, name, split(50), f"--route /={name};key=cookie --trusted-proxies 1"
    ).url

    def call(key: int, address: str, query: str) -> set[str]:
        headers = {"Cookie": f"registry-key={key}", "X-Forwarded-For": address}
        return reached(site, f"{url}/?{query}", headers, 1)

    at_canary = [u for u in USERS if call(u, f"192.0.2.{u}", "a") == {"two"}]
    if is_broken:  # Or its calls would move before the verdict.
        site.ask(
            "PUT",
            f"/services/{name}/policy",
            split(50) | {"breaker": {"mode": "monitor"}},
        )
    turns = count()
    verdict, until_s = "", time.monotonic() + 180
    while verdict not in ("good", "worse") and time.monotonic() < until_s:
        for user in USERS:
            fails = is_broken and user in at_canary and next(turns) % 7 < 3
            call(user, f"192.0.2.{user}", "status=500" if fails else "a")
        for key in at_canary * 4:
            call(key, f"2001:db8:0:{key}::1", "a" if is_broken else "status=500")
        versions = site.ask("GET", f"/services/{name}/traffic")["versions"]
        verdict = next(one["verdict"] for one in versions if one["version"] == "v2")
        assert is_broken or name not in str(site.ask("GET", "/breakers"))
    assert verdict == ("worse" if is_broken else "good"), versions


@pytest.mark.gate
@pytest.mark.parametrize("policy", [{}, split(50)], ids=["whole", "split"])
async def test_closed_websockets_move_no_key(site: Site, policy: Document) -> None:
    """Envoy takes each WebSocket that an instance closes for a broken connection."""
    name = f"sockets-{len(policy)}"
    ports = [site.ports.take() for _ in range(2)]
    all_open = asyncio.Barrier(SOCKETS)

    async def serve(request: web.Request) -> web.StreamResponse:
        port = request.transport.get_extra_info("sockname")[1]
        own = "one" if port == ports[0] else "two"
        socket = web.WebSocketResponse()
        if not socket.can_prepare(request):
            return web.json_response({"name": own})
        await socket.prepare(request)
        await socket.send_str(own)
        await all_open.wait()
        request.transport.close()
        return socket

    async def by_socket(headers: Document) -> str:
        async with session.ws_connect(envoy.url, headers=headers) as socket:
            (message,) = [one.data async for one in socket]
            return message

    async with AsyncExitStack() as stack:
        runner = web.ServerRunner(web.Server(serve))
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        for port in ports:
            await web.TCPSite(runner, LOOPBACK, port).start()
        session = await stack.enter_async_context(aiohttp.ClientSession())
        # With this, Envoy ejects by itself also where no split forces it to.
        policy = HASHED | (policy or {"breaker": {"compare": False}})
        route = f"--route /={name};key=cookie:user"
        envoy = await asyncio.to_thread(gateway, site, name, policy, route, ports)

        for user in range(2):
            headers = {"Cookie": f"user={user}"}
            before = await asyncio.to_thread(reached, site, envoy.url, headers)
            sockets = await asyncio.gather(*map(by_socket, [headers] * SOCKETS))
            after = await asyncio.to_thread(reached, site, envoy.url, headers)
            assert before == set(sockets) == after, user
        assert envoy.count("ejections_detected_consecutive_local_origin_failure")
        assert not envoy.count("ejections_enforced_total")


def test_first_call_already_has_the_key_of_its_new_cookie(site: Site) -> None:
    url = gateway(site, "new", HASHED, "--route /=new;key=cookie").url
    with httpx.Client(timeout=TIMEOUT_S, trust_env=False) as browser:
        first = browser.get(
            f"{url}/?cookie=a=b", headers={"X-Request-Id": "a; Domain=b"}
        )
        second = browser.get(url)

    assert set(first.cookies) == {"a", "registry-key"}
    assert "Domain" not in first.headers["set-cookie"]
    assert "set-cookie" not in second.headers
    assert len({r.json()["headers"]["x-registry-key"] for r in (first, second)}) == 1


@pytest.mark.parametrize("key", ["cookie", "address"])
def test_socket_io_works_with_two_versions_of_two_instances(
    site: Site, key: str
) -> None:
    def chat(*words: str) -> Program:
        command = [on_path("node"), SOURCES / "gateway" / "chat.js", *words]
        modules = {"NODE_PATH": str(installed("socket-io") / "node_modules")}
        program = Program(command, modules, site.folder / f"{words[0]}.log")
        site.stack.callback(program.kill)
        return program

    ports = [site.ports.take() for _ in range(4)]
    for name, port in zip(["one", "two"] * 2, ports, strict=True):
        chat("serve", name, str(port))
        site.wait_for(f"http://127.0.0.1:{port}")
    site.add(key, ports[2], version="v1")
    site.add(key, ports[3], version="v2")
    envoy = gateway(
        site, key, HASHED | split(50), f"--route /={key};key={key}", ports[:2]
    )

    chat("call", envoy.url, "cookies" if key == "cookie" else "").assert_succeeds()


def test_changed_path_gives_a_prefix_and_copies_of_cookies(site: Site) -> None:
    # For each route: its prefix, and for a cookie's path, that of its copy.
    routes = {
        "/a=paths/": ("/a", {"/app": "/a/app", "/ab/": "/a/ab/", "/": "", "/a": ""}),
        "/b/app=paths/app": ("/b", {"/app/x": "/b/app/x", "/apple": "", "/b": ""}),
        "/c=paths/app/v1": (None, {"/app": "/c", "/app/": "/c", "/app/v1/": "/c/"}),
        "/d=paths": (None, {"/app": "", "/d/x": ""}),
        "/=paths/app": (None, {"/app": "/", "/app/x": "/x", "/": "", "app": ""}),
    }
    url = gateway(site, "paths", HASHED, " ".join(f"--route {r}" for r in routes)).url
    cookie = "id=path=/x; Expires=Thu, 01 Jan 1970 00:00:00 GMT; pAth={}; HttpOnly"

    for route, (prefix, copies) in routes.items():
        sent = ["a=b", *map(cookie.format, copies)]
        reply = site.http.get(
            url + route.partition("=")[0],
            params={"cookie": sent},
            headers={"X-Forwarded-Prefix": "/forged"},
        )
        assert reply.json()["headers"].get("x-forwarded-prefix") == prefix
        added = [cookie.format(path) for path in copies.values() if path]
        assert reply.headers.get_list("set-cookie") == sent + added
