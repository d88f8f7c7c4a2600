"""Every command and program of docs/guides/locks.md, run for real."""

import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import dns.message
import dns.query
import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import MAX_WAIT_S, wait_until
from tests.support.pages import TOP, Shell, block_with, blocks, replaced

pytestmark = pytest.mark.e2e

PAGE = "docs/guides/locks.md"


class Site:
    """One replica with DNS, and a shell that knows it."""

    def __init__(self, url, dns_port, shell, ports):
        self.url, self.dns_port, self.shell, self.ports = url, dns_port, shell, ports

    def run(self, script):
        return self.shell.run(script, SERVICE_REGISTRY_URL=self.url)

    @contextmanager
    def running(self, script):
        log = self.shell.folder / "log"
        process = self.shell.begin(f"exec {script}", log, SERVICE_REGISTRY_URL=self.url)
        try:
            yield process
        finally:
            process.terminate()
            process.wait(MAX_WAIT_S)

    def python(self, words):
        """Return the command that runs the page's program with these words."""
        file = self.shell.folder / "example.py"
        file.write_text(block_with("python", words, PAGE))
        return f"env PYTHONPATH={TOP} {sys.executable} {file}"

    def leading_ports(self, service):
        query = dns.message.make_query(f"leader.{service}.service.consul", "SRV")
        answer = dns.query.udp(query, LOOPBACK, MAX_WAIT_S, self.dns_port).answer
        return [record.port for records in answer for record in records]


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Iterator[Site]:
    ports = ReservedPorts()
    port = ports.take_with_udp()
    settings = {"SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{port}"}
    folder = tmp_path_factory.mktemp("replica")
    with process_cluster(folder, size=1, settings=lambda _: settings) as cluster:
        shell = Shell(tmp_path_factory.mktemp("shell"))
        yield Site(cluster[ALONE].url, port, shell, ports)
    ports.close()


def test_every_block_is_run_by_a_test_here():
    assert [len(blocks(language, PAGE)) for language in ("bash", "python")] == [3, 3]


def test_a_command_and_a_block_run_under_a_lock(site):
    assert "only one of us" in site.run(block_with("bash", "registry lock ", PAGE))
    assert int(site.run(site.python("registry.lock(")).split()[-1]) > 0


def test_a_primary_is_found_by_dns_and_hands_over_when_it_stops(site):
    first, second = site.ports.take(), site.ports.take()
    on_loopback = f"{sys.executable} -m http.server --bind {LOOPBACK}"
    starts = replaced(
        block_with("bash", "--elect", PAGE),
        {
            "python3 -m http.server": on_loopback,
            "5441": str(first),
            "5442": str(second),
        },
    )
    with ExitStack() as stack:
        started = [stack.enter_context(site.running(s)) for s in starts.splitlines()]
        by_port = dict(zip((first, second), started, strict=True))
        wait_until(lambda: bool(site.leading_ports("db")), "a leader")
        [port] = site.leading_ports("db")
        dig, *others = block_with("bash", "dig ", PAGE).splitlines()

        assert dig.endswith(" leader.db.service.consul SRV")
        for line in others:
            assert f"{port}" in site.run(
                line.replace("http://localhost:8100", site.url)
            )

        by_port.pop(port).send_signal(signal.SIGINT)
        wait_until(lambda: site.leading_ports("db") == [*by_port], "the hand-over")


def test_a_python_service_leads_and_ends_quietly(site):
    with site.running(site.python("me.leading()")) as process:
        wait_until(lambda: site.leading_ports("shop") == [9000], "the lead")

    assert process.returncode == -signal.SIGTERM
    assert site.leading_ports("shop") == []


def test_the_resource_refuses_a_lower_fence(site):
    assert site.run(site.python("sqlite3")).split() == ["written", "refused"]
