"""The workload of links: copies of three datacenters beside our own instances.

Commands are made from what some replica shows, so many come late. Our own instances
expire, and share their addresses with copies. The judge checks the failovers after each
command. When all is calm the links are silent, and their leases must end all copies.
"""

import asyncio
from collections.abc import Callable, Mapping

from registry.state.catalog.commands import AnyCommand, Register, Renew
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Outcome
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import CANARY, LeaseWorkload
from tests.programs.simulation.lease_judge import Decision, LeaseJudge
from tests.support.oracles import catalog_invariants, naive_failovers
from tests.support.random_links import WithLinks
from tests.support.simulation.node import SimNode

NAMES = ("web", "db", "far")
LINK_TTL_S, OWN_TTL_S = 8.0, 2.0
SLACK_S, POLL_S = 5.0, 0.1


class LinkJudge(LeaseJudge):
    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        super().__init__(judge, now_s)
        self._copies: dict[str, object] = {}
        self._failovers: dict[str, str] = {}
        self._misses = naive_failovers.Misses(CatalogMachine().state)

    def _weigh(
        self,
        machine: CatalogMachine,
        command: AnyCommand,
        outcome: Outcome,
        decision: Decision,
    ) -> None:
        if isinstance(command, Renew) and command.service_ids == (CANARY,):
            return
        state, violated = machine.state, self._judge.violated
        before, self._copies = self._copies, naive_failovers.remote_copies(state)
        if ids := naive_failovers.changed_by_others(before, self._copies, command):
            violated(f"NOT ITS COPY: {command} changes {ids}")
        misses, self._misses = self._misses, naive_failovers.Misses(state)
        if names := misses.wrong(state, command):
            violated(f"after {command}, the misses of {names} are wrong")
        try:
            catalog_invariants.check(state)
        except catalog_invariants.InvariantError as error:
            violated(f"after {command}: {error}")
        if state.claims.changed:
            return  # The bars of stand-ins follow at the end of the entry.
        if keys := naive_failovers.misread(machine.catalog, state):
            violated(f"after {command}, readers get other stand-ins at {keys}")
        former, self._failovers = self._failovers, naive_failovers.failovers(state)
        for name, datacenter in self._failovers.items():
            if former.get(name) != datacenter:
                what = "moved" if name in former else "begun"
                self._judge.counts[f"failovers:{what}"] += 1


class LinkWorkload(LeaseWorkload):
    def __init__(self, caller: Caller) -> None:
        super().__init__(caller, make_judge=LinkJudge, count=0, also_watched=NAMES)

    @property
    def kinds(self) -> Mapping[Ask, float]:
        return {self._register_own: 5.0, self._look: 1.0}

    async def live(self, *, ends_s: float) -> None:
        self._go_on(self._keep_writing(ends_s))
        await super().live(ends_s=ends_s)

    async def _keep_writing(self, ends_s: float) -> None:
        while self.caller.now_s() < ends_s:
            self._go_on(self._as_link(self.caller.some_node()))
            await asyncio.sleep(POLL_S)

    async def _as_link(self, node: SimNode) -> None:
        if node.serving:
            commands = WithLinks(replica_of(node).machine, self._random)
            commands.ttl_s = LINK_TTL_S
            await self._write(node, commands.draw_of_links())

    async def _register_own(self, node: SimNode) -> None:
        pick = self._random.choice
        name, host = pick(NAMES[:2]), pick(("node-1", "10.0.0.7", "10.0.0.8"))
        command = Register(
            name, host, 1, service_id=f"{name}-{host}", at_ms=0, ttl_seconds=OWN_TTL_S
        )
        await self._write(node, command)

    async def calm(self, nodes: list[SimNode]) -> None:
        self._watchers.calm_down()
        ends_s = self.caller.now_s() + LINK_TTL_S + SLACK_S
        while left := [
            one for n in nodes for one in replica_of(n).catalog.remote_keys()
        ]:
            if self.caller.now_s() > ends_s:
                self.caller.judge.violated(f"the links are silent, but {left} stay")
                break
            await asyncio.sleep(POLL_S)
        await self._watchers.check()
        for task in self._background:
            task.cancel()
