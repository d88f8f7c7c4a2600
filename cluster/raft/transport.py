"""Translates between the library's messages and ours, and fixes its protocol.

P1 to P7 refer to the list of PySyncObj 0.3.17's defects in docs/internals/raft.md.
"""

from cluster.entry import LogEntry
from cluster.members import Denial
from cluster.raft import library
from cluster.raft.appends import Appends
from cluster.raft.core import RaftCore
from cluster.raft.journal import RaftJournal
from cluster.raft.library import FAIL_REASON, LibraryMessage, NodeId, Transport
from cluster.raft.outbox import Outbox
from cluster.raft.wire import (
    Ack,
    Append,
    Forward,
    ForwardAnswer,
    Message,
    RequestVote,
    TimeoutNow,
    Vote,
)

# If the leader refuses a change of members, ``ForwardAnswer.error`` is DENIED plus the
# number of the reason (a ``Denial``).
DENIED = 100
# A follower drops new entries while more than this many bytes wait for a disk sync. The
# limit is several times what a leader sends without an ack.
MAX_UNSYNCED_BYTES = 16 * 1024 * 1024


class RaftTransport(Transport):
    """A Transport for the library; it sends the library's messages to our outbox.

    Outgoing appends do not pass through here: the class `Appends` sends them.
    """

    # `RaftNode` sets this attribute later, because the core needs this transport and is
    # therefore built after it.
    core: RaftCore

    def __init__(
        self,
        journal: RaftJournal,
        outbox: Outbox,
        appends: Appends,
        peers: tuple[str, ...],
        *,
        request_base: int,
    ) -> None:
        super().__init__(None, None, [])
        self.nodes = library.Nodes({peer: NodeId(peer) for peer in peers})
        # When the last append from a leader arrived, on the library's clock.
        self.last_append_s: float | None = None
        # The last time at which we knew that our log had all committed entries. We know
        # that whenever an append arrives whose commit index is not beyond the end of
        # our log.
        self.complete_s: float | None = None
        # The (term, commit index) of the first append from the latest leader that
        # matched our log. `leader_contact` uses it to tell whether we have caught up.
        self.first_match: tuple[int, int] = (0, 0)
        # The commit index in the last append that we received from a leader.
        self.leader_commit = 0
        # On a leader: the index at which each follower's log ends, according to its
        # last ack. The follower wants the entries after that index.
        self.follower_ends: dict[str, int] = {}
        self.stale_dropped = 0
        self._journal = journal
        self._outbox = outbox
        self._appends = appends
        self._request_base = request_base
        self._held_acks: dict[str, Ack] = {}
        # When each ack in ``_held_acks`` arrived, by follower. A leader holds back a
        # follower's ack until it has synced the acknowledged entries to its own disk,
        # too.
        self._held_since_s: dict[str, float] = {}
        self._recent_acks = RecentAcks()
        self._rewound_at: dict[str, int] = {}
        self._answering_seq = 0
        self._ack_instead: int | None = None
        self._forwarded: dict[str, int] = {}
        self._votes = Votes()

    # -- outgoing

    def send(self, node: NodeId, message: LibraryMessage) -> bool:
        """Translate a message of the library, and pass it to the outbox."""
        peer = str(node)
        kind = message["type"]
        out: Message
        if kind == "next_node_idx":
            out = self._ack(message)
            now_s, quiet_s = library.now_s(), self.core.quiet_s
            if self._recent_acks.is_repeated(peer, out, now_s=now_s, quiet_s=quiet_s):
                return True
        elif kind == "apply_command":
            # After each start, the library numbers its forwarded requests from 1 again.
            # A late answer to a request from before our restart could then be mistaken
            # for the answer to a new request (defect P5). To prevent that, we add the
            # random ``_request_base`` to each number.
            request_id = message["request_id"]
            if node not in self.core.connected_members:
                self.core.refuse_forward(request_id)
                return False
            out = Forward(self._request_base + request_id, message["command"])
        else:
            out = to_message(message, self.core.denial)
        return self._outbox.send_when_synced(peer, out)

    def _ack(self, message: LibraryMessage) -> Ack:
        next_index, reset = message["next_node_idx"], message["reset"]
        # If our log already had all entries of the append, the library acknowledges our
        # whole log. Instead, acknowledge only up to the end of the append, because our
        # later entries may differ from the leader's (see ``_deliver_known``).
        if self._ack_instead is not None:
            next_index, reset = self._ack_instead, False
        elif reset:
            # The append did not match our log. Ask the leader to resend from just after
            # our commit index, since every leader's log matches ours up to there (part
            # of the fix for defect P4 in docs/internals/raft.md).
            committed = max(self.core.commit_index, self.core.applied_index)
            next_index = committed + 1
        return Ack(
            self.core.term,
            next_index,
            reset,
            message["success"],
            self._answering_seq,
        )

    def on_vote_request(self, term: int) -> None:
        """Note that our vote request is being sent now.

        Votes count only if they arrive within ``Timing.vote_counts_s`` from this
        moment. So the disk sync that preceded the request does not use up that time.
        """
        self._votes.asked(term, now_s=library.now_s())

    def synced_before(self, at_s: float) -> set[str]:
        """Return the followers that stored the entries of our last sync early.

        A follower is included if its ack for those entries had arrived by ``at_s``.
        Call this right after the sync of our own disk, and before ``on_synced``.
        """
        return {
            peer
            for peer, ack in self._held_acks.items()
            if ack.next_index > self._journal.durable_index
            and self._held_since_s[peer] <= at_s
        }

    def on_synced(self) -> None:
        """After a disk sync, process the followers' acks that we were holding back.

        An ack is held back until the entries that it acknowledges are on our own disk,
        too.
        """
        durable = self._journal.durable_index
        for peer, ack in list(self._held_acks.items()):
            if ack.next_index - 1 <= durable:
                del self._held_acks[peer]
                self.on_ack(peer, ack)

    # -- incoming

    def on_append(self, peer: str, message: Append) -> None:
        """Handle an append of the current or a newer term.

        While more than MAX_UNSYNCED_BYTES wait for the disk, new entries are dropped as
        if the network had lost them. Memory would otherwise grow: after each reconnect,
        a leader sends more entries without waiting for an ack, and our disk may be full
        for days.
        """
        self.last_append_s = library.now_s()
        self.leader_commit = message.commit_index
        if message.entries and self._journal.unsynced_bytes > MAX_UNSYNCED_BYTES:
            return
        self._answering_seq = message.seq
        prev, entries = message.prev_index, message.entries
        last = self._journal.last_index
        if prev < last and self._is_known(message):
            match = self._matching(prev, entries)
            if match == prev + len(entries):
                self._deliver_known(peer, message, match)
            # Our log has this append's entries only up to the index ``match``. Pass on
            # just the remaining entries, which are new or conflict with ours.
            else:
                term = self._journal.term_at(match)
                new = entries[match - prev :]
                self._deliver(peer, message, match, term, new, message.commit_index)
        else:
            term = message.prev_term
            self._deliver(peer, message, prev, term, entries, message.commit_index)
        if message.commit_index <= self._journal.last_index:
            self.complete_s = self.last_append_s
        if self.first_match[0] != message.term and self._is_known(message):
            self.first_match = (message.term, message.commit_index)

    def _deliver_known(self, peer: str, message: Append, match: int) -> None:
        # Handle an append whose entries are all in our log already.
        #
        # The library would cut off our log after the append's last entry, although we
        # may have acknowledged later entries (defect P2). So we give the library an
        # empty append at the end of our log instead, which cuts off nothing. But we
        # acknowledge and commit only up to ``match``, the last entry of the real
        # append.
        last = self._journal.last_index
        commit_index = min(message.commit_index, match)
        self._ack_instead = match + 1
        try:
            self._deliver(
                peer, message, last, self._journal.term_at(last), [], commit_index
            )
        finally:
            self._ack_instead = None

    def _is_known(self, message: Append) -> bool:
        return self._journal.term_at(message.prev_index) == message.prev_term

    def _matching(self, prev: int, entries: list[LogEntry]) -> int:
        match = prev
        for _, index, term in entries:
            if self._journal.term_at(index) != term:
                break
            match = index
        return match

    def _deliver(
        self,
        peer: str,
        message: Append,
        prev_index: int,
        prev_term: int | None,
        entries: list[LogEntry],
        commit_index: int,
    ) -> None:
        self._pass(
            peer,
            "append_entries",
            term=message.term,
            commit_index=commit_index,
            prevLogIdx=prev_index,
            prevLogTerm=prev_term,
            entries=entries,
        )

    def _pass(self, peer: str, kind: str, **fields: object) -> None:
        self._onMessageReceived(self.nodes[peer], {"type": kind, **fields})

    def on_ack(self, peer: str, ack: Ack) -> None:
        """As leader, handle a follower's answer to an append.

        An answer from another term than our current one is ignored.
        """
        core, node = self.core, self.nodes[peer]
        if (
            ack.term != core.term
            or node not in core.match_index
            or not core.is_leader
            or ack.next_index > self._journal.last_index + 1
        ):
            self.stale_dropped += 1
            return
        self.follower_ends[peer] = ack.next_index - 1
        reset, success = ack.reset, ack.success
        if reset:
            if ack.seq <= self._rewound_at.get(peer, 0):
                # The follower has rejected an append, which normally makes us go back
                # and resend earlier entries. But we have already gone back since we
                # sent that append, so ignore the rejection. Going back again could keep
                # the follower from ever catching up (defect P4).
                reset = False
            else:
                self._rewound_at[peer] = self._appends.seq
                self._appends.forget(peer)
        elif success:
            self._appends.answered(peer, ack.next_index)
        if success and not reset and ack.next_index - 1 > self._journal.durable_index:
            self._hold(peer, ack)
            # The acknowledged entries are not on our own disk yet, so the ack must not
            # count towards a commit. For now, let the library learn only that the peer
            # is alive. ``on_synced`` passes the ack on again later.
            success = False
        next_index = core.next_index
        before = next_index[node]
        self._pass(
            peer,
            "next_node_idx",
            next_node_idx=ack.next_index,
            reset=reset,
            success=success,
        )
        if success and next_index[node] < before:
            # At each ack, the library goes back to sending from just after the
            # acknowledged entry (defect P7). Undo that, or the later entries that are
            # still in transit would be sent again.
            next_index[node] = before
        core.continue_sending(peer)

    def _hold(self, peer: str, ack: Ack) -> None:
        kept = self._held_acks.get(peer)
        if kept is None or kept.term < ack.term or kept.next_index < ack.next_index:
            self._held_acks[peer] = ack
            self._held_since_s[peer] = library.now_s()

    def forget_acks(self, peer: str) -> None:
        """The peer has restarted, maybe on an empty disk: discard its former acks."""
        self._held_acks.pop(peer, None)
        # The peer's new process numbers its forwarded proposals afresh, so forget the
        # request ids of the former process.
        self._forwarded.pop(peer, None)
        self._recent_acks.forget(peer)
        node, core = self.nodes[peer], self.core
        if node in core.match_index:
            core.match_index[node] = 0
            # We no longer know where the peer's log ends. So continue sending from the
            # end of our own log, and let the peer's next ack tell us which entries it
            # lacks. If we guessed an earlier index, we might block a slow connection
            # with megabytes of entries that the peer cannot use.
            core.next_index[node] = self._journal.last_index + 1

    def on_vote(self, peer: str, vote: Vote) -> None:
        """Count each peer's vote only once; the library would count duplicates."""
        count_s = self.core.vote_counts_s
        if self._votes.is_new(peer, vote.term, now_s=library.now_s(), count_s=count_s):
            self._pass(peer, "response_vote", term=vote.term)

    def on_request_vote(self, peer: str, request: RequestVote) -> None:
        """Give a candidate's request to the library."""
        self._pass(
            peer,
            "request_vote",
            term=request.term,
            last_log_index=request.last_index,
            last_log_term=request.last_term,
        )

    def on_forward(self, peer: str, forward: Forward) -> None:
        """Queue a follower's proposal, and ignore duplicates of the message.

        If duplicates were queued too, the original could be refused and its duplicate
        accepted. The follower would then report a refusal for a write that took effect.
        """
        if forward.request_id <= self._forwarded.get(peer, -1):
            self.stale_dropped += 1
            return
        self._forwarded[peer] = forward.request_id
        if self.core.is_leader and peer not in self._journal.member_lists.present.ids:
            # Refuse the proposal of a removed peer. That peer would not receive the new
            # entry, so its client would never learn the outcome.
            refusal = ForwardAnswer(forward.request_id, 0, 0, FAIL_REASON.NOT_LEADER)
            self._outbox.send_when_synced(peer, refusal)
            return
        self._pass(
            peer,
            "apply_command",
            command=forward.command,
            request_id=forward.request_id,
        )

    def on_forward_answer(self, peer: str, answer: ForwardAnswer) -> None:
        """Handle the leader's answer to a proposal that we have forwarded to it.

        The answer is passed on to the library, unless it belongs to a request from
        before our last restart (defect P5).
        """
        counter = answer.request_id - self._request_base
        if not 0 < counter <= self.core.last_request_id:
            self.stale_dropped += 1
            return
        fields = {"log_idx": answer.index, "log_term": answer.term}
        if answer.error:
            fields = {"error": answer.error}
        self._pass(peer, "apply_command_response", request_id=counter, **fields)

    def on_timeout_now(self, peer: str, message: TimeoutNow) -> None:
        """Campaign at once if the present leader asks for it."""
        self._pass(peer, "timeout_now", term=message.term)

    def on_connected(self, peer: str) -> None:
        """``peer`` can be reached from now on."""
        self._onNodeConnected(self.nodes[peer])

    def on_disconnected(self, peer: str) -> None:
        """``peer`` can no longer be reached."""
        self._appends.forget(peer)
        self._recent_acks.forget(peer)
        self._onNodeDisconnected(self.nodes[peer])


def to_message(message: LibraryMessage, denial: Denial | None = None) -> Message:
    """Convert a message of the library to our wire format.

    Raises RuntimeError for an unexpected message. Acks and forwarded proposals are not
    handled here: ``RaftTransport.send`` corrects and converts them.
    """
    kind, term = message["type"], message.get("term", 0)
    if kind == "request_vote":
        return RequestVote(term, message["last_log_index"], message["last_log_term"])
    if kind == "response_vote":
        return Vote(term)
    if kind == "timeout_now":
        return TimeoutNow(term)
    if kind == "apply_command_response":
        error = message.get("error", 0)
        if error == FAIL_REASON.REQUEST_DENIED and denial is not None:
            error = DENIED + denial
        return ForwardAnswer(
            message["request_id"],
            message.get("log_idx", 0),
            message.get("log_term", 0),
            error,
        )
    raise RuntimeError(f"the library sent an unexpected {kind!r}")


class RecentAcks:
    """Remembers the last ack to each peer, to avoid repeating it right away.

    After each commit, the leader sends an append with the new commit index. A follower
    that has just acknowledged the entry need not answer that append. Regular heartbeats
    arrive after longer pauses, so they are still answered.
    """

    def __init__(self) -> None:
        self._sent: dict[str, tuple[int, int, float]] = {}

    def is_repeated(self, peer: str, ack: Ack, *, now_s: float, quiet_s: float) -> bool:
        """True if the same ack was sent within ``quiet_s``.

        Otherwise the ack is recorded as sent now.
        """
        term, next_index, at_s = self._sent.get(peer, (0, 0, 0.0))
        if (
            ack.success
            and not ack.reset
            and next_index == ack.next_index
            and term == ack.term
            and now_s - at_s < quiet_s
        ):
            return True
        self._sent[peer] = (ack.term, ack.next_index, now_s)
        return False

    def forget(self, peer: str) -> None:
        """Make sure that the next ack to ``peer`` is sent, even if it is a repeat.

        The peer has restarted, or may have missed the last ack.
        """
        self._sent.pop(peer, None)


class Votes:
    """Counts the votes in this replica's latest election, at most one per voter.

    Late votes are ignored. A voter that loses its disk forgets its vote, and could vote
    again in the same term, which might elect two leaders. So votes expire, and a voter
    that has lost its disk rejoins only after its former vote has expired (see
    `founding`).
    """

    def __init__(self) -> None:
        self._term = 0
        self._asked_s = 0.0
        self._voters: set[str] = set()

    def asked(self, term: int, *, now_s: float) -> None:
        """Note that votes for ``term`` were requested."""
        if term != self._term:
            self._term, self._asked_s, self._voters = term, now_s, set()

    def is_new(self, peer: str, term: int, *, now_s: float, count_s: float) -> bool:
        """True if this is the peer's first vote in our election, and it is not late.

        A vote is late if it arrives more than ``count_s`` after we asked for it.
        """
        is_late = now_s - self._asked_s > count_s
        if term != self._term or is_late or peer in self._voters:
            return False
        self._voters.add(peer)
        return True
