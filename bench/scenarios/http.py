"""Registrations and heartbeats at the same replicas, beside an idle aiohttp handler."""

from bench.load.stream import NUMBER
from bench.peers.peer import SERVICE
from bench.peers.table import opened_one
from bench.runs.results import Figure, Outcome, figure
from bench.scenarios.ratios import rates
from bench.scenarios.sides import (
    ALL_CORES,
    IDLE,
    OURS,
    cpu,
    fill,
    interleaved,
    pace,
    rate,
    setting,
    writing,
)
from bench.scenarios.stage import Stage

WORKLOAD = (
    "64 connections register new instances at three durable replicas, then send "
    "heartbeats, in turns with an aiohttp handler that does nothing."
)
PER_SERVICE = 10


def run(stage: Stage) -> Outcome:
    """Let both kinds of writes and the handler take turns."""
    shared = setting(stage, ALL_CORES)
    services = [f"{SERVICE}-{number}" for number in range(2 if stage.quick else 100)]
    with opened_one(OURS, shared) as mine, opened_one(IDLE, shared) as idle:
        answers = fill(mine, dict.fromkeys(services, PER_SERVICE))
        beats = list(filter(None, map(mine.words.heartbeat, answers)))
        new = [mine.words.register(one, f"node-{NUMBER.decode()}") for one in services]
        sides = [
            writing(idle, beats),
            writing(mine, list(filter(None, new)), "registrations"),
            writing(mine, beats, "heartbeats"),
        ]
        turns = interleaved(stage, sides, pace(stage))
    figures: list[Figure] = []
    for name in turns.sides:
        figures.append(figure(name, turns.values(name, rate), "requests/s"))
        if used_us := turns.values(name, cpu):
            figures.append(figure(f"{name}, CPU each", used_us, "us", better="lower"))
        if name != IDLE:
            figures.append(rates(turns, name, name, IDLE))
    return Outcome("http", WORKLOAD, tuple(turns.samples), tuple(figures))
