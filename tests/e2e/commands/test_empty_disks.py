"""The doctor names what has happened to the disks of replicas that run well again."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask, metric
from bench.launchers.replica import environment
from bench.launchers.waiting import MAX_WAIT_S
from tests.e2e.disks import lose_disk
from tests.support.processes.doctor import problems

pytestmark = pytest.mark.e2e


def found(cluster: ProcessCluster) -> dict[str, str]:
    done = subprocess.run(
        (sys.executable, "-m", "registry", "doctor", "--output", "json"),
        env=environment({"SERVICE_REGISTRY_URL": ",".join(cluster.urls)}),
        capture_output=True,
        check=False,
        timeout=MAX_WAIT_S,
    )
    return problems(done.stdout)


def test_a_lost_catalog_and_a_flipped_byte_are_named(cluster: ProcessCluster) -> None:
    ids = []
    for port in (1, 2, 3):
        body = {"name": "shop", "host": "127.0.0.1", "port": port}
        reply = ask(cluster["a"].url, "/register", method="POST", body=body)
        ids.append(reply["service_id"])
    for replica in cluster:
        lose_disk(replica)
    cluster.start()
    for replica, service_id in 2 * list(zip(cluster, ids, strict=True)):
        assert ask(replica.url, f"/heartbeat/{service_id}", method="POST").status == 404

    assert "this cluster is new" in found(cluster)["cluster_replaced"]
    assert metric(cluster["a"].url, "registry_cluster_new") == 1

    spoiled = cluster["b"]
    file = Path(spoiled.settings["SERVICE_REGISTRY_DATA_DIR"]) / "high-water"
    spoiled.send(signal.SIGTERM)  # It writes the file at a stop.
    spoiled.wait()
    data = bytearray(file.read_bytes())
    data[-1] ^= 0xFF
    file.write_bytes(data)
    cluster.start()

    assert found(cluster)["high_water_damaged"].startswith("b: the file `high-water`")
    assert spoiled.logged("A damaged file is written anew")
    assert metric(spoiled.url, "registry_cluster_new") == 0
