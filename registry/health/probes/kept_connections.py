"""A bounded pool that keeps connections open between HTTP checks.

A connection gets a *place* (a slot) in the pool when it is made, and keeps the place
until it closes. A full pool admits no new connection. It does not evict the oldest one:
checks run in a cycle, so that would close each connection just before its next use. As
an exception, a TLS connection displaces a plain connection, since keeping a TLS
connection saves ten times as much work.
"""

import asyncio
import itertools
import ssl
from dataclasses import dataclass

from registry.health.probes.connection import Connection

# A connection is replaced after this many requests. An old connection may still work
# although nothing listens on the port any more, or the name has moved to another
# address. Only a new connection reveals that.
MAX_USES = 5
# The most connections to close per iteration of the event loop. Closing a TLS
# connection takes about 0.15 ms.
CLOSED_AT_ONCE = 20

# The key under which connections are pooled: host, port, and for TLS the context and
# the server name. Because the key includes these TLS settings, a connection is never
# reused by a check with different verification settings.
Peer = tuple[str, int, ssl.SSLContext | None, str]


@dataclass(slots=True)
class _Place:
    peer: Peer
    left_uses: int
    expiry: asyncio.TimerHandle | None = None


class KeptConnections:
    """Keeps up to ``max_kept`` connections. Create it in a running event loop."""

    def __init__(self, *, max_kept: int, idle_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._max_kept, self._max_tls, self._idle_s = max_kept, max_kept, idle_s
        self._places: dict[Connection, _Place] = {}
        self._plain: dict[Connection, None] = {}
        self._tls: dict[Connection, None] = {}
        self._share = 1.0
        self._idle: dict[Peer, list[Connection]] = {}
        # The first connection to a target gets a number of uses that varies from 1 to
        # MAX_USES. So targets that were first checked together do not all need a new
        # handshake at the same time.
        self._first_uses = itertools.cycle(range(MAX_USES, 0, -1))

    @property
    def tls_count(self) -> int:
        return len(self._tls)

    def admit(
        self, connection: Connection, peer: Peer, *, is_first: bool = True
    ) -> bool:
        """Add a new connection to the pool; return False if the pool is full."""
        is_tls = peer[2] is not None
        if connection.is_closed or (
            is_tls and len(self._tls) >= self._max_tls * self._share
        ):
            return False
        if len(self._places) >= self._max_kept * self._share:
            if not is_tls or not self._plain:
                return False
            self._evict(self._plain)
        uses = next(self._first_uses) if is_first else MAX_USES
        self._places[connection] = _Place(peer, uses)
        (self._tls if is_tls else self._plain)[connection] = None
        connection.on_close = self._remove
        return True

    def take(self, peer: Peer) -> Connection | None:
        """Return an idle connection. The calling code must give it back or close it."""
        if (idle := self._idle.get(peer)) is None:
            return None
        connection = idle[-1]
        self._end_idling(connection, self._places[connection])
        connection.is_idle = False
        return connection

    def is_used_up(self, connection: Connection) -> bool:
        """True if a connection has no uses left, and should be replaced.

        Before a new connection is kept, we normally test whether its server can serve
        other clients meanwhile (see `trials`). The replacement needs no such test: the
        old connection is still open, so the same server still has the port.
        """
        return not self._places[connection].left_uses

    def give_back(self, connection: Connection) -> None:
        """After a complete response, keep the connection if possible, or close it."""
        place = self._places.get(connection)
        if place is None or not connection.is_reusable:
            connection.close()
        else:
            place.left_uses -= 1
            place.expiry = self._loop.call_later(self._idle_s, connection.close)
            connection.is_idle = True
            self._idle.setdefault(place.peer, []).append(connection)

    def shrink(self, count: int) -> None:
        """Evict connections until at most ``count`` are left, non-TLS ones first."""
        while len(self._places) > max(0, count):
            self._evict(self._plain or self._tls)

    def limit_tls(self, count: int) -> None:
        """Limit the number of kept TLS connections, and evict the excess."""
        self._max_tls = count
        while len(self._tls) > count * self._share:
            self._evict(self._tls)

    def keep_share(self, share: float) -> None:
        """Evict all connections soon, then use only ``share`` of the pool's size."""
        self._share = share
        self._free_in_steps(len(self._places))

    def _free_in_steps(self, count: int) -> None:
        self.shrink(left := count - CLOSED_AT_ONCE)
        if left > 0:
            self._loop.call_soon(self._free_in_steps, left)

    def _evict(self, among: dict[Connection, None]) -> None:
        """Evict one connection. If it is in use, it closes after its response."""
        self._remove(connection := among.popitem()[0])
        if connection.is_idle:
            connection.close()

    def _remove(self, connection: Connection) -> None:
        connection.on_close = None
        self._plain.pop(connection, None)
        self._tls.pop(connection, None)
        self._end_idling(connection, self._places.pop(connection))

    def _end_idling(self, connection: Connection, place: _Place) -> None:
        if place.expiry is not None:
            place.expiry.cancel()
            place.expiry = None
            self._idle[place.peer].remove(connection)
            if not self._idle[place.peer]:
                del self._idle[place.peer]
