"""A real worker keeps its TLS connections while they fit, and then gives way."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from bench.fakes.instances import fake_instances, host
from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import metric
from bench.launchers.waiting import wait_until
from registry.state.keys.limits import MIB
from tests.support.processes.duties import listed, register

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.before_release,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc"),
]

INSTANCES = 2_000
# One process plays all instances. While their first handshakes overload it, it is too
# slow for trials. All rounds together are shorter than the pause between two trials.
MAX_ROUNDS = 8
CHECK = {"path": "/", "tls": True, "tls_skip_verify": True, "interval_seconds": 10}
WORKERS, MEMORY = "registry_health_workers", "registry_health_worker_memory_bytes"


def settings(limit_mib: int, workers: int = 1):
    return lambda _: {
        "HEALTH_CHECK_WORKERS": str(workers),
        "SERVICE_REGISTRY_MEMORY_LIMIT_MIB": str(limit_mib),
    }


@pytest.mark.parametrize(("limit_mib", "all_fit"), [(512, True), (230, False)])
def test_connections_are_kept_as_far_as_they_fit(
    tmp_path: Path, limit_mib: int, all_fit: bool
) -> None:
    tls = Authority(tmp_path).issue("web")
    with (
        fake_instances(keeps_connections=True, tls=tls) as web,
        process_cluster(tmp_path, size=1, settings=settings(limit_mib)) as (replica,),
        ThreadPoolExecutor(4) as threads,
    ):
        url = replica.url

        def add(number: int) -> str:
            return register(url, "web", host(number), web.port, checks=[CHECK])

        def one_round():
            total = "registry_health_checks_total"
            end = metric(url, total) + INSTANCES
            wait_until(lambda: metric(url, total) > end, "a round", deadline_s=60)
            return web.take()

        ids = set(threads.map(add, range(INSTANCES)))
        rounds = (one_round() for _ in range(MAX_ROUNDS))

        # Each connection serves five checks.
        assert any(seen.connections < 0.3 * seen.checks for seen in rounds) == all_fit
        assert metric(url, WORKERS) == 1
        assert metric(url, MEMORY) > 32 * MIB
        assert listed(url, "web") == ids
        assert not replica.logged("Memory is low")


def test_a_worker_ends_before_memory_is_low(tmp_path: Path) -> None:
    """With several workers, as even a full catalog leaves room for one.

    `test_pool.py` tests the end of the last worker.
    """
    with (
        fake_instances() as web,
        process_cluster(tmp_path, size=1, settings=settings(300, 4)) as (replica,),
    ):
        url, check = replica.url, {"interval_seconds": 1}
        own = register(url, "web", host(0), web.port, check=check)
        wait_until(lambda: metric(url, WORKERS) == 4, "the workers")
        for port in range(1, 20_000):
            large = {f"key{n}": f"{port:0500}" for n in range(15)}
            register(url, "large", host(1), port, metadata=large, ttl_seconds=0)
            if port % 20 == 0 and metric(url, WORKERS) < 4:
                break

        assert metric(url, WORKERS) == 3
        assert metric(url, "registry_health_worker_failures_total") == 0
        assert not replica.logged("Memory is low")
        assert listed(url, "web") == {own}
        web.hang([0])
        wait_until(lambda: not listed(url, "web"), "the outage")
