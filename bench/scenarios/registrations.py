"""Registrations of ever new instances, by 64 and by 256 clients: `registrations`."""

from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from bench.load.stream import NUMBER
from bench.peers.peer import SERVICE, Peer
from bench.peers.table import opened
from bench.peers.versions import LAST, LAST_LIMITS
from bench.runs.results import Figure, Outcome, Sample, figure
from bench.scenarios.ratios import NO_LIMITS, Limits, cpus, disturbances, rates
from bench.scenarios.sides import (
    ALL_CORES,
    OURS,
    Side,
    Turns,
    cpu,
    pace,
    rate,
    setting,
    take_turn,
    writing,
)
from bench.scenarios.stage import Stage

WORKLOAD = (
    "64, then 256 connections register instances that are new, of 1,000 services, "
    "spread over three durable servers; acknowledged when a majority has synced it"
)
SERVICES = 1_000
HOST = f"node-{NUMBER.decode()}"
CONNECTIONS = (64, 256)
# Then all servers are replaced by empty ones. At 25,000 registrations a second these
# turns fill a quarter of the catalog's limit, and 500 MB at each replica.
TURNS_PER_CLUSTER = 5
# Of our rate over that of each, by connections. etcd has its defaults, and JSON puts.
LIMITS: dict[tuple[str, int], Limits] = {
    ("etcd", 64): (None, 1.7),
    ("etcd", 256): (None, 2.0),
}
# Of our CPU per registration over that of each.
CPU_LIMITS: dict[tuple[str, int], Limits] = {(LAST, 256): LAST_LIMITS}


def run(stage: Stage) -> Outcome:
    """Compare with all that keep registrations, and with a handler that does not."""
    samples: list[Sample] = []
    figures: list[Figure] = []
    for count in CONNECTIONS[-1:] if stage.quick else CONNECTIONS:
        turns, absent = _compare(stage, count)
        samples += turns.samples
        figures += judge(turns, count)
    return Outcome(
        scenario="registrations",
        workload=WORKLOAD,
        samples=tuple(samples),
        figures=tuple(figures),
        absent=tuple(absent),
    )


def _compare(stage: Stage, connections: int) -> tuple[Turns, list[str]]:
    """Take all turns at so many connections; name the absent peers."""
    names = [OURS, *stage.others]
    wanted, turns = pace(stage, connections=connections), Turns()
    for first in range(0, wanted.turns, TURNS_PER_CLUSTER):
        with TemporaryDirectory(dir=stage.folder) as folder:
            own = msgspec.structs.replace(
                setting(stage, ALL_CORES), folder=Path(folder)
            )
            with opened(names, own) as (peers, absent):
                sides = list(_sides(peers, connections))
                for turn in range(first, min(first + TURNS_PER_CLUSTER, wanted.turns)):
                    take_turn(stage, turns, sides, wanted, turn)
    return turns, absent


def _sides(peers: Iterable[Peer], connections: int) -> Iterable[Side]:
    for peer in peers:
        made = [
            peer.words.register(f"{SERVICE}-{number}", HOST)
            for number in range(SERVICES)
        ]
        requests = [one for one in made if one is not None]
        if requests:
            yield writing(peer, requests, _name(peer.name, connections))


def judge(turns: Turns, connections: int) -> list[Figure]:
    """Return the ratios, and what one registration costs the whole cluster."""
    mine = _name(OURS, connections)
    found = []
    for other in turns.sides:
        if other != mine:
            key = (other.partition(",")[0], connections)
            limits = LIMITS.get(key, NO_LIMITS)
            found.append(rates(turns, "registrations", mine, other, limits))
            limits = CPU_LIMITS.get(key, NO_LIMITS)
            found += cpus(turns, "registration", mine, other, limits)
    used = turns.values(mine, cpu)
    if used:
        name = _name("CPU of all replicas per registration", connections)
        found.append(figure(name, used, "us", better="lower"))
    name = _name("registrations", connections)
    found.append(figure(name, turns.values(mine, rate), "requests/s"))
    return found + disturbances(turns, _name("", connections))


def _name(name: str, connections: int) -> str:
    return f"{name}, {connections} connections"
