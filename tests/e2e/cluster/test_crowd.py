"""A crowd of handshakes at a throttled follower. bench/ measures the recovery."""

import os
import re
import socket
import ssl
import time
from collections import deque
from contextlib import suppress
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import pytest

from bench.launchers.cpu_limit import cpu_limit
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from registry.support.outbound.client_tls import as_operator
from tests.e2e.loadtest.own_cluster import own_cluster, run
from tests.support.processes.background import Background

pytestmark = [pytest.mark.slow, pytest.mark.realtime]

TTL_S = 6
# As many as 1,000 clients send to each of three replicas, and more patient than the
# doctor.
ARRIVALS_PER_S, PATIENCE_S = 110, 4.0
# As in the chart.
PROBE_TIMEOUT_S = 2.0


class Crowd(Background):
    """Clients at another address, which begin a handshake and give up."""

    def __init__(self, url):
        super().__init__("crowd")
        self._address = LOOPBACK, urlsplit(url).port

    def run(self):
        sent, context = ssl.MemoryBIO(), ssl.create_default_context()
        with suppress(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), sent, False, LOOPBACK).do_handshake()
        hello, waiting = sent.read(), deque()
        while not self.is_over:
            client = socket.create_connection(self._address, 10, ("127.0.0.2", 0))
            client.sendall(hello)
            waiting.append(client)
            if len(waiting) > ARRIVALS_PER_S * PATIENCE_S:
                waiting.popleft().close()
            self.pause(1 / ARRIVALS_PER_S)
        for client in waiting:
            client.close()


def test_an_overloaded_follower_passes_probes_keeps_leases_and_says_why(tmp_path):
    if os.geteuid() != 0:
        assert os.environ.get("CI") != "true", "a control group needs root"
        pytest.skip("a control group needs root")
    with cpu_limit(0.1) as limit, own_cluster(tmp_path) as cluster:
        leader = cluster.leader()
        follower = cluster.others(leader)[0]

        def probe():
            reply = ask(follower.url, "/ready", timeout_s=PROBE_TIMEOUT_S)
            assert reply.status == 200
            time.sleep(0.5)
            return reply.json.get("degraded", ())

        probe()
        limit(follower.pid)
        shop = {"name": "shop", "host": "10.0.0.1", "port": 80, "ttl_seconds": TTL_S}
        ask(leader.url, "/register", method="POST", body=shop, headers=leader.headers)
        with Crowd(follower.url):
            wait_until(lambda: "overload" in probe(), "the complaint", deadline_s=60)
            assert count_at(leader) == 1
            assert waiting_at(follower) > ARRIVALS_PER_S / 2
            _, said = run(cluster.urls, "doctor", "--output", "json", token="ops")
        notes = {one["code"]: one for one in said["findings"]}
        assert notes["overload"]["severity"] == "note"
        assert notes["cpu_throttled"]["severity"] == "note"
        assert "CPU limit of 0.1 cores" in notes["cpu_throttled"]["text"]
        wait_until(lambda: not count_at(leader), "the end of the lease", deadline_s=60)


def waiting_at(replica):
    ask_as_operator = as_operator(ssl.create_default_context())
    request = Request(f"{replica.url}/metrics", headers=replica.headers)
    with urlopen(request, timeout=30, context=ask_as_operator) as response:
        return float(
            re.search(rb"\nregistry_handshakes_waiting (.+)", response.read())[1]
        )


def count_at(replica):
    return ask(replica.url, "/health")["healthy_services"]
