"""Counts majorities, and keeps PySyncObj's member tables in step with the log.

We do not use the library's own membership changes, because the library accepts such
changes from any sender, and forgets them at a restart.
"""

from cluster.members import Members
from cluster.raft import library
from cluster.raft.library import LibraryCore, NodeId


class Quorum:
    """Tracks the other members, and works out what a majority of the voters has done.

    Invariant: on a leader, the library's dictionaries ``next_index``, ``match_index``
    and ``answered_s`` each have an entry for every follower.
    """

    def __init__(self, core: LibraryCore, node_id: str, members: Members) -> None:
        # The other members, to which a leader sends its log. This tuple keeps them in a
        # fixed order, which the library's set does not.
        self.followers: tuple[NodeId, ...] = ()
        # The followers that count for a majority.
        self.voters: tuple[NodeId, ...] = ()
        # True if this replica is a voter.
        self.is_voter = False
        self._core = core
        self._node_id = node_id
        self.follow(members)

    def follow(self, members: Members) -> None:
        """Switch to this member list.

        A leader still sends the log to a removed member until ``let_go``, so that the
        member learns of its removal and of the outcome of its last proposals.
        """
        leaving = {*self.followers} if self._core.is_leader else set()
        self._follow(members, leaving)

    def let_go(self, members: Members) -> None:
        """Stop sending the log to replicas that are no longer in ``members``."""
        if len(self.followers) >= len(members.ids):
            self._follow(members, set())

    def _follow(self, members: Members, leaving: set[NodeId]) -> None:
        core = self._core
        there = [NodeId(one) for one in members.ids if one != self._node_id]
        others = sorted({*there, *leaving}, key=str)
        self.followers = tuple(others)
        self.voters = tuple(one for one in there if one not in members.joining)
        self.is_voter = self._node_id in members.voters
        # How many other voters we need, besides ourselves, for a majority. For example,
        # we need 1 in a cluster of three voters, and 2 in a cluster of four or five.
        self._needed = (len(self.voters) + 1) // 2
        _become(core.other_voters, {*self.voters})
        _become(core.joining_members, {*others} - {*self.voters})
        for table in (core.next_index, core.match_index, core.answered_s):
            for node in table.keys() - {*others}:
                del table[node]
        if core.is_leader:
            next_index, now_s = core.last_index + 1, library.now_s()
            for node in others:
                core.next_index.setdefault(node, next_index)
                core.match_index.setdefault(node, 0)
                core.answered_s.setdefault(node, now_s)

    def majority_index(self) -> int:
        """Return the highest index stored by a majority that includes this leader."""
        if not self.voters:
            return self._core.last_index
        match = self._core.match_index
        matched = sorted([match[node] for node in self.voters])
        # We need ``_needed`` other voters for a majority. ``matched`` is in ascending
        # order, so its last ``_needed`` voters have all reached the index that we
        # return.
        return matched[-self._needed]

    def heard_s(self) -> float:
        """Return when a majority last answered this leader, on the library's clock."""
        answered = self._core.answered_s
        heard = sorted([answered.get(node, 0.0) for node in self.voters], reverse=True)
        return heard[self._needed - 1] if heard else 0.0

    def is_heard(self, node_id: str, *, within_s: float) -> bool:
        """True if a follower has answered this leader within ``within_s``.

        A follower that has not acknowledged any entry yet does not count. The reason is
        that when a replica wins an election, the library records that every member has
        just answered, even a dead one.
        """
        core, node = self._core, NodeId(node_id)
        if not core.match_index.get(node, 0):
            return False
        at_s = core.answered_s.get(node, 0.0)
        return library.now_s() - at_s <= within_s


def _become(nodes: set[NodeId], wanted: set[NodeId]) -> None:
    """Make ``nodes`` equal to ``wanted`` in place, since the library owns the set."""
    nodes -= nodes - wanted
    nodes |= wanted - nodes
