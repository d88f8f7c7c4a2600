"""What operators do to called services, and what services say of themselves.

Policies change at run time, breakers are forced and reset by hand, instances are
drained and report that they are not well.
"""

import asyncio
from collections.abc import Mapping
from random import Random

from registry.model import BreakerState, ServiceName, Status
from registry.state.catalog.commands import (
    Deregister,
    Drain,
    SetPolicy,
    SetStatus,
    Undrain,
)
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy_history import PolicyChange
from tests.programs.simulation.call_judge import BY_HAND
from tests.programs.simulation.call_replica import CallReplica
from tests.programs.simulation.call_targets import Target, draw_policy
from tests.programs.simulation.call_ways import CallWays
from tests.programs.simulation.clients import Ask
from tests.programs.simulation.duty_replica import DutyReplica
from tests.support.oracles import catalog_invariants
from tests.support.simulation.node import SimNode

RETRY_S = 0.2

Kept = tuple[PolicyChange, ...]


class Operators:
    """All that is not a call."""

    def __init__(self, ways: CallWays, targets: list[Target], random: Random) -> None:
        self._ways = ways
        self._targets = targets
        self._random = random
        self._names = list(dict.fromkeys(target.key[0] for target in targets))
        self._without_first_policy = set(self._names)

    @property
    def kinds(self) -> Mapping[Ask, float]:
        """What they do, with its weight."""
        return {
            self._change_policy: 2.0,
            self._undo_policy: 0.5,
            self._force: 0.5,
            self._reset: 0.7,
            self._say_status: 0.5,
            self._drain: 0.2,
            self._register_anew: 0.3,
            self._leave: 0.3,
            self._undrain: 0.4,
            self._look: 1.0,
        }

    async def set_first_policy(self, name: ServiceName) -> None:
        """Give a service its first policy."""
        command = SetPolicy(name=name, policy=draw_policy(self._random), at_ms=0)
        ways, done = self._ways, (Code.OK, Code.UNCHANGED)
        while await ways.write(ways.caller.some_node(), command) not in done:
            await asyncio.sleep(RETRY_S)
        self._without_first_policy.remove(name)

    async def finish(self) -> None:
        """Wait for the first policies, which may need an upgrade to be finalized."""
        while self._without_first_policy:
            await asyncio.sleep(RETRY_S)

    async def _change_policy(self, node: SimNode) -> None:
        name, policy = self._random.choice(self._names), draw_policy(self._random)
        command = SetPolicy(name=name, policy=policy, at_ms=0, by="operator")
        await self._ways.write(node, command)

    async def _undo_policy(self, node: SimNode) -> None:
        name = self._random.choice(self._names)

        async def read(replica: CallReplica, deadline_s: float) -> Kept:
            return replica.catalog.policies.changes(name)

        kept = await self._ways.ask(node, read) or ()
        # The defaults have waits that are too long for a simulation.
        if former := [one for one in kept[:-1] if one.policy]:
            wanted = self._random.choice(former)
            command = SetPolicy(
                name=name,
                policy=wanted.policy,
                expected=kept[-1].position,
                at_ms=0,
                restores=wanted.position,
            )
            await self._ways.write(node, command)

    async def _force(self, node: SimNode) -> None:
        random = self._random
        target = random.choice(self._targets)
        state = random.choice((BreakerState.FORCED_OPEN, BreakerState.DISABLED))
        limit_ms = random.choice((0, 1_000, 3_000))
        cause = f"{BY_HAND}: {state.value}"
        await self._ways.set_breaker(node, target.key, state, cause, limit_ms)

    async def _reset(self, node: SimNode) -> None:
        target = self._random.choice(self._targets)
        cause = f"{BY_HAND}: reset"
        await self._ways.set_breaker(node, target.key, BreakerState.CLOSED, cause, 0)

    async def _say_status(self, node: SimNode) -> None:
        """A service says that it is not well, or that it is again."""
        target = self._random.choice(self._targets)
        status = self._random.choice((Status.UNHEALTHY, Status.HEALTHY, Status.HEALTHY))
        await self.say_status(node, target, status)

    async def say_status(
        self, node: SimNode, target: Target, status: Status
    ) -> Code | None:
        """Let a service report its status."""

        async def ask(replica: CallReplica, deadline_s: float) -> Code | None:
            registration = replica.catalog.registration(target.service_id)
            if registration is None:
                return None
            command = SetStatus(
                service_id=target.service_id,
                generation=registration.generation,
                status=status,
                cause="reported",
                at_ms=0,
                by_service=True,
            )
            proposed = await replica.proposals.propose(command, deadline_s=deadline_s)
            return proposed.outcome.code

        return await self._ways.ask(node, ask)

    async def _drain(self, node: SimNode) -> None:
        keys = (self._random.choice(self._targets).key,)
        await self._ways.write(
            node, Drain(keys=keys, reason="repair", at_ms=0, limit_seconds=2.0)
        )

    async def _undrain(self, node: SimNode) -> None:
        keys = (self._random.choice(self._targets).key,)
        await self._ways.write(node, Undrain(keys=keys, cause="undrained", at_ms=0))

    async def _register_anew(self, node: SimNode) -> None:
        """A service registers again: its breaker stays as it is."""
        target = self._random.choice(self._targets)
        await self._ways.write(node, target.registration())

    async def _leave(self, node: SimNode) -> None:
        """A service goes, and its breaker with it; then it comes back."""
        target = self._random.choice(self._targets)
        command = Deregister(service_id=target.service_id, at_ms=0)
        await self._ways.write(node, command)
        await asyncio.sleep(self._random.uniform(0.0, 1.0))
        await self._ways.write(node, target.registration())

    async def _look(self, node: SimNode) -> None:
        async def ask(replica: CallReplica, deadline_s: float) -> None:
            self.demand_sound(replica)

        await self._ways.ask(node, ask)

    def demand_sound(self, replica: DutyReplica) -> None:
        """Look through the whole state."""
        try:
            catalog_invariants.check(replica.machine.state)
        except catalog_invariants.InvariantError as error:
            self._ways.judge.violated(f"{replica.catalog.index}: {error}")
