"""The manual's commands for on-call work and changes of members, on replicas in use."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.load import Load
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from cluster.transport.keys import generate_key
from tests.support.machine.on_call import PREPARE, PreparedMachines
from tests.support.machine.systemd import Machines, addresses, by_machine
from tests.support.pages import block_with, replaced, sections, steps
from tests.support.processes.doctor import problems
from tests.support.processes.duties import register
from tests.support.processes.in_use import WRITES_PER_S, in_use

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

PAGE, MEMBERS = "docs/operations/on-call.md", "docs/operations/members.md"
RECOVERY = "docs/operations/recovery.md"
# These sections are run by test_disasters.py.
DISASTERS = {
    "Commands for systemd",
    "systemd: most disks are lost",
    "systemd: all disks are lost",
    "Replace the replicas",
    "Finalize",
}
# By tests/deploy/test_machine.py, and by test_old_images.py.
WITH_OTHER_DISKS = {"A disk is nearly full", "systemd: two histories"}
# By tests/k8s/real.
IN_KUBERNETES = {
    "Finalize in Kubernetes",
    "Helm or kustomize: one volume is lost",
    "Helm: most volumes are lost",
    "Helm: all volumes are lost",
    "kustomize: most volumes are lost",
    "kustomize: all volumes are lost",
}
ALERTS = [
    "Many instances disappeared",
    "Instances stay cut off",
]  # Those whose commands only look; they run on a healthy cluster.


@pytest.fixture(scope="module")
def ports() -> Iterator[ReservedPorts]:
    """Reserve addresses that replicas may move to."""
    reserved = ReservedPorts()
    yield reserved
    reserved.close()


@pytest.fixture(scope="module")
def machines(
    tmp_path_factory: pytest.TempPathFactory, ports: ReservedPorts
) -> Iterator[tuple[Machines, ProcessCluster]]:
    """Run three machines with one key; each test continues where the last one ended."""
    folder = tmp_path_factory.mktemp("operations")
    with (
        process_cluster(folder, with_key=True, start=False) as cluster,
        PreparedMachines(folder / "m", by_machine(cluster), addresses(cluster)) as made,
    ):
        cluster.start()
        yield made, cluster
        for replica in made.replicas.values():
            replica.end()


Running = tuple[Machines, ProcessCluster]


def test_a_healthy_cluster_is_shown(machines: Running) -> None:
    made, cluster = machines
    register(cluster["a"].url, "some", "10.0.0.1", 80, ttl_seconds=0)
    cluster.wait_caught_up()
    urls, _credentials, *_ = PREPARE.splitlines()
    begin = f"{urls.replace('https', 'http')}\nregistry status"
    made.words["NAME"] = "some"
    looked = "".join(made.run(step) for one in ALERTS for step in steps(one, PAGE))
    del made.words["NAME"]

    assert "leader" in made.run(begin)
    assert "no breaker is open" in looked
    assert "10.0.0.1:80 is healthy" in looked


def test_the_doctor_and_the_log_tell_why_a_replica_is_down(machines: Running) -> None:
    made, cluster = machines
    b = cluster["b"]
    ask, read = steps("Something is wrong", PAGE)
    ask = ask.strip()
    well = problems(made.run(f"{ask} --output json || true"))
    b.kill()
    key = made.folder / "host2" / "etc" / "raft.key"
    key.rename(key.with_suffix(".lost"))
    b.start()
    wait_until(lambda: not b.is_running, "the end of one without a key")
    wrong = made.run(f"{ask} || true")
    logs = made.run(read)
    key.with_suffix(".lost").rename(key)
    b.start()
    cluster.wait_ready()

    assert well == {}
    assert_shown("Something is wrong", wrong)
    assert re.search(r"Cannot start.*raft\.key", logs)


def test_a_cluster_without_a_majority_writes_again(machines: Running) -> None:
    made, cluster = machines
    cluster["b"].kill()
    cluster["c"].kill()
    ask, start_b = steps("No replica leads", PAGE)
    (start_c,) = steps("A replica is down", PAGE)

    def is_found() -> bool:
        found = made.run(f"{ask.strip()} --output json || true")
        return "no_quorum" in problems(found)

    wait_until(is_found, "the lost quorum to be noticed")
    wrong = made.run(f"{ask.strip()} || true")
    made.run(start_b)
    cluster.leader()
    made.run(start_c)
    cluster.wait_ready()

    assert_shown("No replica leads", wrong)


def assert_shown(title: str, said: str) -> None:
    """Check that a command printed what the page shows, but for addresses and names."""
    (shown,) = steps(title, PAGE, "text")
    printed = alike(said).splitlines()

    assert [line for line in alike(shown).splitlines() if line not in printed] == []


def alike(text: str) -> str:
    return re.sub(r"http://[\w.]+:\d+", "URL", re.sub(r"\w leads", "X leads", text))


def test_a_replica_whose_disk_is_lost_is_replaced(machines: Running) -> None:
    made, cluster = machines
    with in_use(cluster):
        for step in steps("systemd: one disk is lost", RECOVERY):
            made.run(replaced(step, {"MACHINE": "host3"}))

    assert cluster["c"].logged("Joining with an empty disk")
    cluster.wait_ready()


def test_a_replica_moves_to_another_address(
    machines: Running, ports: ReservedPorts
) -> None:
    """It restarts alone; then all can restart with their new lists."""
    made, cluster = machines
    made.words["host4:8101"] = f"{LOOPBACK}:{ports.take()}"
    lives = {node_id: cluster[node_id].pid for node_id in "abc"}
    move, correct = steps("Move a replica to another address", MEMBERS)
    with in_use(cluster):
        made.run(move)
        cluster.wait_ready()
        kept = [node_id for node_id in "abc" if cluster[node_id].pid == lives[node_id]]
        made.run(correct)
        (restart,) = steps("Restart all replicas", PAGE)
        made.run(restart)
        cluster.wait_ready()

    assert kept == ["a", "b"]
    peers = {r.settings["SERVICE_REGISTRY_PEERS"] for r in cluster}
    assert len(peers) == 1
    assert made.words["host4:8101"] in peers.pop()
    made.words["host3:8101"] = made.words.pop("host4:8101")


def test_three_become_five_and_three_again(
    machines: Running, ports: ReservedPorts
) -> None:
    """And then a new machine replaces one that is lost."""
    made, cluster = machines
    d, e = (made.set_up(f"host{n}", id_, ports) for n, id_ in ((4, "d"), (5, "e")))
    five = ",".join(f"{id_}=host{n}:8101" for n, id_ in enumerate("abcde", start=1))
    for machine in ("host4", "host5"):
        made.configure(machine, f"SERVICE_REGISTRY_PEERS={five}")
    with in_use(cluster):
        add, correct = steps("From three replicas to five", MEMBERS)
        made.run(add)
        cluster["c"].kill()
        cluster["c"].start()
        # Its list of peers is outdated, but it remembers the new members.
        wait_voting(["a", "b", "c", "d", "e"], cluster["a"], cluster["c"], d, e)
        listed = made.run(correct)
        (remove,) = steps("From five replicas to three", MEMBERS)
        made.run(remove)
        wait_voting(["a", "b", "c"], *cluster)
    cluster["c"].kill()
    shutil.rmtree(made.folder / "host4" / "data")
    (made.folder / "host4" / "data").mkdir(mode=0o700)
    listed_there = "a=host1:8101,b=host2:8101,d=host4:8101"
    made.configure("host4", f"SERVICE_REGISTRY_PEERS={listed_there}")
    (replace,) = steps("Replace a lost machine", MEMBERS)
    made.run(replace)
    cluster["c"].start()
    wait_until(lambda: not cluster["c"].is_running, "the end of a removed replica")

    wait_voting(["a", "b", "d"], cluster["a"], cluster["b"], d)
    assert not cluster["c"].logged("Cannot start")
    assert "e=" in listed
    (ended,) = cluster["c"].logged("Replica must end")
    assert "registry member add c" in str(ended["reason"])
    assert not e.is_running


def wait_voting(ids: list[str], *replicas: ReplicaProcess) -> None:
    """Wait until these members vote, as each of the replicas sees it."""

    def is_so(replica: ReplicaProcess) -> bool:
        members = replica.state().get("members", [])
        assert isinstance(members, list)
        return [one["node_id"] for one in members if one["votes"]] == ids

    wait_until(lambda: all(map(is_so, replicas)), f"{ids} to vote")


def test_one_becomes_three(tmp_path: Path, ports: ReservedPorts) -> None:
    """The first replica may fail afterwards, and no write is lost."""
    with (
        process_cluster(tmp_path, size=1, start=False) as cluster,
        PreparedMachines(tmp_path / "m", by_machine(cluster), {}) as made,
    ):
        (one,) = cluster
        made.words["host1:8101"] = f"{LOOPBACK}:{ports.take()}"
        cluster.start()
        with Load([one.url], per_s=WRITES_PER_S, writers=1) as load:
            load.wait_acknowledged(20)
        (grow,) = steps("From one replica to three", MEMBERS)
        b, c = (made.set_up(f"host{n}", id_, ports) for n, id_ in ((2, "b"), (3, "c")))
        given = grow.partition("END\n")[2].partition("END")[0].splitlines()
        made.configure("host2", *given, "SERVICE_REGISTRY_NODE_ID=b")
        made.configure("host3", *given, "SERVICE_REGISTRY_NODE_ID=c")
        key = generate_key()
        for machine in made.replicas:
            file = made.folder / machine / "etc" / "raft.key"
            file.write_text(key)
            file.chmod(0o600)
        try:
            made.run(grow)
            one.kill()
            load.verify(b.url)
            wait_voting(["b", "c", "registry"], b, c)
        finally:
            b.end()
            c.end()


def test_the_prepared_terminal_works_with_tokens_and_tls(tmp_path: Path) -> None:
    (prepare,) = steps("Prepare your terminal", PAGE)
    (restart,) = steps("Restart all replicas", PAGE)
    with (
        process_cluster(tmp_path, with_key=True, start=False) as cluster,
        Machines(tmp_path / "m", by_machine(cluster), {}) as made,
    ):
        made.run(block_with("bash", "--name ops", "docs/operations/security.md"))
        for machine, replica in made.replicas.items():
            address = f"localhost:{replica.url.rpartition(':')[2]}"
            made.words[f"{machine}:8100"] = address
            made.configure(
                machine,
                f"SERVICE_REGISTRY_ADVERTISE=https://{address}",
                f"SERVICE_REGISTRY_TOKENS_FILE={made.folder}/tokens.toml",
                f"SERVICE_REGISTRY_TLS_CERT_FILE={made.folder}/{replica.node_id}.pem",
                f"SERVICE_REGISTRY_TLS_KEY_FILE={made.folder}/{replica.node_id}.key",
            )
            made.run(f"ssh {machine} systemctl start service-registry")
        made.run(f"{prepare}ready host1; ready host2; ready host3")
        former = {replica.pid for replica in cluster}
        said = made.run(f"{prepare}{restart}registry doctor || true")

        assert former.isdisjoint(replica.pid for replica in cluster)
        assert "3 of 3 replicas answer" in said


@pytest.mark.parametrize(
    "page", [PAGE, MEMBERS, RECOVERY, "docs/operations/upgrades.md"]
)
def test_every_section_with_commands_is_run(page: str) -> None:
    """A new section needs a test here, or in one of the others."""
    here = Path(__file__).read_text()
    shown = {title for title, blocks in sections(page).items() if blocks}

    elsewhere = DISASTERS | WITH_OTHER_DISKS | IN_KUBERNETES
    assert {title for title in shown - elsewhere if f'"{title}"' not in here} == set()
