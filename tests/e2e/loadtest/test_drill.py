"""`registry drill` passes a sound cluster, and finds planted defects."""

import os
import signal
import subprocess

import pytest

from bench.launchers.http import ask
from bench.launchers.waiting import wait_for, wait_until
from registry.loadtest.drill.clients import LEASES
from tests.e2e.loadtest.own_cluster import (
    Restarter,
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

DRILL = ("drill", "--yes", "--output", "json")
KINDS = ("lost_writes", "stale_reads", "early_expiries")
pytestmark = pytest.mark.realtime


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with own_cluster(tmp_path_factory.mktemp("drill")) as cluster:
        yield cluster


@pytest.mark.parametrize(
    "kills", [2, pytest.param(20, marks=pytest.mark.before_release)]
)
def test_a_sound_cluster_passes_leader_kills_through_one_address(
    cluster, tmp_path, kills
):
    with Service(cluster) as service, Restarter(cluster, tmp_path / "id") as restarter:
        line = (*DRILL, "--faults", kills, "--", *restarter.command)
        code, result = run([service.url], *line)

    assert (code, result["verdict"]) == (0, "passed"), result
    assert restarter.kills == [("leader", True)] * kills
    assert len(result["faults"]) == kills
    for fault in result["faults"]:
        assert any("took the lead from" in sign for sign in fault["signs"])
        assert fault["seconds"] >= 1
    assert_nothing_is_left(cluster)


def test_a_hanging_leader_shows_as_a_pause_of_writes(cluster):
    with started(cluster.urls, *DRILL, "--faults", 1) as process:
        wait_until(lambda: count_instances(cluster) > 40, "writes", deadline_s=60)
        leader = cluster.leader()
        with frozen(leader), pytest.raises(subprocess.TimeoutExpired):
            process.wait(5)
        code, result = ended(process)

    assert (code, result["verdict"]) == (0, "passed"), result
    assert result["faults"][0]["write_pause_seconds"] > 0.3


def test_a_fault_by_hand_is_seen_and_ctrl_c_gives_the_verdict(cluster):
    with started(cluster.urls, *DRILL) as process:
        wait_until(lambda: count_instances(cluster) > 40, "writes", deadline_s=60)
        follower = cluster.others(cluster.leader())[0]
        follower.kill()
        follower.start()
        assert any(line.startswith("Fault 1") for line in process.stderr)
        os.killpg(process.pid, signal.SIGINT)
        code, result = ended(process)

    assert (code, result["verdict"]) == (0, "passed"), result
    assert f"{follower.node_id} was away" in result["faults"][0]["signs"]
    assert_nothing_is_left(cluster)


def test_followers_that_lag_are_no_finding(tmp_path):
    with own_cluster(tmp_path, defect="delay-the-network") as cluster:
        _, result = run(cluster.urls, *DRILL, "--for", 4)

    assert result["checked"]["consistent_reads"] > 10
    assert [one for one in KINDS if result[one]["count"]] == []


@pytest.mark.parametrize(
    ("words", "why"),
    [(("--for", 3), "it saw no fault"), (("--", "false"), "the command exited with 1")],
)
def test_without_a_fault_it_claims_no_pass(cluster, words, why):
    code, result = run(cluster.urls, *DRILL, *words)

    assert (code, result["verdict"]) == (3, "inconclusive")
    assert why in result["summary"]


@pytest.mark.parametrize(
    ("defect", "kind"),
    [
        ("lose-one-write", "lost_writes"),
        ("skip-some-deregisters", "lost_writes"),
        ("read-without-barrier+delay-the-network", "stale_reads"),
        ("shorten-leases", "early_expiries"),
    ],
)
def test_a_planted_defect_is_found(tmp_path, defect, kind):
    with own_cluster(tmp_path, defect=defect) as cluster:
        code, result = run(cluster.urls, *DRILL, "--for", 12)

    assert (code, result["verdict"]) == (1, "failed"), result
    assert result[kind]["count"]
    if defect != "skip-some-deregisters":  # There, each replica loses other writes.
        assert [one for one in KINDS if result[one]["count"]] == [kind]


def test_a_lease_that_vanishes_is_a_lost_write(cluster):
    def find_lease():
        for one in read(cluster, "/services")["services"]:
            if one["service_name"].endswith("-leases") and one["instances"] == LEASES:
                return f"{one['service_name']}-0"
        return None

    with started(cluster.urls, *DRILL) as process:
        lease = wait_for(find_lease, "the leases", deadline_s=60)
        leader = cluster.leader()
        path = f"/deregister/{lease}"
        assert (
            ask(leader.url, path, method="DELETE", headers=leader.headers).status == 200
        )
        wait_for(find_lease, "its new registration", deadline_s=60)
        os.killpg(process.pid, signal.SIGINT)
        code, result = ended(process)

    assert code == 1, result
    assert result["lost_writes"]["examples"] == [f"the registration of {lease}"]
