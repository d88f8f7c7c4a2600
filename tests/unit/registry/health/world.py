"""The leader's health monitor over the real catalog, with fake services."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import START_WALL_MS
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from cluster.status import Role
from registry.health.guarded_prober import GuardedProber
from registry.health.leases.check_plan import CheckSettings
from registry.health.monitor import HealthMonitor
from registry.health.open_ports import OpenPorts
from registry.health.second_opinion import OpinionGiver
from registry.model import Check, Instance, ServiceId, Status
from registry.ports import Applied, ClusterView, MemberView, ProbeResult, ProbeTarget
from registry.state.catalog.commands import (
    SCHEMA,
    AnyCommand,
    Deregister,
    Expire,
    Expiry,
)
from registry.state.catalog.outcomes import Outcome
from tests.support.registrations import register_command

PASSED = ProbeResult(passed=True, cause="200")
REFUSED = ProbeResult(passed=False, cause="connect refused", is_unreachable=True)
BROKEN = ProbeResult(passed=False, cause="503")
HOST = "10.0.0.1"


class VirtualClock:
    """The running loop's time, and a wall clock that goes with it."""

    def now_s(self) -> float:
        """Monotonic seconds."""
        return asyncio.get_running_loop().time()

    def wall_ms(self) -> int:
        """Milliseconds since the epoch."""
        return START_WALL_MS + int(self.now_s() * 1000)


class FakeProber:
    """Answers by port after a delay, and notes the time of each probe."""

    def __init__(self) -> None:
        # By port; what is not here passes.
        self.answers: dict[int, ProbeResult] = {}
        self.delays_s: dict[int, float] = {}
        self.breaks: Exception | None = None
        self.asked: list[tuple[float, int]] = []
        self.under_way = 0
        self.max_under_way = 0

    def times(self, port: int) -> list[float]:
        """Return when a port was probed, to a tenth of a second."""
        return [round(at_s, 1) for at_s, asked in self.asked if asked == port]

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        self.asked.append((asyncio.get_running_loop().time(), target.port))
        self.under_way += 1
        self.max_under_way = max(self.max_under_way, self.under_way)
        try:
            await asyncio.sleep(self.delays_s.get(target.port, 0.0))
        finally:
            self.under_way -= 1
        if self.breaks is not None:
            raise self.breaks
        return self.answers.get(target.port, PASSED)


class Observer:
    """Counts the calls."""

    def __init__(self) -> None:
        self.checks: Counter[bool] = Counter()
        self.opinions: Counter[str] = Counter()
        self.proposals: Counter[str] = Counter()
        self.task_failures: Counter[str] = Counter()
        self.breaks: Exception | None = None

    def observe_task_failure(self, task: str) -> None:
        """Count it."""
        self.task_failures[task] += 1

    def observe_proposal(self, result: str, latency_s: float, count: int = 1) -> None:
        """Count it."""
        self.proposals[result] += 1

    def observe_check(self, *, kind: str, passed: bool, latency_s: float) -> None:
        """Count it, or raise ``breaks``."""
        if self.breaks is not None:
            raise self.breaks
        self.checks[passed] += 1

    def observe_opinion(self, result: str) -> None:
        """Count it."""
        self.opinions[result] += 1

    def observe_evictions(self, cause: str, count: int) -> None:
        pass

    def observe_hold(self) -> None:
        pass

    def observe_revivals(self, count: int) -> None:
        pass


class World:
    """Replica ``a`` leads; the ``others`` answer its questions by their own probes."""

    def __init__(
        self,
        *,
        others: tuple[str, ...] = (),
        settings: CheckSettings | None = None,
        random: Callable[[], float] = lambda: 0.0,
        max_at_once: int = 1_024,
        schema: int = SCHEMA,
    ) -> None:
        self.settings = settings or CheckSettings()
        self.clock = VirtualClock()
        self.machine = AgreedMachine(schema=schema)
        self.consensus = FakeConsensus(self.machine, self.clock)
        self.observer = Observer()
        self.context = replica_context(
            self.machine,
            self.consensus,
            self.clock,
            self.observer,
            view=self.view,
            random=random,
        )
        self.proposals = self.context.proposals
        self.prober = FakeProber()
        self.members = ("a", *others)
        self.absent = tuple[MemberView, ...]()
        guarded = GuardedProber(self.prober, self.context.clock)
        self.monitor = HealthMonitor(self.context, guarded, self.settings, max_at_once)
        self.probers = {name: FakeProber() for name in others}
        self.givers = {name: self.giver(name, max_at_once) for name in others}

    def view(self) -> ClusterView:
        """Return a view in which all members are in contact, but the absent ones."""
        members = tuple(MemberView(name, "", True, 0, 0.0) for name in self.members)
        return replace(self.consensus.view(), members=members + self.absent)

    @asynccontextmanager
    async def leading(self) -> AsyncIterator[None]:
        """Let the monitor lead, and the others answer."""
        tasks = [asyncio.create_task(self.monitor.run())]
        tasks += [asyncio.create_task(giver.run()) for giver in self.givers.values()]
        for _ in range(2):  # `supervise` starts the monitor in another task.
            await asyncio.sleep(0)
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def propose(self, command: AnyCommand) -> Applied[Outcome]:
        """Apply a command that comes from elsewhere."""
        deadline_s = self.clock.now_s() + 5.0
        return await self.proposals.propose(command, deadline_s=deadline_s)

    async def register(
        self,
        port: int = 80,
        *,
        check: Check | None = None,
        status: Status = Status.HEALTHY,
        **more: object,
    ) -> None:
        """Register the instance at ``port``. Without any checks, /health is probed."""
        if check is None and "checks" not in more:
            check = Check(path="/health")
        fields = {"service_id": f"id-{port}", "at_ms": self.clock.wall_ms()} | more
        await self.propose(
            register_command(
                host=HOST, port=port, check=check, initial_status=status, **fields
            )
        )

    async def deregister(self, port: int = 80) -> None:
        """End the registration at ``port``."""
        service_id = ServiceId(f"id-{port}")
        at_ms = self.clock.wall_ms()
        await self.propose(Deregister(service_id=service_id, at_ms=at_ms))

    async def expire(self, port: int = 80) -> None:
        """Let the lease at ``port`` run out, as the leader does."""
        lease = self.machine.catalog.lease(f"id-{port}")
        assert lease is not None
        registration = lease.registration
        item = Expiry(
            registration.service_id, registration.generation, lease.renewed_at, 300.0
        )
        await self.propose(Expire(items=(item,), at_ms=self.clock.wall_ms()))

    def instance(self, port: int = 80) -> Instance:
        """Return what readers see."""
        instance = self.machine.catalog.instance(f"id-{port}")
        assert instance is not None
        return instance

    def shown(self, port: int = 80) -> tuple[Status, str]:
        """Return status and cause."""
        instance = self.instance(port)
        return instance.status, instance.cause

    def commands(self, kind: str) -> int:
        """Return how many commands of a type were proposed."""
        tag = kind.encode()
        return sum(b"\xa4type" in c and tag in c[:40] for c in self.consensus.proposed)

    def giver(self, name: str, max_probes: int) -> OpinionGiver:
        """Make the part of another replica that answers questions."""

        def view() -> ClusterView:
            return replace(self.view(), node_id=name, role=Role.FOLLOWER)

        context = replace(self.context, view=view)
        prober = self.probers[name]
        prober = GuardedProber(prober, context.clock)
        return OpinionGiver(
            context, prober, self.settings, OpenPorts(context, prober, 1), max_probes
        )
