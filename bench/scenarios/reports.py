"""What reports of healthy calls cost, and that they write nothing: `reports`.

A service of 1,000 instances, 2,000 calls/s reported at one replica: each by itself, a
hundred in a request, or as sums of a second as a client library sends them. None of
them may become a command: what is well is known without the log.
"""

import orjson

from bench.launchers.http import ask, metric
from bench.load.stream import request
from bench.peers.peer import SERVICE, Peer
from bench.peers.table import opened_one
from bench.runs.results import Figure, Outcome, Sample, figure
from bench.scenarios.calling import Calls, take
from bench.scenarios.filling import host
from bench.scenarios.sides import (
    OURS,
    Pace,
    Side,
    Turns,
    cpu,
    fill,
    load_of,
    reading,
    setting,
    told,
)
from bench.scenarios.stage import Stage

NAME = "reports"
WORKLOAD = (
    "2,000 healthy calls/s of a service of 1,000 instances are reported at one replica "
    "of three in an open loop over 16 connections: one in a request, 100 as NDJSON, or "
    "sums of 100 instances, in turns with 200/s that are picked first; servers on one "
    "core, load on another"
)
INSTANCES, FEW = 1_000, 100
CALLS_PER_S = 2_000
PER_REQUEST = 100
CONNECTIONS = 16
# Calls of each instance in a second.
SUM_OK = 2
# Calls that are reported together may take so many per cent of a core.
SHARE_FLOOR = 10.0
SINGLE, LINES, SUMS = "one a request", "100 as lines", "sums of 100 instances"
PICKED = "a pick with lease=1 and its report"
# As many as the others would be more than a core.
PICKS_PER_S = 200.0
PICK = request("GET", f"/route/{SERVICE}?lease=1")


def run(stage: Stage) -> Outcome:
    """Report in all three ways in turns; judge the CPU, and what the log was told."""
    count, seconds = (1, 1.0) if stage.quick else (5, 4.0)
    instances = FEW if stage.quick else INSTANCES
    turns = Turns()
    with opened_one(OURS, setting(stage)) as mine:
        fill(mine, {SERVICE: instances})
        sides = _sides(mine, instances)
        commands, entries = _commands(mine), _index(mine)
        for turn in range(count):
            for side, rate_per_s in reversed(sides) if turn % 2 else sides:
                wanted = Pace(count, seconds, CONNECTIONS, rate_per_s)
                found = turns.take(side, load_of(side, wanted), turn)
                stage.tell(told(found, of=count))
            picked = Calls(PICK, PICKS_PER_S, seconds, are_made=False)
            take(turns, PICKED, mine.servers[0], picked, turn)
            stage.tell(told(turns.samples[-1], of=count))
        commands, entries = _commands(mine) - commands, _index(mine) - entries
        cut_off = ask(mine.urls[0], "/breakers")["breakers"]
        assert cut_off == [], cut_off
    return Outcome(
        scenario=NAME,
        workload=WORKLOAD,
        samples=tuple(turns.samples),
        figures=tuple(_figures(turns, commands, entries)),
    )


def _sides(mine: Peer, instances: int) -> list[tuple[Side, float]]:
    """Return what is sent, and how many requests a second 2,000 calls/s are."""
    addresses = [f"{host(number)}:8080" for number in range(instances)]
    single = [
        {"service": SERVICE, "instance": one, "outcome": "success", "latency_ms": 12}
        for one in addresses
    ]
    sums = [{"service": SERVICE, "instance": one, "ok": SUM_OK} for one in addresses]
    starts = range(0, instances, PER_REQUEST)
    bodies = {
        SINGLE: [orjson.dumps(one) for one in single],
        LINES: [
            b"\n".join(map(orjson.dumps, single[start : start + PER_REQUEST]))
            for start in starts
        ],
        SUMS: [orjson.dumps(sums[start : start + PER_REQUEST]) for start in starts],
    }
    per_s = {
        SINGLE: CALLS_PER_S,
        LINES: CALLS_PER_S / PER_REQUEST,
        SUMS: CALLS_PER_S / PER_REQUEST / SUM_OK,
    }
    return [
        (reading(mine, [_report(body, name) for body in made], name), per_s[name])
        for name, made in bodies.items()
    ]


def _report(body: bytes, name: str) -> bytes:
    """Return the request; lines say what they are."""
    made = request("POST", "/report", body)
    if name == LINES:
        made = made.replace(b"application/json", b"application/x-ndjson", 1)
    return made


def _commands(mine: Peer) -> float:
    """Return how many commands about calls all replicas have proposed."""
    return sum(metric(url, "registry_outcomes_told_total") for url in mine.urls)


def _index(mine: Peer) -> float:
    """Return how far the log of the replica is applied."""
    return float(str(ask(mine.urls[0], "/cluster")["index"]))


def _figures(turns: Turns, commands: float, entries: float) -> list[Figure]:
    found = [
        figure(
            "commands that the log was told of healthy calls",
            [commands],
            "commands",
            floor=0.0,
            better="lower",
        ),
        figure("entries of the log meanwhile", [entries], "entries", better="lower"),
    ]
    for side in (SINGLE, LINES, SUMS):
        if shares := turns.values(side, _share_percent):
            what = f"{CALLS_PER_S:,} calls/s, {side}: of a core"
            floor = None if side == SINGLE else SHARE_FLOOR
            found.append(figure(what, shares, "%", floor=floor, better="lower"))
            used = turns.values(side, cpu)
            name = f"CPU per request, {side}"
            found.append(figure(name, used, "us", better="lower"))
    if used := turns.values(PICKED, cpu):
        found.append(figure(f"CPU per {PICKED}", used, "us", better="lower"))
    return found


def _share_percent(one: Sample) -> float | None:
    """Return what the replica used for the requests of a turn, of a core."""
    if one.cpu_us_per_request is None:
        return None
    return one.cpu_us_per_request * one.requests / one.seconds / 1e4
