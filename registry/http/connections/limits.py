"""All open connections of a replica's HTTP port: their number, and their end."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from weakref import WeakSet

import structlog

from registry.http.connections.connection import (
    ApiProtocol,
    PendingConnection,
    RefusedConnection,
)

# A connection is checked this many times within the time for which it may be stuck.
CHECKS_PER_LIMIT = 3
# Operators are warned when this share of the connections is in use.
NEARLY_ALL = 0.9
# Connections beyond the limit that get one answer each. Otherwise a probe would fail
# while clients hold all connections, and its restart would send them to the next
# replica.
MAX_SPARE = 32
SPARE_SHARE = 1 / 16
REFUSALS_LOGGED_EVERY_S = 10.0
# How often to look whether clients still keep connections, when the replica stops.
LOOK_EVERY_S = 0.05
# If a connection is opened during the stop, others may follow for so long: a proxy has
# not noticed yet that this replica is unready.
MORE_FOLLOW_S = 0.5
# How long a client may take to close a connection that we have closed.
CLIENT_CLOSES_WITHIN_S = 1.0

_log = structlog.stdlib.get_logger()


class Connections:
    """Admits connections up to a limit, and closes those that are stuck."""

    def __init__(
        self, *, max_connections: int, stuck_s: float, on_refused: Callable[[], None]
    ) -> None:
        self._max_connections = max_connections
        self._spare = min(MAX_SPARE, int(max_connections * SPARE_SHARE))
        self._stuck_s = stuck_s
        self._on_refused = on_refused
        self._open: set[ApiProtocol] = set()
        self._pending: WeakSet[PendingConnection] = WeakSet()
        self._none_open = asyncio.Event()
        self._none_open.set()
        self._timer: asyncio.TimerHandle | None = None
        self._next_log_s = 0.0
        # Whether each connection ends with its next answer.
        self._are_ending = False
        # Until this time of the loop, more connections are expected during a stop.
        self._more_until_s = 0.0
        self._is_stopping = False

    def __len__(self) -> int:
        """Return how many are open."""
        return len(self._open)

    @property
    def are_nearly_used_up(self) -> bool:
        """True if new connections will soon be refused."""
        return (
            len(self._open) + len(self._pending) >= NEARLY_ALL * self._max_connections
        )

    def admit(
        self, make: Callable[[], ApiProtocol]
    ) -> PendingConnection | RefusedConnection:
        """Return the protocol of a new connection.

        Beyond the limit, a few connections are closed after their first answer, and all
        others at once. Pending connections count, too, because many are accepted before
        the first is ready.
        """
        beyond = len(self._open) + len(self._pending) - self._max_connections
        if beyond >= self._spare:
            self._refuse()
            return RefusedConnection()

        def ready(pending: PendingConnection) -> ApiProtocol | RefusedConnection:
            self._pending.discard(pending)
            if self._is_stopping:  # Only connections that were open then are ended.
                return RefusedConnection()
            connection = make()
            if beyond >= 0:
                connection.end_soon()
            if self._are_ending:
                connection.end_soon()
                now_s = asyncio.get_running_loop().time()
                self._more_until_s = now_s + MORE_FOLLOW_S
            self._open.add(connection)
            self._none_open.clear()
            return connection

        pending = PendingConnection(ready)
        self._pending.add(pending)
        return pending

    def remove(self, connection: ApiProtocol) -> None:
        """Forget a connection that has ended."""
        self._open.discard(connection)
        if not self._open:
            self._none_open.set()

    def watch(self) -> None:
        """Close stuck connections from now on, until ``close``."""
        if self._timer is not None:
            self._timer.cancel()
        for connection in list(self._open):
            connection.cut_off_if_stuck(CHECKS_PER_LIMIT)
        self._timer = asyncio.get_running_loop().call_later(
            self._stuck_s / CHECKS_PER_LIMIT, self.watch
        )

    def end_soon(self) -> None:
        """Close each connection after its next answer, new ones as well."""
        self._are_ending = True
        for connection in list(self._open):
            connection.end_soon()

    async def clients_gone(self, *, until_s: float, hurry: asyncio.Event | None) -> int:
        """Wait until clients have no connection, and open none; return how many remain.

        It ends at ``until_s`` in the loop's time, and when ``hurry`` is set.
        """
        loop = asyncio.get_running_loop()
        if (kept := self._kept()) and loop.time() < until_s:
            _log.info(
                "Waiting for the last requests of clients",
                connections=kept,
                at_most_s=round(until_s - loop.time(), 1),
                hint="a second signal ends the waiting",
            )
        while (kept := self._kept()) or loop.time() < self._more_until_s:
            if loop.time() >= until_s or (hurry is not None and hurry.is_set()):
                break
            await asyncio.sleep(LOOK_EVERY_S)
        return kept

    def _kept(self) -> int:
        return len(self._pending) + sum([c.is_kept for c in self._open])

    def begin_stop(self, *, stuck_s: float) -> None:
        """Refuse pending connections, and shorten the wait for stuck clients."""
        self._is_stopping, self._stuck_s = True, stuck_s
        self.watch()

    async def all_closed(self) -> None:
        """Wait until no connection is open.

        Clients with TLS close theirs only when they use it again, so those that have
        received everything are not awaited for long.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(CLIENT_CLOSES_WITHIN_S):
                await self._none_open.wait()
        for connection in list(self._open):
            if not connection.has_unsent:
                connection.cut_off()
        await self._none_open.wait()

    def close(self) -> None:
        """Cut off the remaining connections."""
        if self._timer is not None:
            self._timer.cancel()
        for connection in list(self._open):
            connection.cut_off()

    def _refuse(self) -> None:
        self._on_refused()
        now_s = time.monotonic()
        if now_s >= self._next_log_s:
            self._next_log_s = now_s + REFUSALS_LOGGED_EVERY_S
            _log.warning(
                "Connections refused: too many are open",
                most=self._max_connections,
                hint="find clients that do not close theirs, or allow more open files",
            )
