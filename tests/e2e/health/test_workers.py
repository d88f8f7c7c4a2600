"""A real replica checks through a worker, replaces it, and takes it along."""

import os
import signal
from pathlib import Path

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.http import metric
from bench.launchers.waiting import wait_until
from tests.support.processes.duties import listed, register
from tests.support.services.small import LOOPBACK, SmallServices

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(not Path("/proc/self").exists(), reason="needs /proc"),
]

SETTINGS = {"HEALTH_CHECK_WORKERS": "1", "HEALTH_CHECK_INTERVAL": "0.5", "PIN": "4711"}


def worker_of(url: str, pid: int) -> int:
    wait_until(lambda: metric(url, "registry_health_workers") == 1, "a worker")
    return int(Path(f"/proc/{pid}/task/{pid}/children").read_text())


def has_ended(pid: int) -> bool:
    try:
        return not Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return True


def test_worker_checks_is_replaced_and_dies_with_its_replica(tmp_path: Path) -> None:
    with process_cluster(tmp_path, size=1, settings=lambda _: SETTINGS) as alone:
        replica = alone[ALONE]
        url = replica.url
        with SmallServices(LOOPBACK) as services:
            one = services[0]
            own = register(url, "web", one.host, one.port, health_endpoint="/health")
            os.kill(worker_of(url, replica.pid), signal.SIGKILL)
            wait_until(lambda: replica.logged("Health check worker failed"), "a line")
            worker = worker_of(url, replica.pid)
            os.kill(worker, signal.SIGTERM)
            os.kill(worker, signal.SIGINT)
            assert listed(url, "web") == {own}
        wait_until(lambda: not listed(url, "web"), "the outage")

        assert metric(url, "registry_health_worker_failures_total") == 1
        assert b"PIN=4711" not in Path(f"/proc/{worker}/environ").read_bytes()
        assert Path(f"/proc/{worker}/oom_score_adj").read_text() == "1000\n"
        os.kill(worker, signal.SIGSTOP)
        replica.send(signal.SIGKILL)
        wait_until(lambda: has_ended(worker), "the end of the worker")
