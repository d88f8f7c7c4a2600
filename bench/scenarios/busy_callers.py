"""What the reports of busy callers cost a replica: `busy-callers`.

The clients are those of the library, with their streams and their own timing. Only the
calls are not made: their successes go straight to each client's reporter.
"""

import asyncio
import os
import random
from contextlib import AsyncExitStack, ExitStack, suppress
from typing import NamedTuple
from unittest.mock import patch

import orjson
from msgspec.structs import replace

from bench.launchers.ports import LOOPBACK
from bench.load.answers import body_of
from bench.load.meter import CpuMeter
from bench.load.sockets import ask
from bench.peers.ours import library, login, secured
from bench.peers.peer import Server
from bench.peers.versions import LAST
from bench.runs.results import Outcome, cost, ratio
from bench.scenarios.filling import host
from bench.scenarios.sides import OURS, fill, setting
from bench.scenarios.stage import Stage
from registry.client import AsyncRegistry, Unavailable
from registry.client.asking.learning import LEARN_SETTING
from registry.client.calling.reporter import FirstTry

NAME = "busy-callers"
WORKLOAD = (
    "400 clients of the library each count 20 successes/s at the 10 instances of one "
    "of 20 services, and report them to one follower of three, with TLS and a token; "
    "its CPU in a minute, less that with idle clients; all sides at once"
)
CALLERS, SERVICES, INSTANCES, CALLS_PER_S = 400, 20, 10, 20
# A replica is busy within a minute, and then the callers' reports spread out. The idle
# time begins after the last deferred report.
WARM_UP_S, MEASURED_S, DRAIN_S, IDLE_S = 60, 60, 30, 30
AIM = 0.25
REPORTS = 'registry_requests_total{method="POST",route="/report",status="2xx"}'


class _Side(NamedTuple):
    variables: dict[str, str]
    server: Server
    # The request for its metrics.
    scrape: bytes


def run(stage: Stage) -> Outcome:
    """Measure ours, and the last release if `--peer` names it."""
    with ExitStack() as stack:
        stack.enter_context(patch.dict(os.environ, {LEARN_SETTING: "off"}))
        names = [OURS, LAST] if LAST in stage.trees else [OURS]
        sides = [_open(stack, stage, name) for name in names]
        used_ms, reports = asyncio.run(_measure(stage, sides))
    what, figures = "CPU for a caller's reports in a minute", []
    for name, ms, count in zip(names, used_ms, reports, strict=True):
        figures.append(
            cost(f"a caller's reports in a minute, {name}", count, "reports")
        )
        figures.append(cost(f"{what}, {name}", ms, "ms"))
    if LAST in names:
        over, under = used_ms[:1], used_ms[1:]
        figures.append(ratio(f"{what} / {LAST}", over, under, aim=AIM, better="lower"))
    return Outcome(scenario=NAME, workload=WORKLOAD, samples=(), figures=tuple(figures))


def _open(stack: ExitStack, stage: Stage, name: str) -> _Side:
    own = replace(setting(stage), folder=stage.folder / name)
    peer = stack.enter_context(secured(own, names="*", tree=stage.trees.get(name)))
    fill(peer, {f"s{number}": INSTANCES for number in range(SERVICES)})
    status = peer.words.request("GET", "/cluster")
    follower = next(one for one in peer.servers if _role(one.url, status) != "leader")
    # The name in its certificate.
    url = {"SERVICE_REGISTRY_URL": follower.url.replace(LOOPBACK, "localhost")}
    return _Side(
        login(own, peer) | url, follower, peer.words.request("GET", "/metrics")
    )


def _role(url: str, status: bytes) -> str:
    return str(orjson.loads(body_of(ask(url, status)))["role"])


async def _measure(stage: Stage, sides: list[_Side]) -> tuple[list[float], list[float]]:
    """Return the milliseconds of CPU, and the reports, of a caller in a minute."""
    count, share = (4, 0.02) if stage.quick else (CALLERS, 1.0)
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        callers = []
        for number in range(count):
            name = f"s{number % SERVICES}"
            for side in sides:
                client = library(side.variables, f"caller-of-{name}")
                await stack.enter_async_context(client)
                await client.calls.view(name)
                # Opens the connection for reports, so that handshakes form no crowd.
                with suppress(Unavailable):
                    await client._asker.report("/report", [])
                callers.append(tasks.create_task(_count_successes(client, name)))
        await asyncio.sleep(WARM_UP_S * share)
        before = [_reports(side) for side in sides]
        busy = await _cores(sides, MEASURED_S * share)
        reports = [_reports(side) - n for side, n in zip(sides, before, strict=True)]
        for caller in callers:
            caller.cancel()
        await asyncio.sleep(DRAIN_S * share)
        idle = await _cores(sides, IDLE_S * share)
    stage.tell(f"cores while busy: {busy}; while idle: {idle}")
    used_ms = [60_000 * (b - i) / count for b, i in zip(busy, idle, strict=True)]
    return used_ms, [60 * n / (MEASURED_S * share) / count for n in reports]


def _reports(side: _Side) -> float:
    lines = body_of(ask(side.server.url, side.scrape)).decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(REPORTS))


async def _cores(sides: list[_Side], seconds: float) -> list[float]:
    meters = [CpuMeter(side.server.pids) for side in sides]
    await asyncio.sleep(seconds)
    return [round((meter.used_s() or 0.0) / seconds, 4) for meter in meters]


async def _count_successes(client: AsyncRegistry, name: str) -> None:
    count, first = client._reporter.count, FirstTry("ok", status=200)
    addresses = [f"{host(number)}:8080" for number in range(INSTANCES)]
    await asyncio.sleep(random.uniform(0, 5))
    while True:
        for address in addresses:
            took_s = 0.01 * random.lognormvariate(0, 0.5)
            count(name, address, "success", took_s=took_s, first=first)
        await asyncio.sleep(INSTANCES / CALLS_PER_S)
