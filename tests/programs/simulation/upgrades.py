"""Upgrades replica by replica, with faults in between.

Every replica begins in the old version, and some go back to it; ``heal`` brings those
that are still old to the new one. Once all are new, an operator finalizes the upgrade.
What the cluster must do meanwhile is the judge's (``on_schema``).
"""

import asyncio
from dataclasses import replace
from itertools import cycle

from cluster.errors import ClusterError
from tests.programs.simulation.clients import Workload
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.means import Means
from tests.programs.simulation.versions import NEW
from tests.support.simulation.host import NodeDown
from tests.support.simulation.node import SimNode

POLL_S = 0.05
FINALIZE_S = 2.0


class Upgrades(Means):
    """Changes of versions: those that are planned, and faults of a kind."""

    def plan_upgrades(self, *, ends_s: float) -> None:
        """Choose when each replica is upgraded; some stay old until all is healed."""
        left_s = ends_s - self._net.sim.time()
        within = self._conditions.upgraded_within
        for node in self._nodes:
            delay_s = self._random.uniform(0.1, within) * left_s
            self._later(delay_s, self._change, node, NEW)

    def upgrade(self) -> bool:
        """Restart one of the old ones in the new version."""
        old = [node for node in self._nodes if node.config.schema < NEW]
        return bool(old) and self._change(self._random.choice(old), NEW)

    def upgrade_by_crash(self) -> bool:
        """The same, where the old process does not end well."""
        old = [node for node in self._nodes if node.config.schema < NEW]
        if not old:
            return False
        node = self._random.choice(old)
        if node.node_id not in self._stopping and node.up:
            node.kill()
        return self._change(node, NEW)

    def roll_back(self) -> bool:
        """Restart one of the new ones in the old version: nothing is final yet."""
        new = [node for node in self._nodes if node.config.schema >= NEW]
        if not new or self._judge.is_final:
            return False
        return self._change(self._random.choice(new), self._conditions.old_schema)

    def finalize(self) -> bool:
        """Have a replica raise the schema, when all are new and will stay it."""
        if self._stopping or any(node.config.schema < NEW for node in self._nodes):
            return False
        self._judge.is_final = True  # also if it does not succeed: it may yet
        trying = asyncio.get_running_loop().create_task(self._try_to_finalize())
        self._tasks.add(trying)
        trying.add_done_callback(self._tasks.discard)
        return True

    async def _try_to_finalize(self) -> None:
        await is_finalized(self._random.choice([*self._nodes, *self._readers]))

    def old_version(self) -> bool:
        """Start one in the version that all have left behind, and mend that later."""
        if self._judge.newest_schema < NEW:
            return False
        node = self._some()
        if not self._change(node, self._conditions.old_schema):
            return False
        self._later(self._random.uniform(2.0, 6.0), self._change, node, NEW)
        return True


async def finalize(nodes: list[SimNode], judge: Judge, *, within_s: float) -> None:
    """Ask one replica after the other to end the upgrade, until one has."""
    judge.is_final = True
    try:
        async with asyncio.timeout(within_s):
            asked = cycle(nodes)
            while not await is_finalized(next(asked), within_s / 10):
                await asyncio.sleep(POLL_S)
            while judge.newest_schema < NEW:  # it looks at replicas now and then
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        judge.violated(f"no upgrade can be finalized within {within_s:.0f} s")


async def is_finalized(node: SimNode, within_s: float = FINALIZE_S) -> bool:
    """Ask a replica to end the upgrade; return whether it did."""
    deadline_s = node.now_s() + within_s
    try:
        async with asyncio.timeout(2 * within_s):
            schema = await node.call(lambda r: r.finalize(deadline_s=deadline_s))
    except NodeDown, ClusterError, TimeoutError:
        return False
    return schema >= NEW


async def old_version_returns(
    node: SimNode,
    others: list[SimNode],
    workload: Workload,
    judge: Judge,
    *,
    old_schema: int,
    within_s: float,
) -> None:
    """Start ``node`` in the version that all have left: it must be refused by name.

    The others go on, and it loses nothing: in the new version it is one of them again.
    """
    try:
        async with asyncio.timeout(within_s):
            # A replica with a new disk votes only a moment after it has caught up.
            while any(map(_is_joining, others)):
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        judge.violated(f"a replica is still joining after {within_s:.0f} s")
    _run_version(node, old_schema)
    try:
        async with asyncio.timeout(within_s):
            while not _is_refused(node):
                await asyncio.sleep(POLL_S)
            for other in others:
                while not await workload.probe(other):
                    await asyncio.sleep(POLL_S)
    except TimeoutError:
        judge.violated(f"{node.node_id}, of an old version, is not refused by name")
    status = node.status()
    if status is not None and status.caught_up:
        judge.violated(f"{node.node_id}, of an old version, says it is caught up")
    judge.counts["old versions refused"] += 1
    _run_version(node, NEW)


def _run_version(node: SimNode, schema: int) -> None:
    node.kill(f"the version of schema {schema} is installed")
    node.config = replace(node.config, schema=schema)
    node.start()


def _is_joining(node: SimNode) -> bool:
    status = node.status()
    return status is not None and "joining" in status.degraded


def _is_refused(node: SimNode) -> bool:
    """It ended (the judge knows whether by the right words), or no other lets it in."""
    status = node.status()
    return not node.up or (status is not None and "older_version" in status.degraded)
