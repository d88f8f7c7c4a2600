"""What only the kernel knows about a connection, and how to end one gently."""

import asyncio
import fcntl
import select
import socket
import struct
import sys
import termios
from contextlib import suppress

# How long to read on after a refusal or the last answer, so that the client can still
# read it.
LINGER_S = 2.0
# The place of ``tcpi_bytes_acked`` in Linux' ``tcp_info``.
_BYTES_ACKED = slice(120, 128)
# The same for tcpi_retransmits with tcpi_probes, and for tcpi_last_ack_recv.
_RETRANSMITS_AND_PROBES, _LAST_ACK_MS = slice(2, 4), slice(56, 60)
# The same for tcpi_unacked. For a listener, it counts the connections that wait.
_UNACKED = slice(24, 28)
_SO_BUF_LOCK, _RCVBUF_LOCK = 72, 2
# A Python that was built for old kernels, such as conda's, lacks this name of Linux.
_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
DEAD_AFTER_MS = 45_000
# A host that dies does not close its connections, so its watches would count as callers
# for many minutes. With these options the system ends idle ones after 45 s of silence.
# For the others see ``is_peer_dead``.
DEAD_PEER_OPTIONS = {
    "TCP_KEEPIDLE": 25,
    "TCP_KEEPALIVE": 25,  # The same on macOS.
    "TCP_KEEPINTVL": 5,
    "TCP_KEEPCNT": 4,
}


def hang_up(transport: asyncio.Transport, loop: asyncio.AbstractEventLoop) -> None:
    """Close a connection so that the client can still read the last answer.

    A socket that is closed with unread bytes resets the connection, which destroys
    answers on their way. So we only end our direction, and read on until the client
    closes. TLS does that by itself.
    """
    if transport.can_write_eof():
        with suppress(OSError):  # The client has reset the connection already.
            transport.write_eof()
        loop.call_later(LINGER_S, transport.close)
    else:
        close(transport)


def close(transport: asyncio.BaseTransport) -> None:
    """Close it only once: after a second time, asyncio's TLS transport is unusable."""
    if not transport.is_closing():
        transport.close()


def reset_at_close(transport: asyncio.BaseTransport, *, resets: bool = True) -> None:
    """Make a close drop the unsent bytes, and reach the peer as an error."""
    if not transport.is_closing():
        own, linger = transport.get_extra_info("socket"), struct.pack("ii", resets, 0)
        # Below TLS, the socket may have gone already.
        with suppress(AttributeError, OSError, ValueError):
            own.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)


def is_broken(transport: asyncio.BaseTransport) -> bool:
    """True if a connection has ended, even if no read or write has noticed that."""
    if transport.is_closing():
        return True
    own = transport.get_extra_info("socket")
    return bool(own.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


def has_hung_up(transport: asyncio.BaseTransport) -> bool:
    """Like ``is_broken``. On Linux, it also sees a close behind unread bytes."""
    if is_broken(transport):
        return True
    poll = select.poll()
    poll.register(transport.get_extra_info("socket"), getattr(select, "POLLRDHUP", 0))
    return bool(poll.poll(0))


def limit_unsent(transport: asyncio.BaseTransport, most_bytes: int) -> None:
    """Keep the kernel's buffer short, so that writes show a slow reader's progress."""
    own = transport.get_extra_info("socket")
    with suppress(AttributeError, OSError, ValueError):
        own.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, most_bytes)


def freeze_receive_buffer(own: socket.socket, *, is_frozen: bool) -> None:
    """Stop or resume the growth of the kernel's buffer. It needs Linux 5.15.

    Setting SO_RCVBUF would stop it for good, and cut it to ``net.core.rmem_max``.
    """
    if sys.platform == "linux":
        with suppress(OSError):
            own.setsockopt(socket.SOL_SOCKET, _SO_BUF_LOCK, _RCVBUF_LOCK * is_frozen)


def kernel_unsent_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes in the kernel's buffer that the client has not acknowledged.

    That buffer holds megabytes, and takes more only when a third is free. So a slow
    client reads for long before our own buffer shrinks.
    """
    held = bytes(4)
    try:
        held = fcntl.ioctl(transport.get_extra_info("socket"), termios.TIOCOUTQ, held)
    except OSError, ValueError, TypeError:
        # Not Linux: only our own buffer can be checked.
        return 0
    return int.from_bytes(held, sys.byteorder)


def has_unread(transport: asyncio.Transport) -> bool:
    """True if the client has sent something that was not read yet."""
    unread = bytes(4)
    try:
        unread = fcntl.ioctl(
            transport.get_extra_info("socket"), termios.FIONREAD, unread
        )
    except OSError, ValueError, TypeError:
        return False  # The connection has ended.
    return any(unread)


def acked_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes that the client has acknowledged so far; 0: not known."""
    return int.from_bytes(
        _tcp_info(transport.get_extra_info("socket"))[_BYTES_ACKED], sys.byteorder
    )


def detect_dead_peers(own: socket.socket) -> None:
    """Set the options that this system has. A listener's connections inherit them."""
    with suppress(OSError):  # macOS refuses options after a reset.
        own.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in DEAD_PEER_OPTIONS.items():
        with suppress(AttributeError, OSError):
            own.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def is_peer_dead(transport: asyncio.Transport) -> bool:
    """True if the client's host has long been silent, despite repeated packets.

    TCP_USER_TIMEOUT would also end a living client that reads slowly.
    """
    info = _tcp_info(transport.get_extra_info("socket"))
    silent_ms = int.from_bytes(info[_LAST_ACK_MS], sys.byteorder)
    return silent_ms > DEAD_AFTER_MS and sum(info[_RETRANSMITS_AND_PROBES]) > 1


def unaccepted(listener: socket.socket) -> int:
    """Return how many connections wait to be accepted; 0: none, or not known."""
    return int.from_bytes(_tcp_info(listener)[_UNACKED], sys.byteorder)


def _tcp_info(own: socket.socket) -> bytes:
    try:
        info = own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.stop)
    except OSError, ValueError, AttributeError:
        return b""  # Not Linux, or the socket in the data directory.
    return bytes(info)
