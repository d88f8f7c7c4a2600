"""Builds and connects the parts of routing for one replica.

These parts run on every replica: picking instances, tracking picks that are in flight,
and handling callers' reports. These run only on the leader: outlier detection, which
opens and closes the circuit breakers, and the traffic splits of canary releases.

This module does not import the package ``cluster``, so the simulation can also use it.
"""

import asyncio
from collections.abc import Callable

from registry.replication.context import ReplicaContext
from registry.routing.breakers.control import BreakerControl
from registry.routing.breakers.outlier_detection import OutlierDetection
from registry.routing.canaries.keeper import SplitKeeper
from registry.routing.outcomes.gatherer import OutcomeGatherer
from registry.routing.outcomes.reports import Reports
from registry.routing.picks.leases import PickLeases
from registry.routing.picks.picker import Picker
from registry.routing.picks.slow_start import SlowStart
from registry.routing.picks.trial_calls import TrialPermits
from registry.routing.policies.policies import Policies
from registry.routing.traffic.counter import CallCounter
from registry.routing.traffic.meter import TrafficMeter
from registry.state.catalog.commands import Key


class Routing:
    """Holds all parts of `registry/routing` for one replica."""

    def __init__(
        self,
        context: ReplicaContext,
        *,
        incarnation: str,
        strategy: str,
        has_breakers: bool,
        check_soon: Callable[[Key], None],
        steady_s: Callable[[], float],
    ) -> None:
        """Build the parts.

        ``incarnation`` is new at each start of this replica, and is part of pick ids.
        ``strategy`` and ``has_breakers`` are the defaults for services whose policy
        does not set them. ``check_soon(key)`` schedules an early health check of an
        instance, if this replica is the leader. ``steady_s()`` returns how long the
        replica has kept up with the log without a break.
        """
        self.leases = leases = PickLeases(context.view().node_id, incarnation)
        self._gatherer = OutcomeGatherer(context, leases, is_enabled=has_breakers)
        self.slow_start = SlowStart(context)
        self._permits = TrialPermits(context, steady_s)
        self._gatherer.trial_ended = self._permits.ended
        self.picker = Picker(
            context,
            leases=leases,
            permits=self._permits,
            slow_start=self.slow_start,
            strategy=strategy,
            is_skipped=self._gatherer.is_skipped,
        )
        self.counter, self.traffic = CallCounter(context), TrafficMeter(context)
        self.reports = Reports(
            context, leases, self._gatherer, self.counter, self.traffic
        )
        self.reports.measured = self.picker.pools.measured
        self.policies = Policies(context)
        self.breakers = BreakerControl(context)
        # These parts run only while this replica leads.
        self.splits = SplitKeeper(context, strategy)
        self.outliers = OutlierDetection(context, check_soon, is_enabled=has_breakers)

    async def run(self) -> None:
        """Run the tasks that every replica has, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._gatherer.run())
            group.create_task(self._permits.exchange.run())

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        parts = (self._gatherer, self.outliers, self.counter)
        return {name: v for part in parts for name, v in part.counters().items()}
