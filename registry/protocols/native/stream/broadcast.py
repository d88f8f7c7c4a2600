"""Sends changes to many streams at once.

A broadcast contains all changes since the previous broadcast began. It is rendered
once, and written to every stream that wants any of those changes. The writes are spread
over several iterations of the event loop. Changes that arrive during a broadcast go
into the next broadcast.

With few streams, each change is therefore sent immediately. With very many streams,
changes are batched, and the event loop is never blocked for long.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable

import structlog

from registry.discovery.members import MemberList
from registry.discovery.reads import Discovery
from registry.discovery.watch import ANYTHING, Change, Watch, is_policy
from registry.protocols.native.stream.client_stream import FAILED, Stream
from registry.protocols.native.stream.event_source import Events, EventSource
from registry.protocols.native.stream.event_text import (
    Block,
    age_event,
    block_pieces,
    event_id,
    keep_alive,
    members_event,
    report_event,
)
from registry.protocols.native.stream.link_news import LinkAgeSender
from registry.protocols.native.stream.policy_source import PolicySource
from registry.replication.context import ReplicaContext
from registry.support.names.member_list import tag_of
from registry.support.names.remote_names import is_among

KEEP_ALIVE_S = 15.0
# How often to check whether the leader has gone silent, a link to another datacenter
# has fallen behind, or calls to a service have begun to fail.
CHECK_EVERY_S = 1.0
# Streams are notified if this replica has not heard from the leader for this long. A
# normal election takes less time.
SILENT_MS = 3_000

_log = structlog.stdlib.get_logger()


class Broadcast:
    """Sends changes to the streams that are up to date.

    The sending task runs only while at least one stream is up to date.

    Invariant: each stream already has all the events that it wants up to the index
    ``at``, or will get them from the broadcast in progress.
    """

    def __init__(
        self,
        context: ReplicaContext,
        watch: Watch,
        discovery: Discovery,
        source: EventSource,
        policies: PolicySource,
        failing: dict[str, None] | None,
    ) -> None:
        self._failing = failing
        self._watch = watch
        self._discovery = discovery
        self._clock = context.clock
        self._lane = context.pacer.lane("broadcast")
        self._source = source
        self._policies = policies
        self._links = LinkAgeSender(context)
        self._members = MemberList(context)
        # The version tag of the member list that was last sent to the streams.
        self._members_tag = ""
        # The streams in the broadcast. Each has a future that completes when the stream
        # is removed from the broadcast.
        self._present: dict[Stream, asyncio.Future[None]] = {}
        # The streams by the service that they watch. The key None means all services.
        self._by_name: dict[str | None, dict[Stream, None]] = {}
        # Maps each linked datacenter to the number of streams that want its services.
        self._datacenters: Counter[str] = Counter()
        self._running: asyncio.Task[None] | None = None
        self._is_stopping = False
        # True if some stream may have been told that the leader is silent.
        self._has_sent_age = False
        # True if some stream may have been told that a link is not current.
        self._has_late_links = False
        self.at = 0

    async def join(self, stream: Stream) -> None:
        """Add a stream to the broadcast, and wait until it falls behind.

        The stream must already have all events up to the index ``self.at``. When this
        method returns, the stream has left the broadcast, and must catch up on its own.
        """
        if not self._present:
            self.at = stream.at
        self._has_sent_age |= stream.knows_silence
        self._links.tell(stream)
        self._has_late_links |= bool(stream.late_links)
        self._tell_members(stream)
        left = self._present[stream] = asyncio.get_running_loop().create_future()
        for name in stream.names or (None,):
            self._by_name.setdefault(name, {})[stream] = None
        self._datacenters.update(stream.datacenters)
        if self._running is None or self._running.done():
            self._running = asyncio.create_task(self._run())
        try:
            await left
        finally:
            self._leave(stream)

    def _leave(self, stream: Stream) -> None:
        """Remove a stream from the broadcast. It must catch up before it rejoins."""
        left = self._present.pop(stream, None)
        if left is None:
            return
        for name in stream.names or (None,):
            wanting = self._by_name[name]
            del wanting[stream]
            if not wanting:
                del self._by_name[name]
        if stream.datacenters:
            self._datacenters -= Counter(stream.datacenters)
        if not left.done():
            left.set_result(None)

    def stop(self) -> None:
        """Stop sending, even to streams that join during the shutdown."""
        self._is_stopping = True
        if self._running is not None:
            self._running.cancel()

    async def _run(self) -> None:
        try:
            next_keep_alive_s = self._clock.now_s() + KEEP_ALIVE_S
            check_s = self._clock.now_s() + CHECK_EVERY_S
            while self._present and not self._is_stopping:
                if await self._watch.wait(ANYTHING, self.at, deadline_s=check_s):
                    await self._send_changes()
                is_keep_alive = self._clock.now_s() >= next_keep_alive_s
                if is_keep_alive:
                    next_keep_alive_s = self._clock.now_s() + KEEP_ALIVE_S
                    await self._keep_alive()
                await self._send_age(again=is_keep_alive)
                if is_keep_alive or self._clock.now_s() >= check_s:
                    check_s = self._clock.now_s() + CHECK_EVERY_S
                    await self._ask_for_reports()
                    await self._send_link_ages(again=is_keep_alive)
                    await self._send_members(again=is_keep_alive)
        except Exception:
            _log.critical("Event streams ended by a defect", exc_info=True)
            for stream in list(self._present):
                stream.end(FAILED)

    # -- changes

    async def _send_changes(self) -> None:
        began, self.at = self.at, self._discovery.index
        changes = self._watch.since(began)
        if changes is None:
            for stream in list(self._present):
                self._leave(stream)
            return
        wanted = self._by_name
        changes = [
            change
            for change in changes
            if change[1][0] in wanted
            or (None in wanted and is_among(change[1][0], self._datacenters))
        ]
        plain, with_policies = await self._render(changes)
        blocks: dict[object, list[Block]] = {}
        async for stream in self._lane.paced(self._wanting(with_policies)):
            if stream not in self._present or stream.at >= self.at:
                # The stream has left the broadcast, or already has these changes.
                continue
            after = max(stream.at, began)
            if stream.wire.is_full:
                stream.at = after
                self._leave(stream)
                continue
            events = with_policies if stream.wants_policies else plain
            names = None
            if stream.names is not None:
                names = tuple([name for name in events if name in stream.names])
            key = (after, names, stream.datacenters, stream.part, events is plain)
            if key not in blocks:
                if names is None:
                    names = tuple(filter(stream.wants, events))
                blocks[key] = self._block(events, names, after)
            for piece in blocks[key]:
                stream.write(piece)
            stream.at = self.at

    async def _render(self, changes: list[Change]) -> tuple[Events, Events]:
        """Return the events for the changes twice: without and with policy events.

        If no policy has changed, both results are the same object.
        """
        indexes: dict[str, int] = {key[0]: at for at, key in changes if is_policy(key)}
        policies = self._policies.of(indexes)
        plain = await self._source.changed(changes)
        if not policies:
            return plain, plain
        events = dict(plain)
        async for name, policy in self._lane.paced(policies.items()):
            event = await self._policies.render(name, policy)
            events[name] = [*plain.get(name, ()), (indexes[name], event)]
        return plain, events

    def _wanting(self, names: Iterable[str]) -> list[Stream]:
        found: dict[Stream, None] = {}
        for name in (None, *names):
            found |= self._by_name.get(name, {})
        return list(found)

    def _block(self, events: Events, names: tuple[str, ...], after: int) -> list[Block]:
        newer = [
            event for name in names for index, event in events[name] if index > after
        ]
        return block_pieces(newer, self._id()) if newer else []

    # -- messages other than catalog changes

    async def _keep_alive(self) -> None:
        """Send a keep-alive with the current event id.

        A client of a service that rarely changes can then resume from a recent id.
        """
        if not self._watch.has_changed(ANYTHING, self.at):
            self.at = self._discovery.index
        sign, at = keep_alive(self._id()), self.at
        async for stream in self._lane.paced(list(self._present)):
            if stream in self._present and stream.at <= at and not stream.wire.is_full:
                stream.write(sign)

    async def _send_age(self, *, again: bool) -> None:
        """Notify streams when the leader goes silent, and when it is back.

        See invariant I10 in docs/internals/architecture.md.
        """
        silent_ms = self._discovery.silent_ms()
        is_silent = silent_ms >= SILENT_MS
        if not (is_silent or self._has_sent_age):
            # Return early in the common case, as this method runs after every change.
            return
        message = age_event(silent_ms if is_silent else 0)
        uninformed = [
            stream
            for stream in self._present
            if stream.knows_silence != is_silent or (is_silent and again)
        ]
        async for stream in self._lane.paced(uninformed):
            if stream in self._present and not stream.wire.is_full:
                stream.write(message)
                stream.knows_silence = is_silent
        self._has_sent_age = any(stream.knows_silence for stream in self._present)

    async def _ask_for_reports(self) -> None:
        while self._failing:
            name, _ = self._failing.popitem()
            event = report_event(name)
            async for stream in self._lane.paced(self._wanting([name])):
                is_wanted = stream.defers and (stream.names or stream.wants(name))
                if is_wanted and stream in self._present:
                    stream.write(event)
            await self._lane.pause()

    async def _send_link_ages(self, *, again: bool) -> None:
        if not (self._has_late_links or self._links.is_any_late()):
            return
        async for stream in self._lane.paced(list(self._present)):
            if stream in self._present and not stream.wire.is_full:
                self._links.tell(stream, again=again)
        self._has_late_links = any(stream.late_links for stream in self._present)

    async def _send_members(self, *, again: bool) -> None:
        """Send the list of cluster members if it has changed.

        With ``again``, also send it to streams that missed it because their connection
        was full.
        """
        if text := self._members.news_for("" if again else self._members_tag):
            self._members_tag = tag_of(text)
            following = [stream for stream in self._present if stream.members_tag]
            async for stream in self._lane.paced(following):
                if stream in self._present:
                    self._tell_members(stream)

    def _tell_members(self, stream: Stream) -> None:
        text = stream.members_tag and self._members.news_for(stream.members_tag)
        if text and not stream.wire.is_full:
            stream.members_tag = tag_of(text)
            stream.write(members_event(text))

    def _id(self) -> str:
        return event_id(self._discovery.cluster_id(), self.at)
