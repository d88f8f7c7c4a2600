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

# The share of a replica's connections that watchers may hold.
WATCHERS_SHARE = 0.75

# Set by a handler whose request waited for a change, if its query does not show that.
WAS_HELD = web.RequestKey("was_held", bool)

T = TypeVar("T")


class Watchers:
    """Counts the clients that wait for changes, and admits them up to a limit."""

    def __init__(self, queue: TurnQueue) -> None:
        """``queue`` is for queries that a change has woken: it may wake thousands."""
        self._queue = queue
        self.count = 0
        # The server sets it, once it knows how many connections it may have.
        self.max_count = 750

    @contextmanager
    def admitted(
        self, request: web.Request, listener: ConnectionListener
    ) -> Iterator[None]:
        """Count a client while the block lasts. Raises TooManyWatchers.

        ``listener`` hears of changes of its connection.
        """
        if self.count >= self.max_count:
            raise TooManyWatchers(
                f"{self.max_count} clients watch this replica; watch another one"
            )
        connection = cast(ApiProtocol, request.protocol)
        self.count += 1
        try:
            with connection.listened_by(listener, is_watching=True):
                yield
        finally:
            self.count -= 1

    async def hold(self, request: web.Request, waiting: asyncio.Future[T]) -> None:
        """Count a request as a watcher until ``waiting`` is done, then wait for a turn.

        ``waiting`` is cancelled if the client goes. Raises TooManyWatchers.
        """
        try:
            with self.admitted(request, CancelWhenLost(waiting)):
                await asyncio.wait((waiting,))
        finally:
            waiting.cancel()
        await wait_for_turn(self._queue, cast(ApiProtocol, request.protocol))

    def counters(self) -> dict[str, float]:
        """Return the numbers that a scrape shows."""
        return {"registry_watchers": self.count}
