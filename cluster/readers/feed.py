"""The member's side of read replicas: sends status and entries, and accepts writes.

Every read replica is connected to every member, but only one member (its feeder) sends
it the applied entries. Nothing here takes part in Raft: a read replica's writes are
added to this member's own batches.
"""

import asyncio
from collections import ChainMap
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

import msgspec

from cluster.errors import ClusterError, Overloaded
from cluster.ledger import Ledger
from cluster.members import READER_ID, Members, is_reader
from cluster.ports import LinkEvents, Surroundings
from cluster.raft.questions import Handler, Questions
from cluster.raft.recovery import in_worker
from cluster.raft.wire import Answer, Question
from cluster.readers import messages
from cluster.readers.backlog import Backlog
from cluster.readers.messages import (
    Call,
    Entries,
    Failure,
    Hello,
    Piece,
    Poll,
    Relay,
    Reply,
    Status,
    Subscribe,
    Write,
    Written,
)
from cluster.state_machine import POSITIONS_PER_INDEX, Applied, Withdrawn
from cluster.status import ClusterView, MemberView

MAX_READERS = 32
# Flow control: the feed pauses once this many of the bytes sent to a read replica are
# still unprocessed.
WINDOW_BYTES = 4 * 1024 * 1024
# After sending entries, the feed pauses this long to collect the next ones into one
# message.
GATHER_S = 0.005
# A write is delayed this long if the previous write came from a different read replica.
# Writes of several read replicas then share one log entry, so the number of entries
# does not grow with the number of read replicas.
PACE_S = 0.01
# The most unfinished writes per read replica; more are refused as overloaded. A read
# replica waits for only one write at a time, but this member may still be running
# earlier writes that the read replica has stopped waiting for.
MAX_WRITES = 16
# A read replica is disconnected if it processes no data for this long. Snapshots are
# sent one at a time, so a stuck read replica could otherwise block the others.
STUCK_S = 30.0
# If a read replica was silent for SILENT_S before its connection ended, it may not have
# stopped. It may be partitioned from us, and still serve clients. So we remember it for
# MISSED_S. During that time, `Replica.ask` lists it among the replicas that did not
# answer.
SILENT_S, MISSED_S = 2.0, 600.0


class Member(Protocol):
    """What the feed uses of `cluster.replica.Replica`."""

    def status(self) -> ClusterView: ...

    async def propose_all(
        self, commands: list[bytes], withdrawn: Withdrawn, *, deadline_s: float
    ) -> Applied[list[bytes]]: ...

    async def barrier(self, *, deadline_s: float) -> int: ...

    async def catch_up(self, *, deadline_s: float) -> int | None: ...

    async def finalize(self, *, deadline_s: float) -> int: ...

    async def add_member(self, node_id: str, *, deadline_s: float) -> Members: ...

    async def remove_member(self, node_id: str, *, deadline_s: float) -> Members: ...


@dataclass(slots=True, eq=False)
class _Reader:
    peer: str
    hello: Hello
    heard_s: float
    poll: Poll | None = None
    # True while the read replica depends on this member. Set when the read replica
    # subscribes or writes, and then updated from each of its polls.
    needs_us: bool = False
    feeding: asyncio.Task[None] | None = None
    subscription: int = 0
    # The index of the last entry that was sent; 0 while the read replica awaits a
    # snapshot.
    index: int = 0
    sent_bytes: int = 0
    taken_bytes: int = 0
    writes: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def name(self) -> str:
        return _name_of(self.peer)

    @property
    def has_room(self) -> bool:
        return self.sent_bytes - self.taken_bytes < WINDOW_BYTES


class Feed:
    """Serves the read replicas that are connected to this member.

    The events of all connections arrive here. This class handles those of read
    replicas, and passes those of other members on to Raft.

    Invariant: while any read replica is connected, every entry that the ledger applies
    is also added to the backlog, from which we send entries to the read replicas.
    """

    def __init__(
        self,
        member: Member,
        ledger: Ledger,
        raft: LinkEvents,
        surroundings: Surroundings,
        *,
        handlers: Mapping[str, Handler],
        lag_s: Callable[[], float | None],
        backlog_bytes: int,
        has_tokens: bool,
        first_number: int,
    ) -> None:
        self._member, self._ledger, self._raft = member, ledger, raft
        self._surroundings = surroundings
        self._lag_s, self._has_tokens = lag_s, has_tokens
        self._loop = asyncio.get_running_loop()
        self._backlog = Backlog(ledger, backlog_bytes)
        self._readers: dict[str, _Reader] = {}
        # Maps a read replica to its accepted hello. ``on_connected`` removes the hello,
        # later in the same iteration of the event loop.
        self._hellos: dict[str, Hello] = {}
        # The read replicas that fell silent and then disconnected. Each maps to the
        # time until which ``names`` still lists it.
        self._missed: dict[str, float] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._sending_snapshot = asyncio.Lock()
        # The latest write from a read replica, as (time at which we propose it, read
        # replica that sent it). The time is in the future while we delay that write
        # (see PACE_S).
        self._released: tuple[float, str] = (0.0, "")
        self._questions = Questions(
            "", self._send, first_number=first_number, report=surroundings.report
        )
        own = {messages.CALL: self._call, messages.RELAY: self._relay}
        self._questions.handlers = ChainMap(own, handlers)  # type: ignore[arg-type]

    # -- methods that the member's `Replica` calls

    def applied(self, entry: bytes | None) -> None:
        """Note that the ledger has applied ``entry``, or a snapshot if it is None."""
        if not self._readers:
            return
        if entry is None:
            self._backlog.restart()
        else:
            self._backlog.add(entry)
        for reader in self._readers.values():
            reader.changed.set()

    def readers(self) -> tuple[MemberView, ...]:
        """Return the connected read replicas."""
        now_s = self._loop.time()
        return tuple(
            MemberView(
                one.name,
                one.hello.advertise,
                connected=True,
                applied_index=one.poll.index if one.poll else None,
                contact_age_s=now_s - one.heard_s,
                schema=one.hello.schema,
                votes=False,
                condition=one.poll.condition if one.poll else None,
                feeder=one.poll.feeder if one.poll else "",
            )
            for _, one in sorted(self._readers.items())
        )

    def names(self) -> tuple[str, ...]:
        """Return the names of the read replicas that may be serving clients.

        These are the connected ones, and those that recently went silent and then
        disconnected (see MISSED_S).
        """
        now_s = self._loop.time()
        self._missed = {p: at_s for p, at_s in self._missed.items() if at_s > now_s}
        return tuple(sorted(map(_name_of, {*self._readers, *self._missed})))

    async def ask(
        self, name: str, topic: str, body: bytes, deadline_s: float
    ) -> bytes | None:
        """Return a read replica's answer, or None if it gave none."""
        peer = f"{READER_ID}/{name}"
        if peer not in self._readers:
            return None
        return await self._questions.ask(peer, topic, body, deadline_s)

    @property
    def is_needed(self) -> bool:
        """True while a read replica depends on this member."""
        return any(one.needs_us for one in self._readers.values())

    def close(self) -> None:
        """Cancel all work."""
        self._questions.close()
        for task in self._tasks:
            task.cancel()

    # -- LinkEvents

    def hello(self) -> bytes:
        return self._raft.hello()

    def knows_trials(self, peer: str) -> bool:
        return self._raft.knows_trials(peer)

    def on_refused(self, peer: str, reason: str) -> None:
        if not is_reader(peer):
            self._raft.on_refused(peer, reason)

    def on_hello(self, peer: str, hello: bytes) -> str | None:
        if not is_reader(peer):
            return self._raft.on_hello(peer, hello)
        try:
            said = msgspec.msgpack.decode(hello, type=Hello)
        except msgspec.MsgspecError, UnicodeDecodeError:
            return "bad_hello"
        former = self._readers.get(peer)
        if said.schema < self._ledger.min_schema:
            return messages.OLDER_VERSION
        if self._has_tokens and not said.has_tokens:
            return messages.NO_TOKENS
        if former is None and len(self._readers) >= MAX_READERS:
            return messages.TOO_MANY
        is_alive = former is not None and self._loop.time() - former.heard_s < SILENT_S
        is_other = former is not None and former.hello.incarnation != said.incarnation
        members = (one.node_id for one in self._member.status().members)
        if (is_alive and is_other) or _name_of(peer) in members:
            return messages.SAME_NAME
        self._hellos[peer] = said
        return None

    def on_connected(self, peer: str) -> None:
        if not is_reader(peer):
            return self._raft.on_connected(peer)
        self._forget(peer)
        if not self._readers:
            self._backlog.restart()
        self._readers[peer] = _Reader(peer, self._hellos.pop(peer), self._loop.time())
        self._missed.pop(peer, None)
        self._surroundings.report("read replica connected", {"name": _name_of(peer)})

    def on_disconnected(self, peer: str) -> None:
        if not is_reader(peer):
            return self._raft.on_disconnected(peer)
        reader, now_s = self._readers[peer], self._loop.time()
        if now_s - reader.heard_s > SILENT_S and len(self._missed) < MAX_READERS:
            self._missed[peer] = now_s + MISSED_S
        self._forget(peer)
        self._surroundings.report("read replica disconnected", {"name": reader.name})

    def _forget(self, peer: str) -> None:
        if (reader := self._readers.pop(peer, None)) is not None:
            self._unsubscribe(reader)
            self._questions.forget(peer)
        if not self._readers:
            self._backlog.restart()  # This frees the backlog's memory.

    def on_frame(self, peer: str, frame: bytes) -> None:
        if not is_reader(peer):
            return self._raft.on_frame(peer, frame)
        reader = self._readers[peer]
        reader.heard_s = self._loop.time()
        match message := messages.decode(messages.to_member, frame):
            case Poll():
                self._on_poll(reader, message)
            case Subscribe():
                self._unsubscribe(reader)
                reader.needs_us, reader.subscription = True, message.subscription
                reader.feeding = self._begin(self._feed(reader, message.index))
            case Write():
                reader.needs_us = True
                self._begin(self._write(reader, message))
            case Question():
                self._questions.on_question(peer, message)
            case Answer():
                self._questions.on_answer(peer, message)

    def _send(self, peer: str, message: msgspec.Struct) -> bool:
        return self._surroundings.links.send(peer, messages.encode(message))

    def _begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()):
            # An error in serving read replicas must never stop a member. Disconnect
            # them instead; they will reconnect.
            self._surroundings.report("cannot feed", {"reason": repr(error)})
            for peer in tuple(self._readers):
                self._surroundings.links.drop(peer)

    def _on_poll(self, reader: _Reader, poll: Poll) -> None:
        view = self._member.status()
        reader.poll, reader.needs_us = poll, poll.is_needed
        if poll.feeder != view.node_id:
            self._unsubscribe(reader)
        elif poll.subscription == reader.subscription:
            reader.taken_bytes = poll.taken_bytes
            reader.changed.set()
        own = self._surroundings.condition()
        members = tuple(
            replace(one, condition=own) if one.node_id == view.node_id else one
            for one in view.members
        )
        view = replace(view, members=members)
        lag_s, reached = self._lag_s() or 0.0, self._surroundings.links.peer_addresses()
        self._send(reader.peer, Status(poll.sent_s, view, lag_s, reached))

    # -- feeding

    def _unsubscribe(self, reader: _Reader) -> None:
        if reader.feeding is not None:
            reader.feeding.cancel()
        reader.feeding = None
        reader.index = reader.sent_bytes = reader.taken_bytes = 0

    async def _feed(self, reader: _Reader, index: int) -> None:
        """Send the read replica all entries after ``index``, until cancelled.

        The first message is sent at once, even if it has no entries. Its CRC tells the
        read replica whether its own state matches this cluster's history.
        """
        backlog = self._backlog
        while index > backlog.last:
            deadline_s = self._loop.time() + SILENT_S
            if await self._member.catch_up(deadline_s=deadline_s) is not None:
                # We now have all acknowledged writes. If the read replica is still
                # ahead of us, it has applied entries that the cluster has lost. Start
                # from our own last entry anyway. The read replica will notice the
                # mismatch, and start over.
                index = min(index, backlog.last)
            else:
                await asyncio.sleep(SILENT_S / 20)
        reader.index = index
        while True:
            while reader.index < backlog.first:
                await self._send_snapshot(reader)
            self._send_entries(reader)
            await asyncio.sleep(GATHER_S)
            await self._wait_for_room(reader)
            while reader.index >= backlog.last:
                reader.changed.clear()
                await reader.changed.wait()

    def _send_entries(self, reader: _Reader) -> None:
        if self._backlog.first <= reader.index <= self._backlog.last:
            entries, crc = self._backlog.after(reader.index)
            reader.index += len(entries)
            self._push(reader, Entries(reader.subscription, reader.index, entries, crc))

    async def _send_snapshot(self, reader: _Reader) -> None:
        reader.index = 0
        async with self._sending_snapshot:
            index, chunks = self._ledger.index, iter(self._ledger.snapshot())
            chunk: bytes | None = b""
            while chunk is not None:
                await self._wait_for_room(reader)
                worker = self._surroundings.bulk_worker
                chunk = await in_worker(worker, lambda: next(chunks, None))
                self._push(reader, Piece(reader.subscription, chunk))
        reader.index = index

    def _push(self, reader: _Reader, message: Piece | Entries) -> None:
        frame = messages.encode(message)
        reader.sent_bytes += len(frame)
        self._surroundings.links.send(reader.peer, frame)

    async def _wait_for_room(self, reader: _Reader) -> None:
        stuck_s = self._loop.time() + STUCK_S
        while not reader.has_room:
            if self._loop.time() > stuck_s:
                self._surroundings.links.drop(reader.peer)
            reader.changed.clear()
            # Each poll from the read replica sets this event.
            await reader.changed.wait()

    def _hurry(self, reader: _Reader) -> None:
        """Send pending entries now: a client of the read replica awaits a write."""
        if reader.has_room and 0 < reader.index < self._backlog.last:
            self._send_entries(reader)

    # -- writes and questions

    async def _write(self, reader: _Reader, write: Write) -> None:
        member, deadline_s = self._member, self._loop.time() + write.within_s
        reader.writes += 1
        try:
            if reader.writes > MAX_WRITES:
                raise Overloaded(
                    f"{MAX_WRITES} writes of this read replica are waiting"
                )
            await self._pace(reader)
            if write.commands:
                done = await member.propose_all(
                    write.commands, tuple, deadline_s=deadline_s
                )
                written = Written(write.number, done.position, done.outcome)
            else:
                index = await member.barrier(deadline_s=deadline_s)
                written = Written(write.number, index * POSITIONS_PER_INDEX)
        except ClusterError as error:
            written = Written(write.number, failure=Failure.of(error))
        finally:
            reader.writes -= 1
        if self._readers.get(reader.peer) is reader:
            self._hurry(reader)
            self._send(reader.peer, written)

    async def _pace(self, reader: _Reader) -> None:
        (at_s, writer), now_s = self._released, self._loop.time()
        if at_s < now_s:
            at_s = now_s if writer == reader.peer else now_s + PACE_S
        self._released = at_s, reader.peer
        if at_s > now_s:
            await asyncio.sleep(at_s - now_s)

    async def _call(self, body: bytes) -> bytes:
        call, member = msgspec.msgpack.decode(body, type=Call), self._member
        deadline_s = self._loop.time() + call.within_s
        value: int | Members | None
        try:
            match call.method:
                case "add_member":
                    value = await member.add_member(call.node_id, deadline_s=deadline_s)
                case "remove_member":
                    value = await member.remove_member(
                        call.node_id, deadline_s=deadline_s
                    )
                case "finalize":
                    value = await member.finalize(deadline_s=deadline_s)
                case "catch_up":
                    value = await member.catch_up(deadline_s=deadline_s)
                case _:
                    raise ValueError(call.method)
        except ClusterError as error:
            return messages.encode(Reply(failure=Failure.of(error)))
        return messages.encode(Reply(value))

    async def _relay(self, body: bytes) -> bytes:
        relay = msgspec.msgpack.decode(body, type=Relay)
        deadline_s = self._loop.time() + relay.within_s
        return await self.ask(relay.reader, relay.topic, relay.body, deadline_s) or b""


def _name_of(peer: str) -> str:
    return peer.partition("/")[2]
