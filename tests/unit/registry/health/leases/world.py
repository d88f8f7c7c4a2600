"""The leader's lease expiry over the real catalog, with a fake consensus."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from bench.fakes.catalog import AgreedMachine
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.clock import LeaseClock
from registry.health.leases.expiry import LeaseExpiry
from registry.model import ServiceId, ServiceName
from registry.ports import Applied
from registry.state.catalog.commands import AnyCommand, Deregister, Drain, Renew
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Outcome
from tests.support.registrations import register_command
from tests.unit.registry.health.world import Observer, VirtualClock

HOST = "10.0.0.1"
KEY_80 = (ServiceName("web"), HOST, 80)


class LeaseObserver(Observer):
    """Also counts evictions, holds and revivals."""

    def __init__(self) -> None:
        super().__init__()
        self.evictions: dict[str, int] = {}
        self.holds = 0
        self.revivals = 0

    def observe_evictions(self, cause: str, count: int) -> None:
        """Count them."""
        self.evictions[cause] = self.evictions.get(cause, 0) + count

    def observe_hold(self) -> None:
        """Count it."""
        self.holds += 1

    def observe_revivals(self, count: int) -> None:
        """Count them."""
        self.revivals += count


class TimingConsensus(FakeConsensus):
    """Notes when each index was applied, as a replica does."""

    def __init__(
        self,
        machine: CatalogMachine,
        clock: VirtualClock,
        lease_clock: LeaseClock,
        apply_times: ApplyTimes,
    ) -> None:
        super().__init__(machine, clock)
        self._now_s: Callable[[], float] = lambda: lease_clock.read(clock.now_s())
        self._apply_times = apply_times

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        committed = await super().propose(command, deadline_s=deadline_s, schema=schema)
        self._apply_times.note(self.index, self._now_s())
        return committed


class World:
    """One replica that leads while ``leading``; its lease clock runs if ``runs``."""

    def __init__(self, *, settings: CheckSettings | None = None) -> None:
        self.clock = VirtualClock()
        self.lease_clock = LeaseClock()
        self.apply_times = ApplyTimes()
        self.machine = AgreedMachine()
        self.catalog = self.machine.catalog
        self.consensus = TimingConsensus(
            self.machine, self.clock, self.lease_clock, self.apply_times
        )
        self.observer = LeaseObserver()
        self.context = replica_context(
            self.machine, self.consensus, self.clock, self.observer
        )
        self.proposals = self.context.proposals
        self.runs = True
        self.expiry = LeaseExpiry(
            self.context,
            self.lease_clock,
            self.apply_times,
            settings or CheckSettings(),
        )

    @asynccontextmanager
    async def leading(self) -> AsyncIterator[None]:
        """Let this replica lead."""
        tasks = [asyncio.create_task(self._observe())]
        tasks += [asyncio.create_task(self.expiry.run())]
        await asyncio.sleep(0.01)
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def propose(self, command: AnyCommand) -> Applied[Outcome]:
        """Apply a command that comes from elsewhere."""
        return await self.proposals.propose(
            command, deadline_s=self.clock.now_s() + 5.0
        )

    async def register(
        self, port: int = 80, *, ttl_s: float = 30.0, **more: object
    ) -> None:
        """Register the instance at ``port``, under an id of its own."""
        await self.propose(
            register_command(
                f"id-{port}",
                KEY_80[0],
                HOST,
                port,
                at_ms=self.clock.wall_ms(),
                ttl_seconds=ttl_s,
                **more,
            )
        )

    async def deregister(self, port: int) -> None:
        """End the registration at ``port``."""
        at_ms = self.clock.wall_ms()
        await self.propose(Deregister(service_id=ServiceId(f"id-{port}"), at_ms=at_ms))

    async def renew(self, *ports: int) -> None:
        """Take heartbeats of the registrations at these ports."""
        ids = tuple(ServiceId(f"id-{port}") for port in ports)
        await self.propose(Renew(service_ids=ids, at_ms=self.clock.wall_ms()))

    async def drain(self, *, limit_s: float) -> None:
        """Drain the instance at port 80."""
        at_ms = self.clock.wall_ms()
        await self.propose(
            Drain(keys=(KEY_80,), reason="", at_ms=at_ms, limit_seconds=limit_s)
        )

    def lives(self, port: int = 80) -> bool:
        """Whether the registration has a lease that has not expired."""
        lease = self.catalog.lease(f"id-{port}")
        return lease is not None and not lease.expired

    async def _observe(self) -> None:
        while True:
            if self.runs:
                self.lease_clock.observe(self.clock.now_s(), able=True)
            await asyncio.sleep(0.05)
