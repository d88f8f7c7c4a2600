"""The same snapshot was restored on all machines, which only one of them needs."""

import shutil
import subprocess
import sys
from pathlib import Path

import orjson
import pytest

from bench.launchers.cluster import ALONE, ProcessCluster, process_cluster
from bench.launchers.http import ask, instances
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_for

pytestmark = pytest.mark.e2e


def run(*words: str, **settings: str) -> subprocess.CompletedProcess[str]:
    """Run a command to its end."""
    command = (sys.executable, "-m", "registry", *words)
    return subprocess.run(
        command, capture_output=True, text=True, timeout=60, env=environment(settings)
    )


def restored_apart(cluster: ProcessCluster) -> dict[str, str] | None:
    """Return the doctor's only finding, once all replicas refuse each other."""
    done = run("doctor", "--output", "json", "--url", ",".join(cluster.urls))
    found = orjson.loads(done.stdout)["findings"] if done.stdout else []
    return found[0] if [one["code"] for one in found] == ["restored_apart"] else None


def test_the_doctor_keeps_one_and_has_the_others_emptied(tmp_path: Path) -> None:
    with process_cluster(tmp_path) as cluster:
        body = {"name": "web", "host": "127.0.0.1", "port": 9000}
        assert ask(cluster["a"].url, "/register", method="POST", body=body).status < 300
        saved = str(tmp_path / "saved.snap")
        assert run("snapshot", "save", saved, "--url", cluster["a"].url).returncode == 0
        for replica in cluster:
            replica.kill()
            data = replica.settings["SERVICE_REGISTRY_DATA_DIR"]
            shutil.rmtree(data)
            done = run("snapshot", "restore", saved, "--data-dir", data)
            assert "Do not restore it there, too" in done.stdout
            replica.start()
        found = wait_for(lambda: restored_apart(cluster), "the doctor's advice")

        assert "Nothing was written since" in found["text"]
        assert found["advice"].startswith("keep a, and empty the others")
        assert "on b and c only" in found["advice"]

        for node_id in "bc":
            cluster[node_id].kill()
            shutil.rmtree(cluster[node_id].settings["SERVICE_REGISTRY_DATA_DIR"])
            cluster[node_id].start()
        cluster.wait_ready()
        assert len(instances(cluster["c"].url, "web")) == 1


def test_a_restore_beside_a_running_cluster_says_so(tmp_path: Path) -> None:
    with process_cluster(tmp_path, size=1) as cluster:
        running = cluster[ALONE]
        saved, data = str(tmp_path / "saved.snap"), str(tmp_path / "new")
        assert run("snapshot", "save", saved, "--url", running.url).returncode == 0
        # Other replicas are looked for at the port of this one.
        done = run(
            "snapshot",
            "restore",
            saved,
            "--data-dir",
            data,
            SERVICE_REGISTRY_BIND=running.settings["SERVICE_REGISTRY_BIND"],
            SERVICE_REGISTRY_NODE_ID="a",
            SERVICE_REGISTRY_PEERS="a=127.0.0.2:1,b=127.0.0.1:1",
        )

        assert done.returncode == 0
        assert f"runs already, in cluster {running.told('cluster_id')}" in done.stderr
        assert "and empty its data directory instead" in done.stderr
