"""A connection that we dialled: after the handshake we only send on it.

The exception is the connection of a read replica. A read replica has no Raft port, so
its single connection carries frames in both directions.
"""

import asyncio
import socket
from collections.abc import Callable
from dataclasses import replace

from cluster.transport.connection import Connection, Machine
from cluster.transport.counters import LinkCounters
from cluster.transport.framing import framed
from cluster.transport.handshake import Established, Initiator, Party
from cluster.transport.reasons import Reason
from cluster.transport.settings import Address, LinkLimits, Security

LOOKS_PER_SILENCE = 4


class OutgoingLink(Connection):
    """Sends frames to one peer; the frames of one loop iteration share one write.

    The peer sends nothing on this connection, so a dead peer shows only when we send.
    The connection ends if our kernel accepts none of the waiting bytes for
    ``silence_s``. It also ends if the peer's host acknowledges no bytes for that long
    (TCP_USER_TIMEOUT).
    """

    def __init__(
        self,
        party: Party,
        peer: str,
        *,
        limits: LinkLimits,
        counters: LinkCounters,
        remote: str,
        on_up: Callable[[OutgoingLink], None],
        on_down: Callable[[OutgoingLink], None],
        on_refused: Callable[[str, str], None],
        on_frame: Callable[[str, bytes], None] | None = None,
    ) -> None:
        super().__init__(
            limits=limits, counters=counters, remote=remote, on_frame=on_frame
        )
        self.peer = peer
        # Where the peer was dialled.
        self.address: Address | None = None
        # Set once the handshake has succeeded or failed.
        self.decided = asyncio.Event()
        self.ended.add_done_callback(lambda _: self.decided.set())
        # Called after we have accepted the peer's hello, and before we send our own
        # hello.
        self.on_accepted: Callable[[], None] = lambda: None
        self._party = replace(party, judge=self._judge)
        self._accepts = party.judge
        self._on_up = on_up
        self._on_down = on_down
        self._notify_refused = on_refused
        self._taken_bytes = 0
        self._taken_at_s = 0.0

    def finish(self) -> None:
        """End the connection once all queued frames have been sent."""
        if self.is_closing or self._transport is None:
            return
        self._flush()
        self.is_closing = True
        if self._timer is not None:
            self._timer.cancel()
        # This timer ends the connection if the peer does not read.
        self._timer = self._loop.call_later(self._limits.handshake_s, self._late)
        self._transport.close()

    @property
    def security(self) -> Security:
        """How this connection is secured."""
        return self._party.security

    def _judge(self, peer: str, hello: bytes) -> str | None:
        refusal = self._accepts(peer, hello)
        if refusal is None:
            self.on_accepted()
        return refusal

    def _begin(self, names: frozenset[str]) -> Machine:
        assert self._transport is not None
        initiator = Initiator(self._party, self.peer, names=names)
        _limit_unacknowledged(self._transport, self._limits.silence_s)
        self._transport.write(framed(initiator.start()))
        return initiator

    def _on_established(self, established: Established) -> None:
        self.decided.set()
        if self._deliver is None:
            self._reader.limit_bytes = 0
            self._taken_at_s = self._loop.time()
            self._look(self._taken_at_s)
        else:
            self._listen_until(self._heard_at_s + self._limits.silence_s)
        self._on_up(self)

    def _on_refused(self, reason: str) -> None:
        self._notify_refused(self.peer, reason)

    def _on_lost(self) -> None:
        self._on_down(self)

    def _look(self, due_at_s: float) -> None:
        """End the connection if the kernel accepts no pending bytes for too long."""
        if self.is_closing or self._transport is None:
            return
        now_s = self._loop.time()
        waiting_bytes = self._transport.get_write_buffer_size()
        taken_bytes = self._written_bytes - waiting_bytes
        moved = not waiting_bytes or taken_bytes != self._taken_bytes
        if moved or self._stood_still(due_at_s):
            self._taken_bytes, self._taken_at_s = taken_bytes, now_s
        elif now_s - self._taken_at_s >= self._limits.silence_s:
            self.end(Reason.STUCK, f"{waiting_bytes} bytes wait")
            return
        next_at_s = now_s + self._limits.silence_s / LOOKS_PER_SILENCE
        self._timer = self._loop.call_at(next_at_s, self._look, next_at_s)


def _limit_unacknowledged(transport: asyncio.Transport, limit_s: float) -> None:
    """Make the kernel end the connection if data is unacknowledged for ``limit_s``.

    This works on Linux only. Without it, a peer that has lost power looks connected
    until our send buffer is full.
    """
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        sock = transport.get_extra_info("socket")
        sock.setsockopt(
            socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(limit_s * 1_000)
        )
