"""Proofs of life at a steady rate: `proofs`."""

import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import cycle
from typing import NamedTuple

import msgspec

from bench.load.cores import LOAD, on_core
from bench.load.fleet import Fleet, fleet
from bench.load.meter import idle_share
from bench.load.sockets import connect, receive
from bench.peers.clients import Client, ConsulClient, EurekaClient, NativeClient
from bench.peers.peer import Peer
from bench.peers.versions import LAST
from bench.runs.results import Figure, Outcome, Sample, cost, figure, ratio
from bench.scenarios import population
from bench.scenarios.sides import ONE_CORE, OURS
from bench.scenarios.stage import Stage

WORKLOAD = (
    "2,000 instances with a lease of 90 s send 333 proofs of life a second to three "
    "durable replicas, each from its own address and connection, in an open loop. Then "
    "one more client sends proofs one after another beside them, with and without "
    "pauses. Each protocol has new clusters. Replicas on one core, the load on another"
)
PROOFS: dict[str, type[Client]] = {
    "heartbeat": NativeClient,
    "Eureka renewal": EurekaClient,
    "Consul TTL pass": ConsulClient,
}
INSTANCES, QUICK_INSTANCES = 2_000, 30
TURNS = 5
TURN_S, ROW_S = 3.0, 0.7
# The time of proofs in a row, divided by that of the last release.
ROW_LIMIT = 1.1


class Row(NamedTuple):
    """How a client sends proofs one after another."""

    reconnects: bool
    pause_s: float


ROWS = {
    "one connection": Row(reconnects=False, pause_s=0.0),
    "new connections": Row(reconnects=True, pause_s=0.0),
    "one connection, pauses of 60 ms": Row(reconnects=False, pause_s=0.06),
    "new connections, pauses of 60 ms": Row(reconnects=True, pause_s=0.06),
}


class _Side:
    """One version in one protocol, and what its turns found."""

    def __init__(self, stage: Stage, peer: Peer, clients: Fleet) -> None:
        self.peer = peer
        self.clients = clients
        self.turns: list[population.Turn] = []
        self.row_ms = defaultdict[str, list[float]](list)
        # What the idle replicas use, divided among the proofs of that time.
        self.idle_us: list[float] = []
        self.errors = 0
        self._beats = clients.groups[0].requests
        self._rate_per_s = len(self._beats) / population.pause_s(stage)
        self._scale = 0.1 if stage.quick else 1.0

    def take_steady_turn(self) -> None:
        seconds = TURN_S * self._scale
        turn = population.take(
            self.peer, self.clients, self._rate_per_s, seconds=seconds
        )
        self.turns.append(turn)
        self.errors += turn.errors
        self.idle_us.append((idle_share(self.peer.pids) or 0.0) / turn.rate_per_s * 1e6)

    def take_rows(self) -> None:
        self.clients.start(self._rate_per_s)
        with on_core(LOAD):
            # Each kind of client has its own address, behind those of the fleet.
            for client, (name, row) in enumerate(ROWS.items(), len(self._beats)):
                self.row_ms[name].append(self._row_ms(row, client))
        self.errors += self.clients.stop()[0].errors

    def _row_ms(self, row: Row, client: int) -> float:
        """Return the time for each proof, including the client's pause."""
        url, beats, count = self.peer.urls[0], cycle(self._beats), 0
        began_s = time.perf_counter()
        until_s = began_s + ROW_S * self._scale
        while time.perf_counter() < until_s:
            with connect(url, client=client) as sock:
                while True:
                    sock.sendall(next(beats))
                    receive(sock)
                    count += 1
                    time.sleep(row.pause_s)
                    if row.reconnects or time.perf_counter() >= until_s:
                        break
        return (time.perf_counter() - began_s) / count * 1e3


def run(stage: Stage) -> Outcome:
    """Measure each kind of proof."""
    samples: list[Sample] = []
    figures: list[Figure] = []
    for proof, kind in PROOFS.items():
        own = msgspec.structs.replace(stage, folder=stage.folder / kind.__name__)
        sides = _measure(own, proof, kind(ttl_s=population.TTL_S))
        for side in sides:
            for number, turn in enumerate(side.turns):
                samples += turn.samples(f"{proof}: {side.peer.name}", number)
        figures += _figures(proof, sides)
    return Outcome("proofs", WORKLOAD, tuple(samples), tuple(figures))


def _measure(stage: Stage, proof: str, client: Client) -> list[_Side]:
    numbers = range(QUICK_INSTANCES if stage.quick else INSTANCES)
    stage.tell(f"{proof}: preparing")
    with ExitStack() as stack:
        sides = []
        for peer in stack.enter_context(population.ours_and_last(stage, ONE_CORE)):
            beats = population.beating(population.register(peer, client, numbers))
            clients = stack.enter_context(fleet(peer.urls, beats, core=LOAD))
            sides.append(_Side(stage, peer, clients))
        population.introduce(stage, *(side.clients for side in sides))
        for take in (_Side.take_steady_turn, _Side.take_rows):
            for turn in range(1 if stage.quick else stage.turns or TURNS):
                what = "steady" if take is _Side.take_steady_turn else "in a row"
                stage.tell(f"{proof}: {what}, turn {turn + 1}")
                for side in reversed(sides) if turn % 2 else sides:
                    take(side)
    return sides


def _figures(proof: str, sides: Sequence[_Side]) -> Iterator[Figure]:
    mine, *others = sides
    used_us = {one.peer.name: [turn.cpu_us for turn in one.turns] for one in sides}
    if others and all(used_us[OURS]):
        name = f"CPU per {proof} / {LAST}"
        own_us = [
            [
                used - idle
                for used, idle in zip(used_us[s.peer.name], s.idle_us, strict=True)
            ]
            for s in sides
        ]
        yield ratio(name, *own_us, better="lower")
        name += ", with idle use"
        yield ratio(name, used_us[OURS], used_us[LAST], better="lower")
    for side in sides:
        name = side.peer.name
        if all(used_us[name]):
            yield figure(
                f"CPU per {proof}: {name}", used_us[name], "us", better="lower"
            )
            idle = f"{proof}, idle use in that CPU: {name}"
            yield figure(idle, side.idle_us, "us", better="lower")
        waits_ms = [turn.results[0].latency_us["p50"] / 1e3 for turn in side.turns]
        yield figure(f"{proof}, p50: {name}", waits_ms, "ms", better="lower")
    for row, took_ms in mine.row_ms.items():
        name = f"{proof} in a row, {row}"
        yield figure(name, took_ms, "ms", better="lower")
        for old in others:
            name, old_ms = f"{name} / {LAST}", old.row_ms[row]
            yield ratio(name, took_ms, old_ms, floor=ROW_LIMIT, better="lower")
    yield cost(f"requests that failed, {proof}", sum(s.errors for s in sides), "", 0)
