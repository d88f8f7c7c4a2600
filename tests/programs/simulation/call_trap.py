"""A fault in the order that hurts: a replica with trial calls stands still.

The deal is committed; a replica that holds permits of it is stopped before it has
applied it, and goes on when the leader is about to deal again, or a moment later.
Chance alone would try that once in thousands of seeds.
"""

from random import Random

from registry.state.catalog.commands import SetBreaker
from tests.programs.simulation.clients import Caller
from tests.support.simulation.node import SimNode

HOW_OFTEN = 0.15
STANDS_S = (1.0, 4.0)


class DealTrap:
    """Springs at some of the deals, while there are faults."""

    def __init__(self, caller: Caller, random: Random) -> None:
        self._caller = caller
        self._random = random
        self.is_set = bool(caller.conditions.faults)

    def dealt(self, command: SetBreaker) -> None:
        """A deal was applied by the first replica."""
        if not self.is_set or self._random.random() >= HOW_OFTEN:
            return
        ids = [node_id for node_id, _ in command.permits]
        nodes = [n for n in self._caller.nodes if n.node_id in ids and not _leads(n)]
        if not nodes:
            return
        node = self._random.choice(nodes)
        stands_s = self._random.uniform(*STANDS_S)
        # In the middle of what a replica does here; a signal may come anywhere.
        self._caller.net.sim.call_soon(self._stop, node, stands_s)

    def _stop(self, node: SimNode, stands_s: float) -> None:
        if self.is_set and node.serving and not node.paused:
            self._caller.judge.counts["fault:stopped with permits"] += 1
            node.pause()
            self._caller.net.sim.call_later(stands_s, node.resume)


def _leads(node: SimNode) -> bool:
    status = node.status()
    return status is None or status.leader == node.node_id
