"""The interface of one replica: propose, wait, read the status, and stop.

A proposed command passes through three parts:

1. The batcher collects commands into one batch (group commit).
2. The Raft node replicates the batch as a log entry.
3. The ledger skips duplicate batches, and applies the commands to the application's
   state machine.

If a proposal is refused or its outcome is unknown, the command is tried again until the
caller's deadline.
"""

import asyncio
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Sequence,
)
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NoReturn

from cluster.batcher import Batcher
from cluster.config import ClusterConfig
from cluster.describe import (
    LEADER_SILENT_S,
    awaits_schema,
    before_start,
    counters,
    describe,
    glance,
    may_apply,
)
from cluster.errors import (
    ChangeRefused,
    DiskLow,
    MembersUnknown,
    NoLeader,
    Refused,
    Removed,
    SchemaNotAgreed,
    Stopping,
)
from cluster.fail_stop import FailStopWorker
from cluster.ledger import Ledger
from cluster.member_changes import MemberChanges
from cluster.members import Members
from cluster.ports import Surroundings, Worker
from cluster.raft import proposals
from cluster.raft.node import RaftNode
from cluster.raft.questions import Handler
from cluster.raft.recovery import in_worker, recover
from cluster.raft.wire import INCARNATION_BYTES
from cluster.readers.feed import Feed
from cluster.state_machine import Applied, ChunkEdit, StateMachine, Withdrawn
from cluster.status import ClusterView, Condition, Glance, Role, removal_text
from cluster.storage.snapshot_file import SavedMeta, encoded
from cluster.upgrade import SchemaAgreement
from cluster.waiters import IndexWaiters

HAND_OVER_S = 2.0
DRAIN_S = 4.0
# Timeout for closing the connections and the worker threads. Stopping the replica also
# includes waits of up to HAND_OVER_S and DRAIN_S, so it takes at most 9 s in total on a
# working disk.
CLOSE_S = 3.0
# On a slow disk, the timeout for closing is extended by the duration of this many
# syncs, so that the last writes can finish.
CLOSE_SYNCS = 8
# A removed replica waits this long for the outcome of its last batch.
LAST_ANSWER_S = 0.3
# `Replica.save` yields pieces of at least this size, except for the last piece.
SAVED_PIECE_BYTES = 256 * 1024

# A duty is a background task that runs only on the leader.
Duty = Callable[[], Awaitable[None]]


class Replica:
    """One member of a cluster, or a cluster of one."""

    def __init__(
        self, config: ClusterConfig, machine: StateMachine, surroundings: Surroundings
    ) -> None:
        self._config = config
        self._surroundings = replace(
            surroundings,
            log_worker=FailStopWorker(surroundings.log_worker, surroundings.fatal),
            bulk_worker=FailStopWorker(surroundings.bulk_worker, surroundings.fatal),
            condition=partial(self._condition, surroundings.condition),
        )
        self._ledger = Ledger(machine, config.schema)
        self.leadership = Leadership(surroundings.fatal)
        self._node: RaftNode | None = None
        self._batcher: Batcher | None = None
        self._feed: Feed | None = None
        self._waiters = IndexWaiters()
        self._agreement = SchemaAgreement(self._ledger, config.schema, self._waiters)
        self._joining: asyncio.Task[None] | None = None
        self._handlers: dict[str, Handler] = {}
        self._stopping = False
        self._has_started = asyncio.Event()

    def add_duty(self, name: str, duty: Duty) -> None:
        """Run ``duty`` while this replica leads. Call this method before ``start``."""
        self.leadership.add(name, duty)

    async def start(self) -> None:
        """Recover from the disk, connect to the peers, and begin to take part in Raft.

        Raises StartRefused, or a subclass, if the disk or the settings do not allow a
        start.
        """
        recovery = await recover(self._config, self._surroundings, self._ledger)
        if recovery.torn_bytes:
            fields: dict[str, object] = {"bytes": recovery.torn_bytes}
            self._surroundings.report("cut an unfinished write off the log", fields)
        bits = self._surroundings.random.getrandbits(8 * INCARNATION_BYTES)
        incarnation = bits.to_bytes(INCARNATION_BYTES, "big")
        node = RaftNode(
            self._config,
            self._surroundings,
            self._ledger,
            recovery,
            self,
            incarnation,
        )
        self._batcher = Batcher(
            self._config.node_id,
            incarnation,
            partial(proposals.submit, node),
            timing=self._config.timing,
            limits=self._config.limits,
            schema=lambda: self._ledger.min_schema,
            may_be_large=self._config.may_be_large,
        )
        node.questions.handlers = self._handlers
        self._node = node
        self._changing = MemberChanges(node, self.barrier)
        self._feed = Feed(
            self,
            self._ledger,
            node.gateway,
            self._surroundings,
            handlers=self._handlers,
            lag_s=node.nearness.lag_s,
            backlog_bytes=self._config.limits.trailing_bytes,
            has_tokens=self._config.has_tokens,
            first_number=node.request_base,
        )
        await self._surroundings.links.start(self._feed)
        node.start()
        self._has_started.set()

    def _condition(self, of_owner: Callable[[], Condition]) -> Condition:
        names = self._feed.names() if self._feed else ()
        return replace(of_owner(), readers=names)

    # -- NodeEvents

    def leader_changed(self) -> None:
        """Propose our unconfirmed batch of commands again, to the new leader.

        The former leader may have lost that batch.
        """
        if self._batcher is not None:
            self._batcher.leader_changed()

    def applied(self, index: int, entry: bytes | None) -> None:
        """Wake the callers that wait for ``index``, and feed the read replicas."""
        if self._feed is not None:
            self._feed.applied(entry)
        self._waiters.reached(index)

    def ticked(self) -> None:
        """Do the periodic work; called after each timer tick of the Raft node.

        - Start or stop the tasks that run only on the leader.
        - Fail the waiting callers if no more log entries can reach this replica.
        - Tell the batcher if its next batch should switch the cluster to a newer
          schema.
        - If this replica is joining, start the task that makes it a voter.
        """
        node = self._running()
        leads = node.core.is_leader and node.core.applied_term == node.core.term
        self.leadership.update(is_leading=leads and not self._stopping)
        if node.removal.is_removed:
            # This replica was removed, but the leader's answer to our last batch of
            # commands may still be on its way. So the callers of that batch are failed
            # only after LAST_ANSWER_S.
            is_over = node.removal.has_lasted(LAST_ANSWER_S)
            self._refuse_callers(self._removed(), in_flight=is_over)
        elif self._is_last_one(node):
            error = Stopping("this replica and the others shut down")
            self._refuse_callers(error, in_flight=True)
        elif self._batcher is not None:
            raise_to = self._agreement.raise_to(node.peers, leads=leads)
            self._batcher.raise_schema(raise_to)
        if self._joining is None and self._changing.is_joining_cluster:
            self._joining = asyncio.get_running_loop().create_task(self._join_cluster())

    @property
    def schema(self) -> int:
        """The agreed schema: the newest one whose commands may be proposed."""
        return self._ledger.min_schema

    def _refuse_callers(self, error: Refused, *, in_flight: bool) -> None:
        """Fail the waiting callers, since no more log entries will reach this replica.

        Callers whose commands were proposed already are failed only if ``in_flight`` is
        true.
        """
        batcher = self._batcher
        if batcher is not None and not batcher.is_idle:
            if in_flight:
                batcher.abandon(error)
            else:
                batcher.refuse_waiting(error)
        self._waiters.close()

    def _is_last_one(self, node: RaftNode) -> bool:
        """True if this replica is stopping, and no majority or leader is left.

        The waiting callers must then be refused. Otherwise they would wait for a leader
        until the process is killed.
        """
        if not self._stopping:
            return False
        voters = node.core.quorum.voters
        connected = node.peers.connected().intersection(voters)
        if 2 * len(connected) >= len(voters):
            return False
        silent_s = node.leader_contact.leader_age_s()
        return silent_s is None or silent_s > LEADER_SILENT_S

    def _removed(self) -> Removed:
        return Removed(removal_text(self._config.node_id))

    async def _join_cluster(self) -> None:
        await self._changing.join_cluster()
        self._joining = None

    # -- for the user

    def _running(self) -> RaftNode:
        if self._node is None:
            raise NoLeader("the replica has not started")
        return self._node

    async def _started(self, deadline_s: float) -> Batcher:
        """Wait until this replica has read its disk, and return its batcher.

        Raises subclasses of Refused.
        """
        if self._batcher is None:
            try:
                async with asyncio.timeout_at(deadline_s):
                    await self._has_started.wait()
            except TimeoutError:
                message = "this replica was still reading its disk at the deadline"
                raise NoLeader(message) from None
        if self._batcher is None:
            raise Stopping("this replica stopped before it had started")
        if self._running().removal.is_removed:
            raise self._removed()
        return self._batcher

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        """Replicate ``command``, and return once this replica has applied it.

        ``deadline_s`` is a time on the event loop's clock. ``schema`` is the schema
        version that the command needs.

        If the command fails, the exception says whether it may still take effect. A
        subclass of Refused means that the command is certainly not in the log.
        OutcomeUnknown means that it may be in the log.
        """
        batcher = await self._writable(schema, deadline_s)
        return await batcher.propose(command, deadline_s)

    async def propose_all(
        self,
        commands: Sequence[bytes],
        withdrawn: Withdrawn,
        *,
        deadline_s: float,
        schema: int = 1,
    ) -> Applied[list[bytes]]:
        """Like ``propose``, for a group of commands; see ``Batcher.propose_all``."""
        batcher = await self._writable(schema, deadline_s)
        return await batcher.propose_all(commands, deadline_s, withdrawn)

    async def _writable(self, schema: int, deadline_s: float) -> Batcher:
        """Wait until commands may be proposed, and return the batcher for them.

        That requires that this replica has started, and that the cluster has agreed on
        ``schema`` or a newer one. Raises DiskLow if our disk is low on space.
        """
        batcher = await self._started(deadline_s)
        if awaits_schema(self._running()):
            await self.barrier(deadline_s=deadline_s)
        if self._ledger.min_schema < schema:
            peers = self._running().peers
            await self._agreement.demand(schema, peers, deadline_s)
        if self._running().room.is_low:
            raise DiskLow(self._running().room.text)
        return batcher

    async def barrier(self, *, deadline_s: float) -> int:
        """Wait until this replica has applied all writes acknowledged before this call.

        This proposes a log entry, and returns its index once it is applied here. Raises
        subclasses of Refused.
        """
        batcher = await self._started(deadline_s)
        index = (await batcher.barrier(deadline_s)).index
        # The barrier's entry is applied, but this replica may not count as caught up
        # yet. If it has restarted and an election has followed, it must first apply one
        # more log entry. Wait for that.
        while not self.glance().caught_up:
            if asyncio.get_running_loop().time() >= deadline_s:
                if not awaits_schema(self._running()):
                    raise NoLeader("this replica did not catch up until the deadline")
                raise MembersUnknown("this new cluster has not agreed on a schema yet")
            await asyncio.sleep(self._config.timing.append_period_s)
        return index

    async def read_barrier(self, *, deadline_s: float) -> int:
        """Like ``barrier``, but avoid writing a log entry if possible.

        This first tries Raft's ReadIndex: it asks the leader for its commit index, and
        waits until this replica has applied that index. ReadIndex does not wait for the
        commands that are queued in this replica's batcher.

        This method falls back to ``barrier`` if ReadIndex does not succeed quickly, or
        if this replica has not caught up yet.
        """
        await self._started(deadline_s)
        now_s = asyncio.get_running_loop().time()
        until_s = min(deadline_s, now_s + 2 * self._config.timing.append_period_s)
        index = await self.catch_up(deadline_s=until_s)
        if index is None or not self.glance().caught_up:
            return await self.barrier(deadline_s=deadline_s)
        return index

    async def catch_up(self, *, deadline_s: float) -> int | None:
        """Wait until all acknowledged writes are applied here.

        Returns a log index that covers those writes. This uses Raft's ReadIndex. Unlike
        ``read_barrier``, it never writes to the log: it returns None if ReadIndex is
        not possible, or does not finish by the deadline.
        """
        if (asking := self._running().read_index.begin()) is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline_s):
                    index = await asking
                if await self.wait_applied(index, deadline_s=deadline_s):
                    return index
        return None

    def answer(self, topic: str, handler: Handler) -> None:
        """Register ``handler`` to answer the requests about ``topic``.

        Members send such requests by calling ``ask`` with the same topic.
        """
        self._handlers[topic] = handler

    async def ask(
        self, topic: str, body: bytes, *, deadline_s: float
    ) -> dict[str, bytes | None]:
        """Send ``body`` to all members and read replicas; return the answers by name.

        The answer is None for a replica that gave none. See `cluster.raft.questions`.
        """
        node, feed = self._node, self._feed
        if node is None or feed is None:
            return dict.fromkeys(sorted((self._config.node_id, *self._config.peers)))
        members = {self._config.node_id, *node.peers.members}
        names = sorted({*members, *feed.names(), *readers_of(self.status())})
        asking = (
            (node.questions if name in members else feed).ask(
                name, topic, body, deadline_s
            )
            for name in names
        )
        return dict(zip(names, await asyncio.gather(*asking), strict=True))

    async def finalize(self, *, deadline_s: float) -> int:
        """Finish a rolling upgrade by agreeing on the newest schema, and return it.

        Raises the same errors as ``propose``. See `SchemaAgreement`.
        """
        await self.barrier(deadline_s=deadline_s)
        node = self._running()
        if self._ledger.min_schema < self._config.schema:
            await self._hear_from_all(node, deadline_s)
        node.wake()
        readers = self.status().readers
        return await self._agreement.finalize(
            node.peers, readers, deadline_s=deadline_s
        )

    async def _hear_from_all(self, node: RaftNode, deadline_s: float) -> None:
        """Check that each connected member is really reachable.

        This waits for a new message from each of them, and raises SchemaNotAgreed if a
        member is still silent at the deadline.

        An open connection is no proof, since it stays open for seconds after the member
        was partitioned. A partitioned member would miss the agreement on the new
        schema, and keep serving requests by the former schema's rules.
        """
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        while silent := node.peers.silent_for(loop.time() - began_s):
            if loop.time() >= deadline_s:
                raise SchemaNotAgreed(f"{', '.join(silent)} did not answer in time")
            await asyncio.sleep(self._config.timing.tick_s)

    async def add_member(self, node_id: str, *, deadline_s: float) -> Members:
        """Add a replica: see `MemberChanges`."""
        await self._started(deadline_s)
        if any(one.node_id == node_id for one in self.status().readers):
            raise ChangeRefused(f"{node_id} is a read replica, and needs no command")
        return await self._changing.add(node_id, deadline_s=deadline_s)

    def refusal_of(self, node_id: str) -> str:
        """Return why a handshake with ``node_id`` was recently refused, as a code.

        Returns "" if none was refused.
        """
        return "" if self._node is None else self._node.peers.refusal_of(node_id)

    async def remove_member(self, node_id: str, *, deadline_s: float) -> Members:
        """Remove a replica: see `MemberChanges`."""
        await self._started(deadline_s)
        return await self._changing.remove(node_id, deadline_s=deadline_s)

    async def wait_applied(self, index: int, *, deadline_s: float) -> bool:
        """Return True once ``index`` is applied here, False at the deadline.

        False at once if this replica was removed from the cluster.
        """
        if self.applied_index >= index:
            return True
        if self._node is not None and self._node.removal.is_removed:
            return False
        return await self._waiters.wait(index, deadline_s)

    async def wait_stored(self, index: int, *, deadline_s: float) -> bool:
        """Like ``wait_applied``, but also wait until the entry is on our own disk.

        That can take longer: a follower applies an entry once a majority has stored it,
        even if the follower's own disk has not stored it yet.
        """
        if not await self.wait_applied(index, deadline_s=deadline_s):
            return False
        while self._node is None or self._node.journal.durable_index < index:
            if asyncio.get_running_loop().time() >= deadline_s:
                return False
            await asyncio.sleep(self._config.timing.tick_s)
        return True

    def may_apply(self, part: bytes) -> bool:
        """True if a log entry that is yet to be applied may contain ``part``.

        This searches the raw bytes of the unapplied entries. A caller can so find out
        whether a certain kind of command is still to come, for example after a restart.

        The result is always True while this replica is joining. It may have lost a disk
        that held more entries than its log has now.
        """
        if self._node is None or not self._node.eligibility.may_vote():
            return True
        return may_apply(self._node, lambda entry: part in entry)

    @property
    def applied_index(self) -> int:
        """Index up to which the log was applied here."""
        return self._ledger.index

    def save(self, at_ms: int, edit: ChunkEdit = iter) -> AsyncIterator[bytes]:
        """Return a backup file of the present state, as a stream of pieces.

        The module `offline` reads such files. The file records the wall time ``at_ms``.

        This method only makes a shallow copy of the state. A background thread (the
        bulk worker) then encodes that copy, only as fast as the caller reads the
        pieces. So the whole file is never in memory, and never on our disk.

        Raises NoLeader if the replica has not read its disk yet. The iterator raises
        RuntimeError if the replica stops.
        """
        term, worker = self._running().core.applied_term, self._surroundings.bulk_worker
        return saved(self.status(), term, self._ledger.snapshot(edit), at_ms, worker)

    def status(self) -> ClusterView:
        """Return the status of the cluster as this replica sees it."""
        if self._node is None:
            return before_start(self._config, stopping=self._stopping)
        readers = self._feed.readers() if self._feed else ()
        return describe(self._node, stopping=self._stopping, readers=readers)

    def glance(self) -> Glance:
        """Return the part of the status that may change at any moment."""
        if self._node is None:
            return Glance(Role.FOLLOWER, term=0, applied_index=0, caught_up=False)
        return glance(self._node)

    def counters(self) -> dict[str, float]:
        """Return counts since the start, for the metrics."""
        node, batcher = self._node, self._batcher
        if node is None or batcher is None:
            return {}
        return {
            **batcher.counters(),
            "duplicates": self._ledger.duplicates,
            "internal_refusals": self._ledger.refusals,
            **counters(node),
        }

    # -- stopping

    async def hand_over(self) -> None:
        """Mark this replica as stopping, and transfer its leadership, if it leads.

        Requests are still answered. New proposals are held back during the transfer,
        usually for some milliseconds, and then go to the new leader.
        """
        self._stopping = True
        self._has_started.set()
        self.leadership.update(is_leading=False)
        node, batcher = self._node, self._batcher
        if node is None or batcher is None:
            return
        loop = asyncio.get_running_loop()
        batcher.pause()
        node.eligibility.is_stopping = True
        node.wake()
        deadline_s = loop.time() + HAND_OVER_S
        while self._must_hand_over(node) and loop.time() < deadline_s:
            await asyncio.sleep(self._config.timing.tick_s)
        batcher.resume()

    async def stop(self) -> None:
        """Transfer the leadership, finish pending commands, and close everything.

        That includes the connections and the worker threads.
        """
        if not self._stopping:
            await self.hand_over()
        node, batcher, feed = self._node, self._batcher, self._feed
        if batcher is not None and feed is not None:
            loop = asyncio.get_running_loop()
            batcher.close()
            deadline_s = loop.time() + DRAIN_S
            while (feed.is_needed or not batcher.is_idle) and loop.time() < deadline_s:
                await asyncio.sleep(self._config.timing.tick_s)
            batcher.abandon(Stopping("this replica is shutting down"))
            feed.close()
        if self._joining is not None:
            self._joining.cancel()
        self._waiters.close()
        if node is not None:
            node.close()
        closing = asyncio.create_task(self._close(node))
        syncs_s = 0.0 if node is None else CLOSE_SYNCS * node.writer.usual_s
        # Split the timeout into two waits. If the process was suspended (SIGSTOP), the
        # first wait may time out before the event loop has seen that the disk work is
        # finished. The second wait then picks up that result.
        for _ in range(2):
            await asyncio.wait({closing}, timeout=(CLOSE_S + syncs_s) / 2)
        if not closing.done():
            self._surroundings.fatal("the disk did not answer while stopping")
        closing.result()

    async def _close(self, node: RaftNode | None) -> None:
        await self._surroundings.links.close()
        if node is not None:
            await node.write_rest()
        # Close the bulk worker (the thread for snapshots) before the log worker. When
        # one of its last jobs finishes, the result may still create a job for the log
        # worker.
        await self._surroundings.bulk_worker.close()
        if node is not None:
            await in_worker(self._surroundings.log_worker, node.writer.close)
        await self._surroundings.log_worker.close()

    @staticmethod
    def _must_hand_over(node: RaftNode) -> bool:
        if node.peers.connected().isdisjoint(node.core.quorum.voters):
            return False  # No connected peer could take over.
        return node.core.is_leader or node.core.leader is None


class Leadership:
    """Runs the leader-only tasks (duties) while this replica leads.

    If a duty returns or raises while this replica leads, the process ends: a leader
    that has silently stopped its health checks would be worse than no leader.
    """

    def __init__(self, fatal: Callable[[str], NoReturn]) -> None:
        self._fatal = fatal
        self._duties: dict[str, Duty] = {}
        # One lock per duty. A cancelled duty may still be running when this replica
        # becomes leader again, so the duty's next run waits for its lock.
        self._running: dict[str, asyncio.Lock] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self.is_leading = False

    def add(self, name: str, duty: Duty) -> None:
        """Register a duty. Call this before the replica starts."""
        self._duties[name] = duty
        self._running[name] = asyncio.Lock()

    def update(self, *, is_leading: bool) -> None:
        """Start or cancel the duties if the leadership has changed."""
        if is_leading == self.is_leading:
            return
        self.is_leading = is_leading
        if is_leading:
            loop = asyncio.get_running_loop()
            for name, duty in self._duties.items():
                self._tasks[name] = loop.create_task(self._run(name, duty))
        else:
            for task in self._tasks.values():
                task.cancel()
            self._tasks.clear()

    async def _run(self, name: str, duty: Duty) -> None:
        try:
            async with self._running[name]:
                await duty()
        except Exception as error:
            self._fatal(f"duty {name} failed: {type(error).__name__}: {error}")
        self._fatal(f"duty {name} ended while leading")


def readers_of(view: ClusterView) -> set[str]:
    """Return the names of the read replicas that any member knows of."""
    conditions = (member.condition for member in view.members)
    return {name for one in conditions if one for name in one.readers}


def saved(
    view: ClusterView, term: int, chunks: Iterable[bytes], at_ms: int, worker: Worker
) -> AsyncIterator[bytes]:
    """Return a backup file in pieces; ``chunks`` is the ledger's snapshot."""
    meta = SavedMeta(
        index=view.applied_index,
        term=term,
        cluster_id=view.cluster_id,
        epoch=view.epoch,
        members=tuple(member.node_id for member in view.members),
        saved_at_ms=at_ms,
    )
    return _in_pieces(encoded(meta, chunks), worker)


async def _in_pieces(frames: Iterator[bytes], worker: Worker) -> AsyncIterator[bytes]:
    """Yield the frames of a backup file, joined into larger pieces.

    ``frames`` is iterated in the thread of ``worker``, not on the event loop.
    """

    def draw() -> bytes:
        piece = bytearray()
        for frame in frames:
            piece += frame
            if len(piece) >= SAVED_PIECE_BYTES:
                break
        return bytes(piece)

    while piece := await in_worker(worker, draw):
        yield piece
