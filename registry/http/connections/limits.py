"""Limits the number of connections to a replica's HTTP port, and closes them.

The user of a connection is known only after its first request, so a new connection
cannot be refused because of its user. Instead, at the limit, a new connection replaces
a connection of the user with the most connections.
"""

import asyncio
import time
from abc import abstractmethod
from collections.abc import Callable, Iterator
from contextlib import suppress
from operator import attrgetter
from typing import Protocol, cast
from weakref import WeakSet

import structlog

from registry.http.connections import sockets
from registry.http.connections.half_close import allow_half_close
from registry.http.connections.handshakes import Handshake
from registry.limits.budgets.holdings import Holdings
from registry.limits.overload import Overload
from registry.telemetry.counters import Counters

# A connection is closed as stuck if this many calls of ``is_stuck`` in a row find that
# its client has read nothing. The calls are spread over the timeout ``stuck_s``.
CHECKS_PER_LIMIT = 3
# How many connections are tested for being stuck per iteration of the event loop. Each
# test takes a system call.
CHECKED_AT_ONCE = 200
# Operators are warned when this share of the connections is in use.
NEARLY_ALL = 0.9
# How many connections beyond the limit are accepted for one response each. Without
# these spare connections, the platform's health probe would fail while clients hold all
# connections. The platform would then restart this replica, which would only move those
# clients to the next replica.
MAX_SPARE = 32
SPARE_SHARE = 1 / 16
# A user with at most this many connections never has one closed to make room for a new
# connection.
FEW_CONNECTIONS = 8
# To make room, we look at this many of a user's connections, and close the one that has
# been idle the longest.
COMPARED = 32
# A new connection gets its idle timer, and begins to count towards its user's share of
# the limit, after this delay. Many connections serve just one request and close before
# then, so they need neither.
YOUNG_S = 0.05
REFUSALS_LOGGED_EVERY_S = 10.0
# During shutdown, how often to check whether clients still hold connections.
LOOK_EVERY_S = 0.05
# A new connection during shutdown means that a proxy has not yet noticed that this
# replica is unready. After such a connection, keep waiting this long for further
# connections.
MORE_FOLLOW_S = 0.5
# How long a client may take to close a connection that we have closed.
CLIENT_CLOSES_WITHIN_S = 1.0

_log = structlog.stdlib.get_logger()


class Closable(Protocol):
    """A connection that can be closed to make room."""

    # The client's address.
    remote: str
    # None until a request identifies the user.
    user: str | None

    @property
    def idle_since_s(self) -> float:
        """When the connection became idle, on the loop's clock; inf if it is busy."""

    def cut_off(self) -> None:
        """Abort the connection."""


class Connection(asyncio.Protocol):
    """What ``Connections`` needs from each open connection."""

    transport: asyncio.Transport
    # True once the connection accepts no further request.
    is_stopped = False
    # True if the socket has gone, but the requests that arrived are still being carried
    # out.
    is_lost = False
    remote = ""
    # None until a request identifies the user. Until then, the connection is counted
    # under its address.
    user: str | None = None
    # The table that counts this connection for its user. None while the connection is
    # younger than YOUNG_S, and after it has closed.
    held: Holdings[Closable] | None = None
    # None without TLS.
    handshake: Handshake | None = None
    _unsent_bytes = _acked_bytes = _stuck_checks = 0

    def belong_to(self, user: str) -> None:
        """Count this connection towards ``user`` from now on."""
        if user != self.user and self.held is not None:
            self.held.put(user, self)
        self.user = user

    @property
    @abstractmethod
    def idle_since_s(self) -> float:
        """See ``Closable``."""

    @property
    @abstractmethod
    def is_kept(self) -> bool:
        """True if the client may send another request."""

    @property
    @abstractmethod
    def is_answering(self) -> bool:
        """True during a request that the fast path handles without aiohttp."""

    @abstractmethod
    def close_when_idle(self) -> None:
        """Start the idle timer: close if no complete request arrives for too long."""

    @abstractmethod
    def end_input(self) -> None:
        """Close as soon as all requests are answered."""

    @abstractmethod
    def end_soon(self) -> None:
        """Make the next response announce a close, and then close the connection."""

    @abstractmethod
    def stop(self) -> None:
        """Close the connection once the request in progress is answered.

        If aiohttp is handling the connection, do nothing: aiohttp closes its own
        connections when it stops.
        """

    @abstractmethod
    def cut_off(self) -> None:
        """End the connection and its request at once. Unsent responses are lost."""

    @property
    def has_unsent(self) -> bool:
        """True if the client has not received all that was written."""
        transport = self.transport
        return not self.is_lost and bool(
            transport.get_write_buffer_size() or sockets.kernel_unsent_bytes(transport)
        )

    def is_stuck(self) -> bool:
        """True if the client has read nothing during the last few calls of this method.

        We count calls instead of seconds. Otherwise a replica whose process was paused
        would disconnect its clients when it resumes.

        A client has made progress if fewer bytes wait to be sent, or if it has
        acknowledged more bytes. The first test alone is not enough: a long response
        refills the buffer as soon as there is room, so the number of unsent bytes may
        stay the same while the client reads.
        """
        if self.is_lost:
            return False
        if self.has_unsent and sockets.is_peer_dead(self.transport):
            return True
        unsent_bytes, acked_bytes = self.transport.get_write_buffer_size(), 0
        if unsent_bytes:
            unsent_bytes += sockets.kernel_unsent_bytes(self.transport)
            acked_bytes = sockets.acked_bytes(self.transport)
        is_less = not 0 < self._unsent_bytes <= unsent_bytes
        has_read = is_less or acked_bytes != self._acked_bytes
        self._stuck_checks = 0 if has_read else self._stuck_checks + 1
        self._unsent_bytes, self._acked_bytes = unsent_bytes, acked_bytes
        return self._stuck_checks >= CHECKS_PER_LIMIT


class RefusedConnection(asyncio.Protocol):
    """A connection beyond the limit."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Close the connection without a response, as sending one could block."""
        cast(asyncio.Transport, transport).abort()


class PendingConnection(asyncio.Protocol):
    """A connection whose TLS handshake is not finished, and may never be.

    The event loop does not tell us when a handshake fails, so we cannot remove this
    object from the count ourselves. Instead, ``Connections`` keeps it in a weak set,
    from which it vanishes when the loop drops it. For that to work, this object must
    not be part of a reference cycle.
    """

    def __init__(
        self, ready: Callable[[PendingConnection], Connection | RefusedConnection]
    ) -> None:
        """``ready`` makes the protocol that takes over after the handshake."""
        self._ready = ready
        # With TLS, the underlying TCP transport.
        self.tcp: asyncio.Transport | None = None
        self.handshake: Handshake | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Hand over to the protocol that speaks HTTP."""
        if self.handshake is not None:
            self.handshake.finished()
        protocol = self._ready(self)
        transport.set_protocol(protocol)
        if self.tcp is not None and isinstance(protocol, Connection):
            protocol.handshake = self.handshake
            allow_half_close(self.tcp, transport, protocol.end_input)
        protocol.connection_made(transport)


class Connections:
    """Admits connections up to a limit, and closes those that are stuck."""

    def __init__(
        self,
        *,
        max_connections: int,
        stuck_s: float,
        counters: Counters,
        overload: Overload,
    ) -> None:
        self._overload = overload
        self._max_connections = max_connections
        # How many connections fit into memory; see ``shed``.
        self._fitting = max_connections
        self.held: Holdings[Closable] = Holdings()
        self._spare = min(MAX_SPARE, int(max_connections * SPARE_SHARE))
        self._stuck_s = stuck_s
        self._counters = counters
        self._loop = asyncio.get_running_loop()
        self._young: list[Connection] = []
        self._open: set[Connection] = set()
        self._pending: WeakSet[PendingConnection] = WeakSet()
        self._none_open = asyncio.Event()
        self._none_open.set()
        self._timer: asyncio.TimerHandle | None = None
        self._next_log_s = 0.0
        # Whether each connection ends with its next response.
        self._are_ending = False
        # During shutdown, we expect new connections to arrive until this time, on the
        # loop's clock.
        self._more_until_s = 0.0
        self._is_stopping = False

    def __len__(self) -> int:
        """Return how many connections are open."""
        return len(self._open)

    @property
    def use(self) -> tuple[int, int]:
        """The number of connections in use, and the maximum number.

        Two things limit the connections: open files and memory. The result describes
        the limit that is closer to being reached.
        """
        by_files = len(self._open) + len(self._pending), self._max_connections
        by_memory = len(self._open), self._fitting
        return max(by_files, by_memory, key=lambda use: use[0] / use[1])

    @property
    def are_nearly_used_up(self) -> bool:
        """True if connections will soon be closed or refused."""
        used, maximum = self.use
        return used >= NEARLY_ALL * maximum

    def admit(
        self, make: Callable[[], Connection]
    ) -> PendingConnection | RefusedConnection:
        """Decide whether to accept a new connection, and return its protocol.

        At the limit, we make room by closing a connection of the user that has the
        most. If no user has many connections, we close none. A few new connections are
        then accepted beyond the limit (see MAX_SPARE), and closed after one response.
        All further new connections are closed at once.

        Connections that are still in their handshake count towards the limit, because
        many connections can be accepted before the first handshake ends.
        """
        beyond = len(self._open) + len(self._pending) - self._max_connections
        # ``beyond`` can be above 0 even if we have made room for each new connection,
        # because a closed connection is still counted for a few iterations of the event
        # loop.
        #
        # Connections in their handshake also take room, but have no user yet. So we
        # compare the user that has the most connections with them: that user loses a
        # connection only if it has more than half as many as there are handshakes.
        is_spare = beyond >= MAX_SPARE or (
            beyond >= 0 and not self._close_one(len(self._pending) // 2)
        )
        if is_spare and beyond >= self._spare:
            self._counters.observe_connection_refused()
            self._overload.has_refused = True
            self._warn("Connections refused: too many are open")
            return RefusedConnection()

        def ready(pending: PendingConnection) -> Connection | RefusedConnection:
            self._pending.discard(pending)
            # ``begin_stop`` has already run, and would miss this connection.
            if self._is_stopping:
                return RefusedConnection()
            connection = make()
            if is_spare:
                connection.end_soon()
            if self._are_ending:
                connection.end_soon()
                now_s = self._loop.time()
                self._more_until_s = now_s + MORE_FOLLOW_S
            if not self._young:
                self._loop.call_later(YOUNG_S, self._track_young)
            self._young.append(connection)
            self._open.add(connection)
            self._none_open.clear()
            return connection

        pending = PendingConnection(ready)
        self._pending.add(pending)
        return pending

    def _track_young(self) -> None:
        young, self._young = self._young, []
        for connection in self._open.intersection(young):
            connection.held = self.held
            self.held.put(connection.user or connection.remote, connection)
            connection.close_when_idle()

    def shed(self, fitting: int) -> Iterator[None]:
        """Close the heaviest users' connections, down to a total of ``fitting``.

        Yields after each connection, so that the calling code can pause.
        """
        self._fitting = max(1, fitting)
        for _ in range(len(self._open) - fitting):
            if not self._close_one():
                return
            yield

    def _close_one(self, light: int = 0) -> bool:
        """Close one connection of the user that has the most, and return True.

        If that user has at most ``light`` connections, or at most FEW_CONNECTIONS,
        close nothing and return False.
        """
        self._track_young()
        user = self.held.heaviest()
        if self.held.held_by(user) <= max(light, FEW_CONNECTIONS):
            return False
        found = min(self.held.sample(user, COMPARED), key=attrgetter("idle_since_s"))
        self.held.remove(found)
        found.cut_off()
        if found.user is None:
            self._counters.observe_connection_refused()
        else:
            self._counters.observe_cut_off()
        self._warn("Connections closed: too many are open")
        return True

    def remove(self, connection: Connection) -> None:
        """Forget a connection that has ended."""
        self._open.discard(connection)
        if connection.held is not None:
            connection.held = None
            self.held.remove(connection)
        if not self._open:
            self._none_open.set()

    def watch(self) -> None:
        """Periodically close the stuck connections, until ``close`` is called."""
        if self._timer is not None:
            self._timer.cancel()
        self._cut_off_stuck(list(self._open))
        self._timer = self._loop.call_later(
            self._stuck_s / CHECKS_PER_LIMIT, self.watch
        )

    def _cut_off_stuck(self, left: list[Connection]) -> None:
        for connection in left[-CHECKED_AT_ONCE:]:
            if connection in self._open and connection.is_stuck():
                self._counters.observe_cut_off()
                connection.cut_off()
        del left[-CHECKED_AT_ONCE:]
        if left:
            self._loop.call_soon(self._cut_off_stuck, left)

    def end_soon(self) -> None:
        """Close each current or future connection after its next response."""
        self._are_ending = True
        for connection in list(self._open):
            connection.end_soon()

    async def clients_gone(self, *, until_s: float, hurry: asyncio.Event | None) -> int:
        """Wait until all clients have disconnected, and no new ones arrive.

        Returns the number of connections that are still open after the wait. The wait
        ends early at ``until_s`` on the loop's clock, or when ``hurry`` is set.
        """
        loop = self._loop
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
        """Begin the shutdown: close idle connections, and refuse pending ones.

        From now on, a client that reads none of its responses is disconnected after
        ``stuck_s``, which is shorter than the usual timeout.
        """
        self._is_stopping, self._stuck_s = True, stuck_s
        self.watch()
        for connection in list(self._open):
            connection.stop()

    async def all_closed(self) -> None:
        """Wait until no connection is open.

        After we have closed our side of a TLS connection, the client closes its own
        side only when it next uses the connection. So we wait for that only briefly,
        and then abort the connections whose clients have received all their data.
        """
        while any(one.is_answering for one in self._open):
            await asyncio.sleep(LOOK_EVERY_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(CLIENT_CLOSES_WITHIN_S):
                await self._none_open.wait()
        for connection in list(self._open):
            if not connection.has_unsent:
                connection.cut_off()
        await self._none_open.wait()

    def close(self) -> None:
        """Abort the remaining connections."""
        if self._timer is not None:
            self._timer.cancel()
        for connection in list(self._open):
            connection.cut_off()

    def _warn(self, text: str) -> None:
        now_s = time.monotonic()
        if now_s >= self._next_log_s:
            self._next_log_s = now_s + REFUSALS_LOGGED_EVERY_S
            _log.warning(
                text,
                most=self.use[1],
                hint="the client with the most loses its connections first, and"
                " `registry doctor` says what it does; or allow more files and memory",
            )
