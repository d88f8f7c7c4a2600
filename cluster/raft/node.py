"""Assembles the parts of one replica's Raft, and runs them on the event loop.

A *turn* is one pass of the node's work. It hands the queued records to the log worker,
and ticks the Raft core. If the tick has added records, it hands those to the log
worker, too. Proposals, received frames and finished disk syncs schedule a turn. A timer
schedules a turn when an election or a heartbeat is due.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from cluster.config import ClusterConfig, Timing
from cluster.fail_stop import fail_stop
from cluster.identity import Identity, Standing, new_cluster_id
from cluster.ledger import BatchResult, Ledger
from cluster.ports import Surroundings
from cluster.raft import library
from cluster.raft.appends import Appends
from cluster.raft.change_rules import ChangeRules
from cluster.raft.compaction import Compaction
from cluster.raft.core import RaftCore
from cluster.raft.disk_room import DiskRoom
from cluster.raft.divergence import Divergence
from cluster.raft.durable_identity import DurableIdentity
from cluster.raft.election import Election
from cluster.raft.eligibility import Eligibility
from cluster.raft.founding import Founding
from cluster.raft.gateway import Gateway
from cluster.raft.high_water import FORMAT, HighWater, HighWaterMarks, Remembered
from cluster.raft.leader_contact import LeaderContact
from cluster.raft.log_writer import SLOW_SYNC_S, LogWriter
from cluster.raft.member_addresses import MemberAddresses
from cluster.raft.missing_files import MissingFiles
from cluster.raft.nearness import Nearness
from cluster.raft.outbox import Outbox
from cluster.raft.questions import Questions
from cluster.raft.read_index import ReadIndex
from cluster.raft.recovery import Recovery
from cluster.raft.removal import Removal
from cluster.raft.rollback import Rollback
from cluster.raft.slow_leader import SlowLeader
from cluster.raft.snapshot_receiver import SnapshotReceiver
from cluster.raft.snapshot_sender import SnapshotSender
from cluster.raft.transport import RaftTransport
from cluster.raft.wire import Message

HOUSEKEEPING_S = 1.0
# If a follower has not answered for this long, the leader stops keeping old log entries
# for it.
FOLLOWER_GONE_S = 30.0
# The timer's shortest wait. The event loop cannot time shorter intervals.
MIN_WAIT_S = 0.001
# The timer's longest wait: short enough to notice a hanging disk, and to send
# keep-alives.
MAX_WAIT_S = 0.05
# A leader with a slow disk waits a little between two syncs, so that more batches get
# into the next one. Otherwise they would just miss that sync, and each write would take
# twice as long.
#
# The leader first waits until the entries of the last sync are committed, so that the
# replicas that proposed them get their answers. It then waits GATHER_SYNCS for the next
# batches of those replicas. The whole wait lasts at most COMMIT_SYNCS. Both constants
# are fractions of the duration of a sync.
COMMIT_SYNCS, GATHER_SYNCS = 0.5, 0.05
# On a slow disk, a sync that only saves the commit index would delay the next real
# write. So such a sync waits until the disk has been idle for IDLE_SYNCS times the
# duration of a sync.
IDLE_SYNCS = 10


class NodeEvents(Protocol):
    """Callbacks from a node to its replica. They must be cheap, and must not raise."""

    def leader_changed(self) -> None:
        """The leader or the term has changed."""

    def applied(self, index: int, entry: bytes | None) -> None:
        """The log is applied up to ``index``; ``entry`` is None for a snapshot."""

    def ticked(self) -> None:
        """The node has finished one pass of its work (a turn)."""


class RaftNode:
    """Builds and runs all parts of Raft for one replica."""

    def __init__(
        self,
        config: ClusterConfig,
        surroundings: Surroundings,
        ledger: Ledger,
        recovery: Recovery,
        events: NodeEvents,
        incarnation: bytes,
    ) -> None:
        self.config = config
        self.ledger = ledger
        self.journal = recovery.journal
        self._report = surroundings.report
        self._fatal = surroundings.fatal
        self._events = events
        self._loop = asyncio.get_running_loop()
        self._turn_asked = self.is_closed = False
        self._next_housekeeping_s = 0.0
        # (index, time): the newest commit index that this replica had as leader, and
        # when it first saw that index.
        self._committed = (0, 0.0)
        self.elections_won = 0
        # The identity with which this replica enters a cluster, while that identity is
        # being written to disk.
        self._entering: Identity | None = None
        self._guarded_turn = fail_stop(self._turn, surroundings.fatal)
        self._timer = Timer(
            fail_stop(self._on_timer, surroundings.fatal), tick_s=config.timing.tick_s
        )
        self.gateway = Gateway(self, surroundings, incarnation)
        self.peers = self.gateway.peers
        self.addresses = MemberAddresses(
            recovery.addresses, config, self.peers, surroundings
        )
        self.writer = LogWriter(
            self.journal,
            recovery.wal,
            surroundings,
            self._synced,
            slow_s=Timing().election_min_s,
        )
        self.durable_identity = DurableIdentity(
            recovery.identity,
            self.writer,
            self._identity_changed,
            surroundings.report,
        )
        self.outbox = Outbox(self.journal, self.gateway.put)
        self.sender = SnapshotSender(
            recovery.store,
            surroundings.bulk_worker,
            self.gateway.put,
            piece_bytes=config.limits.snapshot_piece_bytes,
            now_s=library.now_s,
            failed=self.writer.failed,
        )
        self.appends = Appends(
            self.journal,
            self.outbox,
            offer_snapshot=self._offer_snapshot,
            is_receiving=self.sender.is_receiving,
        )
        # Where the numbers of our requests start. It differs after each restart.
        self.request_base = request_base = surroundings.random.getrandbits(40) << 20
        self.transport = RaftTransport(
            self.journal,
            self.outbox,
            self.appends,
            config.peers,
            request_base=request_base,
        )
        self.core = RaftCore(
            self.journal,
            self.transport,
            self.transport.nodes,
            self.appends,
            config.node_id,
            config.timing,
            applied=recovery.stands_at,
            apply_entry=self._apply_entry,
            state_changed=self._state_changed,
            want_tick=self.wake,
        )
        self.transport.core = self.core
        self.nearness = Nearness(
            self.core,
            self.transport,
            self.peers,
            self.gateway.put,
            config.timing,
            first_number=request_base,
            report=surroundings.report,
        )
        self.leader_contact = LeaderContact(
            self.core, self.transport, self.nearness.check
        )
        self.high_water = HighWaterMarks(
            recovery.remembered,
            surroundings.files,
            surroundings.bulk_worker,
            save_every_s=config.timing.marks_written_s,
            content=self._to_remember,
            report=surroundings.report,
            damaged_s=library.now_s() if recovery.has_damaged_marks else None,
        )
        self.rollback = Rollback(
            self.core,
            self.journal,
            self.peers,
            self.leader_contact,
            config.timing,
            identity=lambda: self.identity,
            report=surroundings.report,
        )
        self.read_index = ReadIndex(
            self.core,
            self.journal.member_lists,
            self.peers,
            self.gateway.put,
            knows_its_votes=self._knows_its_votes,
            first_number=request_base,
        )
        self.questions = Questions(
            config.node_id,
            self._send_question,
            first_number=request_base,
            report=surroundings.report,
        )
        self.removal = Removal(
            config.node_id,
            self.leader_contact,
            is_listed=lambda: config.node_id in self.journal.member_lists.committed.ids,
            retire=surroundings.retire,
            report=surroundings.report,
            wake=self.wake,
        )
        self.room = DiskRoom(
            recovery.store,
            surroundings,
            config.limits,
            log_lacks=lambda: self.writer.lacks,
        )
        self.compaction = Compaction(
            recovery,
            self.core,
            ledger,
            surroundings,
            config.limits,
            self.room,
            identity=lambda: self.identity,
            installed=self._installed,
            needed=self._needed_by_followers,
        )
        self.missing_files = MissingFiles(
            recovery.wal, surroundings, snapshot=lambda: self.compaction.newest
        )
        self.receiver = SnapshotReceiver(
            recovery.store,
            surroundings.bulk_worker,
            self.gateway.put,
            is_known=self.compaction.is_known,
            install=self.compaction.install,
            now_s=library.now_s,
            failed=self.writer.failed,
        )
        self.eligibility = Eligibility(
            self.core,
            self.writer,
            config.timing,
            identity=lambda: self.identity,
            disk_low=lambda: self.room.is_low,
            leader_age_s=self.leader_contact.append_age_s,
            hang_up=surroundings.links.drop,
            fatal=surroundings.fatal,
        )
        self.outbox.is_sync_slow = self.eligibility.is_sync_slow
        self.outbox.on_vote_request = self.transport.on_vote_request
        self.slow_leader = SlowLeader(
            self.core,
            self.journal,
            self.writer,
            self.transport,
            leave=self.eligibility.leave,
            report=surroundings.report,
        )
        self.divergence = Divergence(ledger, surroundings.fatal)
        self.election = Election(
            self.core,
            self.journal,
            self.outbox,
            node_id=config.node_id,
            may_vote=self.eligibility.may_vote,
            may_campaign=self._may_campaign,
            leader_age_s=self.leader_contact.append_age_s,
            sync_s=self.writer.expected_s,
            election_min_s=config.timing.election_min_s,
        )
        self.founding = Founding(
            current=lambda: self.identity,
            term=lambda: self.core.term,
            connected=self.peers.connected,
            send=self.gateway.put,
            adopt=self._enter_cluster,
            learn_term=self.election.learn_term,
            new_cluster_id=lambda: new_cluster_id(surroundings.random.getrandbits(64)),
            report=surroundings.report,
            vote_counts_s=config.timing.vote_counts_s,
        )
        self.change_rules = ChangeRules(
            self.core,
            self.journal.member_lists,
            config.node_id,
            silent_s=config.timing.leader_fallback_s,
            all_know=self.peers.all_know_changes,
            leave=self.eligibility.leave,
        )
        self.core.judge_change = self.change_rules.denial
        self.gateway.open()

    # -- running

    def start(self) -> None:
        """Dial the members, and start the timer that drives the node."""
        # After a crash, a received snapshot may have newer members than our identity.
        self.durable_identity.follow(self.journal.member_lists.committed)
        self.gateway.follow_members()
        self.addresses.dial()
        self._on_timer()

    def _on_timer(self) -> None:
        if self.is_closed:
            return
        now = library.now_s()
        self.eligibility.check_disk()
        self.founding.tick(now)
        if self.leader_contact.caught_up:
            self.nearness.tick(now)
        self.gateway.tick(now)
        if now >= self._next_housekeeping_s:
            self._next_housekeeping_s = now + HOUSEKEEPING_S
            self.room.check()
            self.missing_files.check()
            self.compaction.make_if_due()
            self.compaction.release()
            self.high_water.save_if_due(now)
            self.save_addresses()
            if now >= self.writer.rested_s(IDLE_SYNCS) and self.journal.write_commit():
                self.wake()
            self.writer.repeat()
        due_s = self._next_due_s(now)
        if due_s <= now:
            self.wake()
            due_s = now + self.config.timing.tick_s
        self._timer.set(due_s, now_s=now)

    def wake(self) -> None:
        """Schedule a turn (one pass of the node's work), unless one is scheduled."""
        if not self._turn_asked and not self.is_closed:
            self._turn_asked = True
            self._loop.call_soon(self._guarded_turn)

    def wake_if_due(self) -> None:
        """Like ``wake``, but only if the node has work to do."""
        if not self._turn_asked and self._has_work():
            self.wake()

    def _has_work(self) -> bool:
        """True if the node has something to commit, apply, write or report now.

        Also true while a leadership transfer is pending. The transfer can proceed only
        at a moment when a peer has our whole log, and we must not miss that moment.

        This check takes about a tenth of the time of a full pass (``_turn``).
        """
        return (
            self._has_entries_to_commit()
            or self.writer.is_due
            or self.leader_contact.has_changed
            or self.eligibility.is_leaving
        )

    def _has_entries_to_commit(self) -> bool:
        core = self.core
        commit = core.commit_index
        if core.is_leader:
            if core.quorum.majority_index() > commit:
                return True
            commit = min(commit, self.journal.durable_index)
        return commit > core.applied_index

    def _next_due_s(self, now_s: float) -> float:
        """Return when the next election or append is due.

        Returns ``now_s`` while proposals are waiting, and while this replica is
        catching up or leaving.
        """
        core = self.core
        if (
            core.has_proposals
            or self.eligibility.is_leaving
            or not self.leader_contact.caught_up
        ):
            return now_s
        return core.next_append_s if core.is_leader else core.election_deadline_s

    def _turn(self) -> None:
        self._turn_asked = False
        if self.is_closed or self.identity.standing is Standing.EMPTY:
            return
        if not self.core.is_leader:
            # Start the write first, so that it overlaps with applying entries.
            self.writer.write()
        self._tick()
        self._note_leader()
        self.rollback.check()
        self._events.ticked()
        now = library.now_s()
        # Make the timer fire sooner if necessary. The election deadline may have moved
        # to an earlier time, for example because the connection to a peer broke.
        self._timer.advance(self._next_due_s(now), now_s=now)

    def _tick(self) -> None:
        self.outbox.begin_tick()
        try:
            self.election.before_tick()
            self.core.tick()
            self.eligibility.after_tick()
            self._write()
            self.core.send_updates()
        finally:
            self.outbox.end_tick()

    def _write(self) -> None:
        journal, writer = self.journal, self.writer
        if not self.core.is_leader or not self._is_gathering():
            writer.write()
        if (
            writer.busy_s() > SLOW_SYNC_S
            and journal.handed_index == journal.durable_index
        ):
            # Normally we send new entries to the followers once the log worker has
            # taken them. But the worker is now busy with a slow sync that contains no
            # entries, so send the new entries without waiting for it. The followers
            # then see uncommitted entries, and can tell that writes are stalled.
            # Otherwise they would think that the leader is just idle, and would keep
            # counting down the leases.
            journal.handed_index = journal.last_index

    def _is_gathering(self) -> bool:
        """True if a leader with a slow disk should not begin its next sync yet."""
        now_s = library.now_s()
        if now_s >= self.writer.rested_s(COMMIT_SYNCS):
            return False
        committed = self.core.committed_index
        if committed != self._committed[0]:
            self._committed = committed, now_s
        is_new = now_s < self._committed[1] + GATHER_SYNCS * self.writer.usual_s
        return is_new or committed < self.journal.durable_index

    def _synced(self) -> None:
        self.slow_leader.on_synced()
        self.outbox.on_synced()
        self.transport.on_synced()
        self.wake_if_due()

    def _apply_entry(self, index: int, entry: bytes) -> BatchResult | None:
        try:
            result = self.ledger.apply(index, entry)
        except BaseException as error:  # An unknown command, or out of memory.
            text = f"{type(error).__name__}: {error}"
            self._fatal(f"entry {index} cannot be applied: {text}")
        lists = self.journal.member_lists
        if not lists.is_settled and lists.applied(index):
            self.durable_identity.follow(lists.committed)
        self.divergence.applied(index)
        self._events.applied(index, entry)
        return result

    def _note_leader(self) -> None:
        if changed := self.leader_contact.note():
            leader, term = changed
            self._report("leader changed", {"leader": leader, "term": term})
            self._events.leader_changed()

    def _state_changed(self, former: int, state: int) -> None:
        if former == library.LEADER:
            self._note_acks()
            heard_s = self.core.quorum.heard_s()
            self.leader_contact.led_until(heard_s)
            self.nearness.was_complete(heard_s)
        if state == library.LEADER:
            self.elections_won += 1
            self.leader_contact.led_term = self.core.term
            for peer in self.core.quorum.followers:
                self.appends.forget(peer)
            self._report("became leader", {"term": self.core.term})

    def _send_question(self, peer: str, message: Message) -> bool:
        # This method sends both questions and answers, and only to a peer whose version
        # knows these messages. Even an answer needs that check, because the peer may
        # have restarted with an older version since it asked.
        said = self.peers.find(peer).hello
        knows = said is not None and said.knows_questions
        return knows and self.gateway.put(peer, message)

    def _may_campaign(self) -> bool:
        return self.eligibility.may_campaign() and self.rollback.may_campaign()

    def _knows_its_votes(self) -> bool:
        return (
            self.identity.standing is Standing.MEMBER
            and self.leader_contact.caught_up
            and not self.rollback.is_behind
        )

    # -- high-water marks of the peers

    def note_acks(self) -> None:
        """As leader, record how far each follower's log reaches, according to its acks.

        Followers also report that once a second, but their acks are more recent.
        """
        if self.core.is_leader:
            self._note_acks()

    def _note_acks(self) -> None:
        term, journal = self.leader_contact.led_term, self.journal
        for peer, matched in self.core.match_index.items():
            last_term = journal.term_at(matched) if matched else None
            if last_term is not None:
                mark = HighWater(term, last_term, matched)
                self.high_water.reached(str(peer), mark)

    def _to_remember(self, marks: dict[str, HighWater]) -> Remembered:
        """Return the content of the high-water file: how far each member's log got."""
        kept = {peer: marks[peer] for peer in sorted(marks.keys() & self.peers.members)}
        return Remembered(FORMAT, self.identity.cluster_id, kept)

    # -- identity

    @property
    def identity(self) -> Identity:
        """This replica's identity, as it is on disk."""
        return self.durable_identity.identity

    def save_addresses(self) -> None:
        """Save the members' addresses to disk if they have changed."""
        me = self._entering or self.identity
        members = {*me.members, *self.journal.member_lists.present.ids}
        self.addresses.save(me.cluster_id, members)

    def _enter_cluster(self, identity: Identity) -> None:
        # Save the members' addresses, and then adopt the new identity.
        #
        # The addresses come first, since a restart that finds the new identity needs
        # them.
        self._entering = identity
        self.save_addresses()
        self.durable_identity.adopt(identity)

    def _identity_changed(self) -> None:
        self._entering = None
        self.save_addresses()
        self.journal.member_lists.begin(self.identity.member_list)
        self.gateway.follow_members()
        if self.journal.member_lists.is_settled:
            self.core.quorum.let_go(self.journal.member_lists.present)
        self.wake()

    # -- snapshots

    def _offer_snapshot(self, peer: str) -> None:
        if (newest := self.compaction.newest) is not None:
            self.sender.offer(peer, newest, self.core.term)

    def _needed_by_followers(self) -> set[tuple[int, str]]:
        """As leader, return which log entries the followers may still need.

        The result has pairs of (index, follower), where the follower may need the
        entries after that index. One such index is the end of the follower's log. If
        the follower was offered or has accepted a later snapshot, that snapshot's index
        is included, too. Followers that were silent for FOLLOWER_GONE_S are left out.
        """
        core, now_s = self.core, library.now_s()
        needed: set[tuple[int, str]] = set()
        for node in core.quorum.followers if core.is_leader else ():
            peer = str(node)
            end = self.transport.follower_ends.get(peer)
            if end is not None and now_s - core.answered_s[node] <= FOLLOWER_GONE_S:
                indexes = (end, *self.sender.indexes(peer))
                needed |= {(index, peer) for index in indexes if index >= end}
        return needed

    def _installed(self, index: int) -> None:
        self.durable_identity.follow(self.journal.member_lists.committed)
        self.receiver.installed()
        self._events.applied(index, None)
        self.wake()

    async def write_rest(self) -> None:
        """Before stopping, save high-water marks, addresses and the commit index."""
        if self.identity.standing is Standing.EMPTY:
            return
        self.high_water.save()
        self.save_addresses()
        self.journal.write_commit()
        await self.writer.wait_synced(unless_refused=True)

    def close(self) -> None:
        """Stop the node, and cancel snapshot transfers and other pending work."""
        self.is_closed = True
        self._timer.stop()
        self.sender.stop_all()
        self.room.close()
        self.questions.close()
        self.compaction.cancel()


class Timer:
    """A timer that can be moved to an earlier time.

    After each call of ``set``, the timer calls the callback ``ring`` once.
    """

    def __init__(self, ring: Callable[[], None], *, tick_s: float) -> None:
        """``ring`` is the function to call when the timer fires.

        ``tick_s`` is the smallest amount by which ``advance`` moves the timer.
        """
        self._ring = ring
        self._tick_s = tick_s
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._rings_at_s = 0.0

    def set(self, due_s: float, *, now_s: float) -> None:
        """Call ``ring`` at ``due_s``, or after MAX_WAIT_S if that is earlier."""
        self.stop()
        wait_s = min(max(due_s - now_s, MIN_WAIT_S), MAX_WAIT_S)
        self._rings_at_s = now_s + wait_s
        self._timer = self._loop.call_later(wait_s, self._ring)

    def advance(self, due_s: float, *, now_s: float) -> None:
        """Move the timer to ``due_s`` if that is at least one tick earlier."""
        if due_s < self._rings_at_s - self._tick_s:
            self.set(due_s, now_s=now_s)

    def stop(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()
