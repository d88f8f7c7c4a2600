"""Backups that fail, or that would be lost, through the command and a real replica."""

import json
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ALONE, ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from tests.e2e.disks import lose_disk
from tests.support.pages import Shell
from tests.support.processes.duties import register

pytestmark = pytest.mark.e2e

SAVED = "registry_snapshot_saved_timestamp_seconds"
SAVE = "registry snapshot save backups --keep 2"


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[ProcessCluster]:
    with process_cluster(tmp_path, size=1) as cluster:
        yield cluster


@pytest.fixture
def replica(alone: ProcessCluster) -> ReplicaProcess:
    """Run a cluster of one with three services."""
    for number in range(3):
        register(alone[ALONE].url, f"kept-{number}", "10.0.0.1", 80, ttl_seconds=0)
    return alone[ALONE]


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    (tmp_path / "m").mkdir()
    (tmp_path / "m" / "backups").mkdir()
    return Shell(tmp_path / "m")


def run(shell: Shell, replica: ReplicaProcess, command: str) -> str:
    """Run a command that must succeed; return what it says."""
    return shell.run(f"{{ {command}; }} 2>&1", SERVICE_REGISTRY_URL=replica.url)


def files(shell: Shell) -> list[Path]:
    return sorted((shell.folder / "backups").iterdir())


def test_a_backup_stays_and_is_the_newest_after_the_clock_was_ahead(
    shell: Shell, replica: ReplicaProcess
) -> None:
    for year in (2998, 2999):
        run(shell, replica, SAVE)
        (saved,) = (file for file in files(shell) if "-29" not in file.name)
        saved.rename(saved.with_name(f"service-registry-{year}0101T000000Z.snap"))
    register(replica.url, "newest", "10.0.0.2", 80, ttl_seconds=0)
    told = run(shell, replica, SAVE)
    newest = files(shell)[0]

    assert f"saved backups/{newest.name}: 4 services" in told
    assert "removed the oldest: service-registry-29980101T000000Z.snap" in told
    assert "older files have later times in their names (1)" in told
    told = run(shell, replica, "registry snapshot restore backups --data-dir data")
    assert f"restoring {newest.name}, saved at 20" in told
    assert ": 4 services" in told


def test_backups_of_a_new_empty_cluster_do_not_push_out_the_former_ones(
    shell: Shell, alone: ProcessCluster, replica: ReplicaProcess
) -> None:
    run(shell, replica, SAVE)
    (former,) = files(shell)
    lose_disk(replica)
    alone.start()
    for _ in range(3):
        told = run(shell, replica, SAVE)
    assert "kept 2 of this cluster, and 1 of another one" in told
    restore = "registry snapshot restore backups --data-dir data"
    refused = run(shell, replica, f"{restore} || true")
    assert "Choose one" in refused

    commands = [line for line in refused.splitlines() if "restore /" in line]
    (right,) = (one for one in commands if former.name in one)
    assert len(commands) == 2
    assert ": 3 services" in run(shell, replica, right)


def test_one_file_for_all_backups_keeps_that_of_the_former_cluster(
    shell: Shell, alone: ProcessCluster, replica: ReplicaProcess
) -> None:
    save = "registry snapshot save backups/catalog.snap"
    run(shell, replica, save)
    lose_disk(replica)
    alone.start()
    told = run(shell, replica, save)
    _, aside = files(shell)

    assert f"It is now {aside}" in told
    assert ": 3 services" in run(shell, replica, f"registry snapshot inspect {aside}")
    assert "note" not in run(shell, replica, save)


def test_a_backup_that_does_not_fit_on_the_disk_is_not_reported_as_saved(
    shell: Shell, replica: ReplicaProcess
) -> None:
    """Files that may not grow beyond 1 KiB stand for a full disk."""
    told = run(shell, replica, f"(ulimit -f 1; {SAVE}) && exit 9 || echo ended: $?")

    assert "File too large" in told
    assert "ended: 1" in told
    assert files(shell) == []
    assert _metric(replica) == 0.0
    run(shell, replica, SAVE)
    assert _metric(replica) > 0.0


def _metric(replica: ReplicaProcess) -> float:
    reply = ask(replica.url, "/metrics")
    text = reply.body.decode()
    return float(text.partition(f"\n{SAVED} ")[2].partition("\n")[0])


def test_an_interrupted_backup_leaves_no_unfinished_file(shell: Shell) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        begun = threading.Thread(target=_begin_an_answer, args=(server,))
        begun.start()
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        command = ["registry", "snapshot", "save", "backups", "--url", url]
        with subprocess.Popen(
            command, cwd=shell.folder, env=shell.environment(), stderr=subprocess.PIPE
        ) as process:
            wait_until(lambda: files(shell) != [], "an unfinished file")
            process.send_signal(signal.SIGTERM)
            _, told = process.communicate(timeout=30.0)
        begun.join()

    assert process.returncode == 1
    assert b"ended by SIGTERM" in told
    assert files(shell) == []


def _begin_an_answer(server: socket.socket) -> None:
    """Send the beginning of a snapshot, and wait until the client is gone."""
    connection, _ = server.accept()
    with connection:
        connection.recv(4096)
        head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
        connection.sendall(head + b"4\r\n\xc1SNP\r\n")
        while connection.recv(4096):
            pass


def test_programs_learn_what_was_kept(shell: Shell, replica: ReplicaProcess) -> None:
    told = shell.run(f"{SAVE} --output json", SERVICE_REGISTRY_URL=replica.url)
    document = json.loads(told)

    assert (shell.folder / document["file"]).exists()
    assert (document["kept"], document["removed"]) == (1, [])
