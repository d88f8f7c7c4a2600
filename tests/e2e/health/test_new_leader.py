"""What a change of leader means for many checks, with tokens and TLS."""

import signal
from functools import partial

import orjson
import pytest

from bench.fakes.instances import fake_instances, host
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_for, wait_until
from bench.load.sockets import ask_all
from bench.load.stream import request
from tests.e2e.loadtest.own_cluster import frozen, own_cluster, read

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]


def _fill(cluster, name, numbers, port, **more):
    bodies = [{"name": name, "host": host(n), "port": port, **more} for n in numbers]
    post = partial(
        request, "POST", "/register", headers=b"Authorization: Bearer ops\r\n"
    )
    url = cluster.leader().url.replace("localhost", LOOPBACK)
    ask_all(url, [post(orjson.dumps(body)) for body in bodies])


def _metric(replica, name):
    lines = ask(replica.url, "/metrics", headers=replica.headers).body.splitlines()
    return sum(float(one.split()[-1]) for one in lines if one.startswith(name.encode()))


def _change_leader(cluster):
    with frozen(former := cluster.leader()):
        wait_until(
            lambda: any(one.told("role") == "leader" for one in cluster.others(former)),
            "another leader",
        )
    return cluster.leader()


def _collect(replica):
    count = len(replica.logged("Collected"))
    replica.send(signal.SIGURG)
    return wait_for(
        lambda: replica.logged("Collected")[count:] or None, "a collection"
    )[0]


def test_checks_that_have_not_begun_are_late_and_keep_their_leases(tmp_path):
    check = {"path": "/health", "interval_seconds": 1, "timeout_seconds": 1}
    with (
        fake_instances() as fakes,
        own_cluster(tmp_path, defect="enter-checks-late") as cluster,
    ):
        # The lease lasts 8 s, and the next leader's checks begin after 12 s.
        _fill(cluster, "web", range(5), fakes.port, check=check, ttl_seconds=1)
        _fill(cluster, "dead", [5], fakes.port, check=check, ttl_seconds=1)
        wait_until(lambda: read(cluster, "/services/dead")["instances"], "a check")
        cluster.leader().kill()
        fakes.hang([5])
        leader = cluster.leader()

        lag = partial(_metric, leader, "registry_health_check_lag_seconds")
        wait_until(lambda: lag() > 9, "late checks")
        assert "checks_late" in read(cluster, "/health")["degraded"]
        wait_until(lambda: not read(cluster, "/services/dead")["instances"], "its end")
        assert len(read(cluster, "/services/web")["instances"]) == 5
        assert "expired" not in str(read(cluster, "/services/web/history"))
        assert lag() < 5


def test_checks_add_nothing_to_a_garbage_collection(tmp_path):
    count = 5_000
    with (
        fake_instances() as fakes,
        own_cluster(tmp_path, defect="report-collections") as cluster,
    ):
        _fill(cluster, "web", range(count), fakes.port, health_endpoint="/health")
        before = {replica: _collect(replica) for replica in cluster}
        for _ in range(3):
            leader = _change_leader(cluster)
            checks = partial(_metric, leader, "registry_health_checks_scheduled")
            wait_until(lambda checks=checks: checks() == count, "all checks")
            assert "checks_late" not in str(read(cluster, "/health"))
            for replica in cluster:
                found = _collect(replica)
                assert found["visited"] < before[replica]["visited"] + count
                assert found["dead"] < count
