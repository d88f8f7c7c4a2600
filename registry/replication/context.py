"""What the use cases and the background tasks of one replica share."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from registry.budgets.pacer import Pacer
from registry.catalog.commands import SCHEMA
from registry.catalog.machine import Listener
from registry.catalog.outcomes import Outcome
from registry.catalog.rules import SchemaRules, rules_of
from registry.catalog.views import Catalog
from registry.keys.state.machine import KeysMachine
from registry.locks.state.machine import LocksMachine
from registry.ports import Clock, ClusterView, DutyObserver, RoutingObserver
from registry.quotas.quotas import Quotas
from registry.replication.proposals import Proposable, Proposals
from registry.wire.versions import NONE_YET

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
    quotas: Quotas
    clock: Clock
    pacer: Pacer
    view: Callable[[], ClusterView]
    observer: Observer
    # Uniform in [0, 1). For jitter and picks, not for secrets.
    random: Callable[[], float]

    def write_rules(self) -> SchemaRules:
        """Return the catalog's rules, or those that a new cluster will agree on."""
        rules = self.catalog.rules
        return rules if rules.schema > NONE_YET else rules_of(SCHEMA)

    async def propose(
        self, command: Proposable, within_s: float = DEADLINE_S
    ) -> Outcome:
        """Replicate a command of a background task. Raises like ``Proposals``."""
        deadline_s = self.clock.now_s() + within_s
        return (await self.proposals.propose(command, deadline_s=deadline_s)).outcome
