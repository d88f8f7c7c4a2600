"""Compares the CPU time per request of servers, in alternating short slices.

A shared machine's speed can halve within a second. Slices of some milliseconds give
all sides the same machine. A slice is a fixed number of requests, not a fixed time, so
all sides also have the same catalog and make their snapshots equally often.
"""

import socket
import time
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import cycle, islice
from statistics import fmean
from typing import NamedTuple

from bench.load.cores import on_one_core
from bench.load.meter import cpu_s
from bench.load.run import numbers
from bench.load.sockets import RequestFailed, connect, connected, receive_all
from bench.load.stream import Stream
from bench.scenarios.sides import Side

# To each server of a side.
CONNECTIONS = 32
SLICES = 20
# These slices are not counted: they fill caches, and Python specialises its bytecode.
WARM_UP = 2
# For the server to close the last connections of a slice, which is part of their cost.
CLOSING_S = 0.01


class Plan(NamedTuple):
    """How many requests each side gets."""

    # The requests on each connection in one slice.
    waves: int
    slices: int
    # To all servers of a side together.
    connections: int
    # Whether each request has a new connection, which the client closes.
    reconnects: bool = False


def cpu_us(first: Side, second: Side, *, waves: int) -> tuple[float, float]:
    """``measure`` two sides with the usual plan; return the mean of each."""
    plan = Plan(waves, SLICES, CONNECTIONS * len(first.urls))
    first_us, second_us = measure((first, second), plan)
    return fmean(first_us), fmean(second_us)


def measure(sides: Sequence[Side], plan: Plan) -> list[tuple[float, ...]]:
    """Return the CPU time per request of each side in each slice, in microseconds.

    The caller keeps the servers on the core `cores.SERVER`. Raises RequestFailed, or
    TimeoutError.
    """
    with ExitStack() as stack, on_one_core():
        try:
            clients = [Client(side, plan, stack) for side in sides]
            slices = [
                [client.slice_us() for client in clients]
                for _ in range(WARM_UP + plan.slices)
            ]
        except TimeoutError:
            raise
        except OSError as error:
            raise RequestFailed(f"no answer: {error}") from error
    return list(zip(*slices[WARM_UP:], strict=True))


class Client:
    """Sends a request on every connection, then waits for all answers: one wave."""

    def __init__(self, side: Side, plan: Plan, stack: ExitStack) -> None:
        self._side = side
        self._plan = plan
        # A microsecond later, the next client begins far from this one's numbers.
        first = numbers() % 10**10 * 10**6
        self._requests = iter(Stream(side.requests, first=first))
        kept = 0 if plan.reconnects else plan.connections
        self._sockets = stack.enter_context(connected(side.urls, kept))

    def slice_us(self) -> float:
        """Take one slice; return the CPU time per request."""
        plan = self._plan
        before_s = cpu_s(self._side.pids)
        for _ in range(plan.waves):
            if plan.reconnects:
                self._wave_on_new_connections()
            else:
                self._wave()
        if plan.reconnects:
            time.sleep(CLOSING_S)
        used_s = cpu_s(self._side.pids) - before_s
        return used_s / (plan.waves * plan.connections) * 1e6

    def _wave(self) -> None:
        for sock in self._sockets:
            sock.sendall(next(self._requests))
        self._receive(self._sockets)

    def _wave_on_new_connections(self) -> None:
        with ExitStack() as stack:
            sockets = []
            for url in islice(cycle(self._side.urls), self._plan.connections):
                sockets.append(stack.enter_context(connect(url)))
                sockets[-1].sendall(next(self._requests))
            self._receive(sockets)

    def _receive(self, sockets: Sequence[socket.socket]) -> None:
        try:
            receive_all(sockets)
        except RequestFailed as error:
            raise type(error)(f"{self._side.name} {error}") from None
