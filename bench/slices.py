"""Compares the CPU time per request of two servers, in alternating short slices.

A shared machine's speed can halve within a second. Slices of some milliseconds give
both sides the same machine. A slice is a fixed number of requests, not a fixed time, so
both sides also have the same catalog and make their snapshots equally often.
"""

import socket
from collections.abc import Sequence
from contextlib import ExitStack
from urllib.parse import urlsplit

from bench.load.answers import finished
from bench.load.connections import CHUNK_BYTES
from bench.load.cores import on_one_core
from bench.load.meter import cpu_s
from bench.load.stream import Stream
from bench.scenarios.sides import ANSWER_S, Side

# To each server of a side.
CONNECTIONS = 32
SLICES = 20
# These slices are not counted: they fill caches, and Python specialises its bytecode.
WARM_UP = 2


class RequestFailed(Exception):
    """A server refused a request or did not answer it."""


def cpu_us(first: Side, second: Side, *, waves: int) -> tuple[float, float]:
    """Return the CPU time per request of both sides, in microseconds.

    A slice has ``waves`` requests on each connection. The caller keeps the servers on
    the core `cores.SERVER`. Raises RequestFailed.
    """
    with ExitStack() as stack, on_one_core():
        try:
            clients = _Client(first, stack), _Client(second, stack)
            slices = [
                [client.slice_us(waves) for client in clients]
                for _ in range(WARM_UP + SLICES)
            ]
        except OSError as error:
            raise RequestFailed(f"no answer: {error}") from error
    first_us, second_us = map(sum, zip(*slices[WARM_UP:], strict=True))
    return first_us / SLICES, second_us / SLICES


class _Client:
    """Sends a request on every connection, then waits for all answers: one wave."""

    def __init__(self, side: Side, stack: ExitStack) -> None:
        self._side = side
        self._requests = iter(Stream(side.requests))
        addresses = [(url.hostname, url.port or 80) for url in map(urlsplit, side.urls)]
        self._sockets: Sequence[socket.socket] = [
            stack.enter_context(socket.create_connection(address, ANSWER_S))
            for address in addresses * CONNECTIONS
        ]

    def slice_us(self, waves: int) -> float:
        before_s = cpu_s(self._side.pids)
        for _ in range(waves):
            for sock in self._sockets:
                sock.sendall(next(self._requests))
            for sock in self._sockets:
                self._receive(sock)
        used_s = cpu_s(self._side.pids) - before_s
        return used_s / (waves * len(self._sockets)) * 1e6

    def _receive(self, sock: socket.socket) -> None:
        data = b""
        while (is_success := finished(data)) is None:
            more = sock.recv(CHUNK_BYTES)
            if not more:
                raise RequestFailed(f"{self._side.name} closed a connection")
            data += more
        if not is_success:
            raise RequestFailed(f"{self._side.name} answered {data[:400]!r}")
