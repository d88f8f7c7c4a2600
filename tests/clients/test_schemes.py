"""Real servers are called by the scheme and protocol that their registrations imply."""

import os
import select
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer

import grpc
import httpx
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import Program, spring_command
from bench.launchers.waiting import wait_until
from tests.clients.gateway_site import HTTPS, Site
from tests.clients.running import SOURCES, installed, on_path
from tests.clients.xds_callers import Envoy
from tests.support.pages import Shell, block_with

pytestmark = pytest.mark.clients

SPRING = "docs/guides/spring.md"
SPRING_START_S = 180.0
GRPC_CHECK = {"kind": "grpc"}
DIRECT = ("grpc.enable_http_proxy", 0)
SERVERS = {
    "uvicorn": "--port {} starlette.applications:Starlette --factory",
    "gunicorn": "--bind 127.0.0.1:{} --threads 2 wsgiref.simple_server:demo_app",
}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path_factory.mktemp("schemes"), stack)


@pytest.fixture(scope="module")
def sidecar(site: Site) -> Envoy:
    return site.envoy("sidecar", "--caller checkout --instance-ca-file ca.pem", "all")


def run(site: Site, name: str, *command: str | Path, **settings: str) -> None:
    site.stack.callback(Program(command, settings, site.folder / f"{name}.log").kill)


def wait_for_route(envoy: Envoy, name: str, port: int) -> None:
    endpoint = f"{name}::{LOOPBACK}:{port}:"
    wait_until(lambda: endpoint in envoy.admin("/clusters"), "the endpoint")
    routes = "/config_dump?resource=dynamic_route_configs"
    wait_until(lambda: f'"{name}"' in envoy.admin(routes), "the route")
    wait_until(lambda: not envoy.count("warming_clusters"), "the cluster")


def grpc_port(site: Site, *, with_tls: bool = False) -> int:
    server = grpc.server(site.stack.enter_context(ThreadPoolExecutor(2)))
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    if with_tls:
        key, pem = ((site.folder / f"edge.{x}").read_bytes() for x in ("key", "pem"))
        tls = grpc.ssl_server_credentials([(key, pem)])
        port = server.add_secure_port(f"{LOOPBACK}:0", tls)
    else:
        port = server.add_insecure_port(f"{LOOPBACK}:0")
    server.start()
    site.stack.callback(lambda: server.stop(None).wait(TIMEOUT_S))
    return int(port)


def relay(site: Site, port_for: Callable[[bytes], int]) -> int:
    """Open a port that passes each connection on by its first bytes, like Go's cmux."""

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            own = self.request
            there = LOOPBACK, port_for(own.recv(3, socket.MSG_PEEK))
            with suppress(OSError), socket.create_connection(there) as other:
                while ready := select.select([own, other], [], [], TIMEOUT_S)[0]:
                    if not (data := ready[0].recv(65_536)):
                        break
                    (other if ready[0] is own else own).sendall(data)

    server = site.stack.enter_context(ThreadingTCPServer((LOOPBACK, 0), Handler))
    threading.Thread(target=server.serve_forever).start()
    site.stack.callback(server.shutdown)
    return server.server_address[1]


def expect_serving(channel: grpc.Channel) -> None:
    with channel:
        check = health_pb2_grpc.HealthStub(channel).Check
        for _ in range(20):
            reply = check(health_pb2.HealthCheckRequest(), timeout=TIMEOUT_S)
            assert reply.status == reply.SERVING


def channel_to(envoy: Envoy, name: str) -> grpc.Channel:
    options = [DIRECT, ("grpc.default_authority", name)]
    return grpc.insecure_channel(envoy.url.removeprefix("http://"), options)


def test_tonic_calls_a_service_that_has_only_a_grpc_check(
    site: Site, sidecar: Envoy
) -> None:
    (former,) = site.ask("GET", "/services/shop")["instances"]
    site.ask("DELETE", f"/deregister/{former['service_id']}")
    site.add("shop", port := grpc_port(site), check=GRPC_CHECK)
    wait_for_route(sidecar, "shop", port)

    caller, env = installed("tonic") / "caller", os.environ | {"ENVOY_URL": sidecar.url}
    assert subprocess.check_output(caller, env=env, timeout=TIMEOUT_S) == b"SERVING\n"


def test_grpc_check_with_tls_gives_both(site: Site, sidecar: Envoy) -> None:
    check = GRPC_CHECK | {"id": "rpc", "tls": True, "tls_skip_verify": True}
    site.add("safe", port := grpc_port(site, with_tls=True), checks=[check])
    wait_for_route(sidecar, "safe", port)

    expect_serving(channel_to(sidecar, "safe"))


def test_port_may_serve_grpc_and_http1(site: Site, sidecar: Envoy) -> None:
    rpc = grpc_port(site)
    port = relay(site, lambda first: rpc if first == b"PRI" else site.one)
    site.add("rpc", port, check=GRPC_CHECK)
    for envoy in (sidecar, site.gateway):
        wait_for_route(envoy, "rpc", port)

    expect_serving(channel_to(sidecar, "rpc"))
    assert '"one"' in sidecar.call({"Host": "rpc"})
    ca_file = site.folder / "ca.pem"
    trust = grpc.ssl_channel_credentials(ca_file.read_bytes())
    expect_serving(grpc.secure_channel(site.url.partition("//")[2], trust, [DIRECT]))
    for version in ("1.1", "2"):  # Browsers use the latter.
        options = f"-s --noproxy * --cacert {ca_file} --http{version}".split()
        curl = [on_path("curl"), *options, f"{site.url}/grpc.health.v1.Health/page"]
        assert b'"one"' in subprocess.check_output(curl, timeout=TIMEOUT_S)


def test_gateway_passes_streams_and_trailers_of_http2(site: Site) -> None:
    node, port = (on_path("node"), SOURCES / "gateway" / "duplex.js"), site.ports.take()
    run(site, "duplex", *node, "serve", str(port))
    check = {"check": {"kind": "tcp"}, "initial_status": "starting"}
    site.add("duplex", port, tags=["h2c"], **check)
    gateway = site.envoy("duplex-gateway", "--route /=duplex", "all")
    wait_for_route(gateway, "duplex", port)
    site.wait_for(gateway.url)

    for call in (
        ("/", "text/plain"),
        ("/", "text/plain", "2"),
        ("/?q=é", "text/plain"),
        ("/", "application/grpc;charset=utf-8"),
        ("/", "application/grpc-web"),
    ):
        command = (*node, "call", gateway.url, *call)
        assert subprocess.check_output(command, timeout=TIMEOUT_S) == b"ab 7\n", call


@pytest.mark.realtime
@pytest.mark.parametrize("name", SERVERS)
def test_envoy_closes_idle_connections_first(
    site: Site, sidecar: Envoy, name: str
) -> None:
    port = site.ports.take()
    command = (sys.executable, "-m", name, *SERVERS[name].format(port).split())
    path = str(installed("uvicorn"))
    run(site, name, *command, PYTHONPATH=path, HOME=str(site.folder))
    site.add(name, port, check={"kind": "tcp"}, initial_status="starting")
    wait_for_route(sidecar, name, port)

    assert site.http.post(sidecar.url, headers={"Host": name}).status_code < 500
    closed = f"cluster.{name}.upstream_cx_destroy"
    wait_until(lambda: sidecar.count(f"{closed}_.*"), "the connection's end")
    assert sidecar.count(f"{closed}_remote") == 0


def test_slow_handshakes_and_responses_are_not_idle(site: Site, sidecar: Envoy) -> None:
    secure = site.echo("far", is_https=True)[0]

    def after_a_while(_: bytes) -> int:
        time.sleep(1.5)
        return secure

    site.add("far", port := relay(site, after_a_while), metadata=HTTPS)
    wait_for_route(sidecar, "far", port)

    reply = site.http.post(f"{sidecar.url}/?pause=1.5", headers={"Host": "far"})
    assert reply.text.endswith("last\n")


def test_gateway_checks_the_port_of_an_https_instance(site: Site) -> None:
    site.add("sticky", port := site.echo("sticky", is_https=True)[0], metadata=HTTPS)
    policy = {"balancing": {"policy": "consistent_hash"}, "failover": ["nowhere"]}
    site.ask("PUT", "/services/sticky/policy", policy)
    options = "--route '/=sticky;key=cookie' --instance-ca-file ca.pem"
    gateway = site.envoy("sticky-gateway", options, "all")
    wait_for_route(gateway, "sticky", port)

    wait_until(lambda: gateway.count("sticky.health_check.success") > 1, "two checks")
    assert not gateway.count("sticky.health_check.failure")
    assert site.http.get(gateway.url).status_code == 200


def test_spring_with_tls_is_called_by_https(site: Site, sidecar: Envoy) -> None:
    folder, port, proxy_port = site.folder, site.ports.take(), site.ports.take()
    script = block_with("bash", "keytool", SPRING) + 'echo "$JAVA_TOOL_OPTIONS"'
    login = f"//eureka:{(folder / 'admin').read_text()}@"
    (folder / "application.yaml").write_text(block_with("yaml", "defaultZone", SPRING))
    options = {
        "spring.application.name": "spring",
        "server.port": str(port),
        "server.ssl.certificate": f"{folder}/edge.pem",
        "server.ssl.certificate-private-key": f"{folder}/edge.key",
        "eureka.instance.ip-address": LOOPBACK,
        "eureka.instance.secure-port-enabled": "true",
    }
    run(
        site,
        "spring",
        *spring_command(installed("eureka-spring"), "example.Shop", folder, options),
        JAVA_TOOL_OPTIONS=Shell(folder).run(script).strip(),
        EUREKA_URLS=f"{site.urls[0].replace('//', login)}/eureka/",
    )
    proxy = (
        f"-m registry proxy --listen {LOOPBACK}:{proxy_port} --url {site.urls[0]}"
        " --token-file all --ca-file ca.pem --instance-ca-file ca.pem"
    )
    run(site, "proxy", sys.executable, *proxy.split())

    def is_serving() -> bool:
        with suppress(httpx.TransportError):
            return site.http.get(f"https://{LOOPBACK}:{port}").is_success
        return False

    wait_until(is_serving, "Spring's start", deadline_s=SPRING_START_S)
    wait_for_route(sidecar, "spring", port)

    assert sidecar.call({"Host": "spring"}) == str(port), sidecar.last_failure
    site.wait_for(f"http://{LOOPBACK}:{proxy_port}/spring/")
