"""`registry dev` serves the client of the earlier registry, and leaves no process."""

import os
import signal
from pathlib import Path

import dns.message
import dns.query
import pytest

from bench.launchers.dev import dev, family
from bench.launchers.dev_ports import free_base
from bench.launchers.http import TIMEOUT_S, try_ask
from bench.launchers.waiting import wait_until
from registry.commands.get_started.dev.cluster import HOST
from tests.support.pages import Shell
from tests.support.seed_client import SeedClient, seed_client

pytestmark = pytest.mark.e2e


def found_at(client: SeedClient) -> list[tuple[object, object, object]]:
    """Return id, host and port of each instance that a client is told of."""
    found = client.discover("example")
    return [(one["service_id"], one["host"], one["port"]) for one in found]


def use(urls: list[str], port: int) -> None:
    """Register, find, renew and leave as the seed's document shows it."""
    one, other = seed_client(urls[0]), seed_client(urls[1])
    service_id = one.register("example", "localhost", port)
    # What one replica has answered is known to another a moment later.
    expected = [(service_id, "localhost", port)]
    wait_until(lambda: found_at(other) == expected, "the same list at another replica")
    one.heartbeat()
    one.deregister()
    assert one.discover("example") == []


@pytest.mark.main_job
def test_the_seeds_client_uses_the_local_cluster_and_ctrl_c_ends_it(
    tmp_path: Path, closed_port: int
) -> None:
    base = free_base()
    data = tmp_path / "dev"
    urls = [f"http://{HOST}:{base + 10 * i}" for i in range(3)]
    with dev(base, data) as process:
        children = family(data)
        assert len(children) == 3
        for at in range(3):
            use(urls[at:] + urls[:at], closed_port)

        os.killpg(process.pid, signal.SIGINT)  # as a terminal does
        code = process.wait(20.0)

        assert code == 0
        assert family(data) == []
    assert [try_ask(url, "/health") for url in urls] == [None] * 3


def test_what_was_registered_is_there_at_the_next_start_also_by_dns(
    tmp_path: Path, closed_port: int
) -> None:
    base = free_base()
    data = tmp_path / "dev"
    url = f"http://{HOST}:{base}"
    with dev(base, data) as process:
        service_id = seed_client(url).register("kept", "localhost", closed_port)

        process.kill()
        process.wait(20.0)

        wait_until(lambda: family(data) == [], "the children's end")
    with dev(base, data, "--dns"):
        found = seed_client(url).discover("kept")

        assert [i["service_id"] for i in found] == [service_id]
        query = dns.message.make_query("kept.service.consul", "TXT")
        for port in (base + 3, base + 13, base + 23):
            answer = dns.query.udp(query, HOST, timeout=TIMEOUT_S, port=port)
            assert answer.rcode().name == "NOERROR"


def test_read_replicas_serve_the_printed_commands_with_tokens_and_tls(tmp_path: Path):
    base, data = free_base(readers=2), tmp_path / "dev"
    with dev(base, data, "--secure", "--read-replicas", "2"):
        said = data.with_suffix(".out").read_text()
        assert f"r2 (https://{HOST}:{base + 40}): read replica" in said
        assert f"URL=https://{HOST}:{base + 30},https://{HOST}:{base + 40}\n" in said
        exports = [line for line in said.splitlines() if "export " in line]
        use = "registry register web 10.0.0.7 80 --ttl 0 && registry services web"
        assert "10.0.0.7" in Shell(tmp_path).run("\n".join([*exports, use]))
