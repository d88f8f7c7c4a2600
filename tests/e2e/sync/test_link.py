"""The life of a link between two clusters, as an operator sees it."""

import subprocess
import sys

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, instances
from bench.launchers.ports import reserved_port
from bench.launchers.replica import END_S, environment
from bench.launchers.sync import STANDS_BY, WRITES, sync_process
from bench.launchers.waiting import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

SHOP = {"name": "shop", "host": "10.0.0.1", "port": 80, "ttl_seconds": 0}


def sync(*arguments):
    command = [sys.executable, "-m", "registry", "sync", *arguments]
    return subprocess.run(
        command, env=environment({}), capture_output=True, text=True, timeout=END_S
    )


def test_copies_outlast_their_source_for_the_ttl_and_return_with_it(cluster, tmp_path):
    url, at = cluster["a"].url, ("--url", ",".join(cluster.urls))
    (tmp_path / "west").mkdir()

    def lists(count):
        wait_until(lambda: len(instances(url, "shop")) == count, "shop", deadline_s=90)

    with process_cluster(tmp_path / "west", size=1) as west:
        west.wait_ready()
        (source,) = west
        ask(source.url, "/register", method="POST", body=SHOP)
        link = ("datacenter", "west", "--from", source.url, "--failover", *at)
        assert sync(*link, "--dry-run").stdout.startswith("+ shop@west 10.0.0.1:80")
        own = sync("datacenter", "west", "--from", url, *at)
        assert (own.returncode, "this very cluster" in own.stderr) == (2, True)
        link += ("--ttl", "30s")
        listen = f"127.0.0.1:{reserved_port()}"
        with sync_process(*link, log=tmp_path / "1") as first:
            lists(1)
            with sync_process(*link, "--listen", listen, log=tmp_path / "2") as second:
                second.wait_for_log(STANDS_BY)
                assert ask(f"http://{listen}", "/ready").status == 200
                source.kill()
                first.wait_for_log("Cannot read the source")
                assert first.stop() == 0
                second.wait_for_log(WRITES)
                lists(0)
                wait_until(lambda: "stale" in sync("list", *at).stdout, "stale")
                source.start()
                lists(1)
                assert second.stop() == 0

    header, row = sync("list", *at).stdout.splitlines()
    assert header.split()[-2:] == ["delay", "failover"]
    assert (row.split()[0], row.split()[-3:]) == ("@west", ["*", "(order", "0)"])
    assert sync("remove", "@west", *at).stdout == "@west removed; copies ended: 1\n"
