"""10,000 services read at random, in turns with one that is always read: `many`."""

import random
from collections.abc import Sequence

import msgspec

from bench.load.cores import ALL, LOAD, SERVER, pin
from bench.load.fleet import fleet
from bench.load.sockets import ask_all
from bench.peers.clients import Client, ConsulClient, EurekaClient, NativeClient
from bench.peers.peer import Peer, marked
from bench.peers.table import opened_one
from bench.runs.results import Figure, Outcome, Sample, cost, figure
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.ratios import NO_LIMITS, disturbances, rates
from bench.scenarios.sides import (
    OURS,
    Side,
    Turns,
    interleaved,
    pace,
    rate,
    reading,
    setting,
)
from bench.scenarios.stage import Stage

WORKLOAD = (
    "64 connections read 10,000 services of 5 instances in random order at one replica "
    "of three, in turns with one of these services; each protocol has a new cluster. "
    "Each instance sends a heartbeat every 30 s, over a connection that the five "
    "instances of a host share. Replicas on one core, the load on another"
)
SERVICES, QUICK_SERVICES = 10_000, 20
FLOOR = 0.6
# A replica notes each caller once in this time. A shorter turn would pay for all of it.
TURNS, TURN_S = 3, 10.0
NATIVE, TAG = "our API", "primary"
TAGGED = f"{NATIVE} with a tag"
MANY, ONE = "many services", "one service"


class _TaggingClient(NativeClient):
    """Gives three of a service's five instances the tag."""

    def register(self, service: str, host: str) -> bytes:
        tags = [TAG] if int(host.rpartition(".")[2]) % PER_SERVICE < 3 else []
        own = {"name": service, "host": host, "ttl_seconds": self.ttl_s, "tags": tags}
        return self.request("POST", "/register", self._body | own)


def run(stage: Stage) -> Outcome:
    """Compare the rates in each protocol. A running cluster is asked only in ours."""
    protocols: dict[str, type[Client]] = {NATIVE: _TaggingClient}
    if stage.url is None:
        protocols |= {"Consul's API": ConsulClient, "Eureka's API": EurekaClient}
    samples: list[Sample] = []
    figures: list[Figure] = []
    for number, (protocol, kind) in enumerate(protocols.items()):
        own = msgspec.structs.replace(stage, folder=stage.folder / str(number))
        with opened_one(OURS, setting(own, ALL)) as mine:
            client = kind(mine.token, mine.ttl_s)
            if stage.url:
                client = _TaggingClient(mine.token, mine.ttl_s, marked(mine.marks))
            turns, failed = _measure(stage, mine, protocol, client)
        samples += turns.samples
        figures += _figures(turns, protocol, (None, FLOOR))
        if protocol == NATIVE:
            figures += _figures(turns, TAGGED, NO_LIMITS)
        figures += disturbances(turns, f", {protocol}")
        figures.append(cost(f"heartbeats that failed, {protocol}", failed, "", 0))
    return Outcome("many", WORKLOAD, tuple(samples), tuple(figures))


def _measure(
    stage: Stage, mine: Peer, protocol: str, client: Client
) -> tuple[Turns, int]:
    """Return the turns, and how many heartbeats failed meanwhile."""
    services = QUICK_SERVICES if stage.quick else SERVICES
    stage.tell(f"{protocol}: registering {services * PER_SERVICE:,} instances")
    beats = population.register(mine, client, range(services * PER_SERVICE), services)
    names = [population.service(mine, number) for number in range(services)]
    random.Random(population.SEED).shuffle(names)
    sides = _sides(mine, protocol, [client.read(name) for name in names])
    if protocol == NATIVE:
        sides += _sides(mine, TAGGED, [client.read(f"{n}?tag={TAG}") for n in names])
    stage.tell(f"{protocol}: warming up")
    with fleet(mine.urls, population.beating(beats, services), core=LOAD) as clients:
        population.introduce(stage, clients)
        # Twice, because a replica keeps only an answer that was asked for again.
        for side in sides * 2:
            ask_all(side.urls[0], side.requests)
        pin(mine.pids, [SERVER])
        clients.start(len(beats) / population.HEARTBEAT_S)
        wanted = pace(stage, seconds=TURN_S)
        if not (stage.quick or stage.turns):
            wanted = msgspec.structs.replace(wanted, turns=TURNS)
        turns = interleaved(stage, sides, wanted)
        (beaten,) = clients.stop()
    return turns, beaten.errors


def _sides(mine: Peer, what: str, reads: Sequence[bytes]) -> list[Side]:
    # Only rates count: the CPU time of a read cannot be told from the heartbeats'.
    return [
        reading(mine, reads, f"{what}, {MANY}"),
        reading(mine, reads[:1], f"{what}, {ONE}"),
    ]


def _figures(
    turns: Turns, what: str, limits: tuple[float | None, float | None]
) -> list[Figure]:
    many, one = f"{what}, {MANY}", f"{what}, {ONE}"
    return [
        rates(turns, f"reads of {MANY}", many, one, limits),
        *(figure(side, turns.values(side, rate), "requests/s") for side in (many, one)),
    ]
