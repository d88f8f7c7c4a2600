"""Descriptors and readers of logs run out; a replica does its work all the same."""

import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask, metric, try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import COMMAND, END_S, TOP, environment
from bench.launchers.waiting import wait_until
from registry.http.connections.open_files import connections_allowed
from tests.support.processes.duties import register

pytestmark = pytest.mark.e2e

DESCRIPTORS = 256
CROWD = 300
# Within which a graceful stop is promised.
STOP_S = 10.0
# Together far more than a pipe holds.
LOGGED_LINES = 400
LONG_NAME = "x" * 255


@contextmanager
def replica(
    folder: Path, stdout: int, descriptors: int = DESCRIPTORS
) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    """Run a replica that may open few files and logs to ``stdout``."""
    ports = ReservedPorts()
    bind = f"{LOOPBACK}:{ports.take()}"
    settings = {
        "SERVICE_REGISTRY_BIND": bind,
        "SERVICE_REGISTRY_DATA_DIR": str(folder / "data"),
    }
    limited = ["sh", "-c", f'ulimit -n {descriptors}; exec "$@"', "sh", *COMMAND]
    process = subprocess.Popen(
        limited, cwd=TOP, env=environment(settings), stdout=stdout
    )
    url = f"http://{bind}"
    try:
        wait_until(lambda: try_ask(url, "/ready") is not None, "an answer")
        wait_until(lambda: ask(url, "/ready").status == 200, "readiness")
        yield process, url
    finally:
        process.kill()
        process.wait()
        ports.close()


def is_over(client: socket.socket) -> bool:
    """Whether the other side has answered or closed a connection that asks nothing."""
    try:
        client.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False
    except ConnectionError:
        return True
    return True


def test_blocked_log_reader_does_not_block_the_replica(tmp_path: Path) -> None:
    reading, writing = os.pipe()
    try:
        with replica(tmp_path, writing) as (process, url):
            for n in range(LOGGED_LINES):
                register(url, LONG_NAME, f"h{n}")
            process.send_signal(signal.SIGTERM)

            assert process.wait(END_S) == 0
    finally:
        os.close(reading)
        os.close(writing)


def test_full_connections_are_reported_before_they_are_refused(tmp_path: Path) -> None:
    with (
        (tmp_path / "log").open("wb") as log,
        replica(tmp_path, log.fileno()) as (_, url),
    ):
        host, port = url.removeprefix("http://").split(":")
        most = connections_allowed(DESCRIPTORS)
        crowd = [socket.create_connection((host, int(port))) for _ in range(most - 3)]
        wait_until(lambda: b"connections_low" in ask(url, "/health").body, "a warning")
        assert not any(map(is_over, crowd))
        for client in crowd:
            client.close()

        wait_until(lambda: b"degraded" not in ask(url, "/health").body, "its end")


@pytest.mark.parametrize(("allowed", "spare"), [(DESCRIPTORS, 100), (100, 20)])
def test_connections_leave_enough_file_descriptors(
    tmp_path: Path, allowed: int, spare: int
) -> None:
    with (
        (tmp_path / "log").open("wb") as log,
        replica(tmp_path, log.fileno(), allowed) as (
            process,
            url,
        ),
    ):
        host, port = url.removeprefix("http://").split(":")
        crowd = [socket.create_connection((host, int(port))) for _ in range(CROWD)]
        # Before the clients close: only then is a closed connection a refused one.
        wait_until(lambda: sum(map(is_over, crowd)) >= CROWD / 2, "refusals")
        descriptors = Path(f"/proc/{process.pid}/fd")
        if descriptors.exists():
            assert len(list(descriptors.iterdir())) < allowed - spare
        for client in crowd:
            client.close()
        wait_until(lambda: try_ask(url, "/health") is not None, "a place")

        assert metric(url, "registry_connections_refused_total") >= CROWD / 2
        register(url, LONG_NAME, "h1")


@pytest.mark.realtime
def test_replica_stops_in_time_with_slow_clients(tmp_path: Path) -> None:
    with (
        (tmp_path / "log").open("wb") as log,
        replica(tmp_path, log.fileno()) as (
            process,
            url,
        ),
    ):
        for n in range(LOGGED_LINES):
            register(url, LONG_NAME, f"h{n}")
        host, port = url.removeprefix("http://").split(":")
        with socket.socket() as client, socket.socket() as slow:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            for one in (client, slow):
                one.connect((host, int(port)))
            get = f"GET /services/{LONG_NAME} HTTP/1.1\r\nHost: x\r\n\r\n".encode()
            client.sendall(get * 100)
            slow.sendall(b"POST /register HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n")
            wait_until(
                lambda: metric(url, "registry_requests_total") > LOGGED_LINES + 3,
                "the request",
            )
            began_s = time.monotonic()
            process.send_signal(signal.SIGTERM)

            assert process.wait(END_S) == 0
            expect_within(STOP_S, time.monotonic() - began_s, "the stop")


def test_replica_runs_without_standard_streams(tmp_path: Path) -> None:
    data = tmp_path / "data"
    settings = {
        "SERVICE_REGISTRY_BIND": f"{LOOPBACK}:0",
        "SERVICE_REGISTRY_DATA_DIR": str(data),
    }
    closed = ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", *COMMAND]
    process = subprocess.Popen(closed, cwd=TOP, env=environment(settings))
    try:
        wait_until(
            lambda: (data / "admin.sock").exists() or process.poll() is not None,
            "its socket",
        )
        process.terminate()
        assert process.wait(END_S) == 0
    finally:
        process.kill()
        process.wait()


def test_a_log_that_stdout_does_not_take_is_no_silent_loss(tmp_path: Path) -> None:
    """Its file can be on a full disk; ``/dev/full`` always is."""
    with open("/dev/full", "wb") as full, replica(tmp_path, full.fileno()) as (_, url):
        wait_until(
            lambda: "log_lines_lost" in str(ask(url, "/health").json), "the problem"
        )
        assert metric(url, "registry_log_lines_lost_total") > 0
