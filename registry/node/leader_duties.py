"""Builds and connects the health checks and leases of one replica.

Every replica does the following:

- It runs the *lease clock*, which stands still while heartbeats cannot be accepted.
- It records the time on that clock at which it applied each log index.
- It collects heartbeats into batches.
- It repeats a failed probe when another replica asks for a second opinion.
- It learns which ports of synced instances it can reach.

The leader has further tasks, called its *duties*:

- It expires leases, drains, old records, sessions and locks.
- It runs the health checks.
- It probes the instances of a sync that has stopped reporting.
- Once after an upgrade, it merges the different spellings of one address.

This module does not import the package ``cluster``, so the simulation can also use it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.clock import LeaseClock
from registry.health.leases.clock_feed import EACH_S, LeaseClockFeed
from registry.health.leases.expiry import LeaseExpiry
from registry.health.leases.heartbeats import HeartbeatBatcher
from registry.health.leases.record_expiry import RecordExpiry
from registry.health.leases.sessions.expiry import SessionExpiry
from registry.health.leases.sessions.lock_expiry import LockExpiry
from registry.health.monitor import HealthMonitor
from registry.health.open_ports import OpenPorts
from registry.health.scheduler import MAX_AT_ONCE
from registry.health.second_opinion import OpinionGiver
from registry.health.silent_syncs import SilentSyncs
from registry.health.standing_orders import Workers
from registry.ports import Prober
from registry.protocols import machine_of
from registry.replication.context import ReplicaContext
from registry.replication.readiness import EVICTIONS_HELD
from registry.replication.respelling import Respelling
from registry.replication.separating import Separating
from registry.state.catalog.event_log import CatalogEvent
from registry.state.catalog.machine import Listener

# The ports of instances that a sync has registered are probed in two cases. Each case
# may run a fraction of the probes that health checks may run at the same time. A new
# instance is probed to learn whether its port is reachable: those probes get
# 1/NEW_SHARE. An instance is probed again when its sync stops reporting: those probes
# get 1/SILENT_SHARE.
NEW_SHARE, SILENT_SHARE = 24, 6

AddDuty = Callable[[str, Callable[[], Awaitable[None]]], None]


class Duties(Listener):
    """Builds the health checks and the lease tasks of one replica.

    It also records when each log index was applied, which the lease tasks need.
    """

    def __init__(
        self,
        context: ReplicaContext,
        prober: Prober,
        settings: CheckSettings,
        max_probes: int = MAX_AT_ONCE,
        workers: Workers | None = None,
    ) -> None:
        """``max_probes`` limits the probes that run at the same time.

        If ``workers`` is given, they run the leader's scheduled checks instead of
        ``prober``.
        """
        self._catalog = context.catalog
        self._clock = context.clock
        self._lease_clock = lease_clock = LeaseClock()
        self._apply_times = ApplyTimes()
        self._clock_feed = LeaseClockFeed(
            lease_clock, context.clock, context.view, context.overload
        )
        self._expiry = LeaseExpiry(context, lease_clock, self._apply_times, settings)
        self._record_expiry = RecordExpiry(
            context, self._apply_times, self._lease_time_s
        )
        self.sessions = SessionExpiry(context, self._apply_times, self._sure_time_s)
        self._locks = LockExpiry(context, self._apply_times, self._sure_time_s)
        self.heartbeats = HeartbeatBatcher(context, self._expiry.spare_s)
        self.monitor = HealthMonitor(
            context,
            prober,
            settings,
            max_probes,
            self.heartbeats,
            self._expiry.since_s,
            workers,
        )
        self._expiry.awaits_checks = self.monitor.postpones
        self._ports = OpenPorts(context, prober, max(1, max_probes // NEW_SHARE))
        self._silent_syncs = SilentSyncs(
            context,
            self._ports,
            max(1, max_probes // SILENT_SHARE),
            since_s=self._expiry.since_s,
            are_leases_held=lambda: bool(self._expiry.problems()),
        )
        self._opinions = OpinionGiver(
            context, prober, settings, self._ports, max_probes
        )
        self._respelling = Respelling(context)
        self._separating = Separating(context, machine_of)
        context.listen(self)

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        self._apply_times.note(index, self._lease_clock.read(self._clock.now_s()))

    def restored(self) -> None:
        """Treat everything in the snapshot as applied just now."""
        self._apply_times.restart(self._catalog.index, self._lease_time_s())

    def _lease_time_s(self) -> float:
        return self._lease_clock.read(self._clock.now_s())

    def _sure_time_s(self) -> float:
        return self._lease_clock.sure(self._clock.now_s())

    def steady_s(self) -> float:
        """Return how long this replica has kept up with the log without a break."""
        return self._lease_clock.steady_s(self._clock.now_s())

    def limit_memory(self, spare_probes: int) -> None:
        """Allow ``spare_probes`` more concurrent probes than the guaranteed minimum."""
        self.monitor.limit_memory(spare_probes)
        self._opinions.limit_memory(spare_probes)

    def add_to(self, add_duty: AddDuty) -> None:
        """Register the duties that run while this replica leads."""
        add_duty("leases", self._end_leases)
        add_duty("lapses", self._record_expiry.run)
        add_duty("sessions", partial(_end_sessions, self.sessions))
        add_duty("locks", partial(_end_sessions, self._locks))
        add_duty("health", self.monitor.run)
        add_duty("silent syncs", self._silent_syncs.run)
        add_duty("addresses", self._respelling.run)
        add_duty("separating", self._separating.run)

    async def _end_leases(self) -> None:
        # This replica has just become the leader. The lease clock, which measures the
        # age of leases, is updated every EACH_S. Give it time to notice the change of
        # leader before expiring any lease.
        await asyncio.sleep(2 * EACH_S)
        try:
            await self._expiry.run()
        except asyncio.CancelledError:  # This replica no longer leads.
            self.heartbeats.flush()
            raise

    async def run(self) -> None:
        """Run the tasks that every replica has, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._clock_feed.run())
            group.create_task(self._opinions.run())
            group.create_task(self._ports.run())

    def problems(self) -> tuple[str, ...]:
        """Return the problem codes that `/health` should report."""
        held = () if self._silent_syncs.held is None else (EVICTIONS_HELD,)
        return (*(held or self._expiry.problems()), *self.monitor.problems())

    def counters(self) -> dict[str, float]:
        """Return the values of metrics."""
        counters = {**self._expiry.counters(), **self.monitor.counters()}
        postponed_s = self._clock_feed.postponement.total_s
        counters["registry_expiry_postponed_seconds_total"] = postponed_s
        if (held := self._silent_syncs.held) is not None:
            counters["registry_evictions_held"] = 1.0
            counters["registry_leases_silent"] += held
        return counters


async def _end_sessions(expiry: SessionExpiry) -> None:
    # Wait first, so that the lease clock has time to notice the change of leader.
    await asyncio.sleep(2 * EACH_S)
    await expiry.run()
