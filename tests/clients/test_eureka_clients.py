"""Eureka's clients for Spring, Python and Node.js, configured as in the docs.

Each runs twice, as two instances of `shop`, with a token and all three replicas in its
URLs. The first instance is the caller that the test looks at.
"""

import re
import signal
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import ClassVar

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import END_S, Program, spring_command
from bench.launchers.waiting import wait_until
from registry.http.access.grants import Permission
from tests.clients.running import installed
from tests.clients.site import Site, Uses, answering
from tests.support.pages import Shell, block_with, example, replaced

pytestmark = pytest.mark.clients

SPRING_PAGE = "docs/guides/spring.md"
# A start of Spring takes about 7 s of a processor, of which it may get a small share.
START_S = 180.0


class Client(ABC):
    """How to start a kind of client, and how to read its log."""

    installation: str
    # The manual's program or configuration.
    source: str
    # Replacements that add a login, if the page shows its URLs without one.
    login: ClassVar[dict[str, str]] = {}
    # Patterns in its log.
    started: str
    delta: str
    cancelled: str
    complaint: str
    # Its own hash after it applied a delta, and the server's, if it compares them.
    hashes: str | None = None
    lease_s = 15

    def __init__(self, site: Site, *, with_tls: bool = False) -> None:
        self.site = site
        self.folder = installed(self.installation)
        ours = {
            "TOKEN": site.start(
                Permission.REGISTER, Permission.DISCOVER, with_tls=with_tls
            )
        }
        if with_tls:
            ours["http://eureka"] = "https://eureka"
        for port, url in zip((8100, 8110, 8120), site.cluster.urls, strict=True):
            ours[f"localhost:{port}"] = url.partition("//")[2]
        self.shown = replaced(self.source, self.login | ours)
        self.settings = self.trust(site.ca_file) if with_tls else {}

    @abstractmethod
    def trust(self, ca_file: str) -> dict[str, str]:
        """Return the environment in which it trusts this certificate authority."""

    @abstractmethod
    def start(self, port: int) -> Program: ...

    def uses(self, program: Program, port: int) -> Uses:
        def printed() -> set[int]:
            lists = ["", *logged(program, r"^\[[\d, ]*\]")]
            return set(map(int, re.findall(r"\d+", lists[-1])))

        return printed


class Spring(Client):
    installation = "eureka-spring"
    source = block_with("yaml", "defaultZone", SPRING_PAGE)
    login: ClassVar = {"http://localhost": "http://eureka:TOKEN@localhost"}
    started = "Started Shop"
    delta = "Got delta update"
    cancelled = r"current=DOWN(?s:.*)deregister +status: 200"
    # Not those about the test's calls, nor the supervisor's, which times out at a stop.
    complaint = r" (ERROR|WARN) (?!.*(dispatcherServlet|LoadBalancer|SupervisorTask))"
    hashes = r"do not match, client : (\w*), server : (\w*)"

    def trust(self, ca_file: str) -> dict[str, str]:
        shown = block_with("bash", "keytool", SPRING_PAGE)
        script = replaced(shown, {"ca.pem": ca_file}) + 'echo "$JAVA_TOOL_OPTIONS"'
        printed = Shell(self.site.folder).run(script)
        return {"JAVA_TOOL_OPTIONS": printed.strip()}

    def start(self, port: int) -> Program:
        configuration = self.site.folder / f"{port}.yaml"
        configuration.write_text(self.shown)
        settings = {
            "spring.config.location": str(configuration),
            "server.port": str(port),
            "eureka.instance.ip-address": LOOPBACK,
            "logging.level.com.netflix.discovery.DiscoveryClient": "debug",
            "management.endpoints.web.exposure.include": "serviceregistry",
        }
        return self.site.run(
            *spring_command(self.folder, "example.Shop", self.site.folder, settings),
            **self.settings,
        )

    def uses(self, program: Program, port: int) -> Uses:
        return answering(port, "/call")


class Python(Client):
    """It reads XML."""

    installation = "eureka-python"
    source = example("eureka_shop.py")
    started = "register successfully"
    delta = "merge delta"
    cancelled = "Try to do do_cancel"
    complaint = "WARNING|ERROR|Traceback"
    hashes = r"local\[(\w*)\], remote\[(\w*)\]"

    def trust(self, ca_file: str) -> dict[str, str]:
        return {"SSL_CERT_FILE": ca_file}

    def start(self, port: int) -> Program:
        # Its own logger writes from a thread, which loses the last lines.
        verbose = (
            "import logging, py_eureka_client.logger as its\n"
            "logging.basicConfig(); its.set_level('DEBUG')\n"
            "its.set_custom_logger(logging.getLogger())\n"
        )
        command = (sys.executable, "-c", verbose + self.shown, str(port))
        # Otherwise it loads all root certificates anew for each request.
        no_roots = str(self.site.folder)
        return self.site.run(
            *command,
            PYTHONPATH=str(self.folder),
            SSL_CERT_DIR=no_roots,
            **self.settings,
        )


class Node(Client):
    installation = "eureka-node"
    source = example("eureka_shop.js")
    started = "registered with eureka"
    delta = "retrieved delta successfully"
    cancelled = "de-registered with eureka"
    complaint = "FAILED|Error|Problem|Unknown"
    lease_s = 5

    def trust(self, ca_file: str) -> dict[str, str]:
        return {"NODE_EXTRA_CA_CERTS": ca_file}

    def start(self, port: int) -> Program:
        with_deltas = {"new Eureka({": "new Eureka({shouldUseDelta: true,"}
        verbose = replaced(self.shown, with_deltas) + 'client.logger.level("debug");'
        # With --eval there is no name of a script before the arguments.
        command = ("node", "--eval", verbose, "shop.js", str(port))
        return self.site.run(
            *command, NODE_PATH=str(self.folder / "node_modules"), **self.settings
        )


def logged(program: Program, pattern: str) -> list[str]:
    """Return each match with the rest of its line."""
    log = program.log.read_text(errors="replace")
    return [found[0] for found in re.finditer(f"(?:{pattern}).*", log, re.MULTILINE)]


def has_started(client: Client, program: Program) -> bool:
    program.assert_running()
    return bool(logged(program, client.started))


def assert_deltas_were_right(client: Client, program: Program) -> None:
    """A young replica asks for a full read after each delta, which hides faults."""
    assert logged(program, client.delta)
    if client.hashes is not None:
        for its, ours in re.findall(client.hashes, program.log.read_text()):
            assert its == ours


def id_of(site: Site, port: int) -> str:
    instances = site.ask("GET", "/services/shop?status=all")["instances"]
    assert isinstance(instances, list)
    (found,) = [one["service_id"] for one in instances if one["port"] == port]
    return str(found)


def follows_our_own_api(site: Site, uses: Uses, own: set[int]) -> None:
    def took(change: Callable[[], object], ports: set[int]) -> str:
        change()
        changed_s = time.monotonic()
        site.expect(uses, ports)
        return f"{time.monotonic() - changed_s:.2f} s"

    port = site.shop().port
    more = own | {port}
    body = {
        "name": "shop",
        "host": LOOPBACK,
        "port": port,
        "health_endpoint": "/health",
    }
    new = took(partial(site.ask, "POST", "/register", body), more)
    its_id = id_of(site, port)
    drained = took(partial(site.ask, "POST", f"/instances/{its_id}/drain", {}), own)
    back = took(partial(site.ask, "POST", f"/instances/{its_id}/undrain", {}), more)
    removed = took(partial(site.ask, "DELETE", f"/deregister/{its_id}"), own)
    site.tell(
        f"with its polling: new {new}, drained {drained}, undrained {back}, "
        f"removed {removed}"
    )


def obeys_overrides(site: Site, uses: Uses, caller: int, other: int) -> None:
    """Spring's actuator sets and removes a status override."""
    for status, ports in (
        ("OUT_OF_SERVICE", {caller}),
        ("CANCEL_OVERRIDE", {caller, other}),
    ):
        reply = ask(
            f"http://{LOOPBACK}:{other}",
            "/actuator/serviceregistry",
            method="POST",
            body={"status": status},
            headers={"Content-Type": "application/json"},
        )
        assert reply.status < 300, reply.body
        site.expect(uses, ports)


def survives_each_replica(site: Site, uses: Uses, own: set[int]) -> None:
    """Kill one after another, the leader first: the client's own is among them."""
    leader = site.cluster.leader()
    for lost in (leader, *site.cluster.others(leader)):
        lost.kill()
        site.replica = site.cluster.leader()
        shop = site.registered_shop()
        site.expect(uses, own | {shop.port})
        site.ask("DELETE", f"/deregister/{id_of(site, shop.port)}")
        site.cluster.start()
    site.expect(uses, own)


def survives_each_silent_replica(site: Site, uses: Uses, own: set[int]) -> None:
    """A lost machine closes no connection: only a timeout leads to the next one."""
    for lost in site.cluster:
        others = ProcessCluster({r.node_id: r for r in site.cluster.others(lost)})
        lost.send(signal.SIGSTOP)
        try:
            site.replica = others.leader()
            shop = site.registered_shop()
            site.expect(uses, own | {shop.port})
            site.ask("DELETE", f"/deregister/{id_of(site, shop.port)}")
        finally:
            lost.send(signal.SIGCONT)
        site.expect(uses, own)


@pytest.mark.parametrize(
    "kind", [Spring, Python, pytest.param(Node, marks=pytest.mark.gate)]
)
def test_a_client_registers_and_follows_the_instances(
    site: Site, kind: type[Client]
) -> None:
    client = kind(site)
    caller, other = site.ports.take(), site.ports.take()
    first, second = client.start(caller), client.start(other)
    wait_until(
        lambda: has_started(client, first) and has_started(client, second),
        "the start of both",
        deadline_s=START_S,
    )
    uses, both = client.uses(first, caller), {caller, other}
    site.expect(uses, both)

    follows_our_own_api(site, uses, both)
    site.assert_fast("/eureka/")
    if kind is Spring:
        obeys_overrides(site, uses, caller, other)

    second.process.terminate()
    site.expect(uses, {caller})
    second.process.wait(END_S)
    assert logged(second, client.cancelled)
    site.expect_deregistered(other)

    # What follows makes a client complain, with good reason.
    assert logged(first, client.complaint) + logged(second, client.complaint) == []
    assert_deltas_were_right(client, first)
    for replica in site.cluster:
        assert replica.logged("Request answered with a warning") == []

    # Its next heartbeat gets 404, so it registers again.
    site.ask("DELETE", f"/deregister/{id_of(site, caller)}")
    site.expect(uses, {caller})

    survives_each_replica(site, uses, {caller})
    survives_each_silent_replica(site, uses, {caller})

    first.kill()
    killed_s = time.monotonic()
    site.expect(site.listed, set())
    took_s = time.monotonic() - killed_s
    site.tell(f"delisted {took_s:.2f} s after its kill; its lease: {kind.lease_s} s")


@pytest.mark.parametrize("kind", [Spring, Python, Node])
def test_a_client_with_tls_deregisters_without_its_first_replica(
    site: Site, kind: type[Client]
) -> None:
    client, own = kind(site, with_tls=True), site.ports.take()
    program = client.start(own)
    wait_until(lambda: has_started(client, program), "its start", deadline_s=START_S)
    site.expect(client.uses(program, own), {own})
    its_id = id_of(site, own)

    site.replica = site.cluster["a"]
    site.lose_replica(signal.SIGKILL)
    program.process.terminate()
    program.process.wait(END_S)

    site.expect_deregistered(own)
    assert b"deregistered" in site.ask("GET", f"/instances/{its_id}").body
