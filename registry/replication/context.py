"""The objects that a replica's request handlers and background tasks share."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from msgspec.structs import replace

from registry.errors import (
    TooManyDrains,
    TooManyExpectations,
    TooManyPolicies,
    TooManySyncs,
)
from registry.limits.budgets.pacer import Pacer
from registry.limits.overload import Overload
from registry.limits.quotas.quotas import Quotas
from registry.limits.quotas.shared_limits import Limit, Thing
from registry.ports import Applied, Clock, ClusterView, DutyObserver, RoutingObserver
from registry.replication.proposals import Proposable, Proposals
from registry.state.catalog.commands import SCHEMA, Drain, Expect, ReportSync, SetPolicy
from registry.state.catalog.limits import MAX_SYNCS
from registry.state.catalog.machine import Listener
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.rules import SchemaRules, rules_of
from registry.state.catalog.views import Catalog
from registry.state.keys.machine import KeysMachine
from registry.state.locks.machine import LocksMachine
from registry.wire.versions import NONE_YET

# The timeout for a background task's command, which no client waits for.
DEADLINE_S = 5.0

_FULL = {
    Limit.DRAINS: (
        Code.TOO_MANY_DRAINS,
        TooManyDrains,
        "no more instances can be drained; undrain some first",
    ),
    Limit.POLICIES: (
        Code.TOO_MANY_POLICIES,
        TooManyPolicies,
        "no more services can have a policy of their own",
    ),
    Limit.EXPECTATIONS: (
        Code.TOO_MANY_EXPECTATIONS,
        TooManyExpectations,
        "no more services can have an expectation: remove one that is obsolete",
    ),
    Limit.SYNCS: (
        Code.TOO_MANY_SYNCS,
        TooManySyncs,
        f"there are {MAX_SYNCS} syncs already: `registry sync remove` makes room",
    ),
}


class Observer(DutyObserver, RoutingObserver, Protocol):
    """Counts the events of background tasks and routing, for the metrics."""


@dataclass(frozen=True, kw_only=True)
class ReplicaContext:
    """A replica's state machines, its access to the log, and its replaceable parts.

    Tests and the simulation replace parts such as the clock and the randomness.
    """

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
    overload: Overload = field(default_factory=Overload)

    def write_rules(self) -> SchemaRules:
        """Return the catalog's schema rules, or the newest if none is agreed yet."""
        rules = self.catalog.rules
        return rules if rules.schema > NONE_YET else rules_of(SCHEMA)

    async def propose_within(
        self,
        limit: Limit,
        user: str,
        thing: Thing,
        command: Drain | Expect | ReportSync | SetPolicy,
        deadline_s: float,
    ) -> Applied[Outcome]:
        """Propose a client's command that counts against one of the catalog's limits.

        The limit has a *reserve*: some extra room for users that have used little of
        it. If the catalog refuses the command because the limit is reached, and the
        user's quota allows it, the command is proposed again with permission to use the
        reserve.

        Raises the limit's own error (see ``_FULL``) if there is no room. Also raises
        the same errors as ``Proposals``.
        """
        code, error, text = _FULL[limit]
        while True:
            done = await self.proposals.propose(command, deadline_s=deadline_s)
            if code not in (done.outcome.code, *done.outcome.items):
                return done
            if command.uses_reserve or not self.quotas.may_use_reserve(
                limit, user, thing
            ):
                raise error(text + self.quotas.advice(limit, thing))
            command = replace(command, uses_reserve=True)

    async def propose(
        self, command: Proposable, within_s: float = DEADLINE_S
    ) -> Outcome:
        """Replicate a background task's command. Raises the errors of ``Proposals``."""
        deadline_s = self.clock.now_s() + within_s
        return (await self.proposals.propose(command, deadline_s=deadline_s)).outcome
