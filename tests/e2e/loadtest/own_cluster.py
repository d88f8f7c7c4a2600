"""A cluster with tokens and TLS, and its user, whose token has only `loadtest-*`."""

import json
import os
import selectors
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from itertools import cycle
from urllib.parse import urlsplit

import pytest

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.replica import TOP, environment
from tests.support.processes.background import Background
from tests.support.processes.releasing import secured_cluster

PERMISSIONS = {"tester": 'register = ["loadtest-*"]\ndiscover = ["loadtest-*"]'}
DEADLINE_S = 240


@contextmanager
def own_cluster(folder, *, defect="", before=(), start=True):
    """``before`` are words in front of each replica's command."""
    with (
        pytest.MonkeyPatch.context() as patch,
        secured_cluster(folder, patch, (), PERMISSIONS, start=False) as cluster,
    ):
        for replica in cluster:
            if defect:
                planted = "tests.support.processes.planted"
                replica.command = (sys.executable, "-m", planted, defect, "serve")
            replica.command = (*before, *replica.command)
        if start:
            cluster.start()
        yield cluster


@contextmanager
def started(urls, *words, token="tester", stdin=subprocess.DEVNULL):
    """Run a command in a process group of its own, as a shell does."""
    settings = {"SERVICE_REGISTRY_URL": ",".join(urls), "SERVICE_REGISTRY_TOKEN": token}
    with subprocess.Popen(
        [sys.executable, "-m", "registry", *map(str, words)],
        env=environment(settings),
        cwd=TOP,
        stdin=stdin,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def ended(process):
    """Return the exit code, and the JSON or text of stdout, or else stderr."""
    out, err = process.communicate(timeout=DEADLINE_S)
    assert "Traceback" not in err, err
    return process.returncode, json.loads(out) if out.startswith("{") else out or err


def run(urls, *words, **more):
    with started(urls, *words, **more) as process:
        return ended(process)


def read(cluster, path):
    leader = cluster.leader()
    return ask(leader.url, path, headers=leader.headers).json


def count_instances(cluster):
    return sum(one["instances"] for one in read(cluster, "/services")["services"])


def assert_nothing_is_left(cluster):
    assert count_instances(cluster) == 0
    assert read(cluster, "/states")["services"] == []
    outages = read(cluster, "/outages")
    assert (outages["down"], outages["unknown_names"]) == ([], [])
    _, said = run(cluster.urls, "doctor", "--output", "json", token="ops")
    assert "loadtest" not in json.dumps(said)


@contextmanager
def frozen(replica):
    replica.send(signal.SIGSTOP)
    try:
        yield
    finally:
        replica.send(signal.SIGCONT)


class Service(Background):
    """One address, whose connections go to the running replicas in turn."""

    def __init__(self, cluster):
        super().__init__("service")
        self.use(cluster)
        self._listener = socket.create_server((LOOPBACK, 0), backlog=512)
        self.url = f"https://localhost:{self._listener.getsockname()[1]}"

    def use(self, replicas):
        self._ports = cycle([urlsplit(one.url).port for one in replicas])

    def run(self):
        with selectors.DefaultSelector() as selector, ExitStack() as sockets:
            selector.register(
                sockets.enter_context(self._listener), selectors.EVENT_READ
            )
            while not self.is_over:
                for key, _ in selector.select(0.1):
                    if key.data is None:
                        self._accept(selector, sockets)
                    elif key.fileobj.fileno() >= 0:
                        self._relay(selector, key.fileobj, key.data)

    def _accept(self, selector, sockets):
        client = sockets.enter_context(self._listener.accept()[0])
        for _ in range(3):
            with suppress(OSError):
                replica = socket.create_connection((LOOPBACK, next(self._ports)))
                sockets.enter_context(replica)
                for one, other in ((client, replica), (replica, client)):
                    one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    selector.register(one, selectors.EVENT_READ, other)
                return
        client.close()

    def _relay(self, selector, source, sink):
        with suppress(OSError):
            if data := source.recv(65_536):
                sink.sendall(data)
                return
        for one in (source, sink):
            selector.unregister(one)
            one.close()


class Restarter(Background):
    """Kills and restarts the replica whose id a command writes into a file."""

    def __init__(self, cluster, file):
        super().__init__("restarter")
        self._cluster, self._file = cluster, file
        self.command = ("sh", "-c", 'echo "$0" > "$1.new"; mv "$1.new" "$1"')
        self.command += ("{leader}", file)
        # For each kill: whether it hit the leader, and all replicas were ready.
        self.kills = []

    def run(self):
        while not self.is_over:
            self.pause(0.05)
            if self._file.exists():
                replica = self._cluster[self._file.read_text().strip()]
                os.unlink(self._file)
                is_whole = all(one.is_ready for one in self._cluster)
                self.kills.append((replica.told("role"), is_whole))
                replica.kill()
                self.pause(1)
                replica.start()
