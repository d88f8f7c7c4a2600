"""`registry canary --abort --unlist`, as the clients of each protocol see it."""

import hashlib
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import dns.message
import dns.query
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import environment
from bench.launchers.waiting import MAX_WAIT_S, wait_until

pytestmark = pytest.mark.e2e

PERMISSIONS = {"ops": "admin = true", "ci": 'discover = ["shop"]\npolicy = ["shop"]'}
HEADERS = {"Authorization": "Bearer ops", "Accept": "application/json"}
CONSUL = "/v1/health/service/shop?passing"


class Clients:
    def __init__(self, url, dns_port):
        self._url, self._dns_port = url, dns_port

    def ask(self, path, **how):
        return ask(self._url, path, headers=HEADERS, timeout_s=MAX_WAIT_S, **how)

    def start(self, port, version):
        body = {"name": "shop", "host": LOOPBACK, "port": port, "version": version}
        return self.ask("/register", method="POST", body=body)["service_id"]

    def run(self, line):
        settings = {"SERVICE_REGISTRY_URL": self._url, "SERVICE_REGISTRY_TOKEN": "ci"}
        return subprocess.run(
            [sys.executable, "-m", "registry", *line.split()],
            env=environment(settings),
            capture_output=True,
            text=True,
            check=False,
        )

    def _lists(self):
        yield {one["port"] for one in self.ask("/services/shop")["instances"]}
        yield {one["Service"]["Port"] for one in self.ask(CONSUL).json}
        for path in ("/eureka/apps", "/eureka/apps/delta"):
            apps = self.ask(path)["applications"]["application"]
            last = {i["port"]["$"]: i for app in apps for i in app["instance"]}
            yield {
                port
                for port, one in last.items()
                if one["status"] == "UP" and one["actionType"] != "DELETED"
            }
        query = dns.message.make_query("shop.service.consul", "SRV")
        reply = dns.query.udp(query, LOOPBACK, MAX_WAIT_S, self._dns_port)
        yield {one.port for records in reply.answer for one in records}

    def see(self, *ports):
        wait_until(lambda: all(one == {*ports} for one in self._lists()), f"{ports}")


@pytest.fixture
def clients(tmp_path):
    (tokens := tmp_path / "tokens.toml").write_text(
        "".join(
            f'[[token]]\nname = "{name}"\n{rights}\n'
            f'sha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n'
            for name, rights in PERMISSIONS.items()
        )
    )
    dns_ports = {}

    def settings(node_id):
        dns_ports[node_id] = ports.take_with_udp()
        return {
            "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
            "SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{dns_ports[node_id]}",
        }

    with (
        closing(ReservedPorts()) as ports,
        process_cluster(
            tmp_path, with_key=True, settings=settings, start=False
        ) as cluster,
    ):
        for replica in cluster:
            replica.headers = HEADERS
        cluster.start()
        follower = cluster.others(cluster.leader())[0]
        yield Clients(follower.url, dns_ports[follower.node_id])


def test_every_protocol_follows_the_unlisting(clients):
    clients.ask("/eureka/apps")
    old = clients.start(1, "v1")
    clients.start(2, "v2")
    clients.see(1, 2)
    wait_until(
        lambda: clients.ask("/services/shop/traffic")["callers_without_policies_count"],
        "the record of these callers",
    )
    assert "v2 --abort --unlist" in clients.run("canary shop v2 --abort").stderr
    index = clients.ask(CONSUL).headers["X-Consul-Index"]

    with ThreadPoolExecutor() as pool:
        blocked = pool.submit(clients.ask, f"{CONSUL}&index={index}")
        done = clients.run("canary shop --abort --unlist")
        assert done.returncode == 0, done.stderr
        assert len(blocked.result().json) == 1

    clients.start(3, "v2")
    clients.see(1)
    assert clients.ask("/services/shop/state")["health"] == "healthy"
    why = " ".join(clients.run("why shop").stdout.split())
    assert "its version is rolled back and unlisted" in why
    assert "release its version again" in why
    clients.ask(f"/deregister/{old}", method="DELETE")
    clients.see(2, 3)
    clients.start(4, "v1")
    clients.see(4)
    assert clients.run("canary shop v2 5").returncode == 0
    clients.see(2, 3, 4)
