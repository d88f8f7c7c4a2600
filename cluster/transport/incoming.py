"""A connection that we accepted: after the handshake we only receive on it.

The exception is a connection from a read replica. A read replica has no Raft port, so
its single connection carries frames in both directions.
"""

from collections.abc import Callable

from cluster.transport.connection import Connection, Machine
from cluster.transport.counters import LinkCounters
from cluster.transport.handshake import Established, Party, Responder
from cluster.transport.settings import LinkLimits, Security


class IncomingLink(Connection):
    """Receives the frames of one peer. Ends if nothing arrives for ``silence_s``.

    The listener sets ``security`` before ``connection_made`` is called. The listener
    sees from the connection's first byte whether the peer uses TLS.
    """

    security: Security

    def __init__(
        self,
        party: Callable[[Security], Party],
        *,
        limits: LinkLimits,
        counters: LinkCounters,
        remote: str,
        on_up: Callable[[IncomingLink], None],
        on_down: Callable[[IncomingLink], None],
        on_refused: Callable[[str, str], None],
        on_frame: Callable[[str, bytes], None],
    ) -> None:
        super().__init__(
            limits=limits, counters=counters, remote=remote, on_frame=on_frame
        )
        self._party = party
        self._responder: Responder | None = None
        self._on_up = on_up
        self._on_down = on_down
        self._notify_refused = on_refused

    def _begin(self, names: frozenset[str]) -> Machine:
        self._responder = Responder(self._party(self.security), names=names)
        return self._responder

    def _may_leave(self, exc: Exception | None) -> bool:
        # It is normal for a peer to disconnect after our first handshake reply. Either
        # it only wanted to test its credentials (`trials`), or it has connected to us
        # at another address.
        is_answered = self._responder is not None and self._responder.has_answered
        return exc is None and is_answered

    def _on_established(self, established: Established) -> None:
        self.peer = established.peer
        self._listen_until(self._heard_at_s + self._limits.silence_s)
        self._on_up(self)

    def _on_refused(self, reason: str) -> None:
        assert self._responder is not None
        self._notify_refused(self._responder.claimed, reason)

    def _on_lost(self) -> None:
        self._on_down(self)
