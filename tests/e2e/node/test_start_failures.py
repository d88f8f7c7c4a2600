"""What must not start says why in one message and ends with exit code 1 (settings: 2).

A wrong peer, id or data directory that only the others can see shows in `/ready`.
"""

import os
import shutil
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ALONE, ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until

pytestmark = pytest.mark.e2e

DATA_DIR = "SERVICE_REGISTRY_DATA_DIR"
PEERS = "SERVICE_REGISTRY_PEERS"
NODE_ID = "SERVICE_REGISTRY_NODE_ID"
BIND = "SERVICE_REGISTRY_BIND"
EXIT_FATAL = 70


def refusal(replica: ReplicaProcess, *, exit_code: int = 1) -> str:
    """Start a replica that must refuse; return why it says it does."""
    replica.start()
    assert replica.wait() == exit_code
    if exit_code == 1:
        return str(replica.logged("Cannot start")[-1]["reason"])
    return replica.log.read_text()


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[ReplicaProcess]:
    """Return a cluster of one, not started."""
    with process_cluster(tmp_path, size=1, start=False) as cluster:
        yield cluster[ALONE]


@pytest.fixture
def three(tmp_path: Path) -> Iterator[ProcessCluster]:
    """Return a cluster of three, not started."""
    with process_cluster(tmp_path, start=False) as cluster:
        yield cluster


def test_unreadable_authorities_for_checks(
    alone: ReplicaProcess, tmp_path: Path
) -> None:
    file = tmp_path / "settings.json"
    file.write_text('{"health_check": {"tls_ca_file": "/no/such.pem"}}')
    alone.arguments = ("--config", str(file))

    assert refusal(alone).startswith("health_check.tls_ca_file: /no/such.pem")
    assert not Path(alone.settings[DATA_DIR]).exists()


DEFECTIVE = """
import registry.node.node
registry.node.node.Duties = None
from registry.cli import main
main()
"""


def test_programming_error_at_start(alone: ReplicaProcess) -> None:
    alone.command = (sys.executable, "-c", DEFECTIVE, "serve")
    alone.start()

    assert alone.wait() == EXIT_FATAL
    assert "TypeError" in alone.log.read_text()


def test_the_http_port_is_taken(alone: ReplicaProcess) -> None:
    with socket.socket() as other:
        other.bind((LOOPBACK, 0))
        other.listen()
        taken = f"{LOOPBACK}:{other.getsockname()[1]}"
        alone.settings[BIND] = taken
        reason = refusal(alone)

    assert reason.startswith(f"cannot listen on {taken} (SERVICE_REGISTRY_BIND): ")
    assert "address already in use" in reason.lower()


def test_the_raft_port_is_taken(three: ProcessCluster) -> None:
    with socket.socket() as other:
        other.bind((LOOPBACK, 0))
        other.listen()
        taken = f"{LOOPBACK}:{other.getsockname()[1]}"
        three["a"].settings["SERVICE_REGISTRY_RAFT_BIND"] = taken
        reason = refusal(three["a"])

    assert reason.startswith(f"cannot bind the Raft port {taken}: Address already in")


def test_the_data_directory_is_in_use(alone: ReplicaProcess, tmp_path: Path) -> None:
    alone.start()
    wait_until(lambda: alone.is_ready, "the first one")
    second = ReplicaProcess(
        ALONE, alone.url, alone.settings | {BIND: f"{LOOPBACK}:0"}, tmp_path / "2.log"
    )
    try:
        reason = refusal(second)
    finally:
        second.end()

    expected = f"data directory {alone.settings[DATA_DIR]} is in use by pid {alone.pid}"
    assert reason == expected
    assert alone.is_ready


def unwritable(folder: Path) -> Path:
    """Return a folder in which nothing can be made, root or not (Linux)."""
    if os.geteuid() == 0:
        return Path("/sys/kernel")
    folder.mkdir()
    folder.chmod(0o500)
    return folder


def test_the_data_directory_cannot_be_written(
    alone: ReplicaProcess, tmp_path: Path
) -> None:
    folder = unwritable(tmp_path / "read-only")
    alone.settings[DATA_DIR] = str(folder)

    reason = refusal(alone)

    assert reason.startswith(f"data directory {folder} is not writable: ")


def test_the_data_directory_cannot_be_made(
    alone: ReplicaProcess, tmp_path: Path
) -> None:
    alone.settings[DATA_DIR] = str(tmp_path / "not" / "mounted")

    reason = refusal(alone)

    assert f"{tmp_path / 'not'} does not exist" in reason


def test_the_log_is_damaged(alone: ReplicaProcess, tmp_path: Path) -> None:
    with process_cluster(tmp_path, size=1) as cluster:
        cluster[ALONE].kill()
    data = Path(alone.settings[DATA_DIR])
    segment = min(data.glob("wal-*.log"))
    content = bytearray(segment.read_bytes())
    content[len(content) // 3] ^= 0xFF
    segment.write_bytes(content)

    assert str(segment.name) in refusal(alone)


def test_outdated_peers_without_remembered_addresses(three: ProcessCluster) -> None:
    three.start()
    for replica in three:
        replica.kill()
    changed = three["a"]
    (Path(changed.settings[DATA_DIR]) / "member-addresses").unlink()
    changed.settings[PEERS] = (
        changed.settings[PEERS].replace("b=", "d=").replace("c=", "e=")
    )

    reason = refusal(changed)

    assert reason == (
        "the peer list a, d, e is out of date: the members are a, b, c (epoch 1). "
        "Add b and c to SERVICE_REGISTRY_PEERS; `registry member list` on another "
        "replica says where they are"
    )


def test_the_data_directory_is_that_of_another_node(three: ProcessCluster) -> None:
    three.start()
    for replica in three:
        replica.kill()
    three["a"].settings[DATA_DIR] = three["b"].settings[DATA_DIR]

    reason = refusal(three["a"])

    assert reason == (
        "the data directory belongs to node 'b', this one is 'a': "
        "each replica needs its own"
    )


def test_the_data_directory_is_that_of_another_cluster(tmp_path: Path) -> None:
    (tmp_path / "1").mkdir()
    (tmp_path / "2").mkdir()
    with process_cluster(tmp_path / "1") as other:
        for replica in other:
            replica.kill()
    with process_cluster(tmp_path / "2") as cluster:
        stray = cluster.others(cluster.leader())[0]
        stray.kill()
        data = Path(stray.settings[DATA_DIR])
        shutil.rmtree(data)
        sockets = shutil.ignore_patterns("*.sock")
        shutil.copytree(tmp_path / "1" / stray.node_id, data, ignore=sockets)
        stray.start()

        def says_so() -> bool:
            reply = stray.get("/ready")
            return reply is not None and b"another cluster" in reply.body

        wait_until(says_so, "the reason in /ready")
        reply = stray.get("/ready")
        assert reply is not None
        assert reply.status == 503
        wait_until(
            lambda: any(
                entry["reason"] == "other_cluster"
                for message in ("Refused a peer", "Refused by a peer")
                for one in cluster.others(stray)
                for entry in one.logged(message)
            ),
            "a log line of the others",
        )
        assert ask(stray.url, "/services/x").status == 503

        def go_on() -> bool:
            members = cluster.others(stray)
            named = {one.told("leader") for one in members}
            return len(named) == 1 and named <= {one.node_id for one in members}

        wait_until(go_on, "a leader among the others")


@pytest.mark.realtime
def test_two_processes_run_under_one_id(three: ProcessCluster, tmp_path: Path) -> None:
    three.start()

    def run_another(leader: ReplicaProcess) -> None:
        first = three.others(leader)[0]
        ports = ReservedPorts()
        http, raft = ports.take(), ports.take()
        own = {
            BIND: f"{LOOPBACK}:{http}",
            DATA_DIR: str(tmp_path / f"second-{http}"),
            "SERVICE_REGISTRY_RAFT_BIND": f"{LOOPBACK}:{raft}",
        }
        url, log = f"http://{LOOPBACK}:{http}", tmp_path / "second.log"
        second = ReplicaProcess(first.node_id, url, first.settings | own, log)

        def says_so() -> bool:
            reply = second.get("/ready")
            return reply is not None and b"same node id" in reply.body

        try:
            second.start()
            wait_until(says_so, "the reason in /ready")
            assert not second.is_ready
            wait_until(lambda: all(one.is_ready for one in three), "all others")
        finally:
            second.end()
            ports.close()

    three.keeps_its_leader(run_another)


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({PEERS: "a=127.0.0.1:8101,b=127.0.0.1:8102"}, "it must be 1, 3, 5 or 7"),
        ({NODE_ID: "x"}, "is not one of the peers (a, b, c)"),
    ],
)
def test_settings_of_an_impossible_cluster(
    three: ProcessCluster, changes: dict[str, str], said: str
) -> None:
    three["a"].settings |= changes

    assert said in refusal(three["a"], exit_code=2)


def test_a_password_in_an_address_is_not_repeated(alone: ReplicaProcess) -> None:
    alone.settings["HANA_ODATA_URL"] = "https://me:hunter 2'@127.0.0.1/logs/Events"
    said = refusal(alone, exit_code=2)

    assert "HANA_ODATA_URL = 'https://(hidden)@127.0.0.1/logs/Events'" in said
    assert "must not contain a user or password" in said
    assert "hunter" not in said
