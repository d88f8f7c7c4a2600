"""The common part of outgoing and incoming connections: handshake, frames, deadlines.

    connected --handshake succeeds--> established --connection closes--> ended
    connected --handshake times out, is invalid, or is refused--> ended

A connection is an asyncio Protocol, so that bytes pass through no stream and no task.
"""

import asyncio
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from typing import cast

from cluster.status import Trouble
from cluster.transport import wire
from cluster.transport.counters import LinkCounters
from cluster.transport.framing import FrameReader, FrameTooLong, framed, prefix
from cluster.transport.handshake import Established, Initiator, Responder
from cluster.transport.reasons import HandshakeFailed, Reason
from cluster.transport.sealing import Forged
from cluster.transport.settings import LinkLimits
from cluster.transport.tls import peer_names
from cluster.transport.verdicts import explained, refused_certificate, why_refused

Machine = Initiator | Responder


class Connection(asyncio.Protocol, ABC):
    """One TCP or TLS connection.

    Invariant: no frame is delivered after ``end`` was called. The transport may still
    send the peer a last message that says why the connection ends. The future ``ended``
    is done when the socket is released.
    """

    def __init__(
        self,
        *,
        limits: LinkLimits,
        counters: LinkCounters,
        remote: str,
        on_frame: Callable[[str, bytes], None] | None,
    ) -> None:
        """If ``on_frame`` is None, any frame from the peer ends the connection."""
        self.peer = ""
        self.remote = remote
        # Why the handshake failed; None unless it has failed.
        self.problem: Trouble | None = None
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.established: Established | None = None
        self._loop = asyncio.get_running_loop()
        self._limits = limits
        self._counters = counters
        self._reader = FrameReader(limits.hello_bytes + wire.OVERHEAD_BYTES)
        self._machine: Machine | None = None
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._deliver = on_frame
        self._heard_at_s = 0.0
        self._unsent: list[bytes] = []
        self._unsent_bytes = self._written_bytes = 0
        # True once the connection has ended, or is about to.
        self.is_closing = False
        # One deadline covers the whole setup, including the TLS handshake.
        self._late_at_s = self._loop.time() + limits.handshake_s

    @abstractmethod
    def _begin(self, names: frozenset[str]) -> Machine:
        """Begin the handshake; ``names`` are the node ids in the peer's certificate."""

    @abstractmethod
    def _on_established(self, established: Established) -> None:
        """Called once the handshake has succeeded."""

    @abstractmethod
    def _on_refused(self, reason: str) -> None:
        """The authenticated peer refused our hello."""

    @abstractmethod
    def _on_lost(self) -> None:
        """An established connection has ended."""

    def _may_leave(self, _exc: Exception | None) -> bool:
        """True if a disconnect at this stage of the handshake is not an error."""
        return False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin the handshake, and start the timer for its deadline."""
        # The cast is needed because uvloop's transports do not inherit from asyncio's.
        self._transport = cast(asyncio.Transport, transport)
        if self.is_closing:
            # The connection was ended while it was still being set up.
            self._transport.abort()
            return
        sock = transport.get_extra_info("socket")
        # macOS refuses socket options once the peer has reset the connection.
        with suppress(OSError):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._timer = self._loop.call_at(self._late_at_s, self._late)
        tls = transport.get_extra_info("ssl_object")
        names = frozenset() if tls is None else peer_names(tls.getpeercert(True))
        try:
            self._machine = self._begin(names)
        except HandshakeFailed as failed:
            self._fail(failed)

    def data_received(self, data: bytes) -> None:
        """Split the received bytes into handshake messages and frames."""
        reader, self._heard_at_s = self._reader, self._loop.time()
        if self.is_closing:
            return
        reader.feed(data)
        try:
            while not self.is_closing:
                frame = reader.next_frame()
                if frame is None:
                    break
                if self.established is not None:
                    self._on_frame(frame)
                else:
                    self._on_message(frame)
        except FrameTooLong as error:
            known = self.established is not None
            self.end(Reason.TOO_LONG if known else Reason.GARBAGE, str(error))

    def connection_lost(self, exc: Exception | None) -> None:
        """Release the connection, and report its end once."""
        if not self.is_closing:
            detail = "" if exc is None else str(exc)
            if self.established is None and not self._may_leave(exc):
                if why := why_refused(exc):
                    self.problem = refused_certificate(why, is_ours=True)
                self._counters.reject(Reason.ENDED, self.remote, detail)
            elif self._reader.pending_bytes:
                self._counters.reject(Reason.TRUNCATED, self.remote, detail)
        self.is_closing = True
        if self._timer is not None:
            self._timer.cancel()
        if self.established is not None:
            self._unsent.clear()
            self._on_lost()
        if not self.ended.done():
            self.ended.set_result(None)

    def end(self, reason: Reason | None = None, detail: str = "") -> None:
        """Close at once, dropping unsent bytes. Count and report ``reason``, if any.

        ``connection_lost`` follows in a later iteration of the event loop.
        """
        if self.is_closing:
            return
        self.is_closing = True
        if reason is not None:
            if self.established is None:
                self.problem = explained(HandshakeFailed(reason, detail))
            self._counters.reject(reason, self.remote, detail)
        if self._transport is not None:
            self._transport.abort()

    def send(self, frame: bytes) -> bool:
        """Queue a frame; return False if the connection has ended.

        If the frame does not fit into the send buffer, the connection ends.
        """
        if self.is_closing or self.established is None or self._transport is None:
            return False
        waiting_bytes = self._unsent_bytes + self._transport.get_write_buffer_size()
        if waiting_bytes + len(frame) > self._limits.buffer_bytes:
            self.end(Reason.BUFFER_FULL, f"{waiting_bytes} bytes wait")
            return False
        sealed = self.established.sealer.seal(frame)
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent += (prefix(len(sealed)), sealed)
        self._unsent_bytes += len(sealed)
        self._counters.frames_out += 1
        self._counters.bytes_out += len(sealed)
        return True

    def _flush(self) -> None:
        if self.is_closing or self._transport is None:
            return
        self._written_bytes += self._unsent_bytes
        self._transport.write(b"".join(self._unsent))
        self._unsent.clear()
        self._unsent_bytes = 0

    def _on_frame(self, sealed: bytes) -> None:
        assert self.established is not None
        if self._deliver is None:
            self.end(Reason.UNEXPECTED)
            return
        try:
            frame = self.established.opener.open(sealed)
        except Forged as error:
            self.end(Reason.FORGED, str(error))
            return
        self._counters.frames_in += 1
        self._counters.bytes_in += len(sealed)
        try:
            self._deliver(self.peer, frame)
        except ValueError as error:
            self.end(Reason.BAD_FRAME, str(error))

    def _listen_until(self, at_s: float) -> None:
        self._timer = self._loop.call_at(at_s, self._listen, at_s)

    def _listen(self, due_at_s: float) -> None:
        """End the connection if it was silent for too long; else check again later."""
        if self.is_closing:
            return
        if self._stood_still(due_at_s):
            self._heard_at_s = self._loop.time()
        silent_from_s = self._heard_at_s + self._limits.silence_s
        if self._loop.time() >= silent_from_s:
            self.end(Reason.SILENT)
        else:
            self._listen_until(silent_from_s)

    def _stood_still(self, due_at_s: float) -> bool:
        """True if a timer is so late that our own event loop must have been blocked.

        In that case a timeout does not prove that the peer is silent. Its data may be
        waiting unread in the kernel, since some event loops run timers before they read
        sockets.
        """
        return self._loop.time() - due_at_s > self._limits.silence_s / 4

    def _on_message(self, message: bytes) -> None:
        assert self._machine is not None
        assert self._transport is not None
        try:
            step = self._machine.receive(message)
        except HandshakeFailed as failed:
            self._fail(failed)
            return
        if step.send:
            self._transport.write(framed(step.send))
        if step.established is not None:
            if self._timer is not None:
                self._timer.cancel()
            self.established = step.established
            self._reader.limit_bytes = (
                self._limits.frame_bytes + step.established.opener.overhead_bytes
            )
            self._counters.links_made += 1
            self._on_established(step.established)

    def _fail(self, failed: HandshakeFailed) -> None:
        assert self._transport is not None
        self.is_closing = True
        self.problem = explained(failed)
        self._counters.reject(failed.reason, self.remote, failed.detail)
        if failed.peer_refusal is not None:
            self._on_refused(failed.peer_refusal)
        if failed.farewell:
            # The transport closes once this message is sent. If the peer does not read
            # it, the handshake timer aborts the connection.
            self._transport.write(framed(failed.farewell))
            self._transport.close()
        else:
            self._transport.abort()

    def _late(self) -> None:
        if self.is_closing:
            # The peer has not read our last message in time.
            assert self._transport is not None
            self._transport.abort()
        else:
            self.end(Reason.LATE)
