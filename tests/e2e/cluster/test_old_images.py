"""Machines that are restored from old images: their disks forget what was
acknowledged.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from tests.support.command_line import run
from tests.support.machine.on_call import PreparedMachines, recovery_on_host1
from tests.support.machine.systemd import Machines, addresses, by_machine
from tests.support.pages import steps
from tests.support.processes.doctor import problems
from tests.support.processes.duties import listed, register

pytestmark = pytest.mark.e2e

NAME = "shop"
PAGE, CHOICE = "docs/operations/recovery.md", "systemd: two histories"


def data_of(replica: ReplicaProcess) -> Path:
    """Return a replica's data directory."""
    return Path(replica.settings["SERVICE_REGISTRY_DATA_DIR"])


def restore(replica: ReplicaProcess, images: Path) -> None:
    """Put the image of a machine back."""
    replica.kill()
    shutil.rmtree(data_of(replica))
    copy(images / replica.node_id, data_of(replica))


def copy(source: Path, target: Path) -> None:
    """Copy a data directory; a socket belongs to the process that made it."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.sock"))


def doctor(cluster: ProcessCluster, only: str = "") -> dict[str, str]:
    """Return the problems that the doctor finds, given all addresses or only one."""
    urls = cluster[only].url if only else ",".join(cluster.urls)
    return problems(run(urls, "doctor", "--output", "json").stdout)


@pytest.fixture
def images(tmp_path: Path) -> Path:
    return tmp_path / "images"


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[tuple[Machines, ProcessCluster]]:
    with (
        process_cluster(tmp_path, start=False) as cluster,
        PreparedMachines(
            tmp_path / "m", by_machine(cluster), addresses(cluster)
        ) as made,
    ):
        made.words["/var/tmp"] = str(tmp_path)
        yield made, cluster


@pytest.fixture
def aged(machines: tuple[Machines, ProcessCluster], images: Path) -> ProcessCluster:
    """Return a cluster that has acknowledged writes since images were made of it."""
    _, cluster = machines
    cluster.start()
    register(cluster["a"].url, NAME, "10.0.0.1", 80, ttl_seconds=0)
    cluster.wait_caught_up()
    for replica in cluster:
        replica.kill()
    for replica in cluster:
        copy(data_of(replica), images / replica.node_id)
    cluster.start()
    register(cluster["a"].url, NAME, "10.0.0.2", 80, ttl_seconds=0)
    cluster.wait_caught_up()
    # Replicas tell each other once a second how far their logs reach.
    index = cluster["a"].told("index")
    wait_until(lambda: knows(cluster["a"], index), "news of the others")
    return cluster


def knows(replica: ReplicaProcess, index: object) -> bool:
    """Whether a replica has heard that all have applied this index."""
    members = replica.state()["members"]
    assert isinstance(members, list)
    return all(member["index"] >= index for member in members)


def listed_at(replica: ReplicaProcess) -> list[str]:
    return sorted(listed(replica.url, NAME))


def test_one_machine(aged: ProcessCluster, images: Path) -> None:
    before = listed_at(aged["a"])
    restore(aged["b"], images)
    aged["b"].start()
    aged.wait_ready()

    assert listed_at(aged["b"]) == before
    assert aged["b"].logged("This disk went back in time")
    assert doctor(aged) == {}


@pytest.mark.parametrize("is_restarted", [False, True])
def test_two_machines_and_the_third_runs(
    aged: ProcessCluster, images: Path, is_restarted: bool
) -> None:
    before = listed_at(aged["a"])
    restore(aged["b"], images)
    restore(aged["c"], images)
    if is_restarted:
        aged["a"].kill()
        aged["a"].start()
    aged["b"].start()
    aged["c"].start()
    aged.wait_ready()

    assert {tuple(listed_at(replica)) for replica in aged} == {tuple(before)}
    assert doctor(aged) == {}


@pytest.fixture
def divided(aged: ProcessCluster, images: Path) -> dict[str, list[str]]:
    """Restore b and c while a is away, and let them go on. Return what each side has
    listed, when a is back.
    """
    kept = listed_at(aged["a"])
    aged["a"].kill()
    restore(aged["b"], images)
    restore(aged["c"], images)
    aged["b"].start()
    aged["c"].start()
    aged.wait_ready()
    assert "It is unknown whether its disk has writes" in doctor(aged)["not_started"]
    register(aged["b"].url, NAME, "10.0.0.3", 80, ttl_seconds=0)
    aged["a"].start()
    wait_until(lambda: "other_history" in str(aged["a"].state()), "its report")
    return {"a": kept, "b": listed_at(aged["b"])}


def differing(saved: str) -> dict[str, list[str]]:
    """Return the instances that only one of two snapshots has, as a command lists."""
    rows = [line.split() for line in saved.splitlines()]
    return {row[2]: row[3:] for row in rows if row[0] == "instance"}


def test_the_third_keeps_its_writes_until_it_is_emptied(
    divided: dict[str, list[str]], machines: tuple[Machines, ProcessCluster]
) -> None:
    made, cluster = machines
    found = doctor(cluster)
    wait_until(
        lambda: "histories_differ" in doctor(cluster, only="b"), "the majority's report"
    )
    save, empty = steps(CHOICE, PAGE)
    saved = made.run(save)
    made.run(empty)
    cluster.wait_ready()

    assert found.keys() == {"other_history"}
    assert "empty no disk yet" in found["other_history"]
    assert cluster["a"].logged("A peer has another history")
    assert differing(saved) == {
        "10.0.0.2:80": ["yes", "-"],
        "10.0.0.3:80": ["-", "yes"],
    }
    assert listed_at(cluster["a"]) == divided["b"]
    assert doctor(cluster) == {}


def test_the_cluster_can_go_on_with_the_writes_of_the_third(
    divided: dict[str, list[str]], machines: tuple[Machines, ProcessCluster]
) -> None:
    made, cluster = machines
    save, _ = steps(CHOICE, PAGE)
    for step in (save, *recovery_on_host1()):
        made.run(step)
    cluster.wait_ready()

    assert listed_at(cluster["b"]) == divided["a"]
    assert doctor(cluster) == {}
