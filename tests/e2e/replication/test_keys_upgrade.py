"""Real replicas answer reads of keys as 0.3.0 did, but only until the finalize."""

import signal
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.other_version import serve_command, unpack
from bench.launchers.releases import RELEASES
from bench.launchers.replica import COMMAND
from bench.launchers.waiting import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]


def test_a_replica_without_a_leader_finds_no_key_only_before_the_finalize(
    tmp_path: Path,
) -> None:
    unpack(RELEASES["0.3.0"], tmp_path / "released")
    with process_cluster(tmp_path, start=False) as cluster:
        a, _, c = cluster

        def restart_alone() -> int:
            """Return the status with which one replica answers a read of the key."""
            for replica in cluster:
                replica.kill()
                replica.command = COMMAND
            a.start()
            wait_until(lambda: has_read_its_disk(a.url), "the start")
            return ask(a.url, "/v1/kv/config").status

        for replica in cluster:
            replica.command = serve_command(tmp_path / "released")
        cluster.start()
        wait_until(lambda: ask(a.url, "/outages").status == 200, "schema 11")
        for _ in range(3):  # With later entries, the disk tells that it was agreed.
            assert ask(a.url, "/services?consistent=true").status == 200
        assert restart_alone() == 404

        cluster.start()
        c.send(signal.SIGSTOP)
        assert ask(a.url, "/upgrade/finalize", method="POST").status == 503
        c.send(signal.SIGCONT)
        wait_until(
            lambda: ask(a.url, "/upgrade/finalize", method="POST").status == 200,
            "the finalize",
        )
        assert ask(a.url, "/v1/kv/config", method="PUT", body=1).body == b"true"
        assert restart_alone() == 500


def has_read_its_disk(url: str) -> bool:
    try:
        return ask(url, "/services?stale=true").status == 200
    except OSError:
        return False
