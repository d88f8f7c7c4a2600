"""Tries to connect to a peer at all of its possible addresses.

The attempts overlap, as in RFC 8305 ("Happy Eyeballs"). Waiting for one address at a
time would be slow: a host name may resolve to the peer's former address for as long as
a resolver caches it, and nothing may answer there.
"""

import asyncio
import os
import socket
import ssl
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from cluster.status import Trouble, TroubleCode
from cluster.transport.addresses import AddressBook, Resolved, Resolver, render
from cluster.transport.counters import LinkCounters
from cluster.transport.outgoing import OutgoingLink
from cluster.transport.reasons import HandshakeFailed, Reason
from cluster.transport.settings import Address, LinkLimits, Way
from cluster.transport.verdicts import (
    SILENTLY_REFUSED,
    combined,
    explained,
    refused_certificate,
    why_untrusted,
)

# The next connection attempt starts when the previous attempt has made no progress for
# this long.
NEXT_ATTEMPT_S = 0.2

# OpenSSL's name for the alert that a peer without certificates sends.
NO_CERTIFICATE = "ALERT_HANDSHAKE_FAILURE"

# After these failures, we do not retry the address with other credentials, such as the
# shared key instead of a certificate.
_FINAL = (
    Reason.OTHER_VERSION,
    Reason.OWN_ID,
    Reason.OTHER_NODE,
    Reason.UNKNOWN_NODE,
    Reason.HELLO_REFUSED,
    Reason.LATE,
)
_ANOTHER_NODE = (Reason.OWN_ID, Reason.OTHER_NODE)


@dataclass(slots=True, eq=False)
class _Attempt:
    """An attempt to connect to one IP address and port of the peer."""

    address: Address
    resolved: Resolved | None = None
    task: asyncio.Task[bool] | None = None
    # Set once the TCP connection to this address is open.
    link: OutgoingLink | None = None
    # True if the attempt has failed. It stays False if the attempt was skipped because
    # another attempt had already dialled the same IP address and port.
    has_failed: bool = False

    def end(self) -> None:
        if self.task is not None:
            self.task.cancel()
        if self.link is not None:
            self.link.end()


class Race:
    """Dials the addresses of one peer in parallel, and keeps the first that works.

    1. The next attempt starts when the previous one has failed, or has made no progress
       for NEXT_ATTEMPT_S.
    2. An attempt wins when we accept the peer's handshake message (hello). The other
       attempts end before we send our own hello, so the peer never sees two established
       connections.

    ``ways()`` lists the credentials to try, such as a certificate and then the shared
    key. If one credential fails, the next is tried at the same address. ``make(remote,
    way)`` returns the asyncio protocol for a new connection.
    """

    def __init__(
        self,
        peer: str,
        book: AddressBook,
        resolver: Resolver,
        *,
        make: Callable[[str, Way], OutgoingLink],
        ways: Callable[[], Sequence[Way]],
        limits: LinkLimits,
        counters: LinkCounters,
    ) -> None:
        self._peer = peer
        self._book = book
        self._resolver = resolver
        self._make = make
        self._ways = ways
        self._limits = limits
        self._counters = counters
        self._loop = asyncio.get_running_loop()
        self._waiting = deque(_Attempt(address) for address in book.of(peer))
        self._running: list[_Attempt] = []
        self._dialled: set[Resolved] = set()
        self._winner: _Attempt | None = None
        self._next_at_s = 0.0
        self._changed = asyncio.Event()
        # For each failed attempt: whether anything answered at the address, and what
        # went wrong.
        self._problems: list[tuple[bool, Trouble]] = []
        # Why TLS failed, if the connection fell back to the shared key; else empty.
        self.setback = ""

    @property
    def problem(self) -> Trouble:
        """Why the peer was not reached.

        If several attempts have failed, prefer the failure of an attempt that got some
        answer.
        """
        if not self._problems:
            return Trouble("it is not in our peer list, and has not sent its address")
        return max(self._problems, key=lambda one: one[0])[1]

    async def run(self) -> OutgoingLink | None:
        """Return an established connection, or None if every attempt has failed."""
        try:
            while True:
                link = self._collect()
                if link is not None:
                    return link
                is_due = self._loop.time() >= self._next_at_s
                if self._waiting and self._winner is None and is_due:
                    self._start(self._waiting.popleft())
                elif not self._running and not self._waiting:
                    return None
                await self._wait()
        finally:
            for attempt in self._running:
                attempt.end()

    def restart(self) -> None:
        """Start over with the current addresses, since the peer may have moved.

        Attempts that already have a TCP connection continue.
        """
        if self._winner is not None:
            return
        connected = [one for one in self._running if one.link is not None]
        for attempt in self._running:
            if attempt not in connected:
                attempt.end()
        self._running = connected
        self._dialled = {one.resolved for one in connected if one.resolved is not None}
        busy = {one.address for one in connected}
        addresses = [one for one in self._book.of(self._peer) if one not in busy]
        self._waiting = deque(_Attempt(one) for one in addresses)
        if not connected:
            self._next_at_s = 0.0
        self._changed.set()

    def _collect(self) -> OutgoingLink | None:
        """Remove finished attempts; return the connection if one has succeeded."""
        for attempt in tuple(self._running):
            if attempt.task is None or not attempt.task.done():
                continue
            self._running.remove(attempt)
            if attempt.task.result():
                return attempt.link
            if self._winner is attempt:
                self._winner = None
            if attempt.has_failed:
                self._next_at_s = 0.0
        return None

    async def _wait(self) -> None:
        self._changed.clear()
        wait_s = None
        if self._waiting and self._winner is None:
            wait_s = max(0.0, self._next_at_s - self._loop.time())
        try:
            async with asyncio.timeout(wait_s):
                await self._changed.wait()
        except TimeoutError:
            return

    def _start(self, attempt: _Attempt) -> None:
        self._progress()
        attempt.task = self._loop.create_task(self._attempt(attempt))
        attempt.task.add_done_callback(lambda _: self._changed.set())
        self._running.append(attempt)

    def _progress(self) -> None:
        self._next_at_s = self._loop.time() + NEXT_ATTEMPT_S

    def _win(self, attempt: _Attempt) -> None:
        """Make ``attempt`` the winner, and end the other attempts.

        The addresses of those attempts are queued again, in case the rest of the
        winner's handshake fails.
        """
        self._winner = attempt
        for other in self._running:
            if other is not attempt:
                other.end()
                if other.resolved is not None:
                    self._dialled.discard(other.resolved)
                self._waiting.appendleft(_Attempt(other.address, other.resolved))
        self._running = [attempt]

    async def _attempt(self, attempt: _Attempt) -> bool:
        """Return True once a connection is established."""
        if attempt.resolved is None:
            try:
                found = await self._resolver.resolve(attempt.address)
            except OSError, TimeoutError, UnicodeError:
                # The next attempt resolves the name again.
                self._note(attempt, Trouble("the host name cannot be resolved"))
                return False
            attempt.resolved = found[0]
            self._waiting.extendleft(
                _Attempt(attempt.address, one) for one in reversed(found[1:])
            )
        if attempt.resolved in self._dialled:
            return False
        self._dialled.add(attempt.resolved)
        troubles: list[Trouble] = []
        is_other = False
        for way in self._ways():
            try:
                sock = await self._connect(attempt.resolved)
            except OSError as error:  # OSError includes TimeoutError.
                self._note(attempt, Trouble(_system_text(error)))
                return False
            problem = await self._secure(attempt, sock, way)
            if problem is None:
                # We are connected. If we had to fall back to the shared key, store in
                # ``setback`` why TLS failed. If we only fell back from our new
                # certificate to the old one, store nothing: the module `trials` reports
                # that refusal.
                is_by_key = way.context is None
                self.setback = combined(troubles).text if is_by_key else ""
                return True
            troubles.append(problem)
            is_other = any(reason in problem.codes for reason in _ANOTHER_NODE)
            if any(reason in problem.codes for reason in _FINAL):
                break
        self._note(attempt, combined(troubles), answered=True, is_other=is_other)
        return False

    async def _connect(self, address: Resolved) -> socket.socket:
        sock = socket.socket(address.family, socket.SOCK_STREAM)
        try:
            sock.setblocking(False)
            async with asyncio.timeout(self._limits.connect_s):
                await self._loop.sock_connect(sock, address.sockaddr)
        except BaseException:
            sock.close()
            raise
        self._progress()
        return sock

    async def _secure(
        self, attempt: _Attempt, sock: socket.socket, way: Way
    ) -> Trouble | None:
        """Go through the handshake; return why it failed, if it did."""
        assert attempt.resolved is not None
        remote = f"{self._peer} at {attempt.resolved}"
        link = attempt.link = self._make(remote, way)
        link.address = attempt.resolved.address
        link.on_accepted = lambda: self._win(attempt)
        try:
            # Send no server name (SNI), since certificates are checked by node id.
            async with asyncio.timeout(self._limits.handshake_s):
                await self._loop.create_connection(
                    lambda: link,
                    sock=sock,
                    ssl=way.context,
                    server_hostname=None if way.context is None else "",
                )
        except ssl.SSLError as error:
            sock.close()
            if NO_CERTIFICATE in str(error):
                codes = (TroubleCode.NOT_AUTHENTICATED,)
                return Trouble("it has no certificate", codes)
            self._counters.reject(Reason.TLS_FAILED, remote, str(error))
            if isinstance(error, ssl.SSLCertVerificationError):
                return refused_certificate(why_untrusted(error), is_ours=False)
            detail = str(error.reason or error)
            return explained(HandshakeFailed(Reason.TLS_FAILED, detail))
        except TimeoutError:
            sock.close()
            return explained(HandshakeFailed(Reason.LATE))
        except OSError:
            sock.close()
            return explained(HandshakeFailed(Reason.ENDED))
        except BaseException:
            sock.close()
            raise
        self._progress()
        await link.decided.wait()
        if link.established is not None:
            return None
        if not link.problem and way.context is not None:
            return SILENTLY_REFUSED
        return link.problem or explained(HandshakeFailed(Reason.ENDED))

    def _note(
        self,
        attempt: _Attempt,
        trouble: Trouble,
        *,
        answered: bool = False,
        is_other: bool = False,
    ) -> None:
        attempt.has_failed = True
        self._book.failed(self._peer, attempt.address, is_other=is_other)
        if is_other and attempt.address not in self._book.of(self._peer):
            # This was a guessed address at which another replica listens. The guess is
            # dropped now, so its failure is not worth reporting.
            return
        text = f"{render(attempt.address)}: {trouble.text}"
        self._problems.append((answered, trouble._replace(text=text)))


def _system_text(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return "no answer"
    # Use the system's text for the errno, since asyncio replaces ``strerror`` with its
    # own text.
    return (os.strerror(error.errno) if error.errno else str(error)).lower()
