"""Sends frames to the peers, and routes each received frame to its handler."""

from collections.abc import Callable
from typing import Any, Protocol

from cluster.config import ClusterConfig
from cluster.identity import FORMAT_VERSION, Identity, Standing
from cluster.ledger import Ledger
from cluster.ports import Surroundings
from cluster.raft import hello, library, wire
from cluster.raft.core import RaftCore
from cluster.raft.divergence import Divergence
from cluster.raft.election import Election
from cluster.raft.founding import Founding, Seen
from cluster.raft.hello import Hello, Logs
from cluster.raft.high_water import HighWater, HighWaterMarks
from cluster.raft.journal import RaftJournal
from cluster.raft.leader_contact import LeaderContact
from cluster.raft.nearness import Nearness
from cluster.raft.outbox import Outbox
from cluster.raft.peers import Peers
from cluster.raft.questions import Questions
from cluster.raft.read_index import ReadIndex
from cluster.raft.removal import Removal
from cluster.raft.rollback import Rollback
from cluster.raft.snapshot_receiver import SnapshotReceiver
from cluster.raft.snapshot_sender import SnapshotSender
from cluster.raft.transport import RaftTransport
from cluster.status import (
    OTHER_CLUSTER,
    OTHER_HISTORY,
    REMOVED,
    Condition,
    other_cluster_text,
    other_history_text,
)

# These messages do not depend on the log. So a replica handles them even before it has
# joined a cluster, or after its disk was restored from an old image.
_QUESTIONS = (wire.Question, wire.Answer)
_BEFORE_A_CLUSTER = (
    wire.KeepAlive,
    wire.Condition,
    wire.FoundQuery,
    wire.FoundState,
    wire.Found,
    *_QUESTIONS,
)
# These messages only report a peer's status, and need no answer.
_STATUS_MESSAGES = (wire.KeepAlive, wire.LogEnd, wire.Condition)
_OF_VOTERS = (wire.RequestVote, wire.PreVote)
# These messages rarely give the Raft node more work. So after handling one, we wake the
# node only if it has something to do.
_ROUTINE = (
    wire.Append,
    wire.Ack,
    wire.ForwardAnswer,
    *_STATUS_MESSAGES,
    wire.IndexQuery,
    wire.IndexAnswer,
    wire.ReadQuery,
    wire.ReadAnswer,
    *_QUESTIONS,
)
# Each handler takes one specific class of message. The type of the handler table cannot
# express that, so the message is ``Any``.
_Handler = Callable[[str, Any], None]  # type: ignore[explicit-any]


class Node(Protocol):
    """The parts of `cluster.raft.node.RaftNode` that the gateway uses."""

    config: ClusterConfig
    ledger: Ledger
    journal: RaftJournal
    core: RaftCore
    transport: RaftTransport
    outbox: Outbox
    election: Election
    leader_contact: LeaderContact
    nearness: Nearness
    read_index: ReadIndex
    questions: Questions
    founding: Founding
    removal: Removal
    rollback: Rollback
    high_water: HighWaterMarks
    sender: SnapshotSender
    receiver: SnapshotReceiver
    divergence: Divergence
    is_closed: bool

    @property
    def identity(self) -> Identity:
        """This replica's identity, as it is on disk."""

    def note_acks(self) -> None:
        """As leader, note how far the followers' logs reach."""

    def save_addresses(self) -> None:
        """Save the members' addresses to disk if they have changed."""

    def wake(self) -> None:
        """Schedule a turn: one pass of the node's work (see `cluster.raft.node`)."""

    def wake_if_due(self) -> None:
        """Like ``wake``, but only if the node has work to do."""


class Gateway:
    """Messages to and from the peers of a node. Implements ``LinkEvents``."""

    def __init__(
        self, node: Node, surroundings: Surroundings, incarnation: bytes
    ) -> None:
        self._node = node
        self._links = surroundings.links
        self._fatal = surroundings.fatal
        self._condition = surroundings.condition
        self._incarnation = incarnation
        self._next_keep_alive_s = 0.0
        self._dialled = frozenset(node.config.peers)
        self._table: dict[type, _Handler] = {}
        # The leaders whose entries contradicted our committed entries. Maps the
        # leader's node id to the id of its process (its incarnation). We refuse only
        # that process, since the leader may restart with another disk.
        self._contradicting: dict[str, bytes] = {}
        self.peers = Peers(
            node.config.peers,
            now_s=library.now_s,
            new_life=self._on_new_life,
            contradicts=self._contradicts,
            report=surroundings.report,
        )

    def open(self) -> None:
        """Assign a handler to each message type. Call this once the node is built."""
        node = self._node
        transport, founding = node.transport, node.founding
        self._table = {
            wire.Append: self._on_append,
            wire.Ack: transport.on_ack,
            wire.RequestVote: transport.on_request_vote,
            wire.Vote: transport.on_vote,
            wire.TimeoutNow: transport.on_timeout_now,
            wire.Forward: transport.on_forward,
            wire.ForwardAnswer: transport.on_forward_answer,
            wire.PreVote: node.election.on_pre_vote,
            wire.PreVoteGranted: node.election.on_granted,
            wire.NewerTerm: node.election.on_newer_term,
            wire.KeepAlive: self._on_keep_alive,
            wire.SnapshotOffer: self._on_offer,
            wire.SnapshotPiece: node.receiver.on_piece,
            wire.SnapshotAck: node.sender.on_ack,
            wire.FoundQuery: founding.on_query,
            wire.FoundState: founding.on_state,
            wire.Found: founding.on_found,
            wire.LogEnd: self._on_log_end,
            wire.Condition: self._on_condition,
            wire.IndexQuery: node.nearness.on_query,
            wire.IndexAnswer: node.nearness.on_answer,
            wire.ReadQuery: node.read_index.on_query,
            wire.ReadAnswer: node.read_index.on_answer,
            wire.Question: node.questions.on_question,
            wire.Answer: node.questions.on_answer,
        }

    # -- receiving (LinkEvents)

    def hello(self) -> bytes:
        """Return the encoded hello, which describes this replica in a handshake."""
        node = self._node
        me = node.identity
        return hello.encode(
            Hello(
                FORMAT_VERSION,
                me.node_id,
                self._incarnation,
                me.cluster_id,
                me.epoch,
                me.members,
                node.core.term,
                node.config.advertise,
                node.config.schema,
                node.config.address,
                me.joining or (),
                knows_changes=True,
                peer_addresses=self._links.peer_addresses(),
                logs=self._logs(),
                knows_condition=True,
                knows_index_query=True,
                knows_read_query=True,
                knows_questions=True,
            )
        )

    def _logs(self) -> Logs:
        node = self._node
        node.note_acks()
        return Logs(
            node.journal.reaches,
            min(node.core.committed_index, node.journal.last_index),
            node.journal.history.runs,
            node.high_water.of(self.peers.members),
        )

    def on_hello(self, peer: str, data: bytes) -> str | None:
        """Return None to accept a peer's hello, or the reason to refuse it."""
        node = self._node
        reason = self.peers.judge(node.identity, node.ledger.min_schema, peer, data)
        said = None if reason else self.peers[peer].hello
        if said is not None:
            self._dialled |= {peer}
            self._links.reach(peer, said.address)
            for other, address in said.peer_addresses.items():
                self._links.hint(other, address)
            seen = Seen(said.cluster_id, said.term, said.member_list)
            node.founding.on_cluster_seen(peer, seen)
            self._compare_logs(peer, said)
            node.save_addresses()
        elif reason == "left":  # The peer has a newer member list that omits us.
            node.removal.notified()
        elif reason in (OTHER_CLUSTER, OTHER_HISTORY) or (
            reason is not None and node.identity.standing is Standing.EMPTY
        ):
            # The peer would refuse our hello for the same reason. So record this as its
            # refusal of us, too.
            self._refused_by(peer, reason)
        return reason

    def _compare_logs(self, peer: str, said: Hello) -> None:
        """Compare our log with a peer's hello, to detect a rolled-back disk."""
        me, logs = self._node.identity, said.logs
        if logs is None or not me.cluster_id or said.cluster_id != me.cluster_id:
            return
        self._node.journal.history.extend_back(logs.history, logs.commit_index)
        self._node.rollback.heard_committed(logs.last_committed)
        if me.node_id in logs.marks:
            self._node.rollback.remembered(peer, logs.marks[me.node_id])
        self._node.rollback.compared(peer, logs.reaches)

    def _contradicts(self, peer: str, said: Hello) -> bool:
        if self._contradicting.get(peer) == said.incarnation:
            return True
        node, logs = self._node, said.logs
        return logs is not None and node.journal.history.contradicts(
            node.core.committed_index, logs.history, logs.commit_index
        )

    def _on_new_life(self, peer: str) -> None:
        """Handle a peer's restart: drop the acks and connections of its old process."""
        # First record how far the peer's log reached according to its acks, because the
        # next line discards those acks.
        self._node.note_acks()
        self._node.transport.forget_acks(peer)
        self._node.outbox.forget(peer)
        self._links.drop(peer)

    def on_refused(self, peer: str, reason: str) -> None:
        """Note that a peer has refused our hello for this reason."""
        self._refused_by(peer, reason)
        if reason == REMOVED:
            self._node.removal.notified()

    def _refused_by(self, peer: str, reason: str) -> None:
        self.peers.refused_by(peer, reason)
        if reason == OTHER_CLUSTER and not self._node.leader_contact.caught_up:
            self.peers.report_refusal(
                "data of another cluster", peer, other_cluster_text(peer)
            )
        elif reason == OTHER_HISTORY:
            text = other_history_text(peer)
            self.peers.report_refusal("a peer has another history", peer, text)

    def knows_trials(self, peer: str) -> bool:
        """True if the peer's version knows about trial handshakes.

        A trial handshake only tests whether the peer accepts our credentials, and then
        disconnects (see ``LinkEvents.knows_trials``).
        """
        said = self.peers.find(peer).hello
        return said is not None and said.logs is not None

    def on_connected(self, peer: str) -> None:
        """Note that frames can now be sent to ``peer``."""
        self.peers.let_in(peer)
        self._node.transport.on_connected(peer)
        self.put(peer, self._keep_alive())
        self._node.receiver.on_connected(peer)
        self._node.wake()

    def on_disconnected(self, peer: str) -> None:
        """Note that frames can no longer be sent to ``peer``."""
        node = self._node
        self.peers[peer].is_connected = False
        node.sender.stop(peer)
        node.receiver.on_disconnected(peer)
        node.transport.on_disconnected(peer)
        if peer == node.core.leader:
            node.election.leader_link_broke()
            node.wake()

    def on_frame(self, peer: str, frame: bytes) -> None:
        """Decode a peer's frame, and route its message. Raises ValueError."""
        incarnation, message = wire.decode(frame)
        node = self._node
        if node.is_closed or not self.peers.heard(peer, incarnation):
            return
        kind = type(message)
        standing = node.identity.standing
        if standing is Standing.EMPTY and kind not in _BEFORE_A_CLUSTER:
            return
        if standing is Standing.JOINING and kind in _OF_VOTERS:
            # Ignore vote requests: we may have voted before our disk was lost (see
            # `founding`).
            return
        if node.rollback.is_deaf and kind not in _STATUS_MESSAGES + _QUESTIONS:
            return
        if isinstance(message, _OF_VOTERS):
            end = message.last_term, message.last_index
            if not node.rollback.may_vote(end):
                return
        try:
            self._table[kind](peer, message)
        except Exception as error:
            text = f"{type(error).__name__}: {error}"
            self._fatal(f"a message of {peer} broke an invariant: {text}")
        if kind in _ROUTINE:
            node.wake_if_due()
        else:
            node.wake()

    def _on_append(self, peer: str, message: wire.Append) -> None:
        node = self._node
        term = node.core.term
        if message.term < term:
            # Tell the outdated leader our term, so that it steps down. The library
            # would ignore this append, and the sender would go on leading.
            answer = wire.NewerTerm(term, to_append=True)
            node.outbox.send_when_synced(peer, answer)
            return
        if self._replaces_committed(message):
            self._stand_aside(peer)
            return
        node.election.leader_heard()
        node.transport.on_append(peer, message)

    def _replaces_committed(self, message: wire.Append) -> bool:
        """True if the append conflicts with an entry that is committed in our log."""
        # Check only the entries up to our commit index. Most appends begin after that
        # index, so usually there is nothing to check.
        known = self._node.core.commit_index - message.prev_index
        if known < 0:
            return False
        theirs = [(message.prev_index, message.prev_term)]
        theirs += [(index, term) for _, index, term in message.entries[:known]]
        return any(self._is_other_committed(index, term) for index, term in theirs)

    def _is_other_committed(self, index: int, term: int) -> bool:
        """True if our committed entry at ``index`` has a term other than ``term``."""
        journal = self._node.journal
        if index > self._node.core.commit_index:
            return False
        if index < journal.first_index:
            # Our entry was compacted away, so its term is unknown. But terms never
            # decrease in a log, so that term was at most the term of our oldest entry.
            return term > journal.log[0][2]
        return journal.term_at(index) not in (None, term)

    def _stand_aside(self, peer: str) -> None:
        """Disconnect a leader whose log conflicts with ours.

        That leader is refused until its process restarts.
        """
        said = self.peers[peer].hello
        assert said is not None
        self._contradicting[peer] = said.incarnation
        self._refused_by(peer, OTHER_HISTORY)
        self._links.drop(peer)

    def _on_offer(self, peer: str, message: wire.SnapshotOffer) -> None:
        node = self._node
        # Ignore an offer from an older term, but accept one from a newer term. A new
        # leader may send the offer before its first append, so we may not have learned
        # its term yet.
        if message.term < node.core.term:
            return
        if self._is_other_committed(message.index, message.snapshot_term):
            self._stand_aside(peer)
            return
        node.receiver.on_offer(peer, message, node.identity.cluster_id)

    def _on_keep_alive(self, peer: str, message: wire.KeepAlive) -> None:
        node = self._node
        known = self.peers[peer]
        known.applied_index = message.applied_index
        known.schema = message.schema
        ours = node.identity.cluster_id
        if ours and message.cluster_id and message.cluster_id != ours:
            # The peer has joined another cluster since its handshake. Disconnect it; we
            # will refuse its next handshake.
            self._links.drop(peer)
            return
        has_elected = message.cluster_id and message.term > 0
        if not ours and has_elected and node.founding.must_hear(peer):
            # To join the peer's cluster we need that cluster's member list, which is
            # sent only in the handshake. So disconnect, to force a new handshake.
            self._links.drop(peer)
            return
        if ours and message.cluster_id:
            node.rollback.heard(peer, message.term)
        if peer == node.core.leader and message.term == node.core.term:
            node.divergence.leader_said(message.checked_index, message.crc)

    def _on_log_end(self, peer: str, message: wire.LogEnd) -> None:
        mark = HighWater(message.term, message.last_term, message.last_index)
        self.peers[peer].log_end = mark.end
        self._node.high_water.reached(peer, mark)

    def _on_condition(self, peer: str, message: wire.Condition) -> None:
        sync_p99_s = message.sync_p99_us / 1e6 or None
        degraded = tuple(message.degraded)
        said = Condition(
            message.version,
            sync_p99_s,
            degraded,
            message.access_digest,
            is_overloaded=message.is_overloaded,
            readers=message.readers,
        )
        self.peers.said(peer, said, is_near=message.is_near)

    # -- sending

    def put(self, peer: str, message: wire.Message) -> bool:
        """Send a message now; False if there is no connection to ``peer``."""
        return self._links.send(peer, wire.encode(self._incarnation, message))

    def tick(self, now_s: float) -> None:
        """Once per ``keep_alive_s``, send keep-alives and our health report.

        At the same time, check whether this replica was removed and must stop.
        """
        if now_s >= self._next_keep_alive_s:
            self._next_keep_alive_s = now_s + self._node.config.timing.keep_alive_s
            self.send_keep_alives()
            self._send_condition()
            self._node.removal.check(now_s)

    def follow_members(self) -> None:
        """Update our connections to match the committed member list.

        We dial new members, and disconnect from replicas that are not in the list. The
        exception is a peer that has a newer member list than ours: we stay connected to
        it. It may be the leader, from which we will learn the newer list.
        """
        me = self._node.identity
        if me.standing is Standing.EMPTY:
            return
        members = frozenset(me.members) - {me.node_id}
        self.peers.become(members)
        wanted = members | (self._dialled & self.peers.ahead_of(me.epoch))
        for peer in sorted(self._dialled - wanted):
            self._links.forget(peer)
        for peer in sorted(wanted - self._dialled):
            self._links.reach(peer, "")
            for address in self.peers.addresses_of(peer):
                self._links.hint(peer, address)
        self._dialled = wanted
        self.send_keep_alives()

    def outdated_peers(self, voters: tuple[str, ...]) -> tuple[str, ...]:
        """Return the voters that our settings omit, or list at an outdated address."""
        listed, moved = self._node.config.members, self._links.moved()
        return tuple(one for one in voters if one not in listed or one in moved)

    def send_keep_alives(self) -> None:
        """Send a keep-alive to every connected peer now."""
        for peer in sorted(self.peers.connected()):
            self.put(peer, self._keep_alive())
            self._send_log_end(peer)

    def _send_log_end(self, peer: str) -> None:
        node, said = self._node, self.peers[peer].hello
        if said is None or said.logs is None or not node.identity.cluster_id:
            return
        message = wire.LogEnd(*node.journal.reaches)
        node.outbox.send_when_synced(peer, message)

    def _send_condition(self) -> None:
        hellos = {peer: self.peers[peer].hello for peer in self.peers.connected()}
        knowing = [p for p, said in hellos.items() if said and said.knows_condition]
        if not knowing:
            return
        condition = self._condition()
        message = wire.Condition(
            condition.version[: wire.MAX_WORD],
            round((condition.sync_p99_s or 0) * 1e6),
            [code[: wire.MAX_WORD] for code in condition.degraded[: wire.MAX_CODES]],
            is_near=self._node.nearness.is_near(),
            access_digest=condition.access_digest[: wire.MAX_WORD],
            is_overloaded=condition.is_overloaded,
            readers=condition.readers[: wire.MAX_NAMES],
        )
        for peer in sorted(knowing):
            self.put(peer, message)

    def _keep_alive(self) -> wire.KeepAlive:
        node = self._node
        checked_index, crc = node.divergence.newest()
        return wire.KeepAlive(
            node.core.term,
            node.identity.cluster_id,
            node.core.applied_index,
            checked_index,
            crc,
            node.config.schema,
        )
