"""A replica behind a slow link, while the cluster takes writes."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.deadlines import ELECTION, note_missed_deadline
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import ReplicaProcess, environment
from bench.launchers.waiting import MAX_WAIT_S, wait_until
from cluster.config import KIB
from registry.replication.consensus import VIEW_FRESH_S
from tests.programs.chaos.beds.relay import Relays
from tests.support.processes.doctor import problems

pytestmark = pytest.mark.e2e

COMMAND = (sys.executable, "-m", "tests.e2e.cluster.short_log", "serve")
# With 6 KB each, the snapshot has three pieces.
INSTANCES = 110
READS = (
    "/services/shop",
    "/route/shop",
    "/v1/health/service/shop",
    "/eureka/apps",
    "/eureka/apps/SHOP",
)
# The promise is 2 s. The rest is for a busy machine.
NEAR_S = 3.0


class Site:
    """Three replicas with relays between them, and a client that writes."""

    def __init__(
        self, cluster: ProcessCluster, relays: Relays, dns_ports: dict[str, int]
    ) -> None:
        self.leader = cluster.leader()
        self.follower = cluster.others(self.leader)[0]
        # When each write was acknowledged, and its index.
        self.written: list[tuple[float, int]] = []
        self._cluster = cluster
        self._relays = relays
        self._dns_port = dns_ports[self.follower.node_id]

    def narrow(self, bytes_per_s: float) -> None:
        for other in self._cluster.others(self.follower):
            self._relays.narrow(
                other.node_id, self.follower.node_id, bytes_per_s=bytes_per_s
            )

    def write(self) -> None:
        number = 1 + len(self.written) % INSTANCES
        body = {
            "service_id": f"shop-{number}",
            "name": "shop",
            "host": LOOPBACK,
            "port": number,
            "ttl_seconds": 0,
            "metadata": {str(key): os.urandom(500).hex() for key in range(6)},
        }
        reply = ask(self.leader.url, "/register", method="POST", body=body)
        assert reply.status == 200, reply.body
        self.written.append((time.monotonic(), reply.index))

    def write_until_snapshot(self) -> None:
        before = len(self.leader.logged("Made a snapshot"))
        for _ in range(INSTANCES + 10):
            self.write()
        wait_until(
            lambda: len(self.leader.logged("Made a snapshot")) > before, "a snapshot"
        )

    def write_until(self, condition: Callable[[], bool], what: str) -> None:
        """Write between two looks, which makes at most 300 KB/s."""

        def has_come() -> bool:
            self.write()
            return condition()

        wait_until(has_come, what)

    def answers(self) -> set[int | str]:
        """Return the follower's status codes, in all protocols."""
        url = self.follower.url
        query = dns.message.make_query("shop.service.consul", "A")
        answer = dns.query.udp(query, LOOPBACK, MAX_WAIT_S, self._dns_port)
        return {
            *(ask(url, path).status for path in ("/ready", *READS)),
            ask(url, "/v3/discovery:clusters", method="POST", body={}).status,
            dns.rcode.to_text(answer.rcode()),
        }


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with closing(ReservedPorts()) as ports:
        raft = {name: ports.take() for name in "abc"}
        dns_ports = {name: ports.take_with_udp() for name in raft}
        nowhere = ports.take()  # Its own address would lead its peers past the relays.

        def settings(me: str) -> dict[str, str]:
            peers = {p: nowhere if p == me else relays.port(me, p) for p in raft}
            return {
                "SERVICE_REGISTRY_PEERS": ",".join(
                    f"{peer}={LOOPBACK}:{port}" for peer, port in peers.items()
                ),
                "SERVICE_REGISTRY_RAFT_BIND": f"{LOOPBACK}:{raft[me]}",
                "SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{dns_ports[me]}",
            }

        with (
            Relays(raft) as relays,
            process_cluster(
                tmp_path, with_key=True, settings=settings, start=False
            ) as cluster,
        ):
            for replica in cluster:
                replica.command = COMMAND
            cluster.start()
            yield Site(cluster, relays, dns_ports)


def _installs(replica: ReplicaProcess) -> int:
    return len(replica.logged("Installed a snapshot"))


def test_i10_it_refuses_reads_while_behind_and_needs_one_snapshot(
    site: Site, tmp_path: Path
) -> None:
    follower, disk = site.follower, tmp_path / site.follower.node_id
    follower.kill()
    shutil.rmtree(disk)
    site.write_until_snapshot()
    site.narrow(128 * KIB)
    term = site.leader.told("term")
    follower.start()
    wait_until(lambda: any(disk.glob("incoming-*")), "the first piece of a snapshot")
    site.write_until_snapshot()
    site.write_until(lambda: _installs(follower) > 0, "the snapshot's install")
    assert site.answers() == {503, "SERVFAIL"}

    site.narrow(800 * KIB)
    site.write_until(lambda: follower.is_ready, "readiness")
    long_ago_s = time.monotonic() - NEAR_S
    due = max(index for at_s, index in site.written if at_s < long_ago_s)
    assert ask(follower.url, "/services?limit=1").index >= due
    if site.leader.told("term") == term:
        dropped = site.leader.logged("Dropped log that a follower still needs")
        assert _installs(follower) == 1, dropped
    else:  # Only a leader keeps the log for a follower, so the next one lacks it.
        note_missed_deadline(ELECTION)
    wait_until(lambda: site.answers() == {200, "NOERROR"}, "answers in all protocols")


def test_i10_a_ready_replica_that_falls_behind_says_so(site: Site) -> None:
    follower, url = site.follower, site.follower.url
    site.write()
    wait_until(lambda: ask(url, "/services/shop").index > 0, "the first write")
    for path in 2 * READS:  # So that the fast path has stored its answers.
        assert ask(url, path).status == 200
    site.narrow(8 * KIB)

    site.write_until(lambda: ask(url, "/ready").status == 503, "the end of readiness")

    assert follower.logged("This replica lags behind the leader")[0]["lag_s"] >= 10
    # The lag falls a little whenever a write arrives, so it may be under 10 s again.
    # But the age must cover the oldest write that the replica still lacks.
    seen_s = time.monotonic() - VIEW_FRESH_S
    listed = ask(url, "/v1/health/service/shop")
    reply = ask(url, "/services/shop")
    lacked_s = min(at_s for at_s, index in site.written if index > reply.index)
    behind_ms = int((seen_s - lacked_s) * 1000)
    assert int(reply.headers["X-Registry-Age-Ms"]) >= behind_ms > NEAR_S * 1000
    assert int(listed.headers["X-Consul-LastContact"]) >= behind_ms
    doctor = subprocess.run(
        (sys.executable, "-m", "registry", "doctor", "--output", "json"),
        env=environment({"SERVICE_REGISTRY_URL": site.leader.url}),
        capture_output=True,
        check=False,
        timeout=MAX_WAIT_S,
    )
    assert problems(doctor.stdout)["lagging"].startswith(f"{follower.node_id}: ")
    assert b'registry_degraded{code="lagging"} 1' in ask(url, "/metrics").body

    site.narrow(0)
    wait_until(lambda: follower.is_ready, "readiness")
    wait_until(
        lambda: "X-Registry-Age-Ms" not in ask(url, "/services/shop").headers,
        "an answer without an age",
    )
