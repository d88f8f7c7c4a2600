"""Clients that wait for changes: streams and blocking queries.

Each holds a connection for minutes, so they get only a share of all connections. The
others stay free for registrations, heartbeats and ordinary reads.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar, cast

from aiohttp import web

from registry.errors import TooManyWatchers
from registry.http.connections.connection import (
    ApiProtocol,
    CancelWhenLost,
    ConnectionListener,
)
from registry.http.connections.request_queue import wait_for_turn
from registry.http.connections.turn_queue import TurnQueue
from registry.ports import Clock
from registry.protocols.native.messages.options import Blocking
from registry.services.discovery import PLAIN, Discovery
from registry.services.watch import Watch

# Of the connections that a replica allows.
WATCHERS_SHARE = 0.75

T = TypeVar("T")


class Watchers:
    """Counts these clients, and admits them up to a limit."""

    def __init__(self, most: int) -> None:
        self._most = most
        self.count = 0

    @contextmanager
    def admitted(
        self, request: web.Request, listener: ConnectionListener
    ) -> Iterator[None]:
        """Count a client while the block lasts. Raises TooManyWatchers.

        ``listener`` hears of changes of its connection.
        """
        if self.count >= self._most:
            raise TooManyWatchers(
                f"{self._most} clients watch this replica; watch another one"
            )
        connection = cast(ApiProtocol, request.protocol)
        self.count += 1
        try:
            with connection.listened_by(listener, is_watching=True):
                yield
        finally:
            self.count -= 1

    def counters(self) -> dict[str, float]:
        """Return the numbers that a scrape shows."""
        return {"registry_watchers": self.count}


class BlockingQueries:
    """Reads that are answered as soon as something has changed."""

    def __init__(
        self,
        watch: Watch,
        watchers: Watchers,
        discovery: Discovery,
        clock: Clock,
        queue: TurnQueue,
        request_deadline_s: float,
    ) -> None:
        """``queue`` is for queries that a change has woken: it may wake thousands."""
        self._watch = watch
        self._watchers = watchers
        self._discovery = discovery
        self._clock = clock
        self._queue = queue
        self._request_deadline_s = request_deadline_s

    async def wait(self, request: web.Request, name: str | None, to: Blocking) -> None:
        """Return when a read must be answered; ``name``: None stands for all services.

        Raises what ``Discovery.reach`` and ``Watch.confirm`` do, and TooManyWatchers.
        """
        now_s = self._clock.now_s()
        deadline_s = now_s + self._request_deadline_s
        await self._discovery.reach(PLAIN, deadline_s=deadline_s)
        if not to.index or self._is_from_another(request.headers.get("If-None-Match")):
            return
        await self._watch.confirm(to.index, deadline_s=deadline_s)
        if self._watch.has_changed(name, to.index):
            return
        waiting = asyncio.ensure_future(
            self._watch.wait(name, to.index, deadline_s=now_s + to.wait_s)
        )
        await self.hold(request, waiting)

    async def hold(self, request: web.Request, waiting: asyncio.Future[T]) -> None:
        """Count a request as a watcher until ``waiting`` is done, then wait for a turn.

        ``waiting`` is cancelled if the client goes. Raises TooManyWatchers.
        """
        try:
            with self._watchers.admitted(request, CancelWhenLost(waiting)):
                await asyncio.wait((waiting,))
        finally:
            waiting.cancel()
        await wait_for_turn(self._queue, cast(ApiProtocol, request.protocol))

    def _is_from_another(self, condition: str | None) -> bool:
        """True if the client's list is from another cluster, and so is its index."""
        cluster = self._discovery.cluster_id()[:8]
        return condition not in (None, "*") and f'"{cluster}-' not in str(condition)
