"""Locks across a restore by the command line. It takes the real delay of a minute."""

import shutil
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.launchers.cluster import process_cluster
from bench.launchers.http import Reply, ask
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.commands.root import root
from registry.state.locks.limits import MAX_TTL_S
from tests.integration.registry.commands.own_replica import run

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]


def take(replica: ReplicaProcess, lock: str, contender: str) -> Reply:
    path = f"/locks/{lock}/{contender * 32}"
    return ask(replica.url, path, method="PUT", body={"ttl_seconds": MAX_TTL_S})


def test_a_restored_cluster_waits_once_and_grants_higher_fences(tmp_path: Path) -> None:
    file = str(tmp_path / "backup")
    with process_cluster(tmp_path) as cluster:
        a, b, _ = cluster
        run(a.url, "snapshot", "save", file)
        sent_s = time.monotonic()
        fence = take(a, "job", "a")["fence"]
        for replica in cluster:
            replica.kill()
            shutil.rmtree(tmp_path / replica.node_id)
        restore = ["snapshot", "restore", file, "--data-dir", str(tmp_path / "a")]
        assert CliRunner().invoke(root, restore).exit_code == 0
        cluster.start()

        assert take(b, "job", "b")["code"] == "lock_delayed"
        wait_until(
            lambda: take(b, "job", "b").status == 200,
            "the lock is granted",
            deadline_s=3 * MAX_TTL_S,
        )
        assert time.monotonic() - sent_s > MAX_TTL_S
        new_fence = take(b, "job", "b")["fence"]
        assert fence < new_fence < 2**53

        for replica in cluster:
            replica.kill()
        cluster.start()
        assert take(a, "job", "b")["fence"] == new_fence
        assert take(a, "other", "b")["fence"] > new_fence
