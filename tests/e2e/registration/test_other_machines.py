"""Services on several machines are registered where the others reach them."""

import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from bench.launchers.replica import COMMAND, TOP, ReplicaProcess
from bench.launchers.waiting import wait_until
from cluster.transport.keys import generate_key
from tests.support.machine.lan import Host, lan

pytestmark = pytest.mark.e2e

REPLICAS = {"a": "10.77.0.1", "b": "10.77.0.2", "c": "10.77.0.3"}
HOSTS = {
    **{name: (host, f"fd77::{name}") for name, host in REPLICAS.items()},
    "d": ("10.77.0.4", "fd77::d"),
    "e": ("10.77.0.55",),
}
# The first line is how some systems begin.
NAMES = """
::1 localhost
127.0.0.1 localhost
fd77::b registry
10.77.0.2 registry
"""
SERVICE = """
import sys
from registry.client import Registry
with Registry(sys.argv[1]) as registry:
    with registry.registered(sys.argv[2], port=80, ttl_s=1.5, drain_s=0) as me:
        print(me.host, flush=True)
        sys.stdin.read()
"""


@dataclass(frozen=True, slots=True)
class Site:
    """Five machines; three have a replica."""

    hosts: dict[str, Host]

    @contextmanager
    def service(self, where: str, name: str, urls: str) -> Iterator[str]:
        """Run a service on a host; give its first line: a warning, or its address."""
        command = self.hosts[where].command(sys.executable, "-c", SERVICE, urls, name)
        pipe = subprocess.PIPE
        with subprocess.Popen(
            command,
            cwd=TOP,
            stdin=pipe,
            stdout=pipe,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            assert process.stdout is not None
            yield process.stdout.readline().strip()
            process.communicate(timeout=30.0)

    def listed(self, name: str) -> list[str] | None:
        """Return the addresses of a service, as a replica elsewhere has them.

        None if that replica does not answer.
        """
        url = f"http://{REPLICAS['c']}:8100"
        ask = ("-m", "registry", "services", name, "--url", url, "--output", "json")
        answer = self.hosts["c"].run(sys.executable, *ask)
        if not answer:
            return None
        return [one["host"] for one in json.loads(answer)["instances"]]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Start a cluster on three machines."""
    folder = tmp_path_factory.mktemp("site")
    key = folder / "raft.key"
    key.write_text(generate_key() + "\n")
    key.chmod(0o600)
    peers = ",".join(f"{node_id}={host}:8101" for node_id, host in REPLICAS.items())
    replicas: list[ReplicaProcess] = []
    with lan(folder, HOSTS, names=NAMES) as hosts:
        found = Site(hosts)
        try:
            for node_id in REPLICAS:
                settings = {
                    "SERVICE_REGISTRY_NODE_ID": node_id,
                    "SERVICE_REGISTRY_PEERS": peers,
                    "SERVICE_REGISTRY_RAFT_KEY_FILE": str(key),
                    "SERVICE_REGISTRY_BIND": "0.0.0.0:8100",
                    "SERVICE_REGISTRY_DATA_DIR": str(folder / node_id),
                }
                replica = ReplicaProcess(
                    node_id, "", settings, folder / f"{node_id}.log"
                )
                replica.command = hosts[node_id].command(*COMMAND)
                replica.start()
                replicas.append(replica)
            wait_until(lambda: found.listed("none") == [], "a cluster that answers")
            yield found
        finally:
            for replica in replicas:
                replica.end()


@pytest.mark.parametrize(
    ("where", "urls", "expected"),
    [
        pytest.param("a", ["localhost:8100"], REPLICAS["a"], id="replica-here"),
        pytest.param(
            "a",
            ["localhost:8100", f"{REPLICAS['b']}:8100", f"{REPLICAS['c']}:8100"],
            REPLICAS["a"],
            id="one-replica-here",
        ),
        pytest.param("d", ["registry:8100"], "10.77.0.4", id="name-with-both-families"),
    ],
)
def test_service_is_registered_where_other_machines_reach_it(
    site: Site, where: str, urls: Sequence[str], expected: str
) -> None:
    with site.service(where, "web", ",".join(urls)) as host:
        assert host == expected
        assert site.listed("web") == [expected]


def test_run_says_that_others_cannot_call_a_program_on_loopback(site: Site) -> None:
    serve = ("-m", "http.server", "--bind", "127.0.0.1", "9000")
    run = ("-m", "registry", "run", "--url", f"{REPLICAS['a']}:8100", "--name", "shut")
    command = (sys.executable, *run, "--port", "9000", "--", sys.executable, *serve)
    pipe = subprocess.PIPE
    with subprocess.Popen(
        site.hosts["d"].command(*command), cwd=TOP, stderr=pipe, text=True
    ) as process:
        assert process.stderr is not None
        told = next(line for line in process.stderr if "others" in line.lower())
        process.terminate()
        process.communicate(timeout=30.0)

    assert "at 10.77.0.4, but port 9000 takes connections only at 127.0.0.1" in told


def test_program_on_loopback_beside_a_replica_is_registered_there(site: Site) -> None:
    serve = ("-m", "http.server", "--bind", "127.0.0.1", "9000")
    run = ("-m", "registry", "run", "--url", "localhost:8100", "--name", "near")
    options = ("--port", "9000", "--drain", "0")
    command = (sys.executable, *run, *options, "--", sys.executable, *serve)
    with subprocess.Popen(site.hosts["a"].command(*command), cwd=TOP) as process:
        try:
            wait_until(lambda: site.listed("near"), "the registration")
            assert site.listed("near") == ["127.0.0.1"]
        finally:
            process.terminate()


def test_service_moves_with_the_address_of_its_machine(site: Site) -> None:
    urls = ",".join(f"{host}:8100" for host in REPLICAS.values())
    with site.service("d", "moved", urls) as host:
        assert (host, site.listed("moved")) == ("10.77.0.4", ["10.77.0.4"])
        site.hosts["d"].replace_address("10.77.0.4", "10.77.0.9")

        wait_until(
            lambda: site.listed("moved") == ["10.77.0.9"], "the new address alone"
        )


WATCHES = """
import socket, sys
kept = []
for path in ("/events?service=none", "/services/none?index=1&wait=600s"):
    kept.append(socket.create_connection((sys.argv[1], 8100)))
    kept[-1].sendall(f"GET {path} HTTP/1.1\\r\\nHost: c\\r\\n\\r\\n".encode())
sys.stdin.read()
"""


@pytest.mark.before_release
def test_the_watches_of_a_dead_host_end(site: Site) -> None:
    client, address = site.hosts["e"], HOSTS["e"][0]

    def connections() -> int:
        return site.hosts["c"].run("ss", "-tn", "state", "established").count(address)

    command = client.command(sys.executable, "-c", WATCHES, REPLICAS["c"])
    with subprocess.Popen(command, stdin=subprocess.PIPE):
        wait_until(lambda: connections() == 2, "both watches")
        client.run("ip", "link", "set", "lan", "down")

        wait_until(lambda: not connections(), "their end", deadline_s=120)
