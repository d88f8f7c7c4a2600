"""The real Envoy with the files of `registry envoy-config`, with tokens and TLS."""

import asyncio
import json
import ssl
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import aiohttp
import grpc
import pytest
from click.testing import CliRunner
from grpc_health.v1 import health_pb2, health_pb2_grpc

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from registry.commands.connect.envoy.command import envoy_config
from tests.clients.gateway_site import HOST, HTTPS, Site
from tests.clients.xds_callers import FAILED, Envoy
from tests.clients.xds_site import Instance

pytestmark = pytest.mark.clients


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path_factory.mktemp("gateway"), stack)


async def burst(session: aiohttp.ClientSession, path: str, calls: int) -> Counter[int]:
    async def status() -> int:
        async with session.get(path) as reply:
            await reply.read()
            return reply.status

    return Counter(await asyncio.gather(*(status() for _ in range(calls))))


@pytest.mark.gate
def test_longest_path_chooses_the_service(site: Site) -> None:
    for path, expected in {
        "/api?a=%2F": ("one", "/api?a=%2F"),
        "/api/a%20b": ("one", "/api/a%20b"),
        "/api/administer": ("one", "/api/administer"),
        "/api/admin?a": ("two", "/?a"),
        "/api//admin/users": ("two", "/users"),
    }.items():
        got = site.get(path, {"Host": "SHOP.example.com:8443"}).json()
        assert (got["name"], got["path"]) == expected
        assert got["headers"]["host"] == "SHOP.example.com:8443"


@pytest.mark.gate
def test_nothing_else_is_exposed(site: Site) -> None:
    for path in (
        "/", "/apiary", "/API", "/api/../x", "/api/%2e%2E/x", "/api/..%2Fx",
        "/api/..%5cx", "/api/..\\x", "/api/..;/x", "/api/.%2e;a/x", "/api//../../x",
    ):  # fmt: skip
        assert site.get(path).status_code in (400, 404), path
    for host in ("shop", "hidden", "example.com"):
        assert site.get("/api", {"Host": host}).status_code == 404
    assert "hidden" not in site.gateway.admin("/clusters")


@pytest.mark.gate
def test_clients_cannot_forge_headers(site: Site) -> None:
    names = (
        "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "x_forwarded_for",
        "forwarded", "x-real-ip", "x-envoy-original-path", "x-envoy-external-address",
    )  # fmt: skip
    got = site.get("/api", dict.fromkeys(names, "10.9.9.9")).json()["headers"]

    assert "10.9.9.9" not in str(got)
    assert (got["x-forwarded-for"], got["x-forwarded-proto"]) == (LOOPBACK, "https")
    hurried = site.get("/api?pause=0.05", {"x-envoy-upstream-rq-timeout-ms": "1"})
    assert "last" in hurried.text


def test_removed_header_chooses_no_route(site: Site) -> None:
    routes = [
        {"match": {f"header.{name}": "1"}, "subset": {"version": "v2"}}
        for name in ("x-staff", "x-beta")
    ]
    policy = {"routes": [*routes, {"subset": {"version": "v1"}}]}
    site.ask("PUT", "/services/beta/policy", policy)
    site.add("beta", site.two, version="v2")
    site.add("beta", site.one, version="v1")
    site.reach("/beta", "one")
    wait_until(lambda: '"two"' in site.get("/beta", {"X-Beta": "1"}).text, "the route")

    assert site.get("/beta", {"X-Staff": "1"}).json()["name"] == "one"


@pytest.mark.gate
@pytest.mark.parametrize("route", ["", "--route shop/cart=shop"])
def test_access_log_has_one_line_with_the_proxys_names(site: Site, route: str) -> None:
    name, trace_id = f"logging-{len(route)}", "12" * 16
    options = f"{route} --caller 50% --access-log {name}.jsonl"
    flush = ("--file-flush-interval-msec", "20")
    envoy = site.envoy(name, options, "all", flush)
    wait_until(lambda: "LIVE" in envoy.admin("/ready"), "a ready Envoy")
    url = envoy.url
    headers = {"Host": "shop", "traceparent": f"00-{trace_id}-{'ab' * 8}-01"}

    def lines(path: str) -> list[dict[str, object]]:
        text = (site.folder / f"{name}.jsonl").read_text()
        whole = map(json.loads, text.split("\n")[:-1])
        return [line for line in whole if line["path"] == path]

    wait_until(lambda: site.http.get(f"{url}/cart", headers=headers).is_success, "shop")
    site.http.get(f"{url}/cart/1?secret", headers=headers)
    refusal = site.http.get(f"{url}/none", headers={"Host": "unknown"})
    wait_until(lambda: lines("/none") and lines("/cart/1"), "both lines")

    (line,) = lines("/cart/1")
    assert [one["status"] for one in lines("/none")] == [refusal.status_code]
    assert all(isinstance(line.pop(key), int) for key in ("response_ms", "duration_ms"))
    assert all(line.pop(key) for key in ("timestamp", "request_id"))
    assert line == {
        "caller": "50%",
        "service": "shop",
        "protocol": "http",
        "method": "GET",
        "path": "/cart/1",
        "status": 200,
        "error": "-",
        "instance": f"{LOOPBACK}:{site.one}",
        "try_count": 1,
        "tried_instances": f"{LOOPBACK}:{site.one}",
        "trace_id": trace_id,
    }


@pytest.mark.gate
def test_sent_post_is_not_repeated(site: Site) -> None:
    headers = {"Host": HOST, "x-envoy-retry-on": "reset"}
    reply = site.http.post(f"{site.url}/api/once?break", headers=headers)

    assert reply.status_code == 503
    assert (site.folder / "one.out").read_text().count("/api/once") == 1


@pytest.mark.gate
async def test_websockets_uploads_and_javas_upgrade_pass(site: Site) -> None:
    async with site.session() as session, session.ws_connect("/api") as socket:
        await socket.send_str("hello")
        assert await socket.receive_str() == "hello"
    body = bytes(5_000_000)
    reply = site.http.put(f"{site.url}/api", headers={"Host": HOST}, content=body)
    assert reply.json()["size"] == len(body)
    assert site.get("/api", {"Connection": "Upgrade", "Upgrade": "h2c"}).is_success


@pytest.mark.gate
def test_service_may_register_later(site: Site) -> None:
    assert site.get("/late").status_code == 503
    site.add("late", site.two)
    site.reach("/late", "two")


@pytest.mark.gate
def test_command_warns_of_a_routing_key_that_keeps_no_instance(site: Site) -> None:
    def warns(route: str) -> bool:
        result = site.command(f"--route {route}", "all")
        assert result.exit_code == 0, result.output
        return "consistent_hash" in result.stderr

    assert warns("/=chat;key=cookie")
    assert not warns("/=chat")
    policy = {"balancing": {"policy": "consistent_hash"}}
    site.ask("PUT", "/services/chat/policy", policy)
    assert not warns("/=chat;key=cookie")


@pytest.mark.gate
def test_command_finds_all_replicas_and_names_obstacles(site: Site) -> None:
    result = site.command("--route /=unknown", "admin")

    assert all(f": {port}\n" in result.stdout for port in site.xds_ports.values())
    assert "administrator's token" in result.stderr
    assert "unknown has no healthy instance" in result.stderr
    for options, words in {
        "": "--discover '*'",
        "--route /=hidden": "--discover 'hidden'",
    }.items():
        result = site.command(options)
        assert (result.exit_code, result.stdout) == (1, "")
        assert words in result.stderr


@pytest.mark.gate
def test_without_routes_the_host_names_the_service(site: Site) -> None:
    envoy = site.envoy("sidecar", "--caller checkout", "all")

    wait_until(lambda: '"two"' in envoy.call({"Host": "hidden"}), "a call")


def test_service_may_mix_http_and_https(site: Site) -> None:
    site.add("secure", site.one)
    site.reach("/secure", "one")
    for name, host in (("by-ip", LOOPBACK), ("by-name", "localhost")):
        site.add("secure", site.echo(name, is_https=True)[0], host=host, metadata=HTTPS)
    site.reach("/secure", "one", "by-ip", "by-name")

    # An Envoy that calls without TLS gets no labels by which it could blame them.
    plain = site.ask("POST", "/v3/discovery:endpoints", {"resource_names": ["secure"]})
    assert str(plain).count("filter_metadata") == 1


@pytest.mark.parametrize("host", [LOOPBACK, "localhost"])
def test_instance_needs_a_trusted_certificate_for_its_host(
    site: Site, tmp_path: Path, host: str
) -> None:
    other = Authority(tmp_path).issue("other", dns=("other.invalid",))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(other.cert_file, other.key_file)
    server = site.stack.enter_context(HTTPServer((LOOPBACK, 0), BaseHTTPRequestHandler))
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever).start()
    site.stack.callback(server.shutdown)
    ports = {"san": server.server_port, "error": site.echo("own", is_https=True)[0]}
    for reason, port in ports.items():
        site.add(f"{reason}-{host}", port, host=host, metadata=HTTPS)
    envoy = site.envoy(host, f"--instance-ca-file {other.ca_file}", "all")
    wait_until(lambda: '"two"' in envoy.call({"Host": "hidden"}), "a call")

    for reason in ports:
        assert envoy.call({"Host": f"{reason}-{host}"}) == FAILED
        assert envoy.count(f"fail_verify_{reason}")


def test_gateway_with_a_wide_token_follows_only_its_services(site: Site) -> None:
    envoy = site.envoy("wide", "--caller wide --route /=admin", "all")
    wait_until(lambda: '"two"' in envoy.call({}), "a call")

    def names(field: str) -> list[str]:
        return [
            one["name"] for one in site.ask("GET", "/services/admin/callers")[field]
        ]

    wait_until(lambda: "wide" in names("callers"), "the caller")
    assert "wide" not in names("fetch_everything")
    assert "hidden" not in envoy.admin("/clusters")


def test_envoy_refuses_calls_at_its_memory_limit(site: Site) -> None:
    envoy = site.envoy("small", "--route /=admin --max-memory-mb 1")

    wait_until(lambda: envoy.call({}) and "overloaded" in envoy.last_failure, "a 503")


@pytest.mark.parametrize("name", ["canary", "least"])
async def test_retry_finds_the_living_one_of_two(site: Site, name: str) -> None:
    split = [{"subset": {"version": v}, "pct": p} for v, p in (("v1", 60), ("v2", 40))]
    policy = {
        "canary": {"routes": [{"split": split}]},
        "least": {"balancing": {"policy": "least_connections"}},
    }[name]
    site.ask(
        "PUT", f"/services/{name}/policy", policy | {"breaker": {"mode": "disabled"}}
    )
    site.add(name, site.one, version="v1")
    site.add(name, site.ports.take(), version="v2")
    envoy = site.envoy(name, f"--route /={name}", "all")
    wait_until(lambda: '"one"' in envoy.call({}), "a call")

    async with aiohttp.ClientSession(envoy.url) as session:
        assert await burst(session, "/?pause=0.2", 80) == {200: 80}
    assert envoy.count("upstream_rq_retry_success")


def test_replica_with_another_name_is_not_trusted(site: Site) -> None:
    result = site.command(f"--xds shop.invalid:{site.xds_ports['a']} --admin-port 1")
    text = result.stdout.replace(
        '"address": "shop.invalid"', f'"address": "{LOOPBACK}"'
    )
    envoy = Envoy("misled", site.folder, site.ports, json.loads(text))
    site.stack.callback(envoy.kill)

    wait_until(lambda: envoy.count("fail_verify_san"), "a refused certificate")


def test_replicas_without_xds_are_explained(tmp_path: Path) -> None:
    with process_cluster(tmp_path) as cluster:
        result = CliRunner().invoke(envoy_config, ["--url", cluster["a"].url])

    assert (result.exit_code, result.stdout) == (1, "")
    assert "SERVICE_REGISTRY_XDS_BIND" in result.stderr


def test_gateway_reports_its_calls(site: Site) -> None:
    def reporters() -> list[str]:
        site.get("/api")
        callers = site.ask("GET", "/services/shop/callers")["callers"]
        return [each["name"] for each in callers if each["traffic"]]

    # The Envoys of other tests may have reported, too.
    wait_until(lambda: "gateway" in reporters(), "the gateway's traffic metrics")


def test_grpc_passes(site: Site) -> None:
    site.add("rpc", Instance("rpc", {}, site.stack).ports["shop"], tags=["grpc"])
    wait_until(lambda: f"\nrpc::{LOOPBACK}" in site.gateway.admin("/clusters"), "rpc")
    trust = grpc.ssl_channel_credentials((site.folder / "ca.pem").read_bytes())
    direct = [("grpc.enable_http_proxy", 0)]
    with grpc.secure_channel(
        site.url.removeprefix("https://"), trust, direct
    ) as channel:
        check = health_pb2_grpc.HealthStub(channel).Check
        for _ in range(250):
            reply = check(health_pb2.HealthCheckRequest(), timeout=TIMEOUT_S)
            assert reply.status == reply.SERVING


def test_event_stream_outlasts_envoys_default_time_out(site: Site) -> None:
    url = f"{site.url}/api?pause=16"
    reply = site.http.get(url, headers={"Host": HOST}, timeout=16 + TIMEOUT_S)

    assert reply.text == "data: first\ndata: last\n"


async def test_no_call_fails_while_a_split_changes(site: Site) -> None:
    site.add("split", site.one, version="v1")
    site.add("split", site.two, version="v2")
    site.reach("/split", "one", "two")
    tester = {"match": {"header.x-old": "1"}, "subset": {"version": "v1"}}

    def release() -> None:
        for pct, names in [(0, ["one"]), (50, ["one", "two"]), (100, ["two"])] * 2:
            shares = {"v1": 100 - pct, "v2": pct}.items()
            split = [{"subset": {"version": v}, "pct": pct} for v, pct in shares]
            policy = {"routes": [tester, {"split": split}]}
            site.ask("PUT", "/services/split/policy", policy)
            site.reach("/split", *names)

    statuses: Counter[int] = Counter()
    steps = asyncio.create_task(asyncio.to_thread(release))
    async with site.session() as session:
        while not steps.done():
            statuses += await burst(session, "/split", 8)
    await steps

    assert set(statuses) == {200}
    assert site.get("/split", {"x-old": "1"}).json()["name"] == "one"
    assert not site.gateway.count("update_rejected")


def test_renewed_certificate_needs_no_restart(site: Site) -> None:
    address = (LOOPBACK, int(site.url.rpartition(":")[2]))
    former = ssl.get_server_certificate(address)
    site.certify("renew")

    wait_until(lambda: ssl.get_server_certificate(address) != former, "the renewal")


@pytest.mark.parametrize("balancing", ["", "p2c", "least_connections"])
async def test_no_get_fails_when_instances_and_replicas_are_killed(
    tmp_path: Path, balancing: str
) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        if balancing:
            policy = {"balancing": {"policy": balancing}}
            site.ask("PUT", "/services/mortal/policy", policy)
        port, process = site.echo("three")
        for each in (site.one, site.two, port):
            site.add("mortal", each)
        site.reach("/mortal", "one", "two", "three")
        async with site.session() as session:
            assert await burst(session, "/mortal", 80) == {200: 80}
            process.kill()
            process.wait()
            assert await burst(session, "/mortal", 80) == {200: 80}
            for replica in site.cluster:
                replica.kill()
            wait_until(lambda: not site.gateway.count("connected_state"), "the loss")
            assert await burst(session, "/mortal", 80) == {200: 80}
