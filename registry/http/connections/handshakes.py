"""Decides whose TLS handshake begins next.

A health probe must not wait behind a flood of clients, or the platform would take the
replica out of service. But a probe can be recognized only by its request, which arrives
after the handshake. So a client that has sent a probe before is remembered as a prober,
and gets a priority queue. Operators' commands also use that queue.

Only a limited number of handshakes may be in progress. If those handshakes do not
finish, their clients are giving up or are short of CPU themselves. Beginning more
handshakes would only waste more work.
"""

from collections.abc import Callable

from registry.http.connections.turn_queue import Share, TurnQueue
from registry.limits.overload import LONG_WAIT_S
from registry.ports import Clock
from registry.support.bounded_map import BoundedMap
from registry.support.outbound.client_tls import OPERATOR_ALPN

# The size of a TLS record's header. The header ends with the record's length.
RECORD_HEADER_BYTES = 5
MAX_PROBERS = 256
_OPERATOR = OPERATOR_ALPN.encode()
# While this many handshakes are unfinished, no new handshake begins. Only the
# handshakes that began within the last LONG_WAIT_S count. So stalled clients can slow
# the queue down, but not stop it.
MAX_UNFINISHED = 32

# Identifies a client before its handshake: its address, and the TLS record header of
# its ClientHello. The address alone is not enough, because a proxy sends its own health
# probes from the same address as the connections that it forwards. The record header
# contains the length of the ClientHello, which differs between the two.
Client = tuple[str, bytes]


def is_probe(request: bytes) -> bool:
    """True if this request is a health probe from a platform such as Kubernetes.

    Our client library requests the same paths, but its requests must not count as
    probes. We remember only MAX_PROBERS probers, and thousands of library clients would
    push the real ones out. The library is recognized by its Accept header, which all
    its releases send.
    """
    is_library = b"\r\nAccept: application/json\r\n" in request
    return request.startswith((b"GET /health", b"GET /ready")) and not is_library


class HandshakeQueues:
    """Two queues: one for operators and health probers, and one for all others."""

    def __init__(
        self, within_s: float, clock: Clock, on_refused: Callable[[], None]
    ) -> None:
        # Under load, serve the newest first: the oldest client has usually given up.
        share = Share(1, 1, within_s, oldest_every=16)
        self.others = TurnQueue(share, clock, on_refused)
        self.urgent = TurnQueue(share, clock, on_refused)
        self.others.is_held_back = self._has_too_many_unfinished
        self._clock = clock
        self.probers: BoundedMap[Client, None] = BoundedMap(MAX_PROBERS)
        # Each unfinished handshake, with the time at which it began.
        self.unfinished: BoundedMap[Handshake, float] = BoundedMap(MAX_UNFINISHED)

    def of(self, client: Client, hello: bytes) -> TurnQueue:
        """Return the queue in which a client waits."""
        is_urgent = client in self.probers or _OPERATOR in hello
        return self.urgent if is_urgent else self.others

    def begin(self, client: Client) -> Handshake:
        """Count a handshake as unfinished."""
        handshake = Handshake(self, client)
        self.unfinished.put(handshake, self._clock.now_s())
        return handshake

    def counters(self) -> dict[str, float]:
        """Return the current value of each metric, by its name."""
        return {"registry_handshakes_waiting": len(self.others) + len(self.urgent)}

    def _has_too_many_unfinished(self) -> bool:
        since_s = self._clock.now_s() - LONG_WAIT_S
        while self.unfinished and next(iter(self.unfinished.values())) < since_s:
            self.unfinished.popitem(last=False)
        return len(self.unfinished) >= MAX_UNFINISHED


class Handshake:
    """Reports the progress of one connection to the queues."""

    __slots__ = ("_client", "_queues")

    def __init__(self, queues: HandshakeQueues, client: Client) -> None:
        self._queues, self._client = queues, client

    def finished(self) -> None:
        self._queues.unfinished.pop(self, None)

    def note_request(self, request: bytes) -> None:
        """Remember the client if this request is a probe."""
        if is_probe(request):
            self._queues.probers.put(self._client, None)
