"""A leader that is asked for far more than it can answer, by hundreds at once."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, metric
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from bench.load.run import loads
from bench.load.spec import Load
from bench.load.stream import Stream, request
from tests.support.processes.duties import heartbeat, register

pytestmark = [pytest.mark.e2e, pytest.mark.realtime, pytest.mark.heavy]

CROWD = 400
# At most: it is ended when all is seen.
FLOOD_S = 60.0
INSTANCES = 200
# With it the targets of all take 10 ms: more than two seconds for the whole crowd.
METADATA = {f"key-{number}": "x" for number in range(64)}
ASKED = 50
SHED = "registry_requests_shed_total"


def test_reads_and_heartbeats_succeed_during_a_flood_of_listings(
    tmp_path: Path,
) -> None:
    with process_cluster(tmp_path) as cluster:
        cluster.keeps_its_leader(flood)


def flood(leader: ReplicaProcess) -> None:
    """List everything by hundreds at once, and ask for what matters beside them."""
    url = leader.url

    def fill(port: int) -> str:
        return register(url, "web", "10.0.0.1", port, metadata=METADATA)

    with ThreadPoolExecutor(8) as pool:
        ids = list(pool.map(fill, range(1, INSTANCES + 1)))
    listings = Load(
        urls=(url,),
        stream=Stream((request("GET", "/sd/prometheus"),)),
        connections=CROWD,
        seconds=FLOOD_S,
    )
    with loads(listings):
        wait_until(lambda: metric(url, SHED) > 0, "refused listings")
        for service_id in ids[:ASKED]:  # each by a connection of its own
            assert ask(url, "/services/web").status == 200
            assert heartbeat(url, service_id).status == 200
        register(url, "web", "10.0.0.2", 80)
        wait_until(lambda: metric(url, "registry_requests_waiting") > 0, "a line")
