"""Operators change the members while everything else goes wrong.

A host that was removed may lose its disk: nothing depends on it any more. Three members
at least remain, so that the other faults keep to what a cluster survives.

The operators correct the peers in the settings only where the product demands it: for
an empty disk, and for a single replica that is to get peers.
"""

import asyncio
from typing import cast

from cluster.errors import ChangeRefused, ClusterError
from cluster.members import Members
from cluster.replica import Replica
from cluster.status import ClusterView, Role
from tests.programs.simulation.means import Means
from tests.support.simulation.host import NodeDown, ReplicaPort
from tests.support.simulation.node import SimNode, with_peers

WAIT_S = 5.0
PAUSE_S = 0.2
FEWEST = 3


class Operators(Means):
    """Changes of the members: some under faults, and all hosts in at the end."""

    def add_member(self) -> bool:
        """Let a host join that is not a member."""
        return self._begin(self._some(), add=True)

    def remove_member(self) -> bool:
        """Remove a member, be it the leader."""
        known = [n.status() for n in self._nodes]
        if max((len(view.members) for view in known if view), default=0) <= FEWEST:
            return False
        return self._begin(self._some(), add=False)

    def restart_with_outdated_peers(self) -> bool:
        """Restart a replica with settings that list only two other hosts, any two."""
        node = self._some()
        view = node.status()
        if view is None or not view.caught_up or len(view.voters) < FEWEST:
            return False
        others = [one.node_id for one in self._nodes if one is not node]
        listed = {node.node_id, *self._random.sample(others, 2)}
        node.config = with_peers(node.config, listed)
        self._judge.say(f"{node.node_id} gets the peers {node.config.members}")
        if sum(voter.node_id not in listed for voter in view.voters) > 1:
            self._judge.counts["restarts without two voters"] += 1
        self._end(node, power=self._random.random() < 0.5)
        return True

    def _begin(self, node: SimNode, *, add: bool) -> bool:
        members = self._members_but(node)
        if not members or node.node_id in self._changing:
            return False
        asked = self._random.choice(members)
        self._go_on(self._ask(asked, node, add=add))
        return True

    async def _ask(self, asked: SimNode, node: SimNode, *, add: bool) -> None:
        self._changing.add(node.node_id)
        try:
            await self._change_members(asked, node, add=add)
        finally:
            self._changing.discard(node.node_id)

    async def _change_members(
        self, asked: SimNode, node: SimNode, *, add: bool
    ) -> None:
        name, what = node.node_id, "add" if add else "remove"
        self._judge.say(f"{asked.node_id} is asked to {what} {name}")
        if add:
            self._give_peers_to_single()
            self._prepare(node)
        else:
            self._judge.leaving.add(name)

        async def ask(port: ReplicaPort) -> Members:
            replica = cast(Replica, port)
            change = replica.add_member if add else replica.remove_member
            ends_s = asked.now_s() + WAIT_S
            members = await change(name, deadline_s=ends_s)
            is_listed = asked.is_reader or replica.status().epoch >= members.epoch
            if not is_listed and asked.now_s() < ends_s:
                self._judge.violated(f"{asked.node_id} confirms, but lists old members")
            return members

        try:
            async with asyncio.timeout(2 * WAIT_S):
                roll = await asked.call(ask)
        except (ClusterError, NodeDown, TimeoutError) as error:
            kind = "refused" if isinstance(error, ChangeRefused) else "unknown"
            self._judge.counts[f"change {kind}"] += 1
            self._judge.say(f"{what} {name}: {type(error).__name__} {error}")
            return
        self._judge.counts[f"members: {what}"] += 1
        self._judge.say(f"{what} {name}: {roll}")
        if not add:
            self._out.add(name)

    def _give_peers_to_single(self) -> None:
        for node in self._nodes:
            if not node.config.peers:
                self._correct_peers(node)

    def _prepare(self, node: SimNode) -> None:
        """See that a host which is to join runs; maybe with a new disk."""
        if node.node_id in self._out and self._random.random() < 0.5:
            node.wipe()
            self._correct_peers(node)
            self._judge.on_wiped(node.node_id)
        self._out.discard(node.node_id)
        node.start()

    async def bring_all_in(self) -> None:
        """Once all is healed: have every host as a voting member, or say why not."""
        try:
            async with asyncio.timeout(self._conditions.settle_s):
                while outside := await self._outside_once_settled():
                    for node in outside:
                        node.start()  # it may have ended when it was removed
                        if members := self._members_but(node):
                            asked = self._random.choice(members)
                            await self._ask(asked, node, add=True)
                    await asyncio.sleep(PAUSE_S)
        except TimeoutError:
            names = ", ".join(node.node_id for node in self._outside())
            self._judge.violated(f"{names} cannot come in")

    def _members_but(self, node: SimNode) -> list[SimNode]:
        """Return the replicas to ask: others that have the catalog, or had it."""
        others = [one for one in (*self._nodes, *self._readers) if one is not node]
        known = [(other, other.status()) for other in others]
        return [other for other, view in known if view is not None and view.caught_up]

    async def _outside_once_settled(self) -> list[SimNode]:
        """Wait until no change is under way, be it one that a log still holds.

        While writes go on, the leader may never have applied its whole log. So wait
        for what the log held at first.
        """
        first: ClusterView | None = None
        while True:
            view = None if self._changing else self._newest_leader()
            if view is None or first is None or view.term != first.term:
                first = view
            if view and first and view.applied_index >= first.last_index:
                return self._outside()
            await asyncio.sleep(PAUSE_S)

    def _newest_leader(self) -> ClusterView | None:
        """Return the view of the leader of the newest term, if that has one."""
        views = []
        for node in self._nodes:
            if (view := node.status()) is not None:
                views.append(view)
                self._judge.on_status(node.lives, view)  # it may change by this alone
        term = max((view.term for view in views), default=0)
        leaders = (v for v in views if v.role is Role.LEADER and v.term == term)
        return next(leaders, None)

    def _outside(self) -> list[SimNode]:
        """Return the members without a vote, by the newest list of all replicas."""
        known = [node.status() for node in self._nodes]
        views = [view for view in known if view is not None and view.caught_up]
        if not views:
            return self._nodes
        newest = max(views, key=lambda view: view.epoch)
        voting = {member.node_id for member in newest.members if member.votes}
        return [node for node in self._nodes if node.node_id not in voting]
