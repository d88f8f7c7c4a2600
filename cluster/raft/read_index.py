"""Finds the index that a linearizable read must wait for, without a write to the log.

This is ReadIndex (Raft dissertation, 6.4), except that the reading replica itself
collects the confirmations of a majority. So a follower needs only one round trip, like
the leader. One attempt to collect the confirmations is called a round. A round succeeds
if all of the following are confirmed after the round has begun:

1. The leader of this replica's term reports its commit index. The leader must have
   applied an entry of its own term, which ensures that this index covers all earlier
   terms.
2. A majority of the voters, including the leader and this replica, is still in that
   term. This proves that no later leader had acknowledged a write when the round began.
3. All these voters have the same member list, and no change of the list is under way.

A replica that may have forgotten a vote, because its disk was lost or restored from an
old image, neither sends nor answers these queries. No clock is involved. A round may
never end, so the caller needs a deadline, after which it falls back to writing a
barrier entry to the log.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from cluster.raft.core import RaftCore
from cluster.raft.member_lists import MemberLists
from cluster.raft.peers import Peers
from cluster.raft.wire import Message, ReadAnswer, ReadQuery


@dataclass(slots=True)
class _Round:
    answer: asyncio.Future[int]
    term: int
    epoch: int
    # The voters that were asked and have not confirmed yet, and how many more
    # confirmations are needed.
    asked: set[str]
    needed: int
    # The leader's commit index; 0 until it is known.
    index: int


class ReadIndex:
    """Runs the ReadIndex protocol for our reads, and answers peers' queries."""

    def __init__(
        self,
        core: RaftCore,
        lists: MemberLists,
        peers: Peers,
        send: Callable[[str, Message], bool],
        *,
        knows_its_votes: Callable[[], bool],
        first_number: int,
    ) -> None:
        """``first_number`` is where the numbers of our queries start.

        It must be random, so that our numbers differ from those before our last
        restart. A late answer to a query from before the restart is then ignored.
        """
        self._core = core
        self._lists = lists
        self._peers = peers
        self._send = send
        self._knows_its_votes = knows_its_votes
        self._number = first_number
        self._rounds: dict[int, _Round] = {}

    def begin(self) -> asyncio.Future[int] | None:
        """Query the voters; return a future of the index that a read must wait for.

        The caller cancels the future to abandon the query. Returns None if the query
        cannot succeed now.
        """
        core, index = self._core, self._own_index()
        voters = [str(voter) for voter in core.quorum.voters]
        asked, needed = set(filter(self._may_ask, voters)), (len(voters) + 1) // 2
        if not self._counts() or len(asked) < needed:
            return None
        if not index:
            if core.leader not in asked:
                return None
            if needed == 1:
                asked = {str(core.leader)}
        answer: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        if not needed:  # This is the only voter.
            answer.set_result(index)
            return answer
        number = self._number = self._number + 1
        epoch = self._lists.present.epoch
        self._rounds[number] = _Round(answer, core.term, epoch, asked, needed, index)
        answer.add_done_callback(lambda _: self._rounds.pop(number))
        for peer in sorted(asked):
            self._send(peer, ReadQuery(number))
        return answer

    def on_query(self, peer: str, query: ReadQuery) -> None:
        """Answer a peer that is confirming a linearizable read.

        The answer has our term and the version (epoch) of our member list. A leader
        also sends its commit index, if that is valid for a read.
        """
        if self._counts():
            term, epoch = self._core.term, self._lists.present.epoch
            self._send(peer, ReadAnswer(query.number, term, epoch, self._own_index()))

    def on_answer(self, peer: str, answer: ReadAnswer) -> None:
        """Count a voter's answer as a confirmation of one of our reads.

        The answer counts only if the voter has the same term and the same version
        (epoch) of the member list as we had when we asked.
        """
        found = self._rounds.get(answer.number)
        if found is None or found.answer.done() or peer not in found.asked:
            return
        if (answer.term, answer.epoch) != (found.term, found.epoch):
            return
        found.asked.remove(peer)
        found.needed -= 1
        found.index = found.index or answer.index
        if found.needed <= 0 and found.index:
            found.answer.set_result(found.index)

    def _counts(self) -> bool:
        is_voter = self._core.quorum.is_voter
        return is_voter and self._lists.is_settled and self._knows_its_votes()

    def _own_index(self) -> int:
        """Return our commit index if it is valid for a read, or else 0.

        It is valid if we are the leader, and have applied an entry of our own term.
        """
        core = self._core
        may_tell = core.is_leader and core.applied_term == core.term
        return core.committed_index if may_tell else 0

    def _may_ask(self, peer: str) -> bool:
        known = self._peers.find(peer)
        said = known.hello
        return known.is_connected and said is not None and said.knows_read_query
