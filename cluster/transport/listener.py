"""The Raft port: accepts connections, and limits how many are unauthenticated.

We cannot use asyncio's own server. It reports a TLS connection only after the
handshake, so we could not limit the number of pending handshakes. And when file
descriptors run out, it stops accepting for a second, or permanently on some systems.
"""

import asyncio
import errno
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NoReturn

from cluster.errors import StartRefused
from cluster.transport.addresses import MAX_ADDRESSES, Resolved, literal
from cluster.transport.alerts import Outcome, outcome
from cluster.transport.counters import LinkCounters
from cluster.transport.credentials import Credentials
from cluster.transport.framing import framed
from cluster.transport.incoming import IncomingLink
from cluster.transport.reasons import HandshakeFailed, Reason
from cluster.transport.settings import Address, LinkLimits
from cluster.transport.verdicts import why_untrusted
from cluster.transport.wire import encode_alert

BACKLOG = 128
# The most connections to accept in one iteration of the event loop, so that a burst of
# new connections does not block the loop.
ACCEPTS_PER_TURN = 64
ACCEPT_RETRY_S = 0.1
RESOLVE_S = 5.0
NO_IPV6 = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)
# The first byte of a TLS connection (RFC 8446, 5.1). Our own handshake begins with a
# frame's length instead. That length never starts with this byte, which would mean a
# frame of 350 MB.
TLS_HANDSHAKE = b"\x16"
# A fatal alert: handshake_failure (RFC 8446, 6).
TLS_REFUSED = bytes((21, 3, 3, 0, 2, 2, 40))
# An upper bound on the size of the first message of a connection, whether that is a TLS
# ClientHello or the start of our own handshake.
HELLO_BYTES = 65_536


async def bind(address: Address) -> list[socket.socket]:
    """Return a listening socket for each IP address of the host.

    An empty host means all interfaces. Raises StartRefused.
    """
    host, port = address
    where = f"the Raft port {host or '*'}:{port}"
    try:
        resolved = await _resolve(host, port)
    except (OSError, TimeoutError, UnicodeError) as error:
        raise StartRefused(f"cannot bind {where}: {error}") from error
    sockets: list[socket.socket] = []
    failures: list[OSError] = []
    without_ipv6: list[OSError] = []
    for one in resolved:
        try:
            sockets.append(_listen(one))
        except OSError as error:
            absent = one.family == socket.AF_INET6 and error.errno in NO_IPV6
            (without_ipv6 if absent else failures).append(error)
    if not failures and sockets:
        # Ignore the failures in ``without_ipv6``. A host without IPv6 may still resolve
        # to the IPv6 wildcard address, and the IPv4 socket is enough.
        return sockets
    for sock in sockets:
        sock.close()
    why = [error.strerror for error in failures + without_ipv6] or ["no address"]
    raise StartRefused(
        f"cannot bind {where}: {why[0]}; is another replica running there, or is it "
        "not an address of this machine?"
    )


async def _resolve(host: str, port: int) -> list[Resolved]:
    known = literal(host, port)
    if known is not None:
        return [known]
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(RESOLVE_S):
        found = await loop.getaddrinfo(
            host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
    unique = dict.fromkeys(Resolved(family, addr) for family, *_, addr in found)
    return list(unique)[:MAX_ADDRESSES]


def _listen(address: Resolved) -> socket.socket:
    sock = socket.socket(address.family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if address.family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.setblocking(False)
        sock.bind(address.sockaddr)
        sock.listen(BACKLOG)
    except BaseException:
        sock.close()
        raise
    return sock


class Listener:
    """Accepts connections, and keeps them until they are authenticated.

    ``strangers`` holds the unauthenticated connections. While their number is at its
    limit, each further connection is closed at once. The code that uses this class must
    call ``admit`` when the handshake of a connection is complete.

    ``make(remote)`` returns the asyncio protocol for a new connection. The first byte
    of a connection shows whether it uses TLS.
    """

    def __init__(
        self,
        sockets: list[socket.socket],
        *,
        make: Callable[[str], IncomingLink],
        credentials: Credentials,
        limits: LinkLimits,
        counters: LinkCounters,
    ) -> None:
        self.strangers: set[IncomingLink] = set()
        self._sockets = sockets
        self._make = make
        self._credentials = credentials
        self._limits = limits
        self._counters = counters
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._retries: set[asyncio.TimerHandle] = set()
        # This lock lets only one TLS handshake start per iteration of the event loop.
        self._agreeing = asyncio.Lock()
        for sock in sockets:
            self._loop.add_reader(sock, self._accept, sock)

    def admit(self, link: IncomingLink) -> None:
        """Stop counting a connection as unauthenticated."""
        self.strangers.discard(link)

    async def close(self) -> None:
        """Release the port and end unauthenticated connections. May be called twice."""
        for handle in self._retries:
            handle.cancel()
        while self._sockets:
            sock = self._sockets.pop()
            self._loop.remove_reader(sock)
            sock.close()
        for link in tuple(self.strangers):
            link.end()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _forget(self, link: IncomingLink, _ended: asyncio.Future[None]) -> None:
        self.admit(link)

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(ACCEPTS_PER_TURN):
            try:
                sock, addr = listening.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError:
                # No free descriptors or memory. The socket stays readable, so without a
                # pause this would spin. Established connections are not affected.
                self._pause(listening)
                return
            remote = f"{addr[0]}:{addr[1]}"
            if len(self.strangers) >= self._limits.unauthenticated:
                sock.close()
                self._counters.reject(Reason.FULL, remote)
                continue
            link = self._make(remote)
            self.strangers.add(link)
            link.ended.add_done_callback(partial(self._forget, link))
            task = self._loop.create_task(self._serve(sock, link))
            self._tasks.add(task)
            task.add_done_callback(partial(self._on_served, sock))

    def _on_served(self, sock: socket.socket, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        # A task that was cancelled before its first step has not closed its socket.
        if task.cancelled():
            sock.close()

    def _pause(self, listening: socket.socket) -> None:
        self._loop.remove_reader(listening)

        def resume() -> None:
            self._retries.discard(handle)
            self._loop.add_reader(listening, self._accept, listening)

        handle = self._loop.call_later(ACCEPT_RETRY_S, resume)
        self._retries.add(handle)

    async def _serve(self, sock: socket.socket, link: IncomingLink) -> None:
        """Hand an accepted socket over to ``link``, its asyncio protocol.

        If the peer uses TLS, this also waits until the TLS handshake is complete.
        """
        tls = Outcome()
        outcome.set(tls)
        try:
            sock.setblocking(False)
            async with asyncio.timeout(self._limits.handshake_s):
                is_tls = await self._first_byte(sock) == TLS_HANDSHAKE
                way = self._credentials.incoming(is_tls=is_tls)
                if way is None:
                    _refuse(sock, is_tls=is_tls)
                link.security = way.security
                if is_tls:
                    await self._turn()
                await self._loop.connect_accepted_socket(
                    lambda: link, sock, ssl=way.context
                )
        except BaseException as error:
            self.strangers.discard(link)
            sock.close()
            if tls.error is not None and isinstance(error, Exception):
                error = tls.error
            if isinstance(error, HandshakeFailed):
                self._counters.reject(error.reason, link.remote, error.detail)
            elif isinstance(error, ssl.SSLError):
                detail = f"{why_untrusted(error)} ({error})"
                self._counters.reject(Reason.TLS_FAILED, link.remote, detail)
            elif isinstance(error, TimeoutError):
                self._counters.reject(Reason.LATE, link.remote)
            elif isinstance(error, OSError):
                self._counters.reject(Reason.ENDED, link.remote, str(error))
            else:
                raise

    async def _first_byte(self, sock: socket.socket) -> bytes:
        """Return the first byte, and leave it in the socket.

        Raises HandshakeFailed if the other side closes without sending anything.
        """
        readable = asyncio.Event()
        self._loop.add_reader(sock, readable.set)
        try:
            while True:
                await readable.wait()
                readable.clear()
                with suppress(BlockingIOError):
                    first = sock.recv(1, socket.MSG_PEEK)
                    break
        finally:
            self._loop.remove_reader(sock)
        if not first:
            raise HandshakeFailed(Reason.ENDED)
        return first

    async def _turn(self) -> None:
        """Wait so that only one TLS handshake starts per event loop iteration.

        A TLS handshake takes milliseconds of CPU time. Many handshakes in one iteration
        could block the loop for as long as an election timeout.
        """
        async with self._agreeing:
            await asyncio.sleep(0)


def _refuse(sock: socket.socket, *, is_tls: bool) -> NoReturn:
    """Tell the other side that we do not accept its kind of security (TLS or not).

    Raises HandshakeFailed.
    """
    with suppress(OSError):
        # Read the peer's first message: closing a socket that has unread bytes sends a
        # TCP reset, which could discard our answer.
        sock.recv(HELLO_BYTES)
        sock.send(
            TLS_REFUSED if is_tls else framed(encode_alert(Reason.OTHER_SECURITY))
        )
    detail = "a certificate, and we have none" if is_tls else "no certificate"
    raise HandshakeFailed(Reason.OTHER_SECURITY, f"it came with {detail}")
