"""Measures how far this replica's state is behind the leader's, as a time.

Appends cannot show this lag. On a slow connection, megabytes of appends are in transit,
so the commit index in each append is as old as its entries. Instead, a follower keeps
querying the leader for its commit index, as for Raft's ReadIndex (dissertation, 6.4).
Once the follower has applied the index in an answer, it has every write that was
acknowledged before it sent that query. The follower's *lag* is the age of the newest
query whose index it has applied, measured on its own monotonic clock.

A follower is *near* while its lag is small. The lag is a time and not a number of
entries, so a follower that keeps up is near at any rate of writes, even without writes.

    near --(lag > near_s)--> late --(appends arrive, lag > lagging_s)--> lagging
    late, lagging --(lag <= near_s)--> near

A replica that gets no appends from a leader becomes late, but does not become lagging.
"""

from collections import deque
from collections.abc import Callable

from cluster.config import Timing
from cluster.ports import Report
from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.peers import Peers
from cluster.raft.transport import RaftTransport
from cluster.raft.wire import IndexAnswer, IndexQuery, Message

# A follower measures its lag by asking the leader for the leader's commit index. While
# the lag is at most ``Timing.near_s``, the follower asks once every ASK_EVERY_PERIODS
# append periods (heartbeat intervals). With a larger or unknown lag, it asks in every
# period.
ASK_EVERY_PERIODS = 5
# The most answers from the leader that we keep. An answer contains a log index, and we
# keep it until we have applied the log up to that index. At the limit, a new answer
# replaces the newest one that we have kept.
MAX_ANSWERS = 1_024


class Nearness:
    """Measures a follower's lag by querying the leader, and answers such queries."""

    def __init__(
        self,
        core: RaftCore,
        transport: RaftTransport,
        peers: Peers,
        send: Callable[[str, Message], bool],
        timing: Timing,
        *,
        first_number: int,
        report: Report,
    ) -> None:
        """``first_number`` is where the numbers of our queries start.

        It must be random, so that our numbers differ from those before our last
        restart. A late answer to a query from before the restart is then ignored.
        """
        self._core = core
        self._transport = transport
        self._peers = peers
        self._send = send
        self._timing = timing
        self._report = report
        # We encode the time of a query in its number, which is ``first_number`` plus
        # the milliseconds since ``_began_s``. The leader's answer repeats the number,
        # and so tells us when we asked. So we need not store the queries that await an
        # answer.
        self._first_number = first_number
        self._began_s = library.now_s()
        self._asked_s = float("-inf")
        # The leader's answers that we keep until we have applied the log up to the
        # index in them, the oldest first. Each item is (time at which we asked, index
        # in the answer).
        self._answers: deque[tuple[float, int]] = deque()
        # The state has all writes that were acknowledged before this time.
        self._complete_s: float | None = None
        # The arrival time of the first append that found us lagging by more than
        # ``Timing.near_s``. It tells how long we have been hearing from the leader
        # without catching up. Reset to None when the lag is within that limit again.
        self._heard_late_s: float | None = None
        self.is_lagging = False

    def lag_s(self) -> float | None:
        """Return the seconds by which our state may be behind the leader's.

        Returns None until the lag has been measured.
        """
        if self._core.is_leader:
            return 0.0
        answers, applied = self._answers, self._core.applied_index
        while answers and answers[0][1] <= applied:
            self.was_complete(answers.popleft()[0])
        return None if self._complete_s is None else library.now_s() - self._complete_s

    def is_near(self) -> bool:
        """True if the lag behind the leader is known, and at most ``Timing.near_s``."""
        lag_s = self.lag_s()
        return lag_s is not None and lag_s <= self._timing.near_s

    def was_complete(self, at_s: float) -> None:
        """Note that the state has every write that was acknowledged before ``at_s``."""
        if self._complete_s is None or at_s > self._complete_s:
            self._complete_s = at_s

    def check(self) -> bool:
        """Return True if the lag is within ``near_s``; query the leader if due.

        Called while the replica is catching up.
        """
        now_s = library.now_s()
        # No query is needed if we have applied one of our own proposals. We then have
        # every write that was acknowledged before we made that proposal. The flag is
        # set only for a proposal that is at most half of ``near_s`` old (see
        # `proposals`), so we use that as our lag.
        if self._core.has_applied_own:
            self.was_complete(now_s - self._timing.near_s / 2)
            return True
        self._ask(now_s, every_s=self._timing.append_period_s)
        return self.is_near()

    def tick(self, now_s: float) -> None:
        """Query the leader if due, and update ``is_lagging``.

        Called only after the replica has caught up.
        """
        is_near = self.is_near()
        periods = ASK_EVERY_PERIODS if is_near else 1
        self._ask(now_s, every_s=periods * self._timing.append_period_s)
        if is_near:
            if self.is_lagging:
                self._report("this replica is near the leader again", {})
            self.is_lagging, self._heard_late_s = False, None
        elif not self.is_lagging and self._hears_leader_late():
            self.is_lagging = True
            fields: dict[str, object] = {"lag_s": round(self.lag_s() or 0.0, 1)}
            self._report("this replica lags behind the leader", fields)

    def _hears_leader_late(self) -> bool:
        """True if our lag stays large although the leader's appends keep arriving.

        The appends must have been arriving for longer than ``Timing.near_s``, which
        avoids a false alarm after a long silence of the leader. When such a silence
        ends, the measured lag is still large. It drops only once the leader has
        answered a new query, and we have applied the log up to the index in that
        answer.
        """
        timing, heard_s = self._timing, self._transport.last_append_s
        if heard_s is None or self._complete_s is None:
            return False
        lag_s = heard_s - self._complete_s
        if lag_s <= timing.near_s:
            return False
        if self._heard_late_s is None:
            self._heard_late_s = heard_s
        return lag_s > timing.lagging_s and heard_s - self._heard_late_s > timing.near_s

    def is_majority_near(self) -> bool:
        """True if the other voters that are up to date form a majority without us.

        Peers say in their health reports whether they are up to date, but versions up
        to 0.3.0 do not. So a connected leader counts as up to date even without such a
        report, as long as another peer reports being up to date. That peer's report
        shows that the leader is alive. A follower with such an old version does not
        count.
        """
        near, quorum = self._peers.near(), self._core.quorum
        if near:
            near |= self._peers.connected() & {self._core.leader}
        voters = len(quorum.voters) + quorum.is_voter
        return 2 * len(near.intersection(quorum.voters)) > voters

    def _ask(self, now_s: float, *, every_s: float) -> None:
        if now_s < self._asked_s + every_s or self._core.is_leader:
            return
        leader, heard_s = self._core.leader, self._transport.last_append_s
        said = None if leader is None else self._peers.find(leader).hello
        if leader is None or said is None:
            return
        self._asked_s = now_s
        if said.knows_index_query:
            since_ms = int((now_s - self._began_s) * 1000)
            self._send(leader, IndexQuery(self._first_number + since_ms))
        elif heard_s is not None:
            # The leader's version cannot answer IndexQuery. Use the commit index in its
            # last append as the answer.
            self._keep(heard_s, self._transport.leader_commit)

    def on_query(self, peer: str, query: IndexQuery) -> None:
        """As leader, answer a follower that is measuring its lag.

        We send a log index such that every acknowledged write is at or before it.
        """
        core = self._core
        if core.is_leader and not core.unconfirmed_s():
            # A new leader does not know yet how much of its log is committed, so it
            # answers with its last index.
            is_new = core.applied_term != core.term
            index = core.last_index if is_new else core.committed_index
            self._send(peer, IndexAnswer(query.number, index))

    def on_answer(self, _peer: str, answer: IndexAnswer) -> None:
        """Record the log index with which the leader has answered our query.

        The answer is ignored if it belongs to a query from before our last restart.
        """
        asked_s = self._began_s + (answer.number - self._first_number) / 1000
        if self._began_s <= asked_s <= library.now_s():
            self._keep(asked_s, answer.index)

    def _keep(self, asked_s: float, index: int) -> None:
        answers = self._answers
        if answers and asked_s <= answers[-1][0]:
            return
        # Drop the earlier answers whose index is not below the new one. Such an answer
        # may come from a former leader, and the log may not reach its index soon. Also,
        # if the queue is full, drop its newest answer to make room.
        while answers and (answers[-1][1] >= index or len(answers) >= MAX_ANSWERS):
            answers.pop()
        answers.append((asked_s, index))
