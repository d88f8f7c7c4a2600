"""What the access log of a real Envoy becomes in the registry."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import cache
from pathlib import Path

import grpc
import pytest

from bench.fakes.access_logs import METHOD, entry, message
from bench.launchers.deadlines import expect_within
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from registry.protocols.xds.grpc import access_logs
from registry.protocols.xds.grpc.log_entries import call_in
from registry.selection.results import key_hash_of
from registry.support.names.addresses import NO_INSTANCE
from tests.clients.xds_callers import FAILED, Envoy, Registry, reporting_config
from tests.clients.xds_site import XdsSite
from tests.integration.registry.protocols.xds.grpc.serving import serving
from tests.support.until import until
from tests.support.xds_client import OPTIONS

pytestmark = pytest.mark.clients

FLOOD_S = 15
UPGRADE = "Connection: upgrade\r\nUpgrade: websocket\r\n"
BODY = "Content-Length: 9\r\n"
EMPTY = "Connection: close\r\nContent-Length: 0\r\n"
# By path: the service, the request's headers, the head of the answer before the
# instance closes, and the outcome and status of each attempt.
CALLS = {
    "/ok": ("web", "X-Registry-Key: ann\r\n", f"200 OK\r\n{EMPTY}", [("success", 200)]),
    "/retried": ("web", "", f"503 No\r\n{EMPTY}", [("success", 503)] * 2),
    "/not-found": (
        "web",
        "",
        f"200 OK\r\ngrpc-status: 5\r\n{EMPTY}",
        [("success", 404)],
    ),
    "/reset": ("web", "", "", [("reset", 0)] * 2),
    "/broken": ("web", "", f"200 OK\r\n{BODY}", [("reset", 200)]),
    "/websocket": ("web", UPGRADE, f"101 OK\r\n{UPGRADE}", [("success", 101)]),
    "/stalled-upload": ("web", BODY, "", [("suspect", 0)] * 2),
    "/hang-up": ("web", "", "", [("cancelled", 0)]),
    "/hang-up-in-upload": ("web", BODY, "", [("cancelled", 0)]),
    "/hang-up-in-handshake": ("web", UPGRADE, "", [("cancelled", 0)]),
    "/refused": ("dead", "", "", [("connect_error", 0)] * 2),
    "/failover": ("away", "", f"200 OK\r\n{EMPTY}", [("success", 200)]),
    "/nobody": ("empty", "", "", [("error", 0)]),
}


@pytest.mark.gate
async def test_each_kind_of_call(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    logged, arrived = defaultdict(list), set()
    monkeypatch.setattr("registry.protocols.xds.grpc.log_entries.PROMPT_MS", 60_000)
    monkeypatch.setattr(
        access_logs,
        "call_in",
        lambda e, *more: logged[e.request.path].append(call_in(e, *more)),
    )

    async def answer(
        reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with closing(writer), suppress(ConnectionError):
            path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
            arrived.add(path)
            if "hang-up" in path:
                await reader.read()
            elif head := CALLS[path][2]:
                writer.write(f"HTTP/1.1 {head}\r\n".encode())

    async def call(path: str, port: str) -> None:
        service, headers, *_ = CALLS[path]
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        with closing(writer), suppress(ConnectionError):
            writer.write(
                f"GET {path} HTTP/1.1\r\nHost: {service}\r\n{headers}\r\n".encode()
            )
            await (
                until(lambda: path in arrived) if "hang-up" in path else reader.read(1)
            )
            if path == "/broken":
                await reader.read()

    async with serving() as xds, await asyncio.start_server(answer, LOOPBACK, 0) as web:
        with ExitStack() as stack:
            ports = stack.enter_context(closing(ReservedPorts()))
            port = web.sockets[0].getsockname()[1]
            for name, at in (("web", port), ("dead", ports.take())):
                body = {"name": name, "host": LOOPBACK, "port": at}
                await xds.api.request("POST", "/register", body=body)
                policy = {"retry": {"on": ["reset", "503"]}}
                await xds.api.request("PUT", f"/services/{name}/policy", body=policy)
            for name, other in (("away", "web"), ("empty", "other")):
                await xds.api.request(
                    "PUT", f"/services/{name}/policy", body={"failover": [other]}
                )
            registry = Registry([], [LOOPBACK] * 3, xds.frontend.port, "", "")
            envoy = Envoy("envoy", tmp_path, ports, reporting_config(registry))
            stack.callback(envoy.kill)
            await asyncio.to_thread(
                wait_until, lambda: "LIVE" in envoy.admin("/ready"), "Envoy's start"
            )
            for path in CALLS:
                await call(path, envoy.url.rpartition(":")[2])
            await until(lambda: "/nobody" in logged)

    assert {
        path: [each and (each.outcome, each.status) for each in calls]
        for path, calls in logged.items()
    } == {path: row[-1] for path, row in CALLS.items()}
    assert [each.retry for each in logged["/retried"]] == [False, True]
    assert logged["/ok"][0].key_hash == key_hash_of("ann")
    named = [(c.service, c.instance) for c in logged["/failover"] + logged["/nobody"]]
    assert named == [("web", f"{LOOPBACK}:{port}"), ("empty", NO_INSTANCE)]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[XdsSite]:
    file, (token, digest) = tmp_path / "tokens.toml", token_file.mint()
    file.write_text(token_file.entry("admin", {}, admin=True) % digest)
    with XdsSite(tmp_path) as site:
        site.start(file, token)
        site.registry = replace(site.registry, token=token)
        yield site


def _cut_off(site: XdsSite) -> int:
    return sum(b["state"] != "closed" for b in site.ask("GET", "/breakers")["breakers"])


@pytest.mark.before_release
@pytest.mark.realtime
def test_failing_instances_leave_some_endpoints_and_come_back(site: XdsSite) -> None:
    instances = [site.add(name, host="localhost") for name in ("one", "two")]
    # Otherwise instances that fail alike are not ejected.
    site.ask("PUT", "/services/web/policy", {"breaker": {"compare": False}})
    envoy = site.envoy("envoy", reporting_config(site.registry))
    site.expect("one", "two")
    for each in instances:
        each.status = 500
    wait_until(lambda: envoy.call({}) == FAILED and _cut_off(site) > 0, "a breaker")
    for _ in range(40):
        assert envoy.call({}) == FAILED
        assert envoy.last_failure.startswith("500")
        time.sleep(0.05)
    began_s = time.monotonic()
    for each in instances:
        each.status = 200
    wait_until(lambda: set(envoy.calls(2)) == {"one", "two"}, "both", deadline_s=90)
    expect_within(45, time.monotonic() - began_s, "the return")
    (caller,) = site.ask("GET", "/services/web/callers")["callers"]
    assert caller["name"] == "gateway"


@pytest.mark.before_release
def test_plain_upstream_log_opens_a_breaker(site: XdsSite) -> None:
    site.add("good")
    site.add("bad").status = 500
    config = reporting_config(site.registry)
    (listener,) = config["static_resources"]["listeners"]
    manager = listener["filter_chains"][0]["filters"][0]["typed_config"]
    router = manager["http_filters"][-1]["typed_config"]
    logger = router["upstream_log"][0]["typed_config"]
    del (
        config["node"]["metadata"],
        manager["access_log"],
        router["upstream_log_options"],
    )
    del logger["additional_request_headers_to_log"]
    del logger["common_config"]["custom_tags"]
    envoy = site.envoy("envoy", config)
    wait_until(lambda: envoy.call({}) and _cut_off(site) > 0, "a breaker")


@pytest.mark.before_release
def test_grpc_statuses_open_a_breaker(site: XdsSite) -> None:
    site.add("good", tags=["grpc"])
    site.add("bad", tags=["grpc"]).status = 503
    envoy = site.envoy("envoy", reporting_config(site.registry))
    options = [*OPTIONS, ("grpc.default_authority", "shop")]
    with grpc.insecure_channel(envoy.url.removeprefix("http://"), options) as channel:

        def is_cut_off() -> bool:
            with suppress(grpc.RpcError):
                channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=5)
            listed = site.ask("GET", "/services/shop")["instances"]
            return [each["service_id"] for each in listed] == ["shop-good"]

        wait_until(lambda: is_cut_off() and _cut_off(site) > 0, "a breaker")


@pytest.mark.before_release
@pytest.mark.realtime
@pytest.mark.heavy
def test_flood_causes_no_election(site: XdsSite) -> None:
    registry = site.registry
    labels = [f"web {LOOPBACK}:{site.add(name).ports['web']}" for name in "abc"]
    term = site.ask("GET", "/cluster")["term"]
    # Most calls fail or are abandoned, which costs most.
    entries = [
        entry(labels[n % 3], (200, 500, 0)[n // 3 % 3], str(n)) for n in range(450)
    ]

    @cache
    def sent_at(now_s: int) -> bytes:
        for each in entries:
            each.common_properties.start_time.seconds = now_s
        return message(entries)

    trust = grpc.ssl_channel_credentials(registry.ca_file.read_bytes())
    options = [*OPTIONS, ("grpc.ssl_target_name_override", registry.name)]
    until_s = time.monotonic() + FLOOD_S

    def flood(host: str) -> None:
        headers = [("authorization", f"Bearer {registry.token}")]
        with grpc.secure_channel(f"{host}:{registry.xds_port}", trust, options) as to:
            sent = iter(lambda: sent_at(int(time.time())), None)
            call = to.stream_unary(METHOD).future(sent, FLOOD_S, headers)
            assert call.code().name in ("DEADLINE_EXCEEDED", "CANCELLED")

    hosts = [*registry.xds_hosts] * 40
    with ThreadPoolExecutor(len(hosts)) as pool:
        floods = pool.map(flood, hosts)
        while time.monotonic() < until_s:
            site.ask(
                "POST",
                "/register",
                {
                    "name": "job",
                    "host": LOOPBACK,
                    "port": 1,
                    "version": str(time.time()),
                },
            )
            time.sleep(0.5)
        list(floods)
    assert site.ask("GET", "/cluster")["term"] == term, "an election"
    assert all(each.logged("Reports of an Envoy are dropped") for each in site.cluster)
