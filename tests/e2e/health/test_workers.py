"""A real replica checks through a worker, replaces it, and takes it along."""

import os
import shutil
import signal
from functools import partial
from pathlib import Path

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.http import ask, metric
from bench.launchers.waiting import wait_until
from tests.support.command_line import run
from tests.support.processes.duties import listed, register
from tests.support.processes.releasing import secured_cluster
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
            delegated = partial(metric, url, "registry_health_checks_delegated")
            wait_until(delegated, "a standing order")
            made = partial(metric, url, "registry_health_checks_total")
            before = made()
            wait_until(lambda: made() > before, "a pass of the order")
            assert listed(url, "web") == {own}
        wait_until(lambda: not listed(url, "web"), "the outage")

        assert metric(url, "registry_health_worker_failures_total") == 1
        assert b"PIN=4711" not in Path(f"/proc/{worker}/environ").read_bytes()
        assert Path(f"/proc/{worker}/oom_score_adj").read_text() == "1000\n"
        os.kill(worker, signal.SIGSTOP)
        replica.send(signal.SIGKILL)
        wait_until(lambda: has_ended(worker), "the end of the worker")


@pytest.mark.before_release
def test_worker_causes_a_failover_after_a_restore_and_an_election(
    tmp_path, monkeypatch
):
    rights = {"team": 'register = ["web", "spare"]\ndiscover = ["web", "spare"]'}
    with (
        secured_cluster(
            tmp_path, monkeypatch, [], rights, lambda _: SETTINGS
        ) as cluster,
        SmallServices(LOOPBACK, LOOPBACK) as (web, spare),
    ):
        living, backup = list(cluster), tmp_path / "backup"

        def asked(path, token="team", **more):
            headers = {"Authorization": f"Bearer {token}"}
            return ask(living[0].url, path, headers=headers, **more)

        def with_worker():
            line = b"\nregistry_health_workers 1"
            return [
                r
                for r in living
                if line in ask(r.url, "/metrics", headers=r.headers).body
            ]

        def leads_to(service):
            return b'"port":%d' % service.port in asked("/route/web").body

        for name, one in (("web", web), ("spare", spare)):
            body = {"name": name, "host": one.host, "port": one.port}
            asked(
                "/register", method="POST", body=body | {"health_endpoint": "/health"}
            )
        asked("/services/web/policy", "ops", method="PUT", body={"failover": ["spare"]})
        backup.write_bytes(asked("/snapshot", "ops").body)
        for replica in cluster:
            replica.kill()
            shutil.rmtree(data := replica.settings["SERVICE_REGISTRY_DATA_DIR"])
        done = run(replica.url, "snapshot", "restore", str(backup), "--data-dir", data)
        assert done.exit_code == 0, done.output
        cluster.start()

        wait_until(with_worker, "a worker after the restore")
        leader = with_worker()[0]
        living.remove(leader)
        leader.kill()
        wait_until(with_worker, "a worker of the next leader")
        assert leads_to(web)
        web.status = 500
        wait_until(lambda: leads_to(spare), "the failover")
