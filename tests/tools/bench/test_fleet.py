"""A fleet looks like a platform's clients to a server, and counts what they saw."""

import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from bench.launchers.ports import LOOPBACK
from bench.load.fleet import Group, fleet, group
from bench.load.stream import request


class Server(ThreadingHTTPServer):
    """Notes the path and the client of each request, and refuses `/bad`."""

    def __init__(self) -> None:
        super().__init__((LOOPBACK, 0), Handler)
        self.url = f"http://{LOOPBACK}:{self.server_port}"
        self.seen: list[tuple[str, tuple[str, int]]] = []


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def do_GET(self) -> None:
        self.server.seen.append((self.path, self.client_address))
        self.send_response_only(503 if self.path.startswith("/bad") else 200)
        self.send_header("X-Registry-Code", self.path.rpartition("/")[2])
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture
def server() -> Iterator[Server]:
    with Server() as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield running
        running.shutdown()


def gets(*paths: str) -> tuple[bytes, ...]:
    return tuple(request("GET", path) for path in paths)


@pytest.mark.skipif(sys.platform != "linux", reason="needs all of 127.0.0.0/8")
def test_each_client_keeps_its_own_address_and_connection(server: Server) -> None:
    with fleet([server.url], Group(gets("/a", "/b", "/c"), 3)) as clients:
        for _ in range(3):
            clients.start(100.0, seconds=0.02)
            clients.results()

    paths = sorted(path for path, _ in server.seen)
    assert paths == ["/a", "/a", "/b", "/b", "/c", "/c"]
    assert len(set(server.seen)) == 3
    assert len({host for _, (host, _) in server.seen}) == 3


def test_each_group_counts_its_own_answers_and_errors(server: Server) -> None:
    groups = Group(gets("/a"), 1), Group(gets("/b", "/bad"), 1), Group(gets("/c"), 1)
    with fleet([server.url], *groups) as clients:
        # Faster than the server answers, so requests wait for their connection.
        clients.start(50_000.0, 20_000.0, 0.0, seconds=0.001)
        found = [(one.requests, one.errors) for one in clients.results()]

    assert found == [(50, 0), (10, 10), (0, 0)]


def test_an_election_is_an_error_but_no_wrong_answer(server: Server) -> None:
    requests = gets("/a", "/bad/no_leader", "/bad/no_leader", "/bad/overloaded")
    with fleet([server.url], Group(requests, 1)) as clients:
        clients.start(100.0, seconds=0.04)
        (result,) = clients.results()

    assert (result.errors, result.wrong) == (3, 1)


def test_stopped_fleet_takes_another_turn(server: Server) -> None:
    with fleet([server.url], Group(gets("/a"), 1)) as clients:
        clients.start(100.0)
        (stopped,) = clients.stop()
        clients.start(100.0, seconds=0.05)
        (whole,) = clients.results()

    assert (stopped.errors, whole.requests) == (0, 5)
    assert len(server.seen) == stopped.requests + 5


@pytest.mark.parametrize(("most", "clients"), [(100, 12), (12, 12), (11, 6), (5, 4)])
def test_instances_share_too_few_clients_evenly(most: int, clients: int) -> None:
    assert group([b""] * 12, most).clients == clients
