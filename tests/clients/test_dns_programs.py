"""dig, HAProxy and nginx against three replicas, configured as docs/guides/dns.md says.

All three share one cluster and one story, as starting it takes most of the time.
"""

import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import END_S, ReplicaProcess
from bench.launchers.waiting import LOOK_EVERY_S, at_best_s, wait_until
from tests.clients.running import on_path
from tests.clients.site import Shop
from tests.support.figures import FIGURE
from tests.support.pages import block_with, replaced
from tests.support.processes.duties import register

pytestmark = [pytest.mark.clients, pytest.mark.gate]

PAGE = "docs/guides/dns.md"
PROMISED_S = 1.0
# How often each asks, by the configurations of the page.
POLLING_S = {"dig": 0.0, "haproxy": 0.5, "nginx": 1.0}
# nginx begins with a random address, so it takes many calls to miss none.
CALLS = 24
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    {server}
}}
"""

# Returns the addresses of the instances that a program uses now.
Uses = Callable[[], set[str]]


@dataclass
class Platform:
    """Replicas, instances on addresses of loopback with one port, and programs."""

    folder: Path
    stack: ExitStack
    ports: ReservedPorts
    cluster: ProcessCluster
    # The one that dig and nginx ask.
    replica: ReplicaProcess
    shop_port: int

    def shop(self, host: str, weight: int = 1) -> Shop:
        shop = self.stack.enter_context(Shop(host, self.shop_port, name=host))
        threading.Thread(target=shop.serve_forever, args=(LOOK_EVERY_S,)).start()
        self.stack.callback(shop.shutdown)
        check = {"path": "/health", "interval_seconds": 0.5, "failures": 1}
        register(
            self.replica.url, "shop", host, self.shop_port, weight=weight, check=check
        )
        return shop

    def listed(self) -> set[str]:
        instances = ask(self.replica.url, "/services/shop")["instances"]
        assert isinstance(instances, list)
        return {instance["host"] for instance in instances}

    def dig(self, *arguments: str) -> str:
        port = dns_address(self.replica).partition(":")[2]
        command = [on_path("dig"), "-r", f"@{LOOPBACK}", "-p", port, *arguments]
        return subprocess.check_output(command, text=True, timeout=END_S)

    def nsupdate(self, records: int) -> str:
        lines = [
            f"server {dns_address(self.replica).replace(':', ' ')}\nzone consul",
            *(f"add a{number}.consul 0 A 10.0.0.1" for number in range(records)),
            "send\n",
        ]
        return subprocess.run(
            [on_path("nsupdate")],
            input="\n".join(lines),
            capture_output=True,
            text=True,
            timeout=END_S,
        ).stderr

    def haproxy(self) -> int:
        port = self.ports.take()
        servers = {
            f"10.0.0.{number}:8600": dns_address(replica)
            for number, replica in enumerate(self.cluster, start=1)
        }
        text = block_with("haproxy", "resolvers", PAGE)
        file = self.folder / "haproxy.cfg"
        file.write_text(replaced(text, servers | {":8080": f"{LOOPBACK}:{port}"}))
        self.stack.enter_context(running(on_path("haproxy"), "-db", "-f", file))
        return port

    def nginx(self) -> int:
        port = self.ports.take()
        words = {
            ":9000": f":{self.shop_port}",
            "listen 8080": f"listen {LOOPBACK}:{port}",
            "10.0.0.1:8600": dns_address(self.replica),
        }
        server = replaced(block_with("nginx", "resolver", PAGE), words)
        file = self.folder / "nginx.conf"
        file.write_text(NGINX.format(server=server))
        command = (on_path("nginx"), "-e", "stderr", "-p", self.folder, "-c", file)
        self.stack.enter_context(running(*command))
        return port


def dns_address(replica: ReplicaProcess) -> str:
    return replica.settings["SERVICE_REGISTRY_DNS_BIND"]


@contextmanager
def running(*command: str | Path) -> Iterator[None]:
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def calls(port: int, count: int = CALLS) -> Counter[str]:
    """Return who answered the calls through a proxy."""

    def call() -> str:
        try:
            reply = ask(f"http://{LOOPBACK}:{port}", "/")
        except ConnectionError:
            return "nobody"
        return reply.body.decode() if reply.status == 200 else str(reply.status)

    return Counter(call() for _ in range(count))


@pytest.fixture
def platform(tmp_path: Path) -> Iterator[Platform]:
    ports = ReservedPorts()
    with ExitStack() as stack:
        stack.callback(ports.close)
        cluster = stack.enter_context(
            process_cluster(
                tmp_path,
                settings=lambda _: {
                    "SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{ports.take_with_udp()}"
                },
            )
        )
        follower = cluster.others(cluster.leader())[0]
        yield Platform(tmp_path, stack, ports, cluster, follower, ports.take())


@pytest.mark.realtime
def test_programs_follow_the_catalog_and_outlast_a_replica(
    platform: Platform, record_property: Callable[[str, object], None]
) -> None:
    light, heavy, failing = "127.0.0.11", "127.0.0.12", "127.0.0.13"
    platform.shop(light, weight=1)
    platform.shop(heavy, weight=3)
    haproxy, nginx = platform.haproxy(), platform.nginx()
    programs: dict[str, Uses] = {
        "dig": lambda: set(platform.dig("+short", "shop.service.consul").split()),
        "haproxy": lambda: set(calls(haproxy)),
        "nginx": lambda: set(calls(nginx)),
    }

    def expect(name: str, hosts: set[str]) -> None:
        wait_until(lambda: programs[name]() == hosts, f"{name} with {hosts}")

    for name in programs:
        expect(name, {light, heavy})
    assert 27 <= calls(haproxy, 40)[heavy] <= 33

    third = platform.shop(failing)

    def lateness_s() -> float:
        """Return how much later than its polling allows the slowest one notices."""
        third.is_healthy = True
        for name in programs:
            expect(name, {light, heavy, failing})
        third.is_healthy = False
        wait_until(lambda: failing not in platform.listed(), "the delisting")
        delisted_s = time.monotonic()
        took_s = {}
        for name in programs:
            expect(name, {light, heavy})
            took_s[name] = time.monotonic() - delisted_s
        told = ", ".join(f"{name} {s:.2f} s" for name, s in took_s.items())
        record_property(FIGURE, f"after the delisting: {told}")
        return max(took_s[name] - POLLING_S[name] for name in programs)

    expect_within(PROMISED_S, at_best_s(lateness_s, PROMISED_S), "the change")

    leader = platform.cluster.leader()
    # A busy machine has elections.
    lost = platform.cluster.others(leader)[0] if leader is platform.replica else leader
    lost.kill()
    until_s = time.monotonic() + 2 * max(POLLING_S.values())
    while time.monotonic() < until_s:
        for name, uses in programs.items():
            assert uses() <= {light, heavy}, name

    expect_within(PROMISED_S, at_best_s(lateness_s, PROMISED_S), "the change")


def test_dig_reads_every_kind_of_answer(platform: Platform) -> None:
    register(platform.replica.url, "Shop", "localhost", 9000, tags=["blue"])
    register(platform.replica.url, "Shop", "fd00::7", 9001, weight=2)
    for number in range(100):
        register(platform.replica.url, "large", f"10.1.0.{number}", 80)
    dig = platform.dig

    wait_until(lambda: dig("+short", "blue.shop.service.consul") == "127.0.0.1\n", "A")
    whole = " ".join(dig("_shop._tcp.service.dc1.consul", "SRV").split())

    assert "1 129 9000 7f000001.addr.consul." in whole
    assert "addr.consul. 0 IN AAAA fd00::7" in whole
    assert "Truncated, retrying in TCP" in dig("large.service.consul")
    assert len(dig("+short", "large.service.consul").split()) == 100
    assert "status: NXDOMAIN" in dig("other.service.consul")
    assert "status: REFUSED" in dig("example.com")
    assert dig("+short", "consul", "NS") == "ns.consul.\n"
    for transport in ("+notcp", "+tcp"):
        found = dig(transport, "+short", "blue.shop.service.dc1.dc.consul")
        assert found == "127.0.0.1\n"
        assert "status: FORMERR" in dig(transport, "+header-only", "+cookie")
        assert "status: NOTIMP" in dig(transport, "+header-only", "+opcode=15")
        assert "status: REFUSED" in dig("consul", "IXFR=1", transport, "+comments")
    # nsupdate sends a large update over TCP.
    for count in (1, 500):
        assert "update failed: NOTIMP" in platform.nsupdate(count)
