"""A release whose new version keeps crashing under `registry run`."""

import subprocess
import sys

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until

pytestmark = pytest.mark.e2e

# It crashes when its input closes.
PROGRAM = "import socket; s = socket.create_server(({!r}, {})); input()"
REGISTRY = (sys.executable, "-m", "registry")


def canary_at(replica):
    return ask(replica.url, "/services/shop/traffic")["versions"][1]


def crash(replica, port, env):
    line = f"run --name shop --version v2 --host {LOOPBACK} --port {port} --"
    program = (sys.executable, "-c", PROGRAM.format(LOOPBACK, port))
    command = [*REGISTRY, *line.split(), *program]
    with subprocess.Popen(command, env=env, stdin=subprocess.PIPE):
        wait_until(lambda: canary_at(replica)["listed"] == 2, "a second new instance")


def test_a_version_that_keeps_crashing_is_rolled_back_though_no_call_fails(tmp_path):
    ports = ReservedPorts()
    steady, port = {ports.take(): v for v in ("v1", "v1", "v2")}, ports.take()
    with process_cluster(tmp_path) as cluster:
        leader = cluster.leader()
        env = environment({"SERVICE_REGISTRY_URL": leader.url})

        def send(path, method="POST", **body):
            assert ask(leader.url, path, method=method, body=body).status < 300

        def waits_for_a_crash():
            for one in [*steady] * 20:
                at = f"{LOOPBACK}:{one}"
                send("/report", service="shop", instance=at, outcome="success")
            return "crashed; watching" in canary_at(leader)["reason"]

        for one, version in steady.items():
            send("/register", name="shop", host=LOOPBACK, port=one, version=version)
        send("/services/shop/canary", "PUT", version="v2", pct=50)
        crash(leader, port, env)
        line = "canary shop v2 --steps 50 --every 1s --timeout 5m"
        with subprocess.Popen(
            [*REGISTRY, *line.split()], env=env, stderr=subprocess.PIPE, text=True
        ) as release:
            try:
                wait_until(waits_for_a_crash, "enough good calls")
                for _ in range(4):
                    crash(leader, port, env)
                said = release.communicate(timeout=60)[1]
            finally:
                release.kill()

        assert release.returncode == 1, said
        assert "rolled back: it does worse than the others: it crashed" in said
        wait_until(
            lambda: all(canary_at(one)["verdict"] == "worse" for one in cluster),
            "the same verdict on every replica",
        )
