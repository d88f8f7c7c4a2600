"""How many instances a cluster carries: `capacity`. The load is `registry bench`."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import NamedTuple

import msgspec
import uvloop

from bench.load.meter import children, children_cpu_s, cpu_s
from bench.peers.ours import NAME as OURS
from bench.peers.ours import authority_file, secured
from bench.peers.url import reached
from bench.runs.results import Figure, Outcome, Sample, cost, figure
from bench.scenarios.growth import rss_bytes
from bench.scenarios.health.checking import full_tracking
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage
from registry.commands.module_command import module_command
from registry.loadtest.bench import worker
from registry.loadtest.bench.mix import MAX_INSTANCES, Mix
from registry.loadtest.bench.results import Period
from registry.loadtest.bench.run import Bench, Plan, steps
from registry.loadtest.bench.tally import OF_CLUSTER, Series
from registry.loadtest.connection import Target
from registry.loadtest.instances import PREFIX

NAME = "capacity"
WORKLOAD = (
    "`registry bench` with its usual mix grows a platform until a limit is missed: "
    "instances with heartbeats, lookups and restarts, of which a fifth watch and "
    "report. Three durable replicas have tokens and TLS, check each instance by http "
    "every 10 s, and share all cores with the load. With --url there are no checks"
)
FIRST, STEP_S, P99_MS = 2_000, 20.0, 100.0
QUICK_SIZES, QUICK_STEP_S, QUICK_P99_MS = (30, 60), 2.0, 5_000.0


class _Use(NamedTuple):
    """The CPU seconds of each replica so far, and those of all their workers."""

    at_s: float
    replicas_s: list[float]
    workers_s: float


def run(stage: Stage) -> Outcome:
    """Grow a platform on the given cluster, or on one of ours."""
    sizes, seconds, p99_ms = [*steps(FIRST, MAX_INSTANCES)], STEP_S, P99_MS
    if stage.quick:
        sizes, seconds, p99_ms = [*QUICK_SIZES], QUICK_STEP_S, QUICK_P99_MS
    mix = Mix(checked_pct=0.0 if stage.url else 100.0)
    plan = Plan(mix, sizes, seconds, p99_ms, PREFIX, module_command(worker.MODULE))
    with ExitStack() as stack:
        if stage.url:
            target, pids = reached(OURS, stage.url), ()
        else:
            own = setting(stage, ALL_CORES)
            mine = stack.enter_context(secured(own, names=f"{PREFIX}*"))
            logins = dict.fromkeys(mine.urls, f"Bearer {mine.token}")
            target, pids = Target(logins, str(authority_file(own))), mine.pids
        meter = _Meter(stage, pids)
        result = uvloop.run(Bench(target, plan, asyncio.Event(), meter.show).run())
        absent = full_tracking()
    carried = figure("instances that are carried", [result.carries], "")
    figures = (msgspec.structs.replace(carried, note=result.summary), *meter.figures)
    samples = tuple(map(_sample, result.steps))
    return Outcome(NAME, WORKLOAD, samples, figures, absent)


class _Meter:
    """Adds to each step what it has cost the replicas, if they run here."""

    def __init__(self, stage: Stage, pids: tuple[int, ...]) -> None:
        self.figures: list[Figure] = []
        self._stage, self._pids = stage, pids
        self._uses: list[_Use] = []

    def show(self, period: Period, is_step: bool) -> None:
        replicas_s = [cpu_s([pid]) for pid in self._pids]
        workers_s = sum(map(children_cpu_s, self._pids))
        self._uses.append(_Use(time.monotonic(), replicas_s, workers_s))
        if is_step:
            at = f"at {period.instances:,} instances"
            self._stage.tell(at)
            self.figures += [
                msgspec.structs.replace(one, name=f"{one.name} {at}")
                for one in (*_figures(period), *self._costs(period.seconds))
            ]

    def _costs(self, seconds: float) -> Iterator[Figure]:
        if not self._pids:
            return
        now = self._uses[-1]
        before = min(
            self._uses[:-1], key=lambda use: abs(now.at_s - use.at_s - seconds)
        )
        took_s = now.at_s - before.at_s
        *others, busiest = sorted(
            (now_s - before_s) / took_s
            for now_s, before_s in zip(now.replicas_s, before.replicas_s, strict=True)
        )
        yield cost("busiest replica", busiest, "cores")
        yield figure("each other replica", others, "cores", better="lower")
        yield cost("all workers", (now.workers_s - before.workers_s) / took_s, "cores")
        yield cost("memory of a replica", max(map(_bytes, self._pids)) / 1e6, "MB")


def _bytes(pid: int) -> int:
    """Return the memory of a replica and its workers."""
    total = rss_bytes(pid)
    for child in children(pid):
        with suppress(OSError, RuntimeError):  # It has just ended.
            total += rss_bytes(child)
    return total


def _figures(step: Period) -> Iterator[Figure]:
    for series, found in step.series.items():
        yield cost(f"p99 of {series}", found.p99_ms, "ms")
    yield cost("load generator", step.generator_cpu_pct / 100, "cores")


def _sample(step: Period) -> Sample:
    per_s = sum(step.series[one].per_second for one in OF_CLUSTER if one in step.series)
    lookups = step.series.get(Series.LOOKUPS)
    return Sample(
        side=f"{step.instances:,} instances",
        turn=0,
        requests=round(per_s * step.seconds),
        errors=sum(step.failures.values()),
        seconds=step.seconds,
        cpu_us_per_request=None,
        latency_us={"p50": 1e3 * lookups.p50_ms, "p99": 1e3 * lookups.p99_ms}
        if lookups
        else {},
        rate_by_second=(),
    )
