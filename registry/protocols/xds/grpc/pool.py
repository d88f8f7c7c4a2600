"""Tracks the connections and memory of discovery and access log streams, by user.

gRPC does not report a connection that has no stream, and cannot be told to close one.
So we refuse and end only streams, and gRPC closes a connection soon after its last
stream.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from registry.errors import RegistryError, TooManyWatchers
from registry.http.connections.limits import FEW_CONNECTIONS
from registry.http.fillers import use_of
from registry.http.watchers import MEMORY_SHARE
from registry.limits.budgets.holdings import Holdings, refusal
from registry.wire.limits import LimitUse

# Measured sizes of a plain connection, a TLS connection, a stream, and a subscribed
# name.
PLAIN_BYTES, TLS_BYTES, STREAM_BYTES, NAME_BYTES = 20_000, 58_000, 36_000, 300
# A user that holds at most this much never loses a stream to make room.
LIGHT_BYTES = FEW_CONNECTIONS * (TLS_BYTES + STREAM_BYTES)
# A connection without a stream stays for up to this long.
LINGERS_S = 2.0
_MEMORY_FULL = "xDS streams fill the memory of this replica"


class Peer(NamedTuple):
    """A connection."""

    address: str
    # gRPC's text for the address and the port.
    name: str


class Pool:
    """The connection and memory limits of xDS. ``ConnectionMemory`` calls ``shed``."""

    def __init__(self, max_connections: int, *, has_tls: bool) -> None:
        self._max_connections = max_connections
        self._connection_bytes = TLS_BYTES if has_tls else PLAIN_BYTES
        # A connection counts towards the first token that it shows, or else its
        # address.
        self.connections: Holdings[Peer] = Holdings()
        # Estimated bytes, by stream.
        self.memory: Holdings[object] = Holdings()
        # The bytes of recently opened connections. A user that opens connections fast
        # is refused earlier by this amount, as its refused connections will take as
        # much while they linger.
        self._young: Holdings[Peer] = Holdings()
        # 0 until the memory is measured.
        self._max_bytes = 0
        self._streams: dict[object, tuple[Peer, Callable[[RegistryError], None]]] = {}
        self._counts: Counter[Peer] = Counter()

    @contextmanager
    def holding(
        self, stream: object, peer: Peer, end: Callable[[RegistryError], None]
    ) -> Iterator[None]:
        """Register a stream during the block, so that it can ``claim``.

        ``end`` ends it.
        """
        self._streams[stream] = peer, end
        self._counts[peer] += 1
        try:
            yield
        finally:
            del self._streams[stream]
            self.memory.remove(stream)
            self._counts[peer] -= 1
            if not self._counts[peer]:
                del self._counts[peer]
                self.connections.remove(peer)

    def claim(self, stream: object, user: str, more_bytes: int = 0) -> None:
        """Count a stream and its connection for a user. Raises TooManyWatchers."""
        peer, limit = self._streams[stream][0], self._max_connections
        if self.connections.user_of(peer) in {"", peer.address} - {user}:
            self._young.put(user, peer, self._connection_bytes)
            asyncio.get_running_loop().call_later(LINGERS_S, self._young.remove, peer)
            self.connections.remove(peer)
            if why := self.connections.refusal(user, limit):
                raise _refused(f"this replica has {limit} xDS connections", why)
            self.connections.put(user, peer)
        # Never refuse a stream's first claim: it is under the address, which light
        # users may share with a leaking client.
        may_refuse = self._max_bytes and self.memory.user_of(stream)
        before = self.memory.held_by(user)
        share_bytes = self._connection_bytes // self._counts[peer]
        self.memory.put(user, stream, share_bytes + STREAM_BYTES + more_bytes)
        has_grown = self.memory.held_by(user) > before
        if may_refuse and has_grown and (why := self._refusal(user)):
            self.memory.remove(stream)
            raise _refused(_MEMORY_FULL, why)

    def _refusal(self, user: str) -> str:
        memory, young_bytes = self.memory, self._young.held_by(user)
        own, most = memory.held_by(user), memory.held_by(memory.heaviest())
        if own <= LIGHT_BYTES < most:  # ``shed`` will make room.
            return ""
        used = memory.used + young_bytes
        return refusal(own + young_bytes, most, used, self._max_bytes)

    def shed(self, fitting_bytes: int) -> Iterator[None]:
        """End the heaviest users' streams, in steps, until the others fit."""
        memory = self.memory
        while memory.used > fitting_bytes:
            if memory.held_by(user := memory.heaviest()) <= LIGHT_BYTES:
                break
            (stream,) = memory.sample(user, 1)
            memory.remove(stream)
            _, end = self._streams[stream]
            end(_refused(_MEMORY_FULL, "this client holds the most of them"))
            yield
        # Lower the limit only now, or light users would find the reserve used up while
        # shedding.
        self._max_bytes = int(MEMORY_SHARE * fitting_bytes)

    def uses(self) -> Iterator[LimitUse]:
        """Yield the rows of `GET /limits`."""
        held, limit = self.connections, self._max_connections
        yield use_of(
            "xds_connections", held.used, limit, held, lambda p: ("address", p.address)
        )
        if self._max_bytes:
            yield use_of(
                "xds_memory",
                self.memory.used,
                self._max_bytes,
                self.memory,
                lambda stream: ("address", self._streams[stream][0].address),
            )


def _refused(what: str, why: str) -> TooManyWatchers:
    return TooManyWatchers(f"{what}, and {why}; ask another replica")
