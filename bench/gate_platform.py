"""The speed gate's requests that need time between them, as on a platform.

A cold read asks for a service that the replica has not answered in this second. A
steady heartbeat comes from a client that has paused for some seconds. The gate measures
its other requests during these pauses, so they add little to its time.
"""

import time
from collections.abc import Sequence
from contextlib import ExitStack

from bench import slices
from bench.load.cores import LOAD, on_one_core
from bench.load.fleet import fleet
from bench.load.meter import cpu_s
from bench.load.sockets import RequestFailed
from bench.peers.clients import NativeClient
from bench.peers.peer import Peer
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.sides import writing

COLD_READ, STEADY_HEARTBEAT = "cold read", "steady heartbeat"
# A slice of cold reads asks each replica for each service once.
WAVES = 4
SERVICES = WAVES * slices.CONNECTIONS
INSTANCES = SERVICES * PER_SERVICE
COLD_AFTER_S = 1.0
BEATS_PER_S = 333.0
# For the first heartbeat of all instances, which is not measured.
FIRST_ROUND_S = 0.25


class Platforms:
    """A small platform on each of two clusters. Raises like ``slices.measure``."""

    def __init__(self, clusters: Sequence[Peer], stack: ExitStack) -> None:
        client = NativeClient(ttl_s=600)
        self._clusters = clusters
        self._fleets = []
        self._readers = []
        for peer in clusters:
            beats = population.register(peer, client, range(INSTANCES))
            opening = fleet(peer.urls, population.beating(beats), core=LOAD)
            self._fleets.append(stack.enter_context(opening))
            names = [population.service(peer, number) for number in range(SERVICES)]
            reads = [client.read(name) for name in names for _ in peer.urls]
            plan = slices.Plan(WAVES, 1, slices.CONNECTIONS * len(peer.urls))
            self._readers.append(slices.Client(writing(peer, reads), plan, stack))
        self._beat(INSTANCES / FIRST_ROUND_S)
        self._paused_s = time.monotonic() + population.PAUSE_S
        for _ in range(slices.WARM_UP):
            self._read()
        self._slices_us: list[tuple[float, float]] = []

    def read_if_cold(self) -> None:
        """Take a slice of cold reads, if the last one was long enough ago."""
        if time.monotonic() >= self._cold_s:
            step = -1 if len(self._slices_us) % 2 else 1
            self._slices_us.append(self._read(step))

    def finish(self) -> dict[str, tuple[float, float]]:
        """Measure the heartbeats; return the CPU time of both kinds of request."""
        while time.monotonic() < self._paused_s:
            time.sleep(COLD_AFTER_S / 10)
            self.read_if_cold()
        steady_us = self._beat(BEATS_PER_S)
        self.read_if_cold()
        # The median leaves out a slice in which a replica had other work.
        ordered = sorted(self._slices_us, key=lambda pair: pair[0] / pair[1])
        return {COLD_READ: ordered[len(ordered) // 2], STEADY_HEARTBEAT: steady_us}

    def _read(self, step: int = 1) -> tuple[float, float]:
        with on_one_core():
            first, second = [one.slice_us() for one in self._readers[::step]][::step]
        self._cold_s = time.monotonic() + COLD_AFTER_S
        return first, second

    def _beat(self, rate_per_s: float) -> tuple[float, float]:
        """Send a heartbeat of each instance; return the CPU time of one.

        Both clusters get theirs at the same time, so both find the same machine.
        """
        before_s = [cpu_s(peer.pids) for peer in self._clusters]
        for clients in self._fleets:
            clients.start(rate_per_s, seconds=INSTANCES / rate_per_s)
        results = [clients.results()[0] for clients in self._fleets]
        if wrong := sum(one.wrong for one in results):
            raise RequestFailed(f"{wrong} heartbeats got a wrong answer")
        if late := sum(one.errors for one in results):
            raise TimeoutError(f"{late} heartbeats timed out or found no leader")
        first, second = (
            (cpu_s(peer.pids) - used_s) / INSTANCES * 1e6
            for peer, used_s in zip(self._clusters, before_s, strict=True)
        )
        return first, second
