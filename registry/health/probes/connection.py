"""The connections of all probes, with or without TLS.

The event loop makes the TCP connection, which is cheaper than a socket of our own. TLS
is done here, since the event loops allocate 256 KiB for each of their TLS connections.

Thousands of probes may fail each second. So errors are stored as strings: a stored
exception would form a reference cycle with its stack frames, and make work for the
garbage collector.
"""

import asyncio
import errno
import socket
import ssl
from collections import OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import cast

from registry.health.probes import causes
from registry.health.probes.causes import NotReached
from registry.health.probes.tls import bad_certificate

# The most bytes that one ``read`` returns.
SLICE_BYTES = 16 * 1024
# One prober keeps the TLS state of at most this many pending handshakes, since each
# state takes 45 kB. Beyond that, the oldest handshake loses its state: see
# ``shake_hands``.
MAX_HANDSHAKES = 1024
# If a host name has several addresses, the next address is tried after this time
# without a connection (RFC 8305).
NEXT_ADDRESS_AFTER_S = 0.25
CLOSE_NOTIFY_S = 0.01

# The connections that are in a handshake, oldest first.
Handshakes = OrderedDict["Connection", None]


class Connection(asyncio.Protocol):
    """A connection that one probe at a time uses. Its owner must close it."""

    transport: asyncio.Transport
    is_closed = False
    # Why the connection broke. Empty after an orderly close.
    failure = ""
    # True while the connection is in the pool between probes. It is then closed if any
    # data arrives.
    is_idle = False
    on_close: Callable[[Connection], None] | None = None
    _received = b""
    _waiter: asyncio.Future[None] | None = None
    _tls: ssl.SSLObject | None = None

    def __init__(self, loop: asyncio.AbstractEventLoop, address: str) -> None:
        self._loop = loop
        self.address = address

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        if self.is_idle:
            self.close()
        elif len(self._received) > SLICE_BYTES:
            self.transport.pause_reading()
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None:
            self.failure = causes.failure_of(exc).cause
        self.close()

    @property
    def is_reusable(self) -> bool:
        """True if the connection is open, and all data that arrived was read."""
        has_records = self._tls is not None and self._incoming.pending
        return not (self.is_closed or self._received or has_records)

    async def shake_hands(
        self,
        context: ssl.SSLContext,
        name: str,
        under_way: Handshakes,
        *,
        if_closed: str = "",
    ) -> None:
        """Make the TLS handshake. If it fails, close and raise NotReached.

        ``if_closed`` is the cause to report if the peer closes the connection.

        ``under_way`` has the prober's pending handshakes. If there are too many, this
        call frees the TLS state of the oldest one to save memory. The probe that began
        that oldest handshake keeps waiting. If its server hangs, the probe times out as
        usual. If its server does respond, the handshake cannot continue without the
        state, so the probe is inconclusive.
        """
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        if len(under_way) >= MAX_HANDSHAKES:
            under_way.popitem(last=False)[0]._tls = None
        under_way[self] = None
        try:
            self._tls = context.wrap_bio(self._incoming, self._outgoing, False, name)
            while not self._advance_handshake():
                if not (data := await self._receive()):
                    raise NotReached(if_closed or self.failure or causes.RESET)
                self._incoming.write(data)
        except BaseException:
            self._tls = None
            self.close()
            raise
        finally:
            under_way.pop(self, None)

    def certificate(self) -> bytes | None:
        """Return the peer's certificate as DER; None without TLS."""
        return None if self._tls is None else self._tls.getpeercert(True) or b""

    def write(self, data: bytes) -> None:
        """Send without waiting. If sending fails, the next ``read`` returns b''."""
        if self._tls is not None:
            self._tls.write(data)
            data = self._outgoing.read()
        self._send(data)

    async def read(self) -> bytes:
        """Return the next bytes, or b'' once the connection has closed or broken."""
        if self._tls is None:
            return await self._receive()
        while True:
            try:
                if self._incoming.pending:
                    # This reads a whole TLS record, since none is longer than
                    # SLICE_BYTES.
                    return self._tls.read(SLICE_BYTES)
            except ssl.SSLWantReadError:
                self._send(self._outgoing.read())
            except ssl.SSLZeroReturnError:
                return b""
            except ssl.SSLError:
                self.failure = causes.TLS_ERROR
                return b""
            if not (data := await self._receive()):
                return b""
            self._incoming.write(data)

    def close(self) -> None:
        """Close the connection. Send TLS close_notify, but wait for no reply."""
        if self.is_closed:
            return
        self.is_closed = True
        if not self.transport.is_closing() and self._tls is not None:
            with suppress(ssl.SSLError):
                self._tls.unwrap()
            self._send(self._outgoing.read())
        if self._tls is not None and self.transport.get_write_buffer_size():
            # Some versions of uvloop write only at the end of the event loop's
            # iteration, so give close_notify time to leave.
            self._loop.call_later(CLOSE_NOTIFY_S, self.transport.abort)
        else:
            self.transport.abort()
        self._wake()
        if self.on_close is not None:
            self.on_close(self)

    def _advance_handshake(self) -> bool:
        """Continue the handshake, and return True if it is complete."""
        if self._tls is None:
            raise NotReached(causes.NO_MEMORY)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLCertVerificationError as error:
            raise NotReached(bad_certificate(error)) from None
        except ssl.SSLError:
            raise NotReached(causes.HANDSHAKE_FAILED) from None
        finally:
            self._send(self._outgoing.read())
        return True

    def _send(self, data: bytes) -> None:
        if data and not self.transport.is_closing():
            self.transport.write(data)

    async def _receive(self) -> bytes:
        if not self._received and not self.is_closed:
            self._waiter = self._loop.create_future()
            await self._waiter
        data = self._received
        self._received = data[SLICE_BYTES:]
        if 0 < len(self._received) <= SLICE_BYTES and not self.transport.is_closing():
            self.transport.resume_reading()
        return data[:SLICE_BYTES]

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


async def connect(address: str, port: int) -> Connection:
    """Connect to an address that the network rules allow, or raise NotReached."""
    loop = asyncio.get_running_loop()
    connection = Connection(loop, address)
    try:
        await loop.create_connection(lambda: connection, address, port)
    except OSError as error:
        if error.errno == errno.EADDRNOTAVAIL and _has_route(address, port):
            raise NotReached(causes.NO_PORT) from None
        raise NotReached(causes.failure_of(error).cause) from None
    return connection


async def connect_to_any(addresses: Sequence[str], port: int) -> Connection:
    """Return the first connection that is made ("happy eyeballs").

    The next address is tried when the previous attempt has failed, or after
    NEXT_ADDRESS_AFTER_S.
    """
    left = list(addresses)
    made: list[Connection] = []
    failures: list[str] = []
    running: set[asyncio.Task[None]] = set()

    async def attempt(address: str) -> None:
        try:
            made.append(await connect(address, port))
        except NotReached as error:
            failures.append(error.cause)

    try:
        while not made:
            if left:
                running.add(asyncio.create_task(attempt(left.pop(0))))
            elif not running:
                raise NotReached(causes.most_telling(failures))
            _, running = await asyncio.wait(
                running,
                timeout=NEXT_ADDRESS_AFTER_S if left else None,
                return_when=asyncio.FIRST_COMPLETED,
            )
        return made.pop(0)
    finally:
        for task in running:
            task.cancel()
        for connection in made:
            connection.close()


def _has_route(address: str, port: int) -> bool:
    """True if this machine has a route to the address. This sends no packet.

    ``connect`` uses this to interpret the error EADDRNOTAVAIL. If there is a route,
    that error means that no local port is free.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as trial:
        return trial.connect_ex((address, port)) == 0
    return False
