"""Manages all open streams: admits them, notifies them of changes, and ends them."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from functools import partial
from typing import Protocol

from registry.errors import (
    BodyTimeout,
    NotCaughtUp,
    RegistryError,
    Stopping,
    TooManyWatchers,
)
from registry.http.fillers import use_of
from registry.limits.budgets.holdings import Holdings
from registry.protocols.xds.grpc.pool import Peer
from registry.protocols.xds.grpc.stream import Call, Shared, Stream, Wire
from registry.routing.callers.lookups import Seen
from registry.wire.limits import LimitUse

# After notifying all streams of changes, pause this long. Changes that arrive meanwhile
# are batched.
PAUSE_S = 0.02
_STOPPING = "this replica is shutting down; ask another one"
_OLD = "a replica is back, so streams end to spread the clients; connect again"


class Served(Protocol):
    """The interface of a stream. Either method may raise RegistryError to end it."""

    async def run(self) -> None: ...
    def check(self, now_s: float) -> None: ...


class OpenStreams[S: Served](ABC):
    """All open streams of one kind: discovery streams or access log streams."""

    def __init__(self, shared: Shared, max_streams: int) -> None:
        self._max_streams = max_streams
        self._shared = shared
        self._open: dict[S, asyncio.Task[None]] = {}
        # A stream is charged to its client's address until its first message presents a
        # token.
        self._held: Holdings[S] = Holdings()
        # For each stream that ``_end`` has cancelled: the error to send to its client.
        self._reasons: dict[S, RegistryError] = {}
        self._is_stopping = False
        self.cut_off = 0

    @abstractmethod
    def _new(self, call: Call, wire: Wire) -> S: ...

    def __len__(self) -> int:
        return len(self._open)

    async def serve(self, call: Call, wire: Wire) -> None:
        """Serve one stream until its client ends it. Raises RegistryError."""
        shared = self._shared
        await shared.lane.pause()
        if self._is_stopping:
            raise Stopping(_STOPPING)
        if not shared.context.view().caught_up:
            raise NotCaughtUp("this replica has not caught up; ask another one")
        stream, peer = self._new(call, wire), Peer(call.caller.address, call.peer)
        with shared.pool.holding(stream, peer, partial(self._end, stream)):
            await self._run(stream, call)

    async def _run(self, stream: S, call: Call) -> None:
        self._claim(stream, call.caller.address)
        self._open[stream] = task = asyncio.create_task(stream.run())
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
            del self._open[stream]
            self._held.remove(stream)
            reason = self._reasons.pop(stream, None)
        if reason is not None and task.cancelled():
            raise reason
        task.result()

    def _claim(self, stream: S, user: str) -> None:
        self._held.remove(stream)
        if why := self._held.refusal(user, self._max_streams):
            raise TooManyWatchers(
                f"this replica has {self._max_streams} streams, and {why}; ask another"
                " replica"
            )
        self._shared.pool.claim(stream, user)
        self._held.put(user, stream)

    def stop(self) -> None:
        """End all streams and take no new ones, so that the clients go elsewhere."""
        self._is_stopping = True
        self.end_all(lambda: Stopping(_STOPPING))

    def end_all(self, reason: Callable[[], RegistryError]) -> None:
        for stream in self._open:
            self._end(stream, reason())

    async def run(self) -> None:
        """Check the streams, until cancelled."""
        # Use a separate lane (a queue of the pacer). In the lane that the streams use,
        # these checks would have to wait behind all the busy streams.
        shared, lane = self._shared, self._shared.context.pacer.lane("xds checks")
        while True:
            await asyncio.sleep(shared.bounds.check_every_s)
            for stream in list(self._open):
                await lane.pause()
                try:
                    stream.check(shared.context.clock.now_s())
                except RegistryError as error:
                    self.cut_off += isinstance(error, BodyTimeout)
                    self._end(stream, error)

    def _end(self, stream: S, reason: RegistryError) -> None:
        if stream in self._open:
            self._reasons[stream] = reason
            self._open[stream].cancel()


class Streams(OpenStreams[Stream]):
    """All open discovery streams."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared, shared.bounds.streams)
        # The services that have changed since the streams were last notified. None
        # means all services.
        self._changes: set[str] | None = set()
        self._has_changes = asyncio.Event()
        shared.context.lookups.add_watches(self._lookups)
        shared.context.quotas.add_source(self._uses)

    def _uses(self) -> Iterator[LimitUse]:
        for name, held, limit in (
            ("xds_streams", self._held, self._max_streams),
            ("xds_resources", self._shared.names, self._shared.bounds.names_in_all),
        ):
            yield use_of(name, held.used, limit, held, Stream.filler)

    def _lookups(self) -> Iterator[Seen]:
        for stream in list(self._open):
            yield from stream.lookups()

    def _new(self, call: Call, wire: Wire) -> Stream:
        return Stream(self._shared, call, wire, self._claim)

    async def _run(self, stream: Stream, call: Call) -> None:
        context = self._shared.context
        end = partial(self._end, stream, Stopping(_OLD))
        context.lifetimes.xds_streams[end] = context.clock.now_s()
        try:
            await super()._run(stream, call)
        finally:
            context.lifetimes.xds_streams.pop(end, None)

    def changed(self, services: set[str] | None) -> None:
        """Record the services whose resources may have changed. None means all."""
        if not self._open:
            return
        if services is None:
            self._changes = None
        elif self._changes is not None:
            self._changes |= services
        self._has_changes.set()

    async def run(self) -> None:
        """Notify the streams of changes, and check the streams, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._pass_changes_on())
            group.create_task(super().run())

    async def _pass_changes_on(self) -> None:
        while True:
            await self._has_changes.wait()
            self._has_changes.clear()
            changes, self._changes = self._changes, set()
            for stream in list(self._open):
                await self._shared.lane.pause()
                if changes is None:
                    stream.touch_all()
                else:
                    stream.touch(changes)
            await asyncio.sleep(PAUSE_S)
