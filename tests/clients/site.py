"""What surrounds a client in a test, and the steps that all clients pass.

A site has three replicas, instances of the service `shop`, and the client's processes.
A client of Consul knows one follower only.
Instances are told apart by their ports.
"""

import re
import signal
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Self

import pytest

from bench.launchers.certificates import Authority
from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.deadlines import expect_within
from bench.launchers.http import Reply, ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.programs import Program
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import LOOK_EVERY_S, MAX_WAIT_S, at_best_s, wait_until
from registry.http.access import token_file
from registry.http.access.grants import Permission

PAGE = "docs/guides/consul-clients.md"
# Of the TTL checks on that page.
TTL_S = 5.0
# From the delisting until a client uses an instance no more, without its own polling.
PROMISED_S = 1.0
# So many calls in turn reach every instance that a test has at a time.
CALLS = 8

# Returns the ports of the instances that a client uses now.
Uses = Callable[[], set[int]]


class Shop(ThreadingHTTPServer):
    """An instance that answers with its name or port, even while its check fails.

    So a client can learn of the failure from the registry only.
    """

    def __init__(self, host: str = LOOPBACK, port: int = 0, name: str = "") -> None:
        super().__init__((host, port), _ShopHandler)
        self.port = self.server_address[1]
        self.name = name or str(self.port)
        self.is_healthy = True
        self.status, self.delay_s = 200, 0.0

    def fail(self) -> None:
        self.is_healthy = False


class _ShopHandler(BaseHTTPRequestHandler):
    server: Shop

    def do_GET(self) -> None:
        is_failing = self.path == "/health" and not self.server.is_healthy
        body = self.server.name.encode()
        time.sleep(self.server.delay_s)
        self.send_response(503 if is_failing else self.server.status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def answering(port: int, path: str, headers: Mapping[str, str] | None = None) -> Uses:
    """Return which instances answer calls through a client; 0 for a failed call."""

    def call() -> int:
        try:
            reply = ask(f"http://{LOOPBACK}:{port}", path, headers=headers)
        except ConnectionError:
            return 0
        return int(reply.body) if reply.status == 200 else 0

    return lambda: {call() for _ in range(CALLS)}


class Site:
    """Ends all that it has started, and shows the output of programs after a test."""

    cluster: ProcessCluster
    # The one that the client knows.
    replica: ReplicaProcess

    def __init__(self, folder: Path, tell: Callable[[str], None]) -> None:
        self.folder = folder
        self.ports = ReservedPorts()
        self.tell = tell
        self.ca_file = ""
        self._programs: list[Program] = []
        self._stack = ExitStack()

    def __enter__(self) -> Self:
        self._stack.callback(self.ports.close)
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()
        for program in self._programs:
            print(f"-- {program.log.name}\n{program.output}")  # noqa: T201

    # -- the registry

    def start(
        self, *rights: Permission, with_tls: bool = False, entries: str = ""
    ) -> str:
        """Start the replicas. With rights they ask for tokens: return one with those.

        It may register `shop` only, and discover all, as the page advises.
        ``entries`` are added to the file of tokens.
        """
        token, settings, headers = "", {}, {}
        if rights or entries:
            token, digest = token_file.mint()
            own, own_digest = token_file.mint()
            scopes = {r: ["shop" if r is Permission.REGISTER else "*"] for r in rights}
            file = self.folder / "tokens.toml"
            file.write_text(
                token_file.entry("client", scopes, admin=False) % digest
                + token_file.entry("test", {}, admin=True) % own_digest
                + entries
            )
            settings = {"SERVICE_REGISTRY_TOKENS_FILE": str(file)}
            headers = {"Authorization": f"Bearer {own}"}
        if with_tls:
            tls = Authority(self.folder).issue("replica", dns=("localhost",))
            settings["SERVICE_REGISTRY_TLS_CERT_FILE"] = str(tls.cert_file)
            settings["SERVICE_REGISTRY_TLS_KEY_FILE"] = str(tls.key_file)
            self.ca_file = str(tls.ca_file)
            patch = self._stack.enter_context(pytest.MonkeyPatch.context())
            patch.setenv("SSL_CERT_FILE", self.ca_file)
        self.cluster = self._stack.enter_context(
            process_cluster(self.folder, settings=lambda _: settings, start=False)
        )
        for replica in self.cluster:
            replica.headers = headers
            if with_tls:
                replica.url = f"https://localhost:{replica.url.rpartition(':')[2]}"
        self.cluster.start()
        self.replica = self.cluster.others(self.cluster.leader())[0]
        return token

    @property
    def address(self) -> str:
        return self.replica.url.removeprefix("http://")

    @property
    def urls(self) -> str:
        """For a client that knows all replicas; ``replica`` is the first."""
        replicas = (self.replica, *self.cluster.others(self.replica))
        return ",".join(one.url for one in replicas)

    def ask(self, method: str, path: str, body: object = None) -> Reply:
        url, headers = self.replica.url, self.replica.headers
        reply = ask(url, path, method=method, body=body, headers=headers)
        assert reply.status in (200, 201), reply.body
        return reply

    def listed(self, query: str = "") -> set[int]:
        """Return what our own API lists."""
        instances = self.ask("GET", f"/services/shop{query}")["instances"]
        assert isinstance(instances, list)
        return {instance["port"] for instance in instances}

    def assert_fast(self, path: str) -> None:
        """Assert that the fast path has answered requests below this path."""
        route = rf'registry_fast_duration_seconds_count{{.*route="{path}'
        scrapes = (ask(r.url, "/metrics", headers=r.headers) for r in self.cluster)
        assert any(re.search(route, scrape.body.decode()) for scrape in scrapes), path

    def kill_leader(self) -> None:
        """Kill the leader, which is not the client's replica, and wait for the next."""
        if self.cluster.leader() is self.replica:  # A busy machine has elections.
            others = ProcessCluster(
                {other.node_id: other for other in self.cluster.others(self.replica)}
            )
            self.replica.send(signal.SIGSTOP)
            others.leader()
            self.replica.send(signal.SIGCONT)
        leader = self.cluster.leader()
        assert leader is not self.replica
        leader.kill()
        self.cluster.leader()

    def lose_replica(self, number: signal.Signals) -> None:
        """Kill or freeze the client's replica; the test goes on with the leader."""
        self.replica.send(number)
        others = {one.node_id: one for one in self.cluster.others(self.replica)}
        self.replica = ProcessCluster(others).leader()

    # -- instances and programs

    def shop(self, port: int = 0) -> Shop:
        """Start an instance that is not registered yet."""
        shop = self._stack.enter_context(Shop(port=port))
        threading.Thread(target=shop.serve_forever, args=(LOOK_EVERY_S,)).start()
        self._stack.callback(shop.shutdown)
        return shop

    def registered_shop(self, tags: Sequence[str] = ()) -> Shop:
        """Start an instance, and register it by our own API."""
        shop = self.shop()
        check = {"path": "/health", "interval_seconds": 1, "failures": 1}
        address = {"host": LOOPBACK, "port": shop.port}
        body = {"name": "shop", "tags": list(tags), "check": check}
        self.ask("POST", "/register", body | address)
        return shop

    def run(self, *command: str | Path, **settings: str) -> Program:
        log = self.folder / f"{Path(command[0]).name}-{len(self._programs)}.log"
        program = Program(command, settings, log)
        self._programs.append(program)
        self._stack.callback(program.kill)
        return program

    # -- what is expected of a client

    def expect(self, uses: Uses, ports: set[int]) -> None:
        """Wait until both the registry and the client have exactly these instances."""
        end_s = time.monotonic() + MAX_WAIT_S
        for name, look in (("the registry lists", self.listed), ("it uses", uses)):
            while (found := look()) != ports:
                assert time.monotonic() < end_s, f"{name} {found}, not {ports}"
                time.sleep(LOOK_EVERY_S)

    def expect_deregistered(self, port: int) -> None:
        wait_until(lambda: port not in self.listed("?status=all"), "the deregistration")

    def expect_no_change(self, uses: Uses, ports: set[int], seconds: float) -> None:
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            assert self.listed() == ports
            assert uses() == ports
            time.sleep(5 * LOOK_EVERY_S)

    def expect_failure_is_noticed(
        self,
        uses: Uses,
        others: set[int],
        *,
        polling_s: float = 0.0,
        tags: Sequence[str] = (),
    ) -> None:
        """Add an instance by our own API, and let it fail once the client uses it."""

        def measure_s() -> float:
            shop = self.registered_shop(tags)
            self.expect(uses, others | {shop.port})
            shop.fail()
            wait_until(lambda: shop.port not in self.listed(), "the delisting")
            delisted_s = time.monotonic()
            self.expect(uses, others)
            return time.monotonic() - delisted_s

        bound_s = PROMISED_S + polling_s
        took_s = at_best_s(measure_s, bound_s)
        running = len(self.cluster.urls)
        self.tell(f"{took_s:.2f} s after the delisting, with {running} replicas")
        expect_within(bound_s, took_s, "dropping the failed instance")
