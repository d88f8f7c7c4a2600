"""Pre-vote: a replica asks whether it could win before it begins an election.

1. A peer grants a pre-vote only if it has had no message from a leader for the shortest
   election timeout (Raft dissertation, 9.6 and 4.2.3). Without this, a replica that was
   paused or half disconnected would raise the term again and again.
2. A peer that knows a newer term answers with that term. PySyncObj itself sends no such
   answer, so an old leader would never learn of the newer term.
3. If two replicas ask at the same time, one of them lets the other campaign first.
   Otherwise each would vote for itself, and the cluster would wait for another election
   timeout.
4. An election takes two disk syncs in a row, the candidate's and the voter's. While an
   election is under way, a replica adds the time of two syncs to its election timeout.
   A voter grants no pre-vote while its last vote is not yet on disk.
"""

from collections.abc import Callable

from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.journal import RaftJournal
from cluster.raft.outbox import Outbox
from cluster.raft.wire import NewerTerm, PreVote, PreVoteGranted

SOON_MIN_S = 0.02
SOON_SPREAD_S = 0.12
# Two replicas count as asking for pre-votes at the same time if their requests are
# close together: at most this fraction of the shortest election timeout apart. If their
# logs are equally new, the replica with the smaller node id then campaigns first.
RIVAL_SHARE = 0.2


class Election:
    """Runs this replica's pre-vote rounds, and answers the pre-votes of its peers.

    ``may_vote()`` and ``may_campaign()`` say whether this replica may vote and campaign
    now (see `Eligibility`). ``leader_age_s()`` returns the seconds since the last
    append from a leader, or None if no append has arrived yet. ``sync_s()`` returns how
    long a sync takes at present.
    """

    def __init__(
        self,
        core: RaftCore,
        journal: RaftJournal,
        outbox: Outbox,
        *,
        node_id: str,
        may_vote: Callable[[], bool],
        may_campaign: Callable[[], bool],
        leader_age_s: Callable[[], float | None],
        sync_s: Callable[[], float],
        election_min_s: float,
    ) -> None:
        self._core = core
        self._journal = journal
        self._outbox = outbox
        self._node_id = node_id
        self._may_vote = may_vote
        self._may_campaign = may_campaign
        self._leader_age_s = leader_age_s
        self._sync_s = sync_s
        self._election_min_s = election_min_s
        self._round = 0
        self._granted: set[str] = set()
        self._won = False
        self._asked_s = float("-inf")
        # True if we have let another candidate campaign first since we last asked for
        # pre-votes. We postpone our own attempt only once between two such requests.
        # Otherwise a peer that keeps asking but never wins could block us.
        self._has_yielded = False
        self._is_link_down = False
        # The number of pre-vote rounds that were begun, for the metrics.
        self.rounds = 0

    def before_tick(self) -> None:
        """Let the library begin an election only if a majority would vote for us."""
        core = self._core
        core.may_campaign = False
        if core.is_leader:
            return
        now = library.now_s()
        if self._won and self._may_campaign():
            self._won = False
            core.election_deadline_s = 0.0
            core.may_campaign = True
            return
        if core.election_deadline_s + self._extra_wait_s() >= now:
            return
        if not self._may_campaign():
            # We may not campaign now. So if the leader has asked us to take over,
            # ignore that request.
            core.is_asked_to_lead = False
            self._postpone(now)
        elif core.other_voters and not core.is_asked_to_lead:
            self._begin_round(now)
        else:  # The leader asked us to take over, or we are the only voter.
            core.may_campaign = True

    def _extra_wait_s(self) -> float:
        """Return how much to add to the election timeout, to allow for disk syncs.

        While another replica may be holding an election, this is the duration of two
        syncs (rule 4 at the top of this module). Otherwise it is 0.
        """
        core = self._core
        is_under_way = self._has_yielded or core.leader is None
        return 2 * self._sync_s() if is_under_way and core.other_voters else 0.0

    def _begin_round(self, now: float) -> None:
        core = self._core
        self._round += 1
        self.rounds += 1
        self._granted = set()
        self._asked_s = now
        self._has_yielded = False
        _, last_index, last_term = self._journal.log[-1]
        question = PreVote(self._round, core.term + 1, last_term, last_index)
        for node in sorted(node.id for node in core.other_voters):
            self._outbox.send_when_synced(node, question)
        self._postpone(now)

    def _postpone(self, now: float) -> None:
        wait_s = self._election_min_s / 2 * (1 + library.random_unit())
        self._core.election_deadline_s = now + wait_s

    def on_pre_vote(self, peer: str, message: PreVote) -> None:
        """Grant the pre-vote if we would vote for ``peer``."""
        core = self._core
        if not self._may_vote():
            return
        if message.term <= core.term:
            answer = NewerTerm(core.term, to_append=False)
            self._outbox.send_when_synced(peer, answer)
            return
        if core.is_leader or self._hears_leader() or not self._journal.is_term_synced:
            return
        _, last_index, last_term = self._journal.log[-1]
        theirs, ours = (message.last_term, message.last_index), (last_term, last_index)
        if theirs < ours:
            # We have no leader, and our log is newer than the peer's. So we are the
            # better candidate.
            self._ask_soon()
        elif theirs > ours or not self._goes_before(peer):
            self._yield()
            self._outbox.send_when_synced(peer, PreVoteGranted(message.round))

    def _goes_before(self, peer: str) -> bool:
        """True if we should campaign before ``peer``, whose log is as new as ours.

        That requires two things. First, we have just asked for pre-votes too, or have
        already won them. Second, our node id is smaller than the peer's.
        """
        # Subtract the duration of a disk sync, because our pre-vote request may have
        # waited for one before it was sent.
        asked_ago_s = library.now_s() - self._asked_s - self._sync_s()
        is_rival = self._won or asked_ago_s < RIVAL_SHARE * self._election_min_s
        return is_rival and self._node_id < peer

    def _yield(self) -> None:
        """Abandon our pre-vote round and postpone the next, so a peer can go first."""
        if not self._has_yielded:
            self._has_yielded = True
            self._void_round()
            self._postpone(library.now_s())

    def on_granted(self, peer: str, message: PreVoteGranted) -> None:
        """Count a pre-vote; with a majority, campaign in the next tick."""
        core = self._core
        if message.round != self._round or core.is_leader:
            return
        self._granted.add(peer)
        if len(self._granted) + 1 > (len(core.other_voters) + 1) / 2:
            self._void_round()
            self._won = True

    def _void_round(self) -> None:
        """Abandon our current request for pre-votes, and ignore late answers to it."""
        self._round += 1
        self._won = False

    def _hears_leader(self) -> bool:
        age_s = self._leader_age_s()
        is_fresh = age_s is not None and age_s < self._election_min_s
        return is_fresh and not self._is_link_down

    def leader_link_broke(self) -> None:
        """Ask for pre-votes soon, because our connection to the leader has broken.

        The leader's process or host is probably gone. If the leader is in fact alive,
        the other peers still hear from it, and refuse our pre-vote. We wait for a short
        random time first, so that two followers do not campaign against each other.
        """
        self._is_link_down = True
        self._ask_soon()

    def _ask_soon(self) -> None:
        wait_s = SOON_MIN_S + SOON_SPREAD_S * library.random_unit()
        core = self._core
        core.election_deadline_s = min(
            core.election_deadline_s, library.now_s() + wait_s
        )

    def leader_heard(self) -> None:
        """Abandon the current pre-vote round, since an append from a leader arrived."""
        self._is_link_down = False
        self._has_yielded = False
        self._void_round()

    def on_newer_term(self, _: str, message: NewerTerm) -> None:
        """Handle a peer's message that our term is outdated, by adopting its term.

        The peer sends this message in answer to an append or to a pre-vote request. If
        we are the leader, we act only on an answer to an append.
        """
        if not self._core.is_leader or message.to_append:
            self.learn_term(message.term)  # A newer term also makes a leader step down.

    def learn_term(self, term: int) -> None:
        """If ``term`` is newer than ours, adopt it and become a follower.

        From then on, we ignore leaders of older terms.
        """
        core = self._core
        if term > core.term:
            core.set_term(term, None)
            core.step_down()
