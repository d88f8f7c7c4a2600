"""Health checks and leases of one replica, wired together.

    on every replica   apply times, lease clock, heartbeats, opinions about instances
    while leading      lease expiry (also ends drains), health monitor, and once after
                       an upgrade the merging of spellings of one address

It does not need the cluster, so the simulation composes its replicas with the same
class.
"""

import asyncio
from collections.abc import Awaitable, Callable

from registry.catalog.commands import Key
from registry.catalog.event_log import CatalogEvent
from registry.catalog.machine import CatalogMachine, Listener
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.clock import LeaseClock
from registry.health.leases.clock_feed import EACH_S, LeaseClockFeed
from registry.health.leases.expiry import LeaseExpiry
from registry.health.leases.heartbeats import HeartbeatBatcher
from registry.health.monitor import HealthMonitor, MonitorDependencies
from registry.health.plan import CheckSettings
from registry.health.scheduler import MAX_AT_ONCE
from registry.health.second_opinion import OpinionGiver
from registry.ports import Clock, Consensus, DutyObserver, PartlyReachable, Prober
from registry.replication.proposals import Proposals
from registry.replication.respelling import Respelling

AddDuty = Callable[[str, Callable[[], Awaitable[None]]], None]


class Duties(Listener):
    """Builds the parts, and notes for them when each index was applied."""

    def __init__(
        self,
        *,
        machine: CatalogMachine,
        consensus: Consensus,
        proposals: Proposals,
        clock: Clock,
        prober: Prober,
        settings: CheckSettings,
        observer: DutyObserver,
        random: Callable[[], float],
        max_probes: int = MAX_AT_ONCE,
        passed: Callable[[Key], None] = lambda _: None,
    ) -> None:
        """``random``: uniform in [0, 1), for jitter. ``max_probes``: at the same time.

        ``passed`` is called for each health check that an instance passes.
        """
        view, catalog = consensus.view, machine.catalog
        self._catalog = catalog
        self._clock = clock
        self._lease_clock = LeaseClock()
        self._apply_times = ApplyTimes()
        self._clock_feed = LeaseClockFeed(self._lease_clock, clock, view)
        self.heartbeats = HeartbeatBatcher(proposals, clock, observer)
        proposals.before_each = self.heartbeats.flush
        self._expiry = LeaseExpiry(
            catalog=catalog,
            proposals=proposals,
            clock=clock,
            lease_clock=self._lease_clock,
            apply_times=self._apply_times,
            settings=settings,
            observer=observer,
        )
        self._monitor = HealthMonitor(
            MonitorDependencies(
                catalog=catalog,
                proposals=proposals,
                prober=prober,
                clock=clock,
                view=view,
                settings=settings,
                observer=observer,
                random=random,
                max_at_once=max_probes,
                passed=passed,
            )
        )
        self._opinions = OpinionGiver(
            node_id=view().node_id,
            catalog=catalog,
            proposals=proposals,
            prober=prober,
            clock=clock,
            view=view,
            settings=settings,
            observer=observer,
        )
        self._respelling = Respelling(catalog, proposals, clock)
        machine.listen(self, self._expiry, self._monitor, self._opinions)

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        self._apply_times.note(index, self._lease_clock.read(self._clock.now_s()))

    def restored(self) -> None:
        """Take everything in the snapshot as applied now."""
        now_s = self._lease_clock.read(self._clock.now_s())
        self._apply_times.restart(self._catalog.index, now_s)

    def steady_s(self) -> float:
        """Return how long this replica has kept up with the log without a break."""
        return self._lease_clock.steady_s(self._clock.now_s())

    def check_soon(self, key: Key) -> None:
        """Check an instance at once, if this replica leads and there is a check."""
        self._monitor.check_soon(key)

    def add_to(self, add_duty: AddDuty) -> None:
        """Register the duties that run while this replica leads."""
        add_duty("leases", self._end_leases)
        add_duty("health", self._monitor.run)
        add_duty("addresses", self._respelling.run)

    async def _end_leases(self) -> None:
        # First the lease clock must have seen that the leader changed.
        await asyncio.sleep(2 * EACH_S)
        await self._expiry.run()

    async def run(self) -> None:
        """Run what every replica does, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._clock_feed.run())
            group.create_task(self._opinions.run())

    def troubles(self) -> tuple[str, ...]:
        """Return the reasons for `/health` to report."""
        return (*self._expiry.troubles(), *self._monitor.troubles())

    def partly_reachable(self, most: int) -> tuple[PartlyReachable, ...]:
        """Return some instances that this leader cannot reach, but others can."""
        return self._monitor.partly_reachable(most)

    def counters(self) -> dict[str, float]:
        """Return the values of metrics."""
        return {**self._expiry.counters(), **self._monitor.counters()}
