"""Tracks the connections and memory of discovery and access log streams, by user.

gRPC does not tell us about a connection that has no stream, and we cannot ask it to
close a connection. We can only refuse and end streams. gRPC then closes a connection
soon after its last stream has ended.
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

# The measured memory of a plain connection, a TLS connection, a stream, and one
# subscribed resource name.
PLAIN_BYTES, TLS_BYTES, STREAM_BYTES, NAME_BYTES = 20_000, 58_000, 36_000, 300
# If a user's streams take at most this many bytes, we never end them to free memory.
LIGHT_BYTES = FEW_CONNECTIONS * (TLS_BYTES + STREAM_BYTES)
# gRPC closes a connection at most this long after its last stream has ended.
LINGERS_S = 2.0
_MEMORY_FULL = "xDS streams fill the memory of this replica"


class Peer(NamedTuple):
    """A connection."""

    address: str
    # gRPC's text for the address and the port.
    name: str


class Pool:
    """The connection and memory limits of xDS.

    ``ConnectionMemory`` calls ``shed`` to free memory.
    """

    def __init__(self, max_connections: int, *, has_tls: bool) -> None:
        self._max_connections = max_connections
        self._connection_bytes = TLS_BYTES if has_tls else PLAIN_BYTES
        # Each connection is charged to the first token that it presents, or else to its
        # address.
        self.connections: Holdings[Peer] = Holdings()
        # The estimated memory of each stream, in bytes.
        self.memory: Holdings[object] = Holdings()
        # The memory of the connections that were opened within the last LINGERS_S. Even
        # a refused connection takes memory until gRPC closes it. So we add this memory
        # to a user's total, and a user who opens connections quickly is refused
        # earlier.
        self._young: Holdings[Peer] = Holdings()
        # The memory limit for all streams. It is 0 (no limit) until ``shed`` has run.
        self._max_bytes = 0
        self._streams: dict[object, tuple[Peer, Callable[[RegistryError], None]]] = {}
        self._counts: Counter[Peer] = Counter()

    @contextmanager
    def holding(
        self, stream: object, peer: Peer, end: Callable[[RegistryError], None]
    ) -> Iterator[None]:
        """Register a stream for the duration of the ``with`` block.

        Only a registered stream can be passed to ``claim``. The pool calls ``end`` if
        it must end the stream.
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
        """Charge a stream and its connection to a user. Raises TooManyWatchers."""
        peer, limit = self._streams[stream][0], self._max_connections
        if self.connections.user_of(peer) in {"", peer.address} - {user}:
            self._young.put(user, peer, self._connection_bytes)
            asyncio.get_running_loop().call_later(LINGERS_S, self._young.remove, peer)
            self.connections.remove(peer)
            if why := self.connections.refusal(user, limit):
                raise _refused(f"this replica has {limit} xDS connections", why)
            self.connections.put(user, peer)
        # Never refuse a stream for lack of memory in its first call of ``claim``. At
        # that point we do not know its token, so the stream is charged to the client's
        # address. Well-behaved clients may share that address with a client that leaks
        # streams.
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
        # Do not refuse a user who takes little memory: ``shed`` will end the heaviest
        # user's streams instead.
        if own <= LIGHT_BYTES < most:
            return ""
        used = memory.used + young_bytes
        return refusal(own + young_bytes, most, used, self._max_bytes)

    def shed(self, fitting_bytes: int) -> Iterator[None]:
        """End streams until the rest fit into ``fitting_bytes``. Yields after each one.

        The streams of the user with the most memory are ended first.
        """
        memory = self.memory
        while memory.used > fitting_bytes:
            if memory.held_by(user := memory.heaviest()) <= LIGHT_BYTES:
                break
            (stream,) = memory.sample(user, 1)
            memory.remove(stream)
            _, end = self._streams[stream]
            end(_refused(_MEMORY_FULL, "this client holds the most of them"))
            yield
        # Lower the limit only now. During the loop above, the lower limit would also
        # have refused users that hold little memory.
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
