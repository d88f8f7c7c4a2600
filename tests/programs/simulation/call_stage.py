"""Makes the parts of one run of the calls workload, which know each other."""

from collections.abc import Callable

from cluster.config import ClusterConfig
from cluster.ports import Surroundings
from cluster.state_machine import StateMachine
from registry.node.routing import Routing
from tests.programs.simulation.call_clients import CallWorkload
from tests.programs.simulation.call_replica import CallReplica
from tests.programs.simulation.clients import Caller
from tests.programs.simulation.duty_replica import kind_of
from tests.programs.simulation.lease_machine import SimLeaseCatalog


class CallStage:
    """Makes the parts of one run. ``make_routing`` may be a broken one."""

    def __init__(self, make_routing: Callable[..., Routing] = Routing) -> None:
        self._make_routing = make_routing
        self._workload: CallWorkload | None = None

    def workload(self, caller: Caller) -> CallWorkload:
        """Make the workload; the machines and replicas of the run belong to it."""
        self._workload = CallWorkload(caller, self._make_routing)
        return self._workload

    def machine(self) -> SimLeaseCatalog:
        """Make the state machine of one life."""
        assert self._workload is not None
        return SimLeaseCatalog(self._workload.ways.call_judge)

    def replica(
        self, config: ClusterConfig, machine: StateMachine, surroundings: Surroundings
    ) -> CallReplica:
        """Make the replica of one life."""
        assert self._workload is not None
        return kind_of(config, CallReplica)(
            config, machine, surroundings, scene=self._workload.ways.scene
        )
