"""One replica's leases, gatherer and reports over the real catalog."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import msgspec

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.model import BreakerState, ServiceName
from registry.ports import Clock
from registry.routing.outcomes.counting import CONNECT_ERROR, ERROR, OK
from registry.routing.outcomes.gatherer import OutcomeGatherer
from registry.routing.outcomes.reports import Report, Reports
from registry.routing.picks.leases import PickLease, PickLeases
from registry.routing.traffic.counter import CallCounter
from registry.routing.traffic.meter import TrafficMeter
from registry.state.catalog import outcomes
from registry.state.catalog.commands import (
    AnyCommand,
    Counts,
    Heard,
    Key,
    Outcomes,
    SetBreaker,
    SetPolicy,
    decode,
)
from registry.state.catalog.policies.policy import BreakerSettings, Policy
from registry.wire.routing import ReportAnswer
from tests.support.registrations import register_command
from tests.unit.registry.routing.recorder import Recorder

WEB = ServiceName("web")
# Reporters.
ANN, BOB = "10.1.0.1", "10.1.0.2"

_encoder = msgspec.msgpack.Encoder()


def key_of(port: int) -> Key:
    """Return the name of an instance of web."""
    return (WEB, "10.0.0.1", port)


KEY = key_of(80)


class World:
    """Replica ``a`` of a, b and c, with some instances of web."""

    def __init__(
        self,
        clock: Clock | None = None,
        *,
        instances: int = 3,
        is_enabled: bool = True,
        most_leases: int = 100_000,
    ) -> None:
        self.fake_clock = FakeClock()
        self.clock: Clock = clock or self.fake_clock
        self.machine = AgreedMachine()
        self.catalog = self.machine.catalog
        self.consensus = FakeConsensus(self.machine, self.clock)
        self.observer = Recorder()
        self.context = replica_context(
            self.machine, self.consensus, self.clock, self.observer
        )
        self.proposals = self.context.proposals
        self.released: list[Key] = []
        self.leases = PickLeases("a", "1", most_leases)
        self.leases.released = self.released.append
        self.gatherer = OutcomeGatherer(
            self.context, self.leases, is_enabled=is_enabled
        )
        counter = CallCounter(replace(self.context, clock=self.fake_clock))
        self.traffic = TrafficMeter(self.context)
        self.reports = Reports(
            self.context, self.leases, self.gatherer, counter, self.traffic
        )
        for port in range(80, 80 + instances):
            self.register(port)

    def apply(self, command: AnyCommand) -> int:
        """Apply a command of another replica; return its position."""
        index = self.consensus.skip()
        outcome = outcomes.decode(
            self.machine.apply(index << 8, _encoder.encode(command))
        )
        self.machine.applied(index)
        assert outcome.code is outcomes.Code.OK
        return index << 8

    def register(self, port: int) -> None:
        """Register an instance of web."""
        name, host, _ = key_of(port)
        self.apply(
            register_command(f"id-{port}", name, host, port, at_ms=1, ttl_seconds=0.0)
        )

    def set_policy(self, breaker: BreakerSettings) -> None:
        policy = Policy(breaker=breaker)
        self.apply(SetPolicy(name=WEB, policy=policy, at_ms=1))

    def move(self, state: BreakerState, key: Key = KEY) -> int:
        """Move a breaker; return its epoch."""
        instance = self.catalog.shown(key)
        assert instance is not None
        former = instance.breaker
        command = SetBreaker(
            key=key,
            generation=instance.registration.generation,
            epoch=0 if former is None else former.epoch,
            state=state,
            cause="seen so",
            permits=(("a", 3),) if state is BreakerState.HALF_OPEN else (),
            open_ms=5_000,
            at_ms=1,
        )
        return self.apply(command)

    def epoch(self, key: Key = KEY) -> int:
        instance = self.catalog.shown(key)
        assert instance is not None
        return 0 if instance.breaker is None else instance.breaker.epoch

    def pick(
        self, key: Key = KEY, *, is_permit: bool = False, lease_s: float = 30.0
    ) -> PickLease:
        return self.leases.begin(
            key,
            f"id-{key[2]}",
            self.epoch(key),
            is_permit=is_permit,
            lease_s=lease_s,
            now_s=self.clock.now_s(),
        )

    def take(
        self, counts: Counts, key: Key = KEY, *, reporter: str = ANN, times: int = 1
    ) -> None:
        """Count calls of the present epoch."""
        for _ in range(times):
            self.gatherer.add(
                key, epoch=self.epoch(key), reporter=reporter, counts=counts
            )

    def report(self, *reports: Report, reporter: str = ANN) -> ReportAnswer:
        return self.reports.report(reports, reporter=reporter)

    def report_of(self, pick: str, outcome: str = "success") -> ReportAnswer:
        """Report the end of one call."""
        return self.report(Report(pick=pick, outcome=outcome))

    @property
    def sent(self) -> list[Outcomes]:
        """All proposed Outcomes, also those that the log has not taken."""
        decoded = map(decode, self.consensus.proposed)
        return [command for command in decoded if isinstance(command, Outcomes)]

    @property
    def items(self) -> list[Heard]:
        return [item for command in self.sent for item in command.items]

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Let the gatherer run."""
        task = asyncio.create_task(self.gatherer.run())
        try:
            yield
        finally:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task


__all__ = ["ANN", "BOB", "CONNECT_ERROR", "ERROR", "KEY", "OK", "World", "key_of"]
