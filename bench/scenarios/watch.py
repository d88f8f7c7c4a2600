"""Thousands of clients that watch: how soon each knows of a change: `watch`."""

import asyncio
from collections.abc import Sequence

import uvloop

from bench.load.histogram import percentiles
from bench.load.meter import CpuMeter
from bench.peers.table import opened_one
from bench.runs.results import Figure, Outcome, Sample, figure
from bench.scenarios.fanout import longest_callback_ms
from bench.scenarios.sides import ALL_CORES, OURS, setting
from bench.scenarios.stage import Stage
from bench.watchers import Watching

NAME = "watch"
WORKLOAD = (
    "Streams of events of one service, 1,000 at each of three replicas, while 5 new "
    "instances of it are registered a second, at each replica in turn; then "
    "10,000 streams at one replica, one change a second. Measured is the time from "
    "sending the registration until a stream has told of it. Replicas and clients "
    "share all cores."
)
ALL, ONE = "1,000 watchers at each replica", "10,000 watchers at one"
TURNS = 3


def run(stage: Stage) -> Outcome:
    """Watch at all replicas, then at one of them."""
    each, many = (20, 100) if stage.quick else (1_000, 10_000)
    turns, seconds = (1, 1.0) if stage.quick else (TURNS, 10.0)
    samples: list[Sample] = []
    p99_ms: list[float] = []
    last_ms: list[float] = []
    wrong = 0
    with opened_one(OURS, setting(stage, ALL_CORES)) as mine:
        for turn in range(turns):
            plans = (
                (ALL, mine.urls, each, 5.0, seconds),
                (ONE, mine.urls[:1], many, 1.0, seconds / 2),
            )
            for side, urls, count, per_s, lasts_s in plans:
                watching = Watching(f"watched-{turn}-{count}")
                watch = _watch(watching, urls, count, per_s, lasts_s, mine.pids)
                sample = _sample(side, turn, watching, lasts_s, uvloop.run(watch))
                samples.append(sample)
                wrong += sample.errors
                stage.tell(f"{side}, turn {turn + 1}: {_told(sample)}")
                if side == ALL:
                    p99_ms.append(sample.latency_us["p99"] / 1000)
                else:
                    last_ms += _until_the_last_ms(watching)
    callback_ms = longest_callback_ms(many)
    return Outcome(
        NAME,
        WORKLOAD,
        tuple(samples),
        _figures(p99_ms, last_ms, wrong, callback_ms),
        (),
    )


def _figures(
    p99_ms: Sequence[float], last_ms: Sequence[float], wrong: int, callback_ms: float
) -> tuple[Figure, ...]:
    def at_most(name: str, values: Sequence[float], unit: str, most: float) -> Figure:
        return figure(name, values, unit, floor=most, better="lower")

    return (
        at_most("change to event, p99", p99_ms, "ms", 100.0),
        at_most("events missed or told twice", [wrong], "", 0.0),
        at_most("10,000 watchers: until the last one knows", last_ms, "ms", 250.0),
        at_most("the same: longest callback", [callback_ms], "ms CPU", 10.0),
    )


async def _watch(
    watching: Watching,
    urls: Sequence[str],
    each: int,
    per_s: float,
    seconds: float,
    pids: Sequence[int],
) -> float | None:
    """Return the CPU time of the replicas, once all streams are open."""
    await watching.change(urls[0], 0)
    await watching.open(urls, each)
    meter = CpuMeter(pids)
    changes = max(2, round(per_s * seconds))
    async with asyncio.TaskGroup() as group:
        for number in range(1, changes + 1):
            group.create_task(watching.change(urls[number % len(urls)], number))
            await asyncio.sleep(1 / per_s)
    await watching.settle(changes)
    used_s = meter.used_s()
    watching.close()
    return used_s


def _until_the_last_ms(watching: Watching) -> list[float]:
    heard = watching.heard
    return [(at_s - heard.sent_s[n]) * 1000 for n, at_s in heard.last_s.items()]


def _sample(
    side: str, turn: int, watching: Watching, seconds: float, used_s: float | None
) -> Sample:
    heard = watching.heard
    events = len(heard.latencies_s)
    return Sample(
        side=side,
        turn=turn,
        requests=events,
        errors=heard.missed + heard.repeated,
        seconds=seconds,
        cpu_us_per_request=None if used_s is None else used_s * 1e6 / max(1, events),
        latency_us=percentiles(heard.latencies_s),
        rate_by_second=(),
    )


def _told(sample: Sample) -> str:
    at_us = sample.latency_us
    return (
        f"{sample.requests:,} events, p50 {at_us['p50'] / 1000:.1f} ms, "
        f"p99 {at_us['p99'] / 1000:.1f} ms, {sample.errors} missed or told twice"
    )
