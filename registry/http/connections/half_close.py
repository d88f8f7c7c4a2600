"""What a connection needs to finish its requests after the client has stopped sending.

Scripts send a request and then close the connection, or only its sending half. The
event loop's TLS does not support half-close, and aiohttp drops a connection's requests
when the connection is lost.
"""

import asyncio
import ssl
from collections.abc import Callable
from operator import attrgetter
from types import SimpleNamespace
from typing import Any, cast
from weakref import WeakMethod

# The transport's extra info that handlers use to identify the client.
_EXTRA_INFO = ("sockname", "ssl_object", "sslcontext")
# The size of a TLS record. No read returns more than one record.
_RECORD_BYTES = 16 * 1024


class DiscardingTransport(asyncio.Transport):
    """Stands in for a lost transport until the received requests are carried out."""

    def __init__(
        self, lost: asyncio.Transport, protocol: asyncio.Protocol, peername: object
    ) -> None:
        """Create a replacement for the transport ``lost``.

        ``peername`` is the client's address. It must have been saved earlier, because a
        lost transport may no longer know it.
        """
        known = {name: lost.get_extra_info(name) for name in _EXTRA_INFO}
        if (wire := lost.get_extra_info("socket")) is not None:
            # aiohttp sets socket options, which fails on a closed socket. So use a
            # stub.
            wire = SimpleNamespace(family=wire.family, setsockopt=lambda *_: None)
        super().__init__(known | {"peername": peername, "socket": wire})
        # None once this transport is closed.
        self._protocol: asyncio.Protocol | None = protocol

    def write(self, data: Any) -> None:
        """Discard a response."""

    def pause_reading(self) -> None:
        """Do nothing: no more bytes arrive."""

    def resume_reading(self) -> None:
        """Do nothing: no more bytes arrive."""

    def set_write_buffer_limits(self, *_: object, **__: object) -> None:
        """Do nothing: this transport has no buffer."""

    def get_write_buffer_size(self) -> int:
        """Return 0."""
        return 0

    def can_write_eof(self) -> bool:
        """Return False."""
        return False

    def is_closing(self) -> bool:
        """Return True after ``close``."""
        return self._protocol is None

    def close(self) -> None:
        """Tell the protocol that its connection has ended."""
        protocol, self._protocol = self._protocol, None
        if protocol is not None:
            asyncio.get_running_loop().call_soon(protocol.connection_lost, None)

    abort = close


class HalfClosingTls(ssl.SSLObject):
    """Hides the client's ``close_notify`` from the event loop.

    The loop would otherwise close the connection at once.
    """

    on_close_notify: Callable[[], None] | None = None
    _sslobj: Any
    # The event loop calls these methods for each request. Bypass the base class's
    # wrappers, which only delegate to ``_sslobj``.
    write: Any = property(attrgetter("_sslobj.write"))
    pending: Any = property(attrgetter("_sslobj.pending"))

    def read(self, len: int = 1024, buffer: Any = None) -> bytes:
        """Like ``SSLObject.read``, but hide the end of the client's input.

        If ``on_close_notify`` is set, call it when the input ends, and raise
        SSLWantReadError. The event loop takes that error to mean "no data yet", and
        keeps the connection open. Without that callback, the end is reported as usual.
        """
        # The event loop asks for 256 KiB, which malloc would map and unmap for each
        # request. So read at most one TLS record.
        data: bytes = (
            self._sslobj.read(_RECORD_BYTES if len > _RECORD_BYTES else len)
            if buffer is None
            else self._sslobj.read(len, buffer)
        )
        if data or self.on_close_notify is None:
            return data
        self.on_close_notify()
        raise ssl.SSLWantReadError


def allow_half_close(
    tcp: asyncio.Transport, tls: asyncio.BaseTransport, end_input: Callable[[], None]
) -> None:
    """Keep the TLS transport ``tls`` open when the client stops sending.

    A TLS client announces the end of its input with a ``close_notify`` alert. The event
    loop would then close the connection. After this call, the alert calls ``end_input``
    instead.

    ``end_input`` is a method of the connection, and we keep only a weak reference to
    it. A strong reference would form a cycle. That cycle would keep the TLS buffers in
    memory until a full garbage collection, or for ever after ``gc.freeze``.
    """
    weak_end_input = WeakMethod(end_input)

    def on_close_notify() -> None:
        # Stop reading, because a TCP FIN may follow the close_notify, and reading the
        # FIN would close the connection.
        tcp.pause_reading()
        # Defer the call: the loop has not yet delivered the data that it has decrypted.
        if (end := weak_end_input()) is not None:
            asyncio.get_running_loop().call_soon(end)

    session = cast(HalfClosingTls, tls.get_extra_info("ssl_object"))
    session.on_close_notify = on_close_notify
