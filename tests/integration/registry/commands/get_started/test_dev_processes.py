"""`registry dev` with real child processes: however it ends, none is left."""

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.launchers.dev_ports import free_base
from bench.launchers.waiting import wait_until
from registry.commands.get_started.dev.cluster import (
    HOST,
    NODE_IDS,
    DevCluster,
    DevDirectory,
    plan,
    taken_ports,
)
from registry.commands.get_started.dev.view import is_ready
from registry.commands.root import root
from tests.support.dev.parent import FAKE_REPLICA

pytestmark = pytest.mark.slow

TOP = Path(__file__).parents[5]


def is_gone(pid: int) -> bool:
    """Tell if a process has ended; one that waits to be reaped by init has."""
    try:
        os.kill(pid, 0)
        stat = Path(f"/proc/{pid}/stat")
        return stat.exists() and stat.read_text().rpartition(") ")[2].startswith("Z")
    except ProcessLookupError:
        return True


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[DevDirectory]:
    """Return an open folder."""
    opened = DevDirectory(tmp_path / "dev", NODE_IDS)
    opened.open(fresh=False)
    yield opened
    opened.close()


def test_the_cluster_becomes_ready_and_stops_in_order(directory: DevDirectory) -> None:
    with DevCluster(plan(free_base()), directory, command=FAKE_REPLICA) as cluster:
        wait_until(lambda: is_ready(cluster.states()), "a ready cluster")
        pids = [state.pid for state in cluster.states()]

    states = cluster.states()
    assert [state.exit_code for state in states] == [0, 0, 0]
    assert all(is_gone(pid) for pid in pids)


def test_replica_that_does_not_stop_is_killed(
    directory: DevDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAKE_STUBBORN", "1")
    cluster = DevCluster(plan(free_base()), directory, command=FAKE_REPLICA)
    with cluster:
        wait_until(lambda: is_ready(cluster.states()), "a ready cluster")
        cluster.stop(timeout_s=0.2)

    assert {state.exit_code for state in cluster.states()} == {-signal.SIGKILL}


def test_ended_replica_is_noticed_with_its_log(
    directory: DevDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAKE_DIES", "b")
    with DevCluster(plan(free_base()), directory, command=FAKE_REPLICA) as cluster:
        wait_until(lambda: cluster.states()[1].exit_code == 1, "the end of b")

        assert cluster.states()[0].exit_code is None
        assert directory.log_tail("b", 1) == ["the disk is full"]


@pytest.fixture
def parent(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """Run a whole `registry dev` over fake replicas until it says that it is ready."""
    base = free_base()
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.support.dev.parent", str(base), str(tmp_path)],
        cwd=TOP,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    try:
        for line in process.stdout:
            if line.startswith("ready"):
                break
        yield process
    finally:
        if process.poll() is None:
            process.kill()
        process.communicate(timeout=30)


def children_of(pid: int) -> list[int]:
    """List the processes whose parent is ``pid``."""
    listing = subprocess.run(
        ["ps", "-A", "-o", "pid=,ppid="], capture_output=True, text=True, check=True
    ).stdout
    pairs = re.findall(r"^\s*(\d+)\s+(\d+)\s*$", listing, re.MULTILINE)
    return [int(child) for child, owner in pairs if int(owner) == pid]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_signal_stops_all_processes(
    parent: subprocess.Popen[str], number: signal.Signals
) -> None:
    children = children_of(parent.pid)
    assert len(children) == 3

    parent.send_signal(number)
    out, _ = parent.communicate(timeout=30)

    assert parent.returncode == 0
    assert "stopping" in out
    assert all(is_gone(child) for child in children)


def test_replicas_end_when_dev_is_killed(parent: subprocess.Popen[str]) -> None:
    children = children_of(parent.pid)
    assert len(children) == 3

    parent.kill()

    wait_until(lambda: all(is_gone(child) for child in children), "the children's end")


def test_all_ports_in_use_are_named_at_once() -> None:
    members = plan(free_base())
    with (
        socket.create_server((HOST, members[0].http_port)),
        socket.create_server((HOST, members[2].raft_port)),
    ):
        taken = taken_ports(members)

    assert len(taken) == 2
    assert f"port {members[0].http_port} (HTTP of a): " in taken[0]
    assert f"port {members[2].raft_port} (Raft of c): " in taken[1]


def test_dns_needs_its_port_for_udp_too(tmp_path: Path) -> None:
    base = free_base()
    with socket.socket(type=socket.SOCK_DGRAM) as holder:
        holder.bind((HOST, base + 3))
        arguments = ["dev", "--base-port", str(base), "--data-dir", str(tmp_path)]
        result = CliRunner().invoke(root, [*arguments, "--dns"])

    assert f"port {base + 3} (DNS of a): " in result.output
    assert " --dns)" in result.output


def test_a_port_beyond_the_last_one_is_named() -> None:
    taken = taken_ports(plan(65_513, dns=True))

    assert "port 65536 (DNS of c): needs a lower --base-port" in taken


def test_taken_ports_come_with_a_command_for_free_ones(tmp_path: Path) -> None:
    base = free_base(with_next=True)
    with socket.create_server((HOST, base)):
        arguments = ["dev", "--base-port", str(base), "--data-dir", str(tmp_path)]
        result = CliRunner().invoke(root, arguments)
        offered = re.search(
            r'choose others: make run ARGS="--base-port (\d+)"'
            r" \(registry dev --base-port \1\)\n",
            result.output,
        )

        assert result.exit_code == 1
        assert offered is not None
        assert taken_ports(plan(int(offered[1]))) == []
