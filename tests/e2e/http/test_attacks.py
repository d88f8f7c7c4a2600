"""Attacks on real replicas: they get no access, and other clients are served."""

from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import metric
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from bench.load.run import run
from tests.support.attacks import guarded_replica, guesses, half_requests, steady
from tests.support.processes.duties import heartbeat, listed, register

pytestmark = pytest.mark.e2e

ASKED = 20
SECONDS = 2.0


@pytest.mark.heavy
@pytest.mark.realtime
def test_half_requests_do_not_block_other_clients(cluster: ProcessCluster) -> None:
    def crowd(leader: ReplicaProcess) -> None:
        url = leader.url
        service_id = register(url, "web", "10.0.0.1", 80)
        known = listed(url, "web")
        with half_requests(url) as count:
            wait_until(lambda: metric(url, "process_open_fds") > count, "the crowd")
            for _ in range(ASKED):
                assert listed(url, "web") == known
                assert heartbeat(url, service_id).status == 200
            register(url, "web", "10.0.0.2", 80)

    cluster.keeps_its_leader(crowd)


def test_guessed_tokens_are_refused_without_slowing_others(tmp_path: Path) -> None:
    with guarded_replica(tmp_path) as (replica, token):
        holder = steady(replica.url, token, per_s=100.0, seconds=SECONDS)
        served, guessed = run(holder, guesses(replica.url, SECONDS))
        told = len(replica.logged("Audit"))

    assert (served.requests, served.errors) == (100 * SECONDS, 0)
    assert (guessed.requests, guessed.errors) == (0, 1_000 * SECONDS)
    assert 0 < told < 0.1 * guessed.errors
