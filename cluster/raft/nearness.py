"""Whether this replica has been near the leader's index since its start.

Appends cannot show that. On a slow link megabytes of them are under way, so the commit
index in each is as old as its entries. So a follower asks the leader for its index, as
for Raft's ReadIndex (dissertation, 6.4). It is near if it has applied that index within
``Timing.near_s`` of its question. That is a time and not a number of entries, so a
follower that keeps up is near at any rate of writes.
"""

from collections.abc import Callable

from cluster.config import Timing
from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.peers import Peers
from cluster.raft.transport import RaftTransport
from cluster.raft.wire import IndexAnswer, IndexQuery, Message


class Nearness:
    """Asks the leader for its index, and as leader answers."""

    def __init__(
        self,
        core: RaftCore,
        transport: RaftTransport,
        peers: Peers,
        send: Callable[[str, Message], bool],
        timing: Timing,
        *,
        first_number: int,
    ) -> None:
        """``first_number`` is random, so that no answer to a former process counts."""
        self._core = core
        self._transport = transport
        self._peers = peers
        self._send = send
        self._timing = timing
        self._number = first_number
        self._ask_at_s = 0.0
        # By number, the questions of the last ``near_s``: when each was asked, and the
        # leader's index once it has answered.
        self._questions: dict[int, tuple[float, int | None]] = {}

    def check(self) -> bool:
        """Return True if this replica is near now; if not, ask the leader again."""
        # A proposal is a question, too, and is given up sooner than ``near_s``.
        if self._core.has_applied_own:
            return True
        now_s = library.now_s()
        self._questions = {
            number: question
            for number, question in self._questions.items()
            if now_s - question[0] <= self._timing.near_s
        }
        if now_s >= self._ask_at_s:
            self._ask(now_s)
        applied = self._core.applied_index
        return any(
            index is not None and index <= applied
            for _, index in self._questions.values()
        )

    def _ask(self, now_s: float) -> None:
        leader = self._core.leader
        said = None if leader is None else self._peers.find(leader).hello
        if leader is None or said is None:
            return
        self._ask_at_s = now_s + self._timing.append_period_s
        self._number += 1
        if said.knows_index_query:
            self._questions[self._number] = now_s, None
            self._send(leader, IndexQuery(self._number))
        else:  # An older version: its last append is all that we can know.
            self._questions[self._number] = now_s, self._transport.leader_commit

    def on_query(self, peer: str, query: IndexQuery) -> None:
        """As leader, name an index that includes every acknowledged write."""
        core = self._core
        if core.is_leader:
            # A new leader does not know yet how much of its log is committed.
            is_new = core.applied_term != core.term
            index = core.last_index if is_new else core.committed_index
            self._send(peer, IndexAnswer(query.number, index))

    def on_answer(self, _peer: str, answer: IndexAnswer) -> None:
        """Note the leader's index, unless the question is too old."""
        if question := self._questions.get(answer.number):
            self._questions[answer.number] = question[0], answer.index
