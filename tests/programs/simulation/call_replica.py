"""A simulated replica with its duties and all that it knows of calls.

Composed of the real parts as `registry/node/node.py` composes them.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random

from cluster.config import ClusterConfig
from cluster.ports import Surroundings
from cluster.state_machine import StateMachine
from registry.node.leader_duties import Duties
from registry.node.routing import Routing
from registry.state.catalog.commands import Key
from tests.programs.simulation.duty_replica import (
    DutyReplica,
    Scene,
)
from tests.programs.simulation.judge import Judge

STRATEGY = "round_robin"


class CountingCalls:
    """Hears of picks, reports and breakers (RoutingObserver)."""

    def __init__(self, judge: Judge) -> None:
        self._counts = judge.counts

    def observe_pick(self, service: str, policy: str, count: int = 1) -> None:
        """Count."""
        self._counts[f"picks:{policy}"] += count

    def observe_no_instance(self, reason: str) -> None:
        """Count."""
        self._counts[f"no pick:{reason}"] += 1

    def observe_task_failure(self, task: str) -> None:
        """Count."""
        self._counts[f"task failures:{task}"] += 1

    def observe_panic(self) -> None:
        """Count."""
        self._counts["picks in panic"] += 1

    def observe_report(self, outcome: str, count: int) -> None:
        """Count."""
        self._counts[f"reported:{outcome}"] += count

    def observe_transition(self, before: str, after: str, reason: str = "") -> None:
        """Count."""
        self._counts[f"breaker:{before}->{after}"] += 1


@dataclass(frozen=True, slots=True)
class CallScene:
    """What the replicas of one run have around them."""

    duties: Scene
    # May be a broken one.
    make_routing: Callable[..., Routing] = Routing


class CallReplica(DutyReplica):
    """A replica that picks, hears reports and judges, as one life has it."""

    def __init__(
        self,
        config: ClusterConfig,
        machine: StateMachine,
        surroundings: Surroundings,
        *,
        scene: CallScene,
    ) -> None:
        parts = scene.duties
        super().__init__(config, machine, surroundings, scene=parts, make_duties=Duties)
        self.random = Random(surroundings.random.getrandbits(64))
        self._judge = parts.judge
        self.routing = scene.make_routing(
            replace(
                self.context,
                observer=CountingCalls(parts.judge),
                random=self.random.random,
            ),
            incarnation=f"{surroundings.random.getrandbits(48):012x}",
            strategy=STRATEGY,
            has_breakers=True,
            check_soon=self._check_soon,
            steady_s=self.duties.steady_s,
        )
        self.add_duty("breakers", self.routing.outliers.run)
        self.add_duty("splits", self.routing.splits.run)

    def _check_soon(self, key: Key) -> None:
        self._judge.counts["checks hastened"] += 1

    async def _run_beside(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.duties.run())
                group.create_task(self.routing.run())
        except Exception as error:
            self._fatal(f"what goes on beside the log failed: {error!r}")
        self._fatal("what goes on beside the log ended")
