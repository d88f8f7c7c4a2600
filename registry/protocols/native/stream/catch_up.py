"""Keeps each stream up to date: individually while it is behind, then by broadcast.

    start --catch up--> broadcast --its connection is full--> wait until it has drained
      ^                                                                    |
      +--------------------------------------------------------------------+

Events are sent in blocks. A block holds the events that bring a client up to one log
index. That index is the block's event id.

Nothing is queued for a stream whose connection is full. Once the connection has
drained, the stream gets the current state of everything that has changed meanwhile. A
stream therefore needs at most the memory of its connection's buffers and of one block.

A block shows the state at its id, with one exception. After a ``reset``, sending the
whole list takes several iterations of the event loop, so some services in the block may
be newer than the id. The next block repeats those changes.

A stream that wants policies gets all policies in its first block and after each
``reset``. The reason is that the client's previous replica may have run an older
release that sent no policies.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence

from registry.discovery.hidden_names import Sees, sees_all
from registry.discovery.reads import Discovery
from registry.discovery.watch import Change, Watch, is_policy
from registry.errors import IndexUnknownHistory
from registry.protocols.native.stream.broadcast import Broadcast
from registry.protocols.native.stream.client_stream import SLOW, STOPPING, Stream
from registry.protocols.native.stream.event_source import EventSource
from registry.protocols.native.stream.event_text import (
    ID_PREFIX,
    PIECE_BYTES,
    Block,
    block,
    data_of,
    event_id,
    in_pieces,
    joined,
    keep_alive,
    parse_id,
    reset_event,
)
from registry.protocols.native.stream.policy_source import (
    PolicyMap,
    PolicySource,
    SinceOf,
)
from registry.replication.context import ReplicaContext

START = "start"
TOO_OLD = "too_old"
OTHER_HISTORY = "other_history"
# A stream is ended if its send buffer stays full for longer than this.
SLOW_S = 10.0
# A stream that has missed at most this many changes always gets just those changes,
# never the whole list again.
FEW_CHANGES = 250

# A block to send: the index that it leads up to, and its events in chunks.
Pending = tuple[int, AsyncIterator[bytes]]


class Feed:
    """All streams of one replica."""

    def __init__(
        self,
        context: ReplicaContext,
        watch: Watch,
        discovery: Discovery,
        sees: Sees = sees_all,
        since_s: SinceOf = lambda _: None,
        failing: dict[str, None] | None = None,
    ) -> None:
        """``failing`` is a queue of services whose calls have just begun to fail.

        The code that counts reported calls adds services to the queue. The broadcast
        takes each service out, and sends a ``report`` event to the service's callers.
        Callers may hold back the reports of their successful calls, and this event asks
        them to send those reports now.
        """
        self._watch = watch
        self._discovery = discovery
        self._source = EventSource(discovery, context.pacer, sees)
        self._policies = PolicySource(context, since_s)
        self._broadcast = Broadcast(
            context, watch, discovery, self._source, self._policies, failing
        )
        self._streams: dict[Stream, None] = {}
        self._is_stopping = False
        self._lane = context.pacer.lane("whole lists for streams")
        self._missed_lane = context.pacer.lane("missed changes")
        self._one_at_a_time = asyncio.Lock()
        self._events = 0
        # How many times a stream was sent a whole list.
        self.resets = 0
        # Streams that ended because their clients read too slowly.
        self.slow = 0

    def __len__(self) -> int:
        return len(self._streams)

    @property
    def events(self) -> int:
        """The number of events that were sent to all streams."""
        return self._events + sum([stream.events for stream in self._streams])

    async def resume(self, last_id: str, *, deadline_s: float) -> tuple[str, int]:
        """Decide how a reconnecting client continues after the event id ``last_id``.

        Return the reason why the client needs the whole list ("" if it does not), and
        the log index from ``last_id``. Waits until this replica has reached that index.
        Raises InvalidField, and the errors of ``Watch.confirm`` if the index cannot be
        confirmed now.
        """
        if not last_id:
            return START, 0
        cluster, index = parse_id(last_id)
        if cluster != self._discovery.cluster_id()[:ID_PREFIX]:
            return OTHER_HISTORY, 0
        try:
            await self._watch.confirm(index, deadline_s=deadline_s)
        except IndexUnknownHistory:
            return OTHER_HISTORY, 0
        return "", index

    async def follow(self, stream: Stream, reset: str = "") -> str:
        """Send all changes to a stream, and return the reason why it must end.

        ``reset`` is the reason why the stream must start from the beginning. If
        ``reset`` is empty, the client already has all changes up to ``stream.at``.
        """
        self._streams[stream] = None
        is_first = True
        try:
            while not self._is_stopping:
                await self._catch_up(stream, reset, is_first)
                reset, is_first = "", False
                await self._broadcast.join(stream)
                await self._drained(stream)
            return STOPPING
        except TimeoutError:
            self.slow += 1
            return SLOW
        finally:
            del self._streams[stream]
            self._events += stream.events

    async def routing(self, name: str) -> tuple[int, Sequence[bytes]]:
        """Return an index and the JSON body for `GET /services/{name}/routing`.

        The body has the same data as a new stream would get for the service.
        """
        found = await self._source.routed(name)
        event = await self._policies.event(name, found.policy)
        # Yield to the event loop, because the event is large if thousands of instances
        # are in slow start.
        await self._lane.pause()
        head = data_of(event).removesuffix(b"}") + b',"instances":['
        return found.index, [head, *found.instances, b"]}"]

    def stop(self) -> None:
        """End all streams. Their clients continue at other replicas."""
        self._is_stopping = True
        self._broadcast.stop()
        for stream in list(self._streams):
            stream.end(STOPPING)

    async def _catch_up(self, stream: Stream, reset: str, is_first: bool) -> None:
        """Send a stream its missed changes, until it can join the broadcast."""
        while True:
            missed = None if reset else await self._missed(stream, is_first)
            to, pieces = missed or await self._everything(stream, reset or TOO_OLD)
            await self._send(stream, pieces, to)
            stream.at, reset, is_first = to, "", False
            if to >= self._broadcast.at:
                return

    async def _missed(self, stream: Stream, is_first: bool) -> Pending | None:
        """Return a block with the changes that a stream has missed.

        Return None if the changes are no longer kept, or if there are at least as many
        changes as instances. In that case a whole list is cheaper, because it is
        rendered once for all streams.

        Only one stream is handled at a time, because thousands reconnect together after
        a network failure, and each needs memory for its events.
        """
        async with self._one_at_a_time:
            to = self._discovery.index
            changes = self._watch.since(stream.at, stream.names)
            if changes and stream.names is None:
                changes = [c for c in changes if stream.wants(c[1][0])]
            if changes is None or self._is_whole_list_shorter(changes, stream):
                return None
            # There has been no await since ``to`` was read, so the catalog still has
            # the state at that index.
            policies: PolicyMap = {}
            if stream.wants_policies and is_first:
                policies = self._policies.wanted_by(stream)
            elif stream.wants_policies:
                policies = self._policies.changed(changes)
            found = await self._source.changed(changes)
            # Yield to the event loop, as rendering may have taken milliseconds.
            if changes or policies:
                await self._missed_lane.pause()

        async def pieces() -> AsyncIterator[bytes]:
            async for event in self._policies.events(policies, skips_defaults=is_first):
                yield event
            for piece in in_pieces(one for some in found.values() for _, one in some):
                yield piece

        return to, pieces()

    def _is_whole_list_shorter(self, changes: list[Change], stream: Stream) -> bool:
        if len(changes) <= FEW_CHANGES:
            return False
        keys = {key for _, key in changes if not is_policy(key)}
        size = self._discovery.size(stream.names, with_remote=bool(stream.datacenters))
        return bool(keys) and len(keys) >= size

    async def _everything(self, stream: Stream, reason: str) -> Pending:
        """Return the state of everything that the stream wants."""
        self.resets += 1
        policies: PolicyMap = {}
        if stream.wants_policies:
            # Yield to the event loop first, as each stream may need thousands of
            # policies.
            await self._lane.pause()
            policies = self._policies.wanted_by(stream)
        names = stream.names or self._discovery.names(stream.datacenters, stream.part)

        async def pieces() -> AsyncIterator[bytes]:
            yield reset_event(reason)
            for name in sorted(names):
                for piece in await self._source.whole(name):
                    yield piece
            # Send the policies last. A policy event lists the addresses of lost
            # instances (`vacated`). By coming last, the event also includes the
            # instances that were lost while the block was being sent.
            async for event in self._policies.events(policies, skips_defaults=True):
                yield event

        return self._discovery.index, pieces()

    async def _send(
        self, stream: Stream, pieces: AsyncIterator[bytes], to: int
    ) -> None:
        """Send a block no faster than the client reads it."""
        # Do not send a piece until the next one has arrived. The piece may turn out to
        # end the block, and the event id must then be appended to it.
        waiting: list[bytes] = []
        size = 0
        async for piece in pieces:
            if size >= PIECE_BYTES:
                stream.write(Block(joined([*waiting, b""])))
                waiting, size = [], 0
                await self._lane.pause()
                await self._drained(stream)
            waiting.append(piece)
            size += len(piece)
        # If there are no events, a keep-alive tells the client that it is up to date.
        at = self._id(to)
        stream.write(block(waiting, at) if waiting else keep_alive(at))

    async def _drained(self, stream: Stream) -> None:
        """Wait for the client to read. Raises TimeoutError."""
        async with asyncio.timeout(SLOW_S):
            await stream.wire.drained()

    def _id(self, index: int) -> str:
        return event_id(self._discovery.cluster_id(), index)
