"""What the leader's health monitor costs by itself: a prober that does nothing.

10,000 instances at 30 s, all passing, over the real catalog without a log: scheduling,
judging and renewing. What the HTTP of a probe adds is not in it. And the longest
callback while a new leader takes over a full catalog, and while all of it is checked.
And a full garbage collection under each of several leaders, beside the same heap with
ordinary objects in place of the checks.
"""

import asyncio
import gc
import time
from dataclasses import replace
from random import Random

from bench.fakes.catalog import AgreedMachine
from bench.fakes.consensus import LEADING
from bench.fakes.context import replica_context
from bench.runs.results import Outcome, cost, figure, ratio
from bench.scenarios.large_catalog import command
from bench.scenarios.stage import Stage
from bench.scenarios.stall import Stopwatch
from registry.health.leases.check_plan import CheckSettings
from registry.health.monitor import HealthMonitor
from registry.limits.budgets.pacer import Pacer
from registry.node import garbage
from registry.node.event_loop import LoopClock
from registry.ports import Applied, ClusterView, ProbeResult, ProbeTarget
from registry.state.catalog.machine import CatalogMachine

WORKLOAD = (
    "The health monitor checks 10,000 instances every 30 s with a prober that does "
    "nothing, then takes over 100,000."
)
CHECKS = 10_000
# Per cent of a core; with real probes 25 are allowed.
SHARE = 5.0
CALLBACK_MS = 20.0
COLLECTION_SHARE, LEADERS = 0.5, 3
ENTERED_WITHIN_S = 120.0
# Of ``Size.seconds`` each.
ROUNDS = 5
PASSED = ProbeResult(passed=True, cause="200")
VIEW = replace(LEADING, members=LEADING.members[:1])


def run(stage: Stage) -> Outcome:
    """Check a moderate catalog for its cost, a full one for its longest callback."""
    size = stage.size
    count = min(CHECKS, size.registrations)
    watch = Stopwatch()
    share, probes_each_s, _ = asyncio.run(_check(count, size.seconds * ROUNDS, watch))
    with watch.watching():
        _, _, longest_ms = asyncio.run(_check(size.registrations, size.seconds, watch))
    own_ms, ordinary_ms = asyncio.run(_collect(size.registrations))
    figures = [
        cost(f"{count:,} checks at 30 s, without probing", share, "% CPU", SHARE),
        figure("checks made", [probes_each_s], "/s"),
        cost(
            f"longest callback, {size.registrations:,} checks are taken over",
            longest_ms,
            "ms CPU",
            CALLBACK_MS,
        ),
        cost("longest full garbage collection", max(own_ms), "ms CPU"),
        ratio(
            "full garbage collection, against ordinary objects",
            own_ms,
            ordinary_ms,
            floor=COLLECTION_SHARE,
            better="lower",
        ),
    ]
    return Outcome("checks", WORKLOAD, figures=tuple(figures))


class _Prober:
    made = 0

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Do nothing, in one turn of the loop."""
        self.made += 1
        await asyncio.sleep(0)
        return PASSED


class AtOnce:
    """A consensus that applies."""

    def __init__(self, machine: CatalogMachine) -> None:
        self._machine = machine
        self._index = 0

    def view(self) -> ClusterView:
        """Return a leader alone."""
        return replace(VIEW, applied_index=self._index)

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        """Apply it now."""
        self._index += 1
        outcome = self._machine.apply(self._index << 8, command)
        self._machine.applied(self._index)
        return Applied(self._index << 8, outcome)

    async def barrier(self, *, deadline_s: float) -> int:
        """Nothing is under way."""
        return self._index

    async def wait_applied(self, index: int, *, deadline_s: float) -> bool:
        """Everything is applied."""
        return True


class Deaf:
    """An observer that counts nothing."""

    def observe_proposal(self, result: str, latency_s: float) -> None:
        """Hear nothing."""

    def observe_check(self, *, kind: str, passed: bool, latency_s: float) -> None:
        """Hear nothing."""

    def observe_evictions(self, cause: str, count: int) -> None:
        """Hear nothing."""

    def observe_hold(self) -> None:
        """Hear nothing."""

    def observe_opinion(self, result: str) -> None:
        """Hear nothing."""

    def observe_revivals(self, count: int) -> None:
        """Hear nothing."""

    def observe_task_failure(self, task: str) -> None:
        """Hear nothing."""


async def _monitor(count: int, prober: _Prober) -> HealthMonitor:
    machine, observer = AgreedMachine(), Deaf()
    consensus = AtOnce(machine)
    for number in range(count):
        await consensus.propose(
            command(number, ttl_seconds=300.0, health_endpoint="/health"),
            deadline_s=0.0,
        )
    clock = LoopClock(asyncio.get_running_loop())
    context = replica_context(
        machine, consensus, clock, observer, random=Random(1).random, pacer=Pacer()
    )
    garbage.tune()
    return HealthMonitor(context, prober, CheckSettings())


def _collection_ms() -> float:
    began_s = time.process_time()
    gc.collect()
    return (time.process_time() - began_s) * 1000


async def _collect(count: int) -> tuple[list[float], list[float]]:
    """Return the times of full collections, without and with ordinary objects."""
    monitor, own_ms, ordinary_ms = await _monitor(count, _Prober()), [], []
    for _ in range(LEADERS):
        duty = asyncio.create_task(monitor.run())
        async with asyncio.timeout(ENTERED_WITHIN_S):
            while monitor.counters()["registry_health_checks_scheduled"] < count:
                await asyncio.sleep(0.05)
        own_ms.append(_collection_ms())
        # A check has three objects.
        ordinary = [[[[number]]] for number in range(count)]
        ordinary_ms.append(_collection_ms())
        del ordinary
        duty.cancel()
        await asyncio.wait([duty])
    return own_ms, ordinary_ms


async def _check(
    count: int, seconds: float, watch: Stopwatch
) -> tuple[float, float, float]:
    """Return per cent of a core, checks a second, the longest callback in ms."""
    monitor = await _monitor(count, prober := _Prober())
    await asyncio.sleep(0)  # so that the collection is not part of a figure
    watch.take_ms()
    began_s, began_cpu_s = time.monotonic(), time.process_time()
    duty = asyncio.create_task(monitor.run())
    await asyncio.sleep(seconds)
    took_s, used_s = time.monotonic() - began_s, time.process_time() - began_cpu_s
    if not prober.made or duty.done():
        raise RuntimeError("nothing was checked")
    duty.cancel()
    await asyncio.wait([duty])
    return 100.0 * used_s / took_s, prober.made / took_s, watch.take_ms()
