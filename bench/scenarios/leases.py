"""What leases cost the leader, and how late they end.

100,000 leases of which none is due: lease expiry and lease clock over a catalog without
a log. And 1,000 that run out, spread over some seconds, among 10,000: from the moment
at which each was due until it was gone.
"""

import asyncio
import time

import msgspec
from structlog.testing import capture_logs

from bench.fakes.catalog import AgreedMachine
from bench.fakes.context import replica_context
from bench.runs.results import Outcome, figure, percentile
from bench.scenarios.checks import AtOnce, Deaf
from bench.scenarios.large_catalog import command
from bench.scenarios.stage import Stage
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.clock import LeaseClock
from registry.health.leases.clock_feed import LeaseClockFeed
from registry.health.leases.expiry import LeaseExpiry
from registry.node import garbage
from registry.node.event_loop import LoopClock
from registry.state.catalog.commands import Key, Register
from registry.state.catalog.machine import CatalogMachine, Listener

WORKLOAD = (
    "Lease expiry and lease clock of a leader without log or HTTP: 100,000 leases of "
    "which none is due, then 1,000 leases of a second that end among 10,000 others."
)
TURNS = 3
LEASES = 10_000
EXPIRIES = 1_000
# Per cent of a core, with nothing due.
SHARE = 1.0
LATE_MS = 100.0
# The lease time of those that run out: the shortest that can be registered.
SHORT_S = 1.0
# After the taking over, which is not part of the share.
SETTLE_S = 1.0


def run(stage: Stage) -> Outcome:
    """Keep a full catalog with nothing to do; then end a thousand leases."""
    size = stage.size
    expiries = min(EXPIRIES, size.registrations // 10)
    leases = min(LEASES, size.registrations)
    shares, p50_ms, p99_ms = [], [], []
    for turn in range(1 if stage.quick else stage.turns or TURNS):
        stage.tell(f"turn {turn + 1}")
        shares.append(asyncio.run(_idle(size.registrations, 2 * size.seconds)))
        with capture_logs():  # A line for each batch that ends.
            late_ms = asyncio.run(_expire(leases, expiries, size.seconds))
        p50_ms.append(percentile(late_ms, 0.5))
        p99_ms.append(percentile(late_ms, 0.99))
    idle = f"{size.registrations:,} leases, none due"
    late = f"{expiries:,} expiries among {leases:,} leases, late by"
    figures = [
        figure(idle, shares, "% CPU", floor=SHARE, better="lower"),
        figure(f"{late}: p50", p50_ms, "ms", better="lower"),
        figure(f"{late}: p99", p99_ms, "ms", floor=LATE_MS, better="lower"),
    ]
    return Outcome("leases", WORKLOAD, figures=tuple(figures))


class _Ends(Listener):
    """A listener that notes when instances went."""

    def __init__(self, machine: CatalogMachine) -> None:
        self._catalog = machine.catalog
        self.ended_s: dict[Key, float] = {}

    def restored(self) -> None:
        pass

    def changed(self, keys: list[Key]) -> None:
        """Note those that are gone."""
        now_s = time.monotonic()
        for key in keys:
            if self._catalog.instances.slot(key) is None:
                self.ended_s[key] = now_s


class _Leader:
    """Lease expiry and lease clock over a catalog."""

    def __init__(self) -> None:
        self.clock = LoopClock(asyncio.get_running_loop())
        self.lease_clock, self.apply_times = LeaseClock(), ApplyTimes()
        self.machine, observer = AgreedMachine(), Deaf()
        self.consensus = AtOnce(self.machine)
        self.expiry = LeaseExpiry(
            replica_context(self.machine, self.consensus, self.clock, observer),
            self.lease_clock,
            self.apply_times,
            CheckSettings(),
        )
        self.clock_feed = LeaseClockFeed(
            self.lease_clock, self.clock, self.consensus.view
        )

    async def register(self, number: int, ttl_s: float) -> Key:
        """Register an instance that lives by heartbeats alone."""
        logged = command(number, ttl_seconds=ttl_s)
        made = msgspec.msgpack.decode(logged, type=Register)
        await self.consensus.propose(logged, deadline_s=0.0)
        index = self.consensus.view().applied_index
        self.apply_times.note(index, self.lease_clock.read(self.clock.now_s()))
        return made.name, made.host, made.port

    def start(self) -> list[asyncio.Task[None]]:
        """Lead."""
        garbage.tune()
        return [
            asyncio.create_task(self.clock_feed.run()),
            asyncio.create_task(self.expiry.run()),
        ]


async def _stop(tasks: list[asyncio.Task[None]]) -> None:
    if any(task.done() for task in tasks):
        raise RuntimeError("lease expiry or the lease clock ended")
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


async def _idle(count: int, seconds: float) -> float:
    """Return per cent of a core."""
    leader = _Leader()
    for number in range(count):
        await leader.register(number, 3_600.0)
    tasks = leader.start()
    while leader.expiry.counters()["registry_leases"] < count:
        await asyncio.sleep(0.1)
    await asyncio.sleep(SETTLE_S)
    began_s, began_cpu_s = time.monotonic(), time.process_time()
    await asyncio.sleep(seconds)
    took_s, used_s = time.monotonic() - began_s, time.process_time() - began_cpu_s
    await _stop(tasks)
    return 100.0 * used_s / took_s


async def _expire(count: int, expiries: int, seconds: float) -> list[float]:
    """Return by how many ms each of the expiries was late."""
    leader = _Leader()
    ends = _Ends(leader.machine)
    leader.machine.listen(ends)
    for number in range(expiries, count):
        await leader.register(number, 3_600.0)
    tasks = leader.start()
    await asyncio.sleep(SETTLE_S)
    due_s: dict[Key, float] = {}
    for number in range(expiries):
        key = await leader.register(number, SHORT_S)
        due_s[key] = time.monotonic() + SHORT_S
        await asyncio.sleep(seconds / expiries)
    deadline_s = time.monotonic() + 30.0
    while len(ends.ended_s) < expiries and time.monotonic() < deadline_s:
        await asyncio.sleep(0.1)
    await _stop(tasks)
    if len(ends.ended_s) < expiries:
        raise RuntimeError(f"{expiries - len(ends.ended_s)} leases did not end")
    late_ms = [1000.0 * (ends.ended_s[key] - at_s) for key, at_s in due_s.items()]
    if min(late_ms) < -5.0:
        raise RuntimeError("a lease ended before it was due")
    return late_ms
