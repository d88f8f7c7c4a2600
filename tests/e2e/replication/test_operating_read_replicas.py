"""The commands for operators, through one address that leads only to read replicas."""

import json
import subprocess

import pytest

from bench.launchers.http import ask
from bench.launchers.other_version import registry_command, unpack
from bench.launchers.readers import read_replicas, wait_ready
from bench.launchers.releases import RELEASES
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until
from tests.e2e.loadtest.own_cluster import Service, run
from tests.support.processes.releasing import secured_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

# A busy machine may cause these, whatever the read replicas do.
OF_THE_MACHINE = {"slow_disk", "slow_answer"}


@pytest.fixture
def served(tmp_path, monkeypatch):
    """As in the chart, both read replicas advertise the address that they share."""
    rights = {"backups": "backup = true"}
    with (
        secured_cluster(tmp_path, monkeypatch, (), rights) as cluster,
        read_replicas(cluster, 2, start=False) as readers,
        Service(readers) as service,
    ):
        for reader in readers:
            reader.settings["SERVICE_REGISTRY_ADVERTISE"] = service.url
            reader.start()
        for reader in readers:
            wait_ready(reader)
        wait_until(
            lambda: all(fed(one) == ["r1", "r2"] for one in (*cluster, *readers)),
            "all know the read replicas",
        )
        yield cluster, readers, service


def fed(replica):
    listed = replica.state().get("read_replicas", [])
    return [one["node_id"] for one in listed if one["feeder"]]


def answer(service, *words):
    return run([service.url], *words, "--output", "json", token="ops")[1]


def codes(said):
    return {one["code"] for one in said["findings"]} - OF_THE_MACHINE


def test_commands_see_all_replicas_and_miss_none_that_has_gone(served) -> None:
    cluster, (r1, r2), service = served

    said = answer(service, "doctor")
    assert (codes(said), [*said["replicas"]]) == (set(), ["a", "b", "c"])
    assert said["read_replicas"] == {"r1": "ok", "r2": "ok"}
    assert [*answer(service, "why", "shop")["answers"]] == ["a", "b", "c", "r1", "r2"]
    assert [*answer(service, "upgrade", "status")["read_replicas"]] == ["r1", "r2"]
    assert answer(service, "member", "set", "a", "b", "c")["members"] == ["a", "b", "c"]
    code, text = run([service.url], "status", token="ops")
    assert (code, ", a read replica fed by " in text) == (0, True)
    assert {one["secured_by"] for one in cluster["a"].told("read_replicas")} == {"key"}
    assert b"\nregistry_read_replicas 2.0" in cluster["a"].get("/metrics").body
    metrics = r1.get("/metrics").body
    assert b"\nregistry_read_replica_has_feeder 1.0" in metrics
    assert b"registry_raft_disk_free" not in metrics
    assert b"registry_raft_peer_up" not in metrics

    # Only the read replica that refuses a token knows of it.
    made = ("token", "create", "--name", "old", "--discover", "*")
    secret = answer(service, *made)["secret"]
    assert run([service.url], "token", "remove", "--name", "old", token="ops")[0] == 0
    headers = {"Authorization": f"Bearer {secret}"}
    assert ask(r2.url, "/services", headers=headers).status == 401
    assert codes(answer(service, "doctor")) == {"token_refused"}

    r2.kill()
    wait_until(lambda: all(fed(one) == ["r1"] for one in (*cluster, r1)), "r2 has gone")
    said = answer(service, "doctor")
    assert (codes(said), said["read_replicas"]) == (set(), {"r1": "ok"})


def test_the_doctor_of_0_6_finds_nothing_wrong(served, tmp_path) -> None:
    _, _, service = served
    unpack(RELEASES["0.6.0"], tmp_path / "old")

    done = subprocess.run(
        [*registry_command(tmp_path / "old"), "doctor", "--output", "json"],
        env=environment(
            {"SERVICE_REGISTRY_URL": service.url, "SERVICE_REGISTRY_TOKEN": "ops"}
        ),
        capture_output=True,
        timeout=60,
        check=False,
    )

    assert codes(json.loads(done.stdout)) == set()
