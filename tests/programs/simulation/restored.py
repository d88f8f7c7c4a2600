"""A cluster that begins with a restored state on one disk, the others being empty.

What it holds is not the point (the scenarios look at that), but where it stands: which
leads without it makes another history, of which the judge is told at once.
"""

from random import Random

from cluster import offline
from cluster.ledger import Ledger
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.watched_machine import Comparable, WatchedMachine
from tests.support.simulation.node import SimNode

FORMER_INDEX = 1_000


def restore_one(
    nodes: list[SimNode], machine: Comparable, random: Random, judge: Judge
) -> None:
    """Put ``machine``'s state on the disk of one of the nodes, before any starts."""
    node = random.choice(nodes)
    ledger = Ledger(WatchedMachine(machine, node.node_id, judge))
    ledger.begin_anew(FORMER_INDEX + offline.LEAP)
    begin_on(node, ledger, random, judge)


def begin_on(node: SimNode, ledger: Ledger, random: Random, judge: Judge) -> None:
    """Begin a cluster with the ledger's state, on the empty disk of a stopped node."""
    files = node.files
    tell_node, files.on_operation = files.on_operation, lambda _: None  # it is down
    offline.begin(files, ledger, bits=random.getrandbits(64))
    files.on_operation = tell_node
    judge.first_index = ledger.index
    judge.say(f"{node.node_id} begins with what was restored")
