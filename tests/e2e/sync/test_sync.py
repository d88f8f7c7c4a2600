"""The life of a sync beside three replicas, as an operator sees it."""

import subprocess
import sys

import pytest

from bench.launchers.http import ask, instances, metric
from bench.launchers.ports import reserved_port
from bench.launchers.replica import END_S, environment
from bench.launchers.sync import STANDS_BY, WRITES, sync_process
from bench.launchers.waiting import wait_until

pytestmark = pytest.mark.e2e

DB = "{name: db, host: 10.0.0.7, port: %d}\n"


def run(*arguments):
    command = [sys.executable, "-m", "registry", *arguments]
    return subprocess.run(
        command, env=environment({}), capture_output=True, text=True, timeout=END_S
    )


def registry(*arguments):
    return run(*arguments).stdout


def test_a_standby_takes_over_and_the_doctor_names_a_stopped_sync(cluster, tmp_path):
    file, url = tmp_path / "services" / "db.yaml", cluster["a"].url
    file.parent.mkdir()
    file.write_text(DB % 5432)
    at = ("--url", ",".join(cluster.urls))
    command = ("files", file.parent, "--name", "vms", *at)

    def lists(*ports):
        wanted = list(ports)
        wait_until(lambda: [i["port"] for i in instances(url, "db")] == wanted, "db")

    with sync_process(*command, log=tmp_path / "1") as first:
        lists(5432)
        own = f"127.0.0.1:{reserved_port()}"
        with sync_process(*command, "--listen", own, log=tmp_path / "2") as second:
            second.wait_for_log(STANDS_BY)
            wait_until(lambda: ask(f"http://{own}", "/ready").status == 200, "ready")
            assert metric(f"http://{own}", "registry_sync_process_writer") == 0
            assert first.stop() == 0
            second.wait_for_log(WRITES)
            file.write_text(DB % 5433)
            lists(5433)
            assert second.stop() == 0

    assert "comes from file db.yaml, by the sync vms" in registry("why", "db", *at)
    assert "the sync vms was stopped" in registry("doctor", *at)
    listed = run("sync", "list", *at)
    assert [row.split()[0] for row in listed.stdout.splitlines()[1:]] == ["vms"]
    assert "registry sync remove vms" in listed.stderr
    assert registry("sync", "remove", "vms", *at) == "vms removed; copies ended: 1\n"
    lists()


def test_the_copies_end_with_the_lease_of_their_sync(cluster):
    url, body = cluster["a"].url, {"name": "cache", "host": "10.0.0.8", "port": 80}
    report = {"kind": "files", "holder": "vm/1", "ttl_seconds": 60}
    term = ask(url, "/syncs/short", method="PUT", body=report)["term"]
    copy = {"service_id": "c", "registration": body, "origin": "here", "digest": "1"}
    changes = {"term": term, "step": 1, "put": [copy]}
    assert ask(url, "/syncs/short/copies", method="POST", body=changes)["remarks"] == []

    ask(url, "/syncs/short", method="PUT", body=report | {"ttl_seconds": 1})

    wait_until(lambda: not instances(url, "cache"), "the end of the copy")
    assert "no report of the sync short for 1 s" in ask(url, "/instances/c")["cause"]
    assert ask(url, "/syncs")["syncs"][0]["state"] == "expired"
