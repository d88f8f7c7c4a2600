"""`registry bench` against a cluster with tokens and TLS."""

import os
import pty
import re
import signal
import subprocess
from contextlib import closing

import pytest

from bench.launchers.http import ask
from bench.launchers.ports import ReservedPorts
from bench.launchers.waiting import wait_until
from bench.load.meter import children
from tests.e2e.loadtest.own_cluster import (
    Service,
    assert_nothing_is_left,
    count_instances,
    ended,
    frozen,
    own_cluster,
    read,
    run,
    started,
)

# A busy machine must not fail a step.
BENCH = ("bench", "--yes", "--output", "json", "--p99-ms", 5_000)
pytestmark = pytest.mark.realtime


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with own_cluster(tmp_path_factory.mktemp("bench")) as cluster:
        yield cluster


def wait_for_instances(cluster, count):
    wait_until(lambda: count_instances(cluster) == count, "instances", deadline_s=60)


def test_it_plays_the_whole_mix_through_one_address_and_leaves_nothing(
    cluster, tmp_path
):
    mix = ("--ttl", 6, "--lookups", 2, "--callers", 50, "--restarts", 100)
    with (
        Service(cluster) as service,
        started(
            [service.url], *BENCH, *mix, "--instances", 50, "--for", 15,
            "--checked", 40, "--processes", 2, "--html", tmp_path / "bench.html",
        ) as process,
    ):  # fmt: skip
        code, result = ended(process)

    assert (code, result["carries"], result["limit"]) == (0, 50, "size"), result
    (step,) = result["steps"]
    assert step["series"].keys() >= {
        "lookups",
        "heartbeats",
        "reports",
        "events",
        "checks",
    }
    assert 60 < step["series"]["lookups"]["per_second"] < 140
    metrics = ask(cluster["a"].url, "/metrics", headers=cluster["a"].headers).body
    assert re.search(rb'reported_calls_total{outcome="success"} [1-9]', metrics)
    page = (tmp_path / "bench.html").read_text()
    assert result["summary"] in page
    assert page.count("<svg") == 4
    assert_nothing_is_left(cluster)


def test_ctrl_c_removes_the_instances_of_one_run_and_not_those_of_another(cluster):
    with started(cluster.urls, *BENCH, "--instances", 20, "--for", 600) as first:
        wait_for_instances(cluster, 20)
        with started(cluster.urls, *BENCH, "--instances", 30, "--for", 600) as second:
            wait_for_instances(cluster, 50)
            assert len(read(cluster, "/services")["services"]) == 10

            os.killpg(second.pid, signal.SIGINT)
            code, result = ended(second)

        assert (code, result["limit"]) == (3, "interrupted")
        assert count_instances(cluster) == 20
        first.kill()  # Its processes notice that.
        wait_for_instances(cluster, 0)
    assert_nothing_is_left(cluster)


def test_the_instances_of_a_killed_run_expire_without_a_hold_or_an_outage(cluster):
    with started(cluster.urls, *BENCH, "--instances", 30, "--ttl", 3) as process:
        wait_for_instances(cluster, 30)
        for pid in (*children(process.pid), process.pid):
            os.kill(pid, signal.SIGKILL)

    wait_for_instances(cluster, 0)

    assert not cluster.leader().logged(
        "Evictions held back: many leases run out at once"
    )
    assert_nothing_is_left(cluster)


def test_a_generator_that_stands_still_is_not_held_against_the_cluster(cluster):
    line = ("bench", "--yes", "--output", "json", "--instances", 20, "--lookups", 5)
    with started(cluster.urls, *line, "--for", 60) as process:
        wait_for_instances(cluster, 20)
        (worker,) = children(process.pid)
        os.kill(worker, signal.SIGSTOP)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(3)
        os.kill(worker, signal.SIGCONT)
        code, result = ended(process)

    assert (code, result["limit"], result["carries"]) == (3, "generator", 0), result
    assert "the cluster's limit is unknown" in result["summary"]


def test_a_later_change_of_an_instance_is_no_slow_event(cluster):
    line = ("--instances", 5, "--callers", 100, "--restarts", 0, "--for", 10)
    with started(cluster.urls, *BENCH, *line) as process:
        wait_for_instances(cluster, 5)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(2)
        one = read(cluster, "/services/loadtest-a-0")["instances"][0]["service_id"]
        for command in ("drain", "undrain"):
            assert run(cluster.urls, command, one, token="ops")[0] == 0
        code, result = ended(process)

    assert (code, result["limit"]) == (0, "size"), result


def test_it_stops_at_once_when_a_replica_hangs(cluster):
    with started(cluster.urls, *BENCH, "--instances", 20, "--for", 600) as process:
        wait_for_instances(cluster, 20)
        follower = cluster.others(cluster.leader())[0]
        with frozen(follower), pytest.raises(subprocess.TimeoutExpired):
            process.wait(4)
        code, result = ended(process)

    assert (code, result["limit"], result["is_clean"]) == (1, "cluster", True)
    cluster.wait_ready()
    assert count_instances(cluster) == 0


def test_it_fills_no_limit_and_real_leases_last(tmp_path):
    with own_cluster(tmp_path, before=("prlimit", "--nofile=640")) as cluster:
        url, admin = cluster["a"].url, cluster["a"].headers
        body = {"name": "shop", "host": "10.0.0.1", "port": 80, "service_id": "shop"}
        ask(
            url,
            "/register",
            method="POST",
            body=body | {"ttl_seconds": 5},
            headers=admin,
        )
        with started([url], *BENCH, "--instances", 5_000) as process:

            def renews():
                reply = ask(url, "/heartbeat/shop", method="POST", headers=admin)
                assert reply.status == 200
                return process.poll() is not None

            wait_until(renews, "the end of the run", deadline_s=120)
            code, result = ended(process)

        assert (code, result["limit"]) == (1, "quota"), result
        assert "limit on connections" in result["summary"]
        assert not any(point["failures"] for point in result["timeline"])
        assert len(read(cluster, "/services/shop/history")["history"]) == 1


@pytest.mark.parametrize("command", ["bench", "drill"])
def test_nothing_begins_without_a_yes_or_the_permissions(cluster, command):
    code, said = run(cluster.urls, command)
    assert (code, "add --yes" in said, "loadtest-*" in said) == (2, True, True)

    code, said = run(cluster.urls, command, "--yes", "--prefix", "shop-")
    assert (code, "the token may not register shop-*" in said) == (2, True)

    with closing(ReservedPorts()) as ports:
        dead = f"https://127.0.0.1:{ports.take()}"
        code, said = run([*cluster.urls, dead], command, "--yes")
    assert (code, "every given address" in said, dead in said) == (3, True, True)
    assert count_instances(cluster) == 0


@pytest.mark.parametrize(("typed", "code"), [(b"y\n", 0), (b"\n", 2)])
def test_a_terminal_gets_a_question_whose_default_is_no(cluster, typed, code):
    keyboard, terminal = pty.openpty()
    os.write(keyboard, typed)

    line = ("bench", "--instances", 5, "--for", 1, "--p99-ms", 5_000)
    got, said = run(cluster.urls, *line, stdin=terminal)

    os.close(keyboard)
    os.close(terminal)
    assert (got, "carries 5 instances" in said) == (code, code == 0), said


def test_an_earlier_page_is_kept_if_nothing_begins(cluster, tmp_path):
    (page := tmp_path / "bench.html").write_text("earlier")

    assert run(cluster.urls, "bench", "--html", page)[0] == 2
    assert page.read_text() == "earlier"
    code, said = run(cluster.urls, *BENCH, "--html", tmp_path / "no" / "bench.html")
    assert (code, "folder is missing" in said) == (2, True)
