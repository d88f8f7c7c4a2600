"""What the use cases and the background tasks of one replica share."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from registry.budgets.pacer import Pacer
from registry.catalog.machine import Listener
from registry.catalog.outcomes import Outcome
from registry.catalog.views import Catalog
from registry.keys.state.machine import KeysMachine
from registry.locks.state.machine import LocksMachine
from registry.ports import Clock, ClusterView, DutyObserver, RoutingObserver
from registry.replication.proposals import Proposable, Proposals

# The deadline of a command that no client waits for.
DEADLINE_S = 5.0


class Observer(DutyObserver, RoutingObserver, Protocol):
    """Counts what happens, for the metrics."""


@dataclass(frozen=True, kw_only=True)
class ReplicaContext:
    """The catalog, the way into the log, and all that tests and simulation replace."""

    catalog: Catalog
    listen: Callable[[Listener], None]
    keys: KeysMachine
    locks: LocksMachine
    proposals: Proposals
    clock: Clock
    pacer: Pacer
    view: Callable[[], ClusterView]
    observer: Observer
    # Uniform in [0, 1). For jitter and picks, not for secrets.
    random: Callable[[], float]

    async def propose(
        self, command: Proposable, within_s: float = DEADLINE_S
    ) -> Outcome:
        """Replicate a command of a background task. Raises like ``Proposals``."""
        deadline_s = self.clock.now_s() + within_s
        return (await self.proposals.propose(command, deadline_s=deadline_s)).outcome
