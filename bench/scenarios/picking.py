"""Picks of an instance beside reads of its service's list: `picking`.

A plain pick is one of as many answers as there are instances, in turn; the list is one
answer. What is leased or reported is no answer that was there before, and is told only.
"""

import orjson

from bench.load.sockets import ask
from bench.peers.peer import SERVICE, Peer
from bench.peers.table import opened_one
from bench.peers.words import RegistryWords
from bench.runs.results import Outcome, figure
from bench.scenarios.ratios import Limits, cpus, rates
from bench.scenarios.sides import (
    OURS,
    Side,
    cpu,
    fill,
    interleaved,
    listed,
    pace,
    rate,
    reading,
    setting,
)
from bench.scenarios.stage import Stage

NAME = "picking"
WORKLOAD = (
    "64 connections ask one replica of three to pick of a service of 5 instances, or "
    "read its list, each as fast as it is answered; servers and load on a core each"
)
INSTANCES = 5
READ, PICK = "discovery read", "plain pick"
LEASED, REPORT = "pick with lease=1", "report of a healthy call"
RATE_LIMITS: Limits = (1.0, 0.5)
# What half the rate is at the same CPU.
CPU_LIMITS: Limits = (1.0, 2.0)
# These are not reported: they end by themselves, before they are too many.
LEASE_MS = 1_000


def run(stage: Stage) -> Outcome:
    """Compare picks with the read."""
    with opened_one(OURS, setting(stage)) as mine:
        fill(mine, {SERVICE: INSTANCES})
        turns = interleaved(stage, _sides(mine), pace(stage))
    found = [
        rates(turns, PICK, PICK, READ, RATE_LIMITS),
        *cpus(turns, PICK, PICK, READ, CPU_LIMITS),
    ]
    for side in (LEASED, REPORT):
        found += [rates(turns, side, side, READ), *cpus(turns, side, side, READ)]
    for side in turns.sides:
        found.append(figure(side, turns.values(side, rate), "requests/s"))
        if used := turns.values(side, cpu):
            found.append(figure(f"CPU per {side}", used, "us", better="lower"))
    return Outcome(
        scenario=NAME,
        workload=WORKLOAD,
        samples=tuple(turns.samples),
        figures=tuple(found),
        absent=(),
    )


def _sides(mine: Peer) -> list[Side]:
    """Return what is asked, after each was answered once as it should be."""
    read = mine.words.read(SERVICE)
    name = read.split(b" ", 2)[1].decode().rpartition("/")[2]
    one = listed(mine.urls[0], read)[0]
    told = {
        "service": name,
        "instance": f"{one['host']}:{one['port']}",
        "outcome": "success",
        "latency_ms": 12,
    }
    request = RegistryWords(token=mine.token).request
    asked = {
        READ: read,
        PICK: request("GET", f"/route/{name}"),
        LEASED: request("GET", f"/route/{name}?lease=1&lease_ms={LEASE_MS}"),
        REPORT: request("POST", "/report", orjson.dumps(told)),
    }
    for data in asked.values():
        ask(mine.urls[0], data)
    return [reading(mine, [data], side) for side, data in asked.items()]
