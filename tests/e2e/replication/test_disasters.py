"""The manual's commands for lost disks and for upgrades, with clients."""

import signal
import sys
import tomllib
from collections.abc import Iterator

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import Reply, ask
from bench.launchers.load import Load
from bench.launchers.replica import COMMAND, ReplicaProcess
from bench.launchers.waiting import wait_until
from tests.e2e.disks import lose_disk
from tests.support.machine.on_call import PreparedMachines, recovery_on_host1
from tests.support.machine.systemd import Machines, addresses, by_machine
from tests.support.pages import TOP, replaced, steps
from tests.support.processes import newer_registry
from tests.support.processes.duties import Heartbeats, listed, register, wait_listed
from tests.support.processes.in_use import in_use

pytestmark = pytest.mark.e2e

PAGE, UPGRADES = "docs/operations/recovery.md", "docs/operations/upgrades.md"
TTL_S = 20
NEWER = (sys.executable, "-m", newer_registry.__name__)
INSTALL = "make -C /opt/service-registry install"


@pytest.fixture(scope="module")
def machines(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[tuple[Machines, ProcessCluster]]:
    """Run three machines; each test leaves a whole cluster."""
    folder = tmp_path_factory.mktemp("disasters")
    with (
        process_cluster(folder, with_key=True, start=False) as cluster,
        PreparedMachines(folder / "m", by_machine(cluster), addresses(cluster)) as made,
    ):
        made.words[INSTALL] = "true"
        made.words["/opt/service-registry"] = str(made.folder / "opt")
        made.words["/var/backups/service-registry"] = "backups"
        made.words["/root/saved.snap"] = "saved.snap"
        cluster.start()
        yield made, cluster


Running = tuple[Machines, ProcessCluster]


def cluster_id(replica: ReplicaProcess) -> str:
    """Return the cluster that a replica belongs to."""
    return str(replica.told("cluster_id"))


def unknown(heartbeats: Heartbeats) -> list[Reply]:
    """Return the answers that make a service register again.

    Others may come: without a quorum, a replica that stops says so (503), or that the
    outcome of a heartbeat that it had already proposed is unknown (504).
    """
    return [reply for reply in heartbeats.refused if reply.status not in (503, 504)]


def test_two_of_three_disks_are_lost_and_the_survivor_goes_on(
    machines: Running,
) -> None:
    made, cluster = machines
    a, b, c = cluster
    beating = register(a.url, "surviving", "10.0.0.3", 80, ttl_seconds=TTL_S)
    with Load(cluster.urls, per_s=100.0) as load:
        load.wait_acknowledged(60)
    cluster.wait_caught_up()
    former = cluster_id(a)
    command = f"registry recover --data-dir {made.folder}/host1/data"
    with Heartbeats(cluster.urls, [beating], every_s=0.5) as heartbeats:
        for replica in (b, c):
            lose_disk(replica)
        assert beating in listed(a.url, "surviving")  # reads outlive the quorum
        in_use_still = made.run(f"{command} --yes 2>&1 || true")
        recover, start = recovery_on_host1()
        made.run(recover.partition("ssh host1")[0])
        unasked = made.run(f"{command} 2>&1 </dev/null || true")
        told = made.run(recover)
        made.run(start)
        cluster.wait_ready()
        wait_listed(cluster.urls, "surviving", {beating})

    assert "in use by pid" in in_use_still
    assert "Later writes that b and c acknowledged are lost" in unasked
    assert "begins cluster" not in unasked
    assert cluster_id(a) == cluster_id(b) == cluster_id(c) != former
    assert cluster_id(a) in told
    assert unknown(heartbeats) == []
    load.verify(cluster.leader().url)


def test_commands_that_are_pasted_unchanged_empty_no_disk(machines: Running) -> None:
    made, _ = machines
    canaries = [made.folder / machine / "data" / "canary" for machine in made.replicas]
    for canary in canaries:
        canary.touch()
    (replace,) = steps("systemd: one disk is lost", PAGE)
    _, second = steps("systemd: most disks are lost", PAGE)
    emptying, _, _ = second.partition("done\n")

    made.run(f"set +euo pipefail\n{replace}{emptying}done\ntrue")

    assert all(canary.exists() for canary in canaries)
    for canary in canaries:
        canary.unlink()


def test_all_disks_are_lost_and_a_snapshot_is_restored(machines: Running) -> None:
    made, cluster = machines
    a, b, c = cluster
    beating = register(a.url, "beating", "10.0.0.1", 80, ttl_seconds=TTL_S)
    (save,) = steps("Save a snapshot", "docs/operations/backups.md")
    with Load(cluster.urls, per_s=100.0) as load:
        load.wait_acknowledged(30)
        kept = dict(load.listed)
        assert "saved backups/service-registry-" in made.run(save)
        load.wait_acknowledged(30)
    lost = register(a.url, "beating", "10.0.0.2", 80, ttl_seconds=0)
    seen = ask(a.url, "/services/beating").index
    with Heartbeats(cluster.urls, [beating], every_s=0.5) as heartbeats:
        for replica in cluster:
            lose_disk(replica)
        for step in steps("systemd: all disks are lost", PAGE):
            made.run(step)
        cluster.wait_ready()
        wait_listed(cluster.urls, "beating", {beating})

    assert lost not in listed(a.url, "beating")
    assert unknown(heartbeats) == []
    for (name, _), service_id in kept.items():
        assert service_id in listed(b.url, name)
    reply = ask(c.url, f"/services/beating?index={seen}&wait=60s", timeout_s=20.0)
    assert reply.status == 200
    assert reply.index > seen


def restore_of(name: str) -> str:
    """Return the page's commands that restore the snapshot with this file name."""
    restore, _ = steps("systemd: all disks are lost", PAGE)
    return replaced(restore, {" snapshot=\n": f" snapshot={name}\n"})


@pytest.mark.before_release
@pytest.mark.parametrize(
    ("name", "error"),
    [("damaged.snap", "Error: .*saved.snap"), ("mistyped.snap", "No such file")],
)
def test_a_bad_snapshot_leaves_the_disks_alone(
    machines: Running, name: str, error: str
) -> None:
    made, cluster = machines
    made.run("mkdir -p backups && registry snapshot save backups/whole.snap")
    content = bytearray((made.folder / "backups/whole.snap").read_bytes())
    content[len(content) // 2] ^= 0xFF
    (made.folder / "backups/damaged.snap").write_bytes(content)
    pids = [replica.pid for replica in cluster]
    canaries = [made.folder / machine / "data" / "canary" for machine in made.replicas]
    for canary in canaries:
        canary.touch()

    with pytest.raises(AssertionError, match=error):
        # A terminal goes on after a failed command, so only the page's && may stop it.
        made.run(f"set +euo pipefail\n{restore_of(name)}")

    assert all(canary.exists() for canary in canaries)
    assert [replica.pid for replica in cluster if replica.is_running] == pids
    for canary in canaries:
        canary.unlink()


@pytest.mark.before_release
def test_a_running_cluster_returns_to_a_named_snapshot(machines: Running) -> None:
    made, cluster = machines
    a = cluster["a"]
    kept = register(a.url, "named", "10.0.0.1", 80, ttl_seconds=0)
    made.run("mkdir -p backups && registry snapshot save backups/older.snap")
    register(a.url, "named", "10.0.0.2", 80, ttl_seconds=0)
    made.run("registry snapshot save backups")
    _, start = steps("systemd: all disks are lost", PAGE)

    made.run(restore_of("older.snap"))
    made.run(start)

    cluster.wait_ready()
    wait_listed(cluster.urls, "named", {kept})


def test_moved_data_directories_are_shown(machines: Running) -> None:
    made, _ = machines
    (check,) = steps("Commands for systemd", PAGE)

    assert made.run(check).splitlines() == [
        f"{machine}: {made.folder / machine / 'data'}" for machine in made.replicas
    ]


def test_each_machine_installs_the_wheel_and_restarts(machines: Running) -> None:
    made, cluster = machines
    version = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]["version"]
    wheel, opt = (
        f"raft_service_registry-{version}-py3-none-any.whl",
        made.folder / "opt",
    )
    (made.folder / wheel).touch()
    pip = opt / ".venv" / "bin" / "pip"
    pip.parent.mkdir(parents=True)
    pip.write_text('#!/bin/sh\necho "$MACHINE: pip $*"\n')
    pip.chmod(0o700)
    former = {replica.pid for replica in cluster}
    upgrade, _ = steps("Replace the replicas", UPGRADES)
    with in_use(cluster):
        said = made.run(upgrade)

    assert (opt / wheel).exists()
    for machine in made.replicas:
        assert f"{machine}: pip install {opt / wheel}[server]" in said
    assert former.isdisjoint(replica.pid for replica in cluster)


def replace(replica: ReplicaProcess, command: tuple[str, ...]) -> None:
    """Stop a replica, and start another version on its data."""
    replica.send(signal.SIGTERM)
    replica.wait()
    replica.command = command
    replica.start()


def drain(replica: ReplicaProcess) -> Reply:
    """Ask for what needs the newer schema in the newer version."""
    body = {"reason": "a test"}
    return ask(replica.url, "/hosts/10.2.2.1/drain", method="POST", body=body)


def test_upgrade_can_be_reverted_until_it_is_finalized(machines: Running) -> None:
    made, cluster = machines
    a, b, _ = cluster
    newer, next_registry = (*NEWER, "serve"), f"PYTHONPATH={TOP} {' '.join(NEWER)}"
    register(a.url, "drained", "10.2.2.1", 80, ttl_seconds=0)
    _, upgrade = steps("Replace the replicas", UPGRADES)
    (finalize,) = steps("Finalize", UPGRADES)
    with in_use(cluster):
        replace(b, newer)
        cluster.wait_ready()
        refused = drain(b)
        for url, version in ((a.url, next_registry), (b.url, "registry")):
            made.run(f"registry snapshot save x --url {url}")
            assert "x is whole" in made.run(f"{version} snapshot inspect x")
        early = made.run(f"{finalize.strip()} 2>&1 || true")
        replace(b, COMMAND)
        cluster.wait_ready()
        for replica in cluster:
            replica.command = newer
        status = made.run(upgrade)
        still_refused = drain(a)
        final = made.run(finalize)
        assert drain(a).status == 200

    for reply in (refused, still_refused):
        assert reply["code"] == "upgrade_pending"
        assert "`registry upgrade finalize`" in str(reply["detail"])
    assert "must be upgraded first" in early
    assert "all members are upgraded: `registry upgrade finalize` completes" in status
    assert "no upgrade is pending" in final
    replace(b, COMMAND)
    wait_until(lambda: not b.is_running, "the end of the old version")
    assert b"upgrade this replica" in b.log.read_bytes()
