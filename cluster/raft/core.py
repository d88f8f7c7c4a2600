"""The Raft core of one replica: PySyncObj's core, with its unsafe steps replaced.

docs/internals/raft.md lists the defects of this library. This file replaces:

- How entries are applied. After an exception in ``apply`` the library would retry the
  entry on every tick, and after an exception in a callback it would apply the entry
  twice.
- Which entries a leader treats as committed: only those that are on its own disk.
- How appends are sent, and how the members change.
"""

from collections.abc import Callable

from cluster import members
from cluster.config import Timing
from cluster.entry import MEMBERS, NO_OP, REGULAR
from cluster.members import Denial, Members
from cluster.raft import library
from cluster.raft.appends import Appends
from cluster.raft.journal import RaftJournal
from cluster.raft.library import FAIL_REASON, LibraryCallback, LibraryCore, NodeId
from cluster.raft.quorum import Quorum

# After this much time in ``apply`` the remaining entries wait for the next tick.
APPLY_SLICE_S = 0.002
COMMANDS_QUEUE = 10_000


def _deny(_: Members) -> Denial:
    return Denial.NEW_LEADER


class RaftCore(LibraryCore):
    """One replica's Raft state. `RaftNode` calls ``tick`` on the event loop.

    ``apply_entry(index, entry)`` applies one entry and returns its result. It must not
    raise: it ends the process itself if the replica must stop.

    Invariants:

    1. ``applied_index <= commit_index``, except while a snapshot is being installed.
    2. A leader neither applies an entry nor announces it as committed until the entry
       is on the leader's own disk. The library's ``commit_index`` may be higher than
       the index of the last entry on that disk.
    3. Each entry is applied once, because ``applied_index`` advances before the
       callbacks of the entry's proposal run.
    """

    # A callback that returns why a change of members is refused now, or None if the
    # change is allowed.
    judge_change: Callable[[Members], Denial | None] = staticmethod(_deny)
    # Why the last proposed change was refused.
    denial: Denial | None = None

    def __init__(
        self,
        journal: RaftJournal,
        transport: library.Transport,
        nodes: library.Nodes,
        appends: Appends,
        node_id: str,
        timing: Timing,
        *,
        applied: tuple[int, int],
        apply_entry: Callable[[int, bytes], object],
        state_changed: Callable[[int, int], None],
        want_tick: Callable[[], None],
    ) -> None:
        self._journal = journal
        self._nodes = nodes
        self._appends = appends
        self._append_period_s = timing.append_period_s
        # A follower does not send an identical ack again within this time.
        self.quiet_s = timing.append_period_s / 2
        self.vote_counts_s = timing.vote_counts_s
        self._doubt_s = timing.doubt_s
        self._apply_entry = apply_entry
        self._on_state_changed = state_changed
        self._want_tick = want_tick
        # False if the library's queue of proposals is certainly empty; True if it may
        # contain proposals.
        self.has_proposals = False
        # True once this process has applied one of its own proposals shortly after
        # making it. We had then also applied all writes from before that proposal,
        # which proves that our state was up to date (see `nearness`).
        self.has_applied_own = False
        self._quiet_until_s = 0.0
        # What we last sent to the followers: the commit index, and the index of the
        # newest entry.
        self._sent_commit = 0
        self._sent_index = 0
        # Whether the library may start an election in this tick. `Election` sets this
        # before each tick. The flag is needed because the election deadline may pass
        # just after `Election` has checked it. The library would then start an election
        # without a pre-vote.
        self.may_campaign = True
        # Whether committed entries may be applied now. False while a received snapshot
        # is being installed.
        self.applying = True
        # Index and term of the last applied entry.
        applied_index, self.applied_term = applied
        conf = library.SyncObjConf(
            autoTick=False,
            # Do not send an append for each new entry: `send_updates` sends them
            # together.
            appendEntriesUseBatch=True,
            appendEntriesPeriod=timing.append_period_s,
            raftMinTimeout=timing.election_min_s,
            raftMaxTimeout=timing.election_max_s,
            # This timeout is only a fallback: `Eligibility.check_quorum` makes the
            # leader step down earlier.
            leaderFallbackTimeout=2 * timing.leader_fallback_s,
            connectionTimeout=max(2.0, timing.election_max_s),
            commandsWaitLeader=False,
            commandsQueueSize=COMMANDS_QUEUE,
            # Without this option, the library never calls `may_change_members`.
            dynamicMembershipChange=True,
            useFork=False,
            onStateChanged=self.state_changed,
        )
        me = NodeId(node_id)
        others = list(nodes.values())
        library.with_journal(
            journal,
            lambda: super(RaftCore, self).__init__(
                me, others, conf, transport=transport
            ),
        )
        self.applied_index = applied_index
        self.commit_index = journal.getRaftCommitIndex()
        self.quorum = Quorum(self, node_id, journal.member_lists.present)
        journal.member_lists.changed = self.quorum.follow
        if not self.quorum.voters:  # We are the only voter, so become leader at once.
            self.election_deadline_s = 0.0

    # -- proposals

    @property
    def last_index(self) -> int:
        return self._journal.last_index

    def propose(
        self, payload: bytes, answer: LibraryCallback, kind: bytes = REGULAR
    ) -> None:
        """Propose a new log entry, and report the result to the callback ``answer``.

        ``answer`` is called at most once. It may never be called.
        """
        self.queue_proposal(payload, answer, kind[0])
        self._want_tick()

    def queue_proposal(
        self, command: bytes, answer: library.ReplyTo, kind: int | None = None
    ) -> None:
        """Queue a proposal of this replica, or one that a follower forwarded."""
        self.has_proposals = True
        super().queue_proposal(command, answer, kind)

    def take_proposals(self) -> None:
        """Append queued proposals as leader, or forward them to the leader.

        During a leadership transfer, proposals stay in the queue for the new leader.
        """
        if not self.has_proposals:
            return
        began_s = library.now_s()
        if self.is_leader and began_s < self._quiet_until_s:
            return
        super().take_proposals()
        # The library works on its queue for at most one append period (heartbeat
        # interval). If it used all that time, proposals may be left in the queue.
        self.has_proposals = library.now_s() - began_s >= self._append_period_s

    def hold_proposals(self, for_s: float) -> None:
        """As leader, append nothing for ``for_s``, so that a successor can catch up."""
        self._quiet_until_s = library.now_s() + for_s

    def forget(self, answer: LibraryCallback) -> None:
        """Unregister the callback of a proposal that we no longer wait for.

        Otherwise the callback could stay in ``forwarded`` or ``uncommitted`` for ever,
        because the library never cleans up these tables.
        """
        for key in [k for k, waiting in self.forwarded.items() if waiting is answer]:
            del self.forwarded[key]
        entries = self.uncommitted
        for index in [i for i, w in entries.items() if any(a is answer for _, a in w)]:
            entries[index] = [(t, a) for t, a in entries[index] if a is not answer]
            if not entries[index]:
                del entries[index]

    def refuse_forward(self, request_id: int) -> None:
        """Answer a proposal that could not be sent to the leader."""
        answer = self.forwarded.pop(request_id, None)
        if answer is not None:
            answer(None, FAIL_REASON.MISSING_LEADER)

    # -- appends

    @property
    def committed_index(self) -> int:
        """The last index that this replica and its followers may apply.

        This is the library's ``commit_index``, except that a leader caps it at the last
        index on its own disk. The cap is needed because the library counts an entry as
        stored on the leader before the leader has synced it. A leader that is the only
        voter, or was until a moment ago, could otherwise apply an entry that is not on
        its disk yet.
        """
        commit = self.commit_index
        return min(commit, self._journal.durable_index) if self.is_leader else commit

    def send_updates(self) -> None:
        """As leader, send newly written entries and the newest commit index.

        Entries are sent as soon as the log worker has them, before they are synced.
        Entries and commit index share one message, since each additional message wakes
        up the Raft node of every replica once more.
        """
        if not self.is_leader:
            return
        if self.committed_index != self._sent_commit:
            self.send_appends()
        elif self._journal.handed_index != self._sent_index:
            for node in self.quorum.followers:
                if node in self.connected_members:
                    self._send_to(node, alive=False)
        self._sent_index = self._journal.handed_index

    def send_appends(self) -> None:
        """As leader, send every follower an append; an empty one is a heartbeat."""
        self.next_append_s = library.now_s() + self._append_period_s
        self._sent_commit = self.committed_index
        for node in self.quorum.followers:
            if node in self.connected_members:
                self._send_to(node, alive=True)

    def continue_sending(self, peer: str) -> None:
        """Send ``peer`` more entries, now that it has acknowledged earlier ones.

        `appends` limits the unacknowledged bytes per peer, so an ack makes room for
        more.
        """
        node = self._nodes[peer]
        if self.next_index[node] <= self._journal.handed_index:
            self._send_to(node, alive=False)

    def _send_to(self, node: NodeId, *, alive: bool) -> None:
        self.next_index[node] = self._appends.send(
            node, self.next_index[node], self.term, self.committed_index, alive=alive
        )

    # -- applying

    def apply_committed(self) -> None:
        """Apply committed entries, and answer their proposals."""
        journal, commit = self._journal, self.committed_index
        applied = self.applied_index
        if commit <= applied or not self.applying:
            return
        deadline_s = library.now_s() + APPLY_SLICE_S
        while applied < commit:
            command, index, term = journal.log[applied + 1 - journal.log[0][1]]
            proposals = self.uncommitted.pop(index, ())
            result = self._apply_entry(index, command)
            applied = self.applied_index = index
            self.applied_term = term
            for proposed_term, answer in proposals:
                if proposed_term == term:
                    answer(result, FAIL_REASON.SUCCESS)
                else:
                    answer(None, FAIL_REASON.DISCARDED)
            if library.now_s() > deadline_s and applied < commit:
                self._want_tick()
                break

    def installed(self, index: int, term: int) -> None:
        """Note that a snapshot up to ``index`` has replaced the state.

        Proposals that still wait at or before ``index`` are answered with "unknown
        outcome", since the snapshot does not say whether they took effect.
        """
        self.applied_index = index
        self.applied_term = term
        self.commit_up_to(index)
        for skipped in sorted(i for i in self.uncommitted if i <= index):
            for _, answer in self.uncommitted.pop(skipped):
                answer(None, FAIL_REASON.UNKNOWN_OUTCOME)

    def commit_up_to(self, index: int) -> None:
        """Advance the commit index to the index of a snapshot.

        A snapshot contains only committed entries.
        """
        self.commit_index = max(self.commit_index, index)
        self._journal.setRaftCommitIndex(self.commit_index)

    # -- elections and leadership

    def may_start_election(self) -> bool:
        """Return False to stop an election that the library is about to begin."""
        return self.may_campaign and super().may_start_election()

    def adopt_vote(self, candidate: str) -> None:
        """Record a vote for ``candidate``, so that we cast no other in this term."""
        self.set_term(self.term, candidate)

    def unconfirmed_s(self) -> float:
        """As leader, return the seconds since a majority last answered.

        Returns 0 while that time is at most ``Timing.doubt_s``.
        """
        silent_s = library.now_s() - self.quorum.heard_s()
        return silent_s if self.quorum.voters and silent_s > self._doubt_s else 0.0

    def show_doubt(self) -> None:
        """Let the followers see that no majority answers this leader.

        The followers may still receive our heartbeats, so they would not notice that
        writes are stalled. So we append a no-op entry, unless the log has an
        uncommitted entry already. When the followers see an entry that stays
        uncommitted, they stop the clocks by which leases expire. This works whichever
        release the followers run.
        """
        if self.last_index == self.committed_index:
            self._journal.add(NO_OP, self.last_index + 1, self.term)

    def hand_over_to(self, peer: str) -> bool:
        """Ask ``peer`` to campaign at once; False if it lacks our last entry."""
        node = self._nodes[peer]
        matched = self.match_index.get(node, 0)
        if node not in self.connected_members or not self.is_leader:
            return False
        if node not in self.quorum.voters or matched != self._journal.last_index:
            return False
        self.transferLeadership(node)
        return True

    def state_changed(self, old: int, new: int) -> None:
        """Handle a change of our role between follower, candidate and leader."""
        super().state_changed(old, new)
        # Forget which entry was sent last: another leader may replace that entry before
        # this replica leads again.
        self._sent_index = 0
        self._quiet_until_s = 0.0
        if old == library.LEADER:
            self._forget_unsynced_commits()
        self._on_state_changed(old, new)

    def _forget_unsynced_commits(self) -> None:
        """After losing the leadership, lower the commit index to what is on our disk.

        If a leader is the only voter, the library commits entries that are only in
        memory so far (see ``committed_index``). If another voter is then added, the
        leader can lose the leadership before those entries are on its disk.
        """
        synced = min(self.commit_index, self._journal.durable_index)
        self.commit_index = max(synced, self.applied_index)

    # -- changes of the members

    def member_change_in(self, command: bytes) -> Members | None:
        """As leader, return the member list that ``command`` proposes, or None.

        Only the leader checks changes of the members. On followers, `member_lists`
        reads the changes from the log.
        """
        if command[:1] != MEMBERS or not self.is_leader:
            return None
        return members.decode(memoryview(command)[1:])

    def may_change_members(self, wanted: Members) -> bool:
        """Return False to refuse a proposed change of the members."""
        self.denial = self.judge_change(wanted)
        return self.denial is None
