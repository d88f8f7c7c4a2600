"""Three replicas that serve xDS, instances, and the callers that must follow them."""

import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Self

import grpc
import httpx
from grpc_health.v1 import health_pb2, health_pb2_grpc

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import TIMEOUT_S, metric
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.programs import SHOWN_CHARACTERS
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import LOOK_EVERY_S, MAX_WAIT_S, wait_until
from tests.clients.xds_callers import (
    CALLER_HEADER,
    LANGUAGES,
    TRANSPORTS,
    Caller,
    Document,
    Envoy,
    GrpcProgram,
    Registry,
    envoy_config,
)
from tests.clients.xds_link import Link

SERVICES = ("web", "shop")
# gRPC takes one name and one port for all replicas. The first replica's DNS has it.
XDS_HOSTS = {"a": "127.0.0.11", "b": "127.0.0.12", "c": "127.0.0.13"}
REPLICAS_NAME = "replicas.service.consul"
# So many calls in a row must reach exactly the expected instances.
CALLS = 12
REJECTIONS = "registry_xds_rejections_total"
REJECTED = "An xDS client rejected its configuration"


class Instance(health_pb2_grpc.HealthServicer):
    """One instance of `web` and one of `shop`, which a test treats alike.

    It answers calls even while its check fails, so only the registry can tell callers.
    """

    def __init__(self, name: str, answered: dict[str, str], stack: ExitStack) -> None:
        self.name = name
        self.is_healthy = True
        # Of its answers; gRPC's is UNAVAILABLE for all but 200.
        self.status = 200
        self._answered = answered
        web = stack.enter_context(_WebServer(self))
        stack.callback(web.stop)
        shop = grpc.server(stack.enter_context(ThreadPoolExecutor(2)))
        health_pb2_grpc.add_HealthServicer_to_server(self, shop)
        self.ports = {
            "web": web.server_address[1],
            "shop": shop.add_insecure_port(f"{LOOPBACK}:0"),
        }
        shop.start()
        stack.callback(lambda: shop.stop(None).wait(TIMEOUT_S))

    def Check(  # noqa: N802
        self, request: health_pb2.HealthCheckRequest, context: grpc.ServicerContext
    ) -> health_pb2.HealthCheckResponse:
        if request.service == "check":
            status = "SERVING" if self.is_healthy else "NOT_SERVING"
            return health_pb2.HealthCheckResponse(status=status)
        caller = dict(context.invocation_metadata()).get(CALLER_HEADER, "")
        self._answered[str(caller)] = self.name
        if self.status != 200:
            context.abort(grpc.StatusCode.UNAVAILABLE, "the instance is broken")
        return health_pb2.HealthCheckResponse(status="SERVING")


class _WebServer(ThreadingHTTPServer):
    """``serve_forever`` would poll, and a shared site has dozens of idle servers."""

    def __init__(self, instance: Instance) -> None:
        super().__init__((LOOPBACK, 0), _WebHandler)
        self.instance = instance
        self._is_stopped = False
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        while not self._is_stopped:
            self.handle_request()

    def stop(self) -> None:
        self._is_stopped = True
        with socket.create_connection(self.server_address, TIMEOUT_S):  # Wakes it.
            self._thread.join()


class _WebHandler(BaseHTTPRequestHandler):
    server: _WebServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with suppress(ConnectionError):  # Envoy resets the connections that it drops.
            super().handle()

    def do_GET(self) -> None:
        instance = self.server.instance
        if self.path == "/health":
            self.send_response(200 if instance.is_healthy else 503)
        else:
            self.send_response(instance.status)
        self.send_header("Content-Length", str(len(instance.name)))
        self.end_headers()
        self.wfile.write(instance.name.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


class XdsSite:
    """Ends all that it has started."""

    registry: Registry

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.callers: list[Caller] = []
        self._stack = ExitStack()
        self._ports = ReservedPorts()
        # By gRPC program: the instance that got its last call.
        self._answered: dict[str, str] = {}
        self._registered: set[str] = set()

    def __enter__(self) -> Self:
        self._stack.callback(self._ports.close)
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    # -- the registry

    def start(self, tokens_file: Path | None = None, admin_token: str = "") -> None:
        """Start the replicas. With tokens they also have a certificate."""
        xds_port = self._ports.take()
        name_server = f"{LOOPBACK}:{self._ports.take_with_udp()}"
        common, ca_file = {}, None
        if tokens_file:
            tls = Authority(self.folder).issue("replica", dns=(REPLICAS_NAME,))
            ca_file = tls.ca_file
            common = {
                "SERVICE_REGISTRY_TOKENS_FILE": str(tokens_file),
                "SERVICE_REGISTRY_TLS_CERT_FILE": str(tls.cert_file),
                "SERVICE_REGISTRY_TLS_KEY_FILE": str(tls.key_file),
            }

        def settings(node_id: str) -> dict[str, str]:
            xds = {"SERVICE_REGISTRY_XDS_BIND": f"{XDS_HOSTS[node_id]}:{xds_port}"}
            dns = {"SERVICE_REGISTRY_DNS_BIND": name_server} if node_id == "a" else {}
            return common | xds | dns

        self.cluster = self._stack.enter_context(
            process_cluster(self.folder, settings=settings, start=False)
        )
        self.registry = Registry(
            http_ports=[int(each.url.rpartition(":")[2]) for each in self.cluster],
            xds_hosts=list(XDS_HOSTS.values()),
            xds_port=xds_port,
            name=REPLICAS_NAME,
            name_server=name_server,
            ca_file=ca_file,
        )
        self._http = self._stack.enter_context(
            httpx.Client(
                verify=ssl.create_default_context(cafile=ca_file),
                headers={"Authorization": f"Bearer {admin_token}"} if ca_file else {},
                timeout=TIMEOUT_S,
                trust_env=False,
            )
        )
        for replica in self.cluster:
            replica.start()
        wait_until(lambda: all(map(self._is_ready, self.cluster)), "a ready cluster")
        for host in XDS_HOSTS.values():
            where = {"name": "replicas", "host": host, "port": xds_port}
            self.ask("POST", "/register", where | {"ttl_seconds": 0})

    def _is_ready(self, replica: ReplicaProcess) -> bool:
        assert replica.is_running, replica.log.read_text()
        try:
            return self._send(replica, "GET", "/ready?leader=1").is_success
        except httpx.TransportError:
            return False

    def _send(
        self, replica: ReplicaProcess, method: str, path: str, body: object = None
    ) -> httpx.Response:
        url = replica.url
        if self.registry.ca_file:
            url = url.replace("http:", "https:")
        name = {"sni_hostname": REPLICAS_NAME}
        return self._http.request(method, url + path, json=body, extensions=name)

    def ask(self, method: str, path: str, body: object = None) -> Document:
        replica = next(each for each in self.cluster if each.is_running)
        reply = self._send(replica, method, path, body)
        assert reply.is_success, reply.text
        return reply.json()

    def for_both(self, method: str, path: str, body: object = None) -> None:
        """Send a request for each service, whose name replaces {} in the path."""
        for service in SERVICES:
            self.ask(method, path.replace("{}", service), body)

    # -- instances

    def instance(self, name: str) -> Instance:
        """Start an instance that is not registered yet."""
        return Instance(name, self._answered, self._stack)

    def register(self, instance: Instance, suffix: str = "", **fields: object) -> None:
        """Its ids are `web-NAME` and `shop-NAME`; ``suffix`` names other services."""
        often = {"interval_seconds": 0.5, "failures": 1, "timeout_seconds": 10}
        checks = {
            "web": {"path": "/health"},
            "shop": {"kind": "grpc", "path": "check"},
        }
        for service, port in instance.ports.items():
            body = {
                "name": service + suffix,
                "service_id": f"{service}-{instance.name}",
                "host": LOOPBACK,
                "port": port,
                "check": checks[service] | often,
            }
            self.ask("POST", "/register", body | fields)
        self._registered.add(instance.name)

    def add(self, name: str, suffix: str = "", **fields: object) -> Instance:
        instance = self.instance(name)
        self.register(instance, suffix, **fields)
        return instance

    def remove(self, *names: str) -> None:
        for name in names:
            self.for_both("DELETE", f"/deregister/{{}}-{name}")
            self._registered.remove(name)

    def remove_all(self) -> None:
        self.remove(*self._registered)

    def listed(self) -> set[str]:
        """Return the instances that our own API lists in one of the services."""
        return {
            each["service_id"].partition("-")[2]
            for service in SERVICES
            for each in self.ask("GET", f"/services/{service}")["instances"]
        }

    # -- callers

    @property
    def envoys(self) -> list[Envoy]:
        return [each for each in self.callers if isinstance(each, Envoy)]

    @property
    def programs(self) -> list[GrpcProgram]:
        return [each for each in self.callers if isinstance(each, GrpcProgram)]

    def envoy(self, name: str, config: Document, *options: str) -> Envoy:
        return self._keep(Envoy(name, self.folder, self._ports, config, options))

    def start_callers(
        self, token: str = "", prefix: str = "", *, own_routes: bool = False
    ) -> list[Caller]:
        """Start Envoy with each transport, and the program of each language."""
        registry, first = replace(self.registry, token=token), len(self.callers)
        for transport in TRANSPORTS:
            config = envoy_config(transport, registry, own_routes=own_routes)
            self.envoy(prefix + transport, config)
        for language in LANGUAGES:
            name = prefix + language
            self._keep(
                GrpcProgram(name, self.folder, language, registry, self._answered)
            )
        return self.callers[first:]

    @contextmanager
    def _link(self) -> Iterator[tuple[Registry, Link]]:
        with closing(Link((XDS_HOSTS["a"], self.registry.xds_port))) as link:
            hosts = [LOOPBACK] * len(XDS_HOSTS)
            yield replace(self.registry, xds_hosts=hosts, xds_port=link.port), link

    @contextmanager
    def distant_program(self, language: str) -> Iterator[tuple[GrpcProgram, Link]]:
        """Run a program that reaches the first replica over a slow link."""
        with self._link() as (far, link):
            name, far = f"distant-{language}", replace(far, name=LOOPBACK)
            program = GrpcProgram(name, self.folder, language, far, self._answered)
            try:
                yield program, link
            finally:
                program.kill()

    @contextmanager
    def distant_envoy(
        self, transport: str, token: str = ""
    ) -> Iterator[tuple[Envoy, Link]]:
        """Run an Envoy that reaches the first replica over a slow link."""
        with self._link() as (far, link):
            config = envoy_config(transport, replace(far, token=token))
            envoy = Envoy(f"distant-{transport}", self.folder, self._ports, config)
            try:
                yield envoy, link
            finally:
                envoy.kill()

    def _keep[AnyCaller: Caller](self, caller: AnyCaller) -> AnyCaller:
        self._stack.callback(caller.kill)
        self.callers.append(caller)
        return caller

    # -- what is expected of them

    def until[AnyCaller: Caller](
        self,
        is_done: Callable[[AnyCaller], bool],
        what: str,
        callers: Iterable[AnyCaller],
    ) -> dict[str, float]:
        """Try the callers in turn. Return after how many seconds each was done."""
        start_s, waiting, took_s = time.monotonic(), list(callers), {}
        while waiting:
            caller = waiting.pop(0)
            if is_done(caller):
                took_s[caller.name] = time.monotonic() - start_s
                continue
            assert time.monotonic() - start_s < MAX_WAIT_S, (
                f"{caller.name} does not {what}. It calls {caller.calls(CALLS)}; last"
                f" failure: {caller.last_failure}\n"
                + caller.log.read_text()[-SHOWN_CHARACTERS:]
            )
            waiting.append(caller)
            time.sleep(LOOK_EVERY_S / len(waiting))
        return took_s

    def expect(self, *names: str, headers: Mapping[str, str] = {}) -> dict[str, float]:
        """Wait until the calls of each caller reach these instances, and no others."""

        def is_done(caller: Caller) -> bool:
            reached = set()
            for _ in range(CALLS):
                reached.add(caller.call(headers))
                if not reached <= set(names):
                    return False
            return reached == set(names)

        return self.until(is_done, f"call just {names}", self.callers)

    def expect_no_rejection(self) -> None:
        for envoy in self.envoys:
            assert envoy.count("update_success"), envoy.name
            assert not envoy.count("update_rejected"), envoy.log.read_text()
        for replica in self.cluster:
            assert replica.logged(REJECTED) == []
            if replica.is_running and not self.registry.ca_file:
                assert metric(replica.url, REJECTIONS) == 0
