"""DNS of whole replicas: the start, and a machine with several addresses."""

import socket
import sys
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import MAX_WAIT_S, wait_until
from registry.http.access import token_file
from tests.support.machine.lan import lan

pytestmark = pytest.mark.e2e

BIND = "SERVICE_REGISTRY_DNS_BIND"
# A connected socket takes an answer only from the address that it has asked.
ASK = """
import socket, sys
from dns.message import from_wire, make_query
for address in sys.argv[1:]:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.settimeout(10)
        sock.connect((address, 8600))
        sock.send(make_query("ns.consul", "ANY").to_wire())
        print(from_wire(sock.recv(512)).answer[0][0])
"""


def test_i10_servfail_without_a_quorum_and_a_warning_beside_tokens(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    ports = ReservedPorts()
    request.addfinalizer(ports.close)
    port = ports.take_with_udp()
    tokens = tmp_path / "tokens.toml"
    tokens.write_text(token_file.entry("ops", {}, admin=True) % token_file.mint()[1])
    settings = {
        BIND: f"{LOOPBACK}:{port}",
        "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
        "SERVICE_REGISTRY_OPEN_METRICS": "1",
    }
    query = dns.message.make_query("web.service.consul", "A")
    with process_cluster(tmp_path, settings=lambda _: settings, start=False) as cluster:
        replica = cluster["a"]
        replica.start()
        wait_until(lambda: replica.get("/health") is not None, "the start")
        wait_until(lambda: bool(replica.logged("Listening")), "its ports")

        for send in (dns.query.udp, dns.query.tcp):
            answer = send(query, LOOPBACK, MAX_WAIT_S, port)
            assert answer.rcode() == dns.rcode.SERVFAIL

        metrics = ask(replica.url, "/metrics").body
        assert b'registry_dns_questions_total{rcode="SERVFAIL"} 2' in metrics
        assert b"Not described" not in metrics
        assert "DNS needs no token" in replica.log.read_text()


def test_a_taken_port_ends_the_start(tmp_path: Path) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind((LOOPBACK, 0))
        settings = {BIND: f"{LOOPBACK}:{other.getsockname()[1]}"}
        with process_cluster(
            tmp_path, size=1, settings=lambda _: settings, start=False
        ) as cluster:
            cluster[ALONE].start()

            assert cluster[ALONE].wait() == 1
            (line,) = cluster[ALONE].logged("Cannot start")
            assert BIND in str(line["reason"])


@pytest.mark.parametrize(
    ("bind", "addresses"),
    [
        ("0.0.0.0:8600", ["10.9.0.1", "10.9.0.2"]),
        ("[::]:8600", ["10.9.0.1", "10.9.0.2", "fd09::1", "fd09::2"]),
    ],
)
def test_an_answer_comes_from_the_address_that_was_asked(
    tmp_path: Path, bind: str, addresses: list[str]
) -> None:
    with (
        lan(
            tmp_path, {"server": addresses, "client": ["10.9.0.9", "fd09::9"]}
        ) as hosts,
        process_cluster(
            tmp_path, size=1, settings=lambda _: {BIND: bind}, start=False
        ) as cluster,
    ):
        replica = cluster[ALONE]
        replica.command = hosts["server"].command(*replica.command)
        replica.start()

        def answered() -> list[str]:
            return hosts["client"].run(sys.executable, "-c", ASK, *addresses).split()

        wait_until(lambda: bool(replica.logged("Listening")), "the start")
        wait_until(lambda: answered() == addresses, "an answer from each address")
