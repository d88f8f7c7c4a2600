"""Changes of the members at the worst moment: as the leader is cut off.

Its log then holds a list that it cannot commit, while the others go on by the former.
An operator's wish gets there by chance alone, and once in many seeds.
"""

import asyncio
from contextlib import suppress
from functools import partial
from itertools import permutations
from typing import cast

from cluster import members
from cluster.entry import MEMBERS
from cluster.errors import ClusterError
from cluster.members import Members
from cluster.replica import Replica
from cluster.status import ClusterView, Glance, Role
from tests.programs.simulation.operators import FEWEST, Operators
from tests.support.simulation.host import NodeDown, ReplicaPort
from tests.support.simulation.node import SimNode

MOMENT_S = 0.001
# In which a leader is to be elected.
MOMENTS = 2000


class MemberTraps(Operators):
    """Faults made of a cut and changes."""

    def change_behind_a_cut(self) -> bool:
        """Let the leader remove one that it can no longer reach.

        If that list survives its log, the leader counts by other members than the rest.
        """
        return self._remove_lost(allies=0, removed=1)

    def two_changes_behind_a_cut(self) -> bool:
        """Let it remove two at once, which leaves it a majority of the rest.

        Then two clusters go on, unless the second change waits for the first.
        """
        return self._remove_lost(allies=1, removed=2)

    def change_by_a_new_leader(self) -> bool:
        """Cut the leader of four off as it removes one, which leads and removes it.

        Each has two of its own three, if a new leader need not have an entry committed.
        """
        leader = self._leader()
        view = None if leader is None else leader.status()
        if leader is None or view is None or self._changing:
            return False
        others = self._voters_but(leader, view)
        if len(others) < FEWEST:
            return False
        self._random.shuffle(others)
        self._judge.leaving |= {leader.node_id, *others[2:]}
        self._go_on(self._succeed(leader, others[2:], others[1], view.term))
        return True

    async def _succeed(
        self, leader: SimNode, leaving: list[str], voter: str, term: int
    ) -> None:
        """Let one lead by the vote of one that then hears only the former leader."""
        heir = self._named(leaving.pop())
        if leaving:  # of five, for a majority of three is one of four
            self._ask_to_remove(leader, leaving)
            await asyncio.sleep(self._conditions.timing.election_min_s)
        if self._is_healed():
            return
        self._judge.say(f"{leader.node_id} removes {heir.node_id}")
        pairs = self._hold_off([leader])
        self._ask_to_remove(leader, [heir.node_id])
        # The heir misses the leader before the others do.
        self._net.reset(leader.node_id, heir.node_id)
        for _ in range(MOMENTS):
            await asyncio.sleep(MOMENT_S)
            if self._is_healed():
                return
            if _glance(self._named(voter)).term > term:
                self._net.cut(heir.node_id, voter)
            if _glance(heir).role is Role.LEADER:
                break
        self._mend(pairs)
        pairs = self._hold_off([leader, self._named(voter)])
        for _ in range(MOMENTS // 10):  # until it is answered
            self._ask_to_remove(heir, [leader.node_id])
            await asyncio.sleep(10 * MOMENT_S)
        self._later(self._random.uniform(3.0, 6.0), self._mend, pairs)

    def unsynced_alone(self) -> bool:
        """Let the disk of the only voter hang as another becomes one; then cut its
        power.

        Alone it counts what it has in memory. It has acknowledged that, if it goes on
        to believe it as it steps down.
        """
        leader = self._leader()
        view = None if leader is None else leader.status()
        if leader is None or view is None or self._changing:
            return False
        if self._voters_but(leader, view):
            return False
        second = self._random.choice([one for one in self._nodes if one is not leader])
        self._give_peers_to_single()
        second.start()
        self._go_on(self._hang(leader, second.node_id))
        return True

    async def _hang(self, leader: SimNode, second: str) -> None:
        slowest_s = self._conditions.timing.election_max_s
        self._judge.say(f"{leader.node_id} is to vote with {second}")
        with suppress(NodeDown):
            await leader.call(lambda replica: _take_in(replica, second))
            if self._is_healed():
                return
            leader.stall_disk(4 * slowest_s)
            leader.disk_has_failed = True  # longer than a replica waits that is stopped
            leader.call(_read)
            await asyncio.sleep(self._random.uniform(0.1, 0.5) * slowest_s)
            await leader.call(lambda replica: _promote(replica, second))
            self._later(1.5 * slowest_s, partial(self._end, leader, power=True))

    def _ask_to_remove(self, node: SimNode, leaving: list[str]) -> None:
        async def ask(port: ReplicaPort) -> None:
            # A paused node gets here only when all is healed, and the run wants all in.
            if not self._is_healed():
                await _remove(port, leaving)

        node.call(ask)

    def _hold_off(self, group: list[SimNode]) -> list[tuple[str, str]]:
        """Cut a group off; return what is to be mended."""
        inside = {node.node_id for node in group}
        pairs = permutations([node.node_id for node in self._nodes], 2)
        cut = [p for p in pairs if (p[0] in inside) != (p[1] in inside)]
        for pair in cut:
            self._net.cut(*pair)
        return cut

    def _is_healed(self) -> bool:
        """Whether it is over, and nothing may be cut any more."""
        return not self._active

    def _named(self, name: str) -> SimNode:
        return next(node for node in self._nodes if node.node_id == name)

    def _remove_lost(self, *, allies: int, removed: int) -> bool:
        leader = self._leader()
        view = None if leader is None else leader.status()
        if leader is None or view is None or self._changing:
            return False
        others = self._voters_but(leader, view)
        if 1 + len(others) - removed < FEWEST:
            return False
        self._random.shuffle(others)
        side = {leader.node_id, *others[:allies]}
        leaving = others[allies:][:removed]
        self._judge.leaving |= {*leaving}
        self._judge.say(f"{leader.node_id} removes {' '.join(leaving)}")
        self._partition(side)
        self._ask_to_remove(leader, leaving)
        return True

    @staticmethod
    def _voters_but(leader: SimNode, view: ClusterView) -> list[str]:
        voters = [member.node_id for member in view.members if member.votes]
        return [name for name in voters if name != leader.node_id]


async def _remove(port: ReplicaPort, leaving: list[str]) -> None:
    """Have a leader asked for each of the lists, as one that was under way would be."""
    node = cast(Replica, port)._running()
    wanted: Members = node.journal.member_lists.present
    for name in leaving:
        wanted = wanted.remove(name)
        node.core.propose(members.encode(wanted), _nobody_listens, MEMBERS)


async def _take_in(port: ReplicaPort, name: str) -> None:
    """Let a replica join, until it has answered."""
    node = cast(Replica, port)._running()
    present: Members = node.journal.member_lists.present
    if name not in present.ids:
        wanted = members.encode(present.add(name))
        node.core.propose(wanted, _nobody_listens, MEMBERS)
    for _ in range(MOMENTS):
        if node.core.quorum.is_heard(name, within_s=MOMENTS * MOMENT_S):
            return
        await asyncio.sleep(MOMENT_S)


async def _read(port: ReplicaPort) -> None:
    """Ask for what takes an entry of the log."""
    with suppress(ClusterError):
        await port.barrier(deadline_s=asyncio.get_running_loop().time() + 1.0)


async def _promote(port: ReplicaPort, name: str) -> None:
    node = cast(Replica, port)._running()
    present: Members = node.journal.member_lists.present
    if name in present.joining:
        wanted = members.encode(present.promote(name))
        node.core.propose(wanted, _nobody_listens, MEMBERS)


def _nobody_listens(_: object, reason: int) -> None:
    """The caller has given up."""


def _glance(node: SimNode) -> Glance:
    nothing = Glance(Role.FOLLOWER, term=0, applied_index=0, caught_up=False)
    return nothing if node.replica is None else node.replica.glance()
