"""How long a replica with a full catalog takes from its start to being ready."""

import os
import signal
import time
from itertools import islice

from bench.launchers.cluster import process_cluster
from bench.launchers.http import metric
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from bench.load.sockets import ask_all
from bench.runs.results import Outcome, cost, figure
from bench.scenarios import large_catalog
from bench.scenarios.stage import Stage

WORKLOAD = (
    "Three replicas get 100,000 registrations over HTTP. One is killed and started, "
    "then all three are."
)
READY_S = 5.0
DEADLINE_S = 60.0


def run(stage: Stage) -> Outcome:
    """Kill and restart a follower, then all three."""
    size, folder = stage.size, stage.folder
    with process_cluster(folder) as cluster:
        wanted = [*islice(large_catalog.requests(), size.registrations)]
        began_s = time.monotonic()
        ask_all(cluster.urls, wanted, size.connections)
        filled_s = time.monotonic() - began_s
        cluster.wait_caught_up()
        follower = cluster.others(cluster.leader())[0]
        log_bytes = sum(f.stat().st_size for f in (folder / "a").glob("wal-*"))
        follower.kill()
        one_s = _ready_after_s([follower])
        for replica in cluster:
            os.kill(replica.pid, signal.SIGKILL)
        for replica in cluster:
            replica.wait()
        all_s = _ready_after_s(list(cluster))
        counted = metric(follower.url, "registry_services_total")
        if counted != size.registrations:
            raise RuntimeError(f"{counted} of {size.registrations} are there")
    what = f"{size.registrations:,} registrations"
    figures = [
        cost(f"restart of one, {what}", one_s, "s", READY_S),
        cost(f"restart of all three at once, {what}", all_s, "s", READY_S),
        cost("log read at the restart", log_bytes / 1e6, "MB"),
        figure("filling it over HTTP", [size.registrations / filled_s], "/s"),
    ]
    return Outcome("restart", WORKLOAD, figures=tuple(figures))


def _ready_after_s(replicas: list[ReplicaProcess]) -> float:
    began_s = time.monotonic()
    for replica in replicas:
        replica.start()
    for replica in replicas:
        wait_until(lambda r=replica: r.is_ready, "ready", deadline_s=DEADLINE_S)  # type: ignore[misc]
    return time.monotonic() - began_s
