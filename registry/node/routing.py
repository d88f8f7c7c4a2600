"""The parts of routing that one replica runs, wired together.

    on every replica   picks and their leases, reports of calls
    while leading      outlier detection, which opens and closes the breakers

It does not know the cluster, so the simulation builds its replicas with the same class.
"""

from collections.abc import Awaitable, Callable

from registry.catalog.commands import Key
from registry.catalog.machine import CatalogMachine
from registry.ports import Clock, Consensus, RoutingObserver
from registry.replication.proposals import Proposals
from registry.routing.breakers.control import BreakerControl
from registry.routing.breakers.outlier_detection import OutlierDetection
from registry.routing.outcomes.gatherer import OutcomeGatherer
from registry.routing.outcomes.reports import Reports
from registry.routing.picks.leases import PickLeases
from registry.routing.picks.picker import Picker
from registry.routing.picks.slow_start import SlowStart
from registry.routing.picks.trial_calls import TrialPermits
from registry.routing.policies.policies import Policies

AddDuty = Callable[[str, Callable[[], Awaitable[None]]], None]


class Routing:
    """Everything of `registry/routing` for one replica."""

    def __init__(
        self,
        *,
        machine: CatalogMachine,
        consensus: Consensus,
        proposals: Proposals,
        clock: Clock,
        observer: RoutingObserver,
        random: Callable[[], float],
        incarnation: str,
        strategy: str,
        has_breakers: bool,
        check_soon: Callable[[Key], None],
        steady_s: Callable[[], float],
    ) -> None:
        """``incarnation``: differs after each start of this replica; part of pick ids.

        ``strategy`` and ``has_breakers``: where the policy of a service does not say.
        ``check_soon(key)``: check the health of an instance soon, if this replica
        leads. ``steady_s()``: for how long it has kept up with the log without a break.
        """
        catalog, view = machine.catalog, consensus.view
        node_id = view().node_id
        self.leases = PickLeases(
            node_id=node_id,
            incarnation=incarnation,
            released=lambda key: self.picker.released(key),
        )
        self._gatherer = OutcomeGatherer(
            node_id=node_id,
            catalog=catalog,
            proposals=proposals,
            clock=clock,
            leases=self.leases,
            is_enabled=has_breakers,
        )
        self._permits = TrialPermits(
            node_id=node_id, catalog=catalog, clock=clock, steady_s=steady_s
        )
        self._slow_start = SlowStart(
            catalog=catalog, clock=clock, is_caught_up=lambda: view().caught_up
        )
        self.picker = Picker(
            catalog=catalog,
            leases=self.leases,
            permits=self._permits,
            slow_start=self._slow_start,
            clock=clock,
            random=random,
            strategy=strategy,
            is_skipped=self._gatherer.is_skipped,
            observer=observer,
        )
        self.reports = Reports(
            catalog=catalog,
            leases=self.leases,
            gatherer=self._gatherer,
            view=view,
            observer=observer,
        )
        self.policies = Policies(proposals=proposals, machine=machine, clock=clock)
        self.breakers = BreakerControl(
            proposals=proposals, machine=machine, clock=clock
        )
        self.outliers = OutlierDetection(
            catalog=catalog,
            proposals=proposals,
            clock=clock,
            view=view,
            random=random,
            observer=observer,
            is_enabled=has_breakers,
            check_soon=check_soon,
        )
        machine.listen(self._permits, self._slow_start, self._gatherer, self.outliers)

    def add_to(self, add_duty: AddDuty) -> None:
        """Add outlier detection to the leader's duties."""
        add_duty("breakers", self.outliers.run)

    async def run(self) -> None:
        """Run the work of every replica until cancelled."""
        await self._gatherer.run()

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        return {**self._gatherer.counters(), **self.outliers.counters()}
