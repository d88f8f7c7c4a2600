"""Releases in the calls workload: one more service, whose versions come and go.

Operators take steps and write splits by hand, while leaders keep the splits up to date.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from random import Random

from registry.model import ServiceId
from registry.routing.canaries.keeper import planner_of
from registry.routing.canaries.plans import Plan, Planner
from registry.routing.picks.request import PickRequest
from registry.state.catalog.commands import Deregister, Register, SetPolicy
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from tests.programs.simulation.call_replica import STRATEGY, CallReplica
from tests.programs.simulation.call_ways import CallWays
from tests.programs.simulation.release_judge import RELEASED, pcts_of
from tests.support.simulation.node import SimNode

VERSIONS = ("v1", "v2", "v3", "v4")
GAP_S, RETRY_S = 0.5, 0.2
# In calm weather, a later version gets calls within this time.
ADAPTED_S = 20.0
PICKS = 5

Step = Callable[[Planner, int], Plan | None]


class Releases:
    """The story of one run."""

    def __init__(self, ways: CallWays, random: Random) -> None:
        self._ways = ways
        self._random = random
        self._judge = ways.judge
        self._is_calm = False

    async def run(self) -> None:
        """Deploy, release and pick until the weather is calm."""
        kinds = (self._start, self._stop, self._take_step, self._write_split)
        while not self._is_calm:
            kind = self._random.choices(kinds, (3, 1, 3, 0.5))[0]
            await kind(self._random.choice(VERSIONS), self._ways.caller.some_node())
            await self._pick(self._ways.caller.some_node())
            await asyncio.sleep(self._random.expovariate(1 / GAP_S))

    def calm_down(self) -> None:
        """Take no more random steps."""
        self._is_calm = True

    async def check(self, nodes: list[SimNode]) -> None:
        """After a promotion, a later version must get calls at every replica."""
        await self._surely(partial(self._start, "promoted"))
        await self._surely(partial(self._step, lambda p, ms: p.promote("promoted", ms)))
        await self._surely(partial(self._start, "later"))
        now_s = self._ways.caller.now_s
        due_s = now_s() + ADAPTED_S
        for node in nodes:
            while "later" not in await self._pick(node):
                if now_s() > due_s:
                    self._judge.violated(f"NO CALLS: {node.node_id} picks no later one")
                    return
                await asyncio.sleep(RETRY_S)

    async def _surely(self, ask: Callable[[SimNode], Awaitable[Code | None]]) -> None:
        done = (Code.OK, Code.UNCHANGED)
        while await ask(self._ways.caller.some_node()) not in done:
            await asyncio.sleep(RETRY_S)

    async def _start(self, version: str, node: SimNode) -> Code | None:
        command = Register(
            service_id=ServiceId(version),
            name=RELEASED,
            host=version,
            port=80,
            version=version,
            at_ms=0,
            ttl_seconds=0.0,
        )
        return await self._ways.write(node, command)

    async def _stop(self, version: str, node: SimNode) -> Code | None:
        command = Deregister(service_id=ServiceId(version), at_ms=0)
        return await self._ways.write(node, command)

    async def _write_split(self, version: str, node: SimNode) -> Code | None:
        """The leader would correct these shares, and no step ever plans them."""
        shares = (Share(Subset(version=version), 99.0), Share(Subset(), 1.0))
        policy = Policy(routes=(Route(split=shares),))
        command = SetPolicy(name=RELEASED, policy=policy, at_ms=0, by="operator")
        return await self._ways.write(node, command)

    async def _take_step(self, version: str, node: SimNode) -> Code | None:
        steps: tuple[Step, ...] = (
            lambda planner, ms: planner.share(version, 25.0, ms),
            lambda planner, ms: planner.promote(None, ms),
            lambda planner, ms: planner.roll_back(version, ms, unlist=version > "v2"),
        )
        return await self._step(self._random.choice(steps), node)

    async def _step(self, step: Step, node: SimNode) -> Code | None:
        """Plan by a catalog that may be behind: only the expected position guards."""

        async def ask(replica: CallReplica, deadline_s: float) -> Code | None:
            context, record = replica.context, replica.catalog.policies.get(RELEASED)
            if not replica.catalog.rules.policy_history:
                return None
            planner = planner_of(context, RELEASED, STRATEGY)
            if (plan := step(planner, context.clock.wall_ms())) is None:
                return Code.UNCHANGED
            await replica.routing.policies.put(
                RELEASED,
                plan.policy,
                expected=record.position if record else 0,
                deadline_s=deadline_s,
                release=plan.release,
            )
            return Code.OK

        return await self._ways.ask(node, ask)

    async def _pick(self, node: SimNode) -> set[str]:
        """Return the versions of some picks."""

        async def ask(replica: CallReplica, deadline_s: float) -> set[str]:
            wanted, catalog = PickRequest(name=RELEASED, lease_ms=0), replica.catalog
            picks = [replica.routing.picker.pick(wanted) for _ in range(PICKS)]
            picked = {one.instance.registration.version for one in picks}
            pcts, view = (
                pcts_of(catalog.policies.get(RELEASED)),
                catalog.service(RELEASED),
            )
            listed = {one.registration.version for one in view.listed} if view else ()
            retired = {version for version in picked if pcts.get(version) == 0}
            if retired and any(map(pcts.get, listed)):
                self._judge.violated(f"RETIRED: {node.node_id} picks {retired}: {pcts}")
            return picked

        return await self._ways.ask(node, ask) or set()
