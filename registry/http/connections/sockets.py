"""Reads a connection's state from the kernel, and closes connections gracefully."""

import asyncio
import fcntl
import select
import socket
import struct
import sys
import termios
from contextlib import suppress

# How long we keep reading from a connection after a refusal or the last response,
# before we close it. Closing a socket with unread bytes resets the connection, and the
# client could then lose that response.
LINGER_S = 2.0
# The offset of ``tcpi_bytes_acked`` in Linux's ``tcp_info``.
_BYTES_ACKED = slice(120, 128)
# The offsets in ``tcp_info``. The first slice covers the adjacent fields
# tcpi_retransmits and tcpi_probes. The second covers tcpi_last_ack_recv.
_RETRANSMITS_AND_PROBES, _LAST_ACK_MS = slice(2, 4), slice(56, 60)
# The offset of tcpi_unacked. For a listener, it counts the unaccepted connections.
_UNACKED = slice(24, 28)
_SO_BUF_LOCK, _RCVBUF_LOCK = 72, 2
# A Python that was built for old kernels, such as conda's, lacks this Linux constant.
_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
DEAD_AFTER_MS = 45_000
# A host that dies does not close its connections, so its watchers would count as
# callers for many minutes. With these keepalive options, the kernel ends an idle
# connection after 45 s of silence. For connections with unsent or unacknowledged data,
# see ``is_peer_dead``.
DEAD_PEER_OPTIONS = {
    "TCP_KEEPIDLE": 25,
    "TCP_KEEPALIVE": 25,  # macOS's name for TCP_KEEPIDLE.
    "TCP_KEEPINTVL": 5,
    "TCP_KEEPCNT": 4,
}


def hang_up(transport: asyncio.Transport, loop: asyncio.AbstractEventLoop) -> None:
    """Close a connection so that the client can still read the last response.

    A socket that is closed with unread bytes resets the connection, which destroys
    responses in flight. So we only shut down our sending side, and keep reading until
    the client closes. A TLS transport behaves like that by itself.
    """
    if transport.can_write_eof():
        with suppress(OSError):  # The client has reset the connection already.
            transport.write_eof()
        loop.call_later(LINGER_S, transport.close)
    else:
        close(transport)


def close(transport: asyncio.BaseTransport) -> None:
    """Close a transport only once: a second close breaks asyncio's TLS transport."""
    if not transport.is_closing():
        transport.close()


def reset_at_close(transport: asyncio.BaseTransport, *, resets: bool = True) -> None:
    """Make a later close send a TCP reset, which drops unsent bytes."""
    if not transport.is_closing():
        own, linger = transport.get_extra_info("socket"), struct.pack("ii", resets, 0)
        # With TLS, the underlying socket may be gone already.
        with suppress(AttributeError, OSError, ValueError):
            own.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)


def is_broken(transport: asyncio.BaseTransport) -> bool:
    """True if a connection has ended, even if no read or write has noticed that."""
    if transport.is_closing():
        return True
    own = transport.get_extra_info("socket")
    return bool(own.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


def has_hung_up(transport: asyncio.BaseTransport) -> bool:
    """Like ``is_broken``, but detect a close even if unread bytes precede it.

    That extra detection works only on Linux.
    """
    if is_broken(transport):
        return True
    poll = select.poll()
    poll.register(transport.get_extra_info("socket"), getattr(select, "POLLRDHUP", 0))
    return bool(poll.poll(0))


def limit_unsent(transport: asyncio.BaseTransport, most_bytes: int) -> None:
    """Keep the kernel's send buffer short, so that we see a slow reader's progress."""
    own = transport.get_extra_info("socket")
    with suppress(AttributeError, OSError, ValueError):
        own.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, most_bytes)


def freeze_receive_buffer(own: socket.socket, *, is_frozen: bool) -> None:
    """Stop or resume the autotuning of the receive buffer. Needs Linux 5.15.

    Setting SO_RCVBUF instead would stop autotuning for good, and cap the buffer at
    ``net.core.rmem_max``.
    """
    if sys.platform == "linux":
        with suppress(OSError):
            own.setsockopt(socket.SOL_SOCKET, _SO_BUF_LOCK, _RCVBUF_LOCK * is_frozen)


def kernel_unsent_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes in the kernel's buffer that the client has not acknowledged.

    That buffer holds megabytes, and accepts more data only when a third of it is free.
    So a slow client reads for a long time before our own buffer shrinks.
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
    """Return the bytes that the client has acknowledged so far, or 0 if unknown."""
    return int.from_bytes(
        _tcp_info(transport.get_extra_info("socket"))[_BYTES_ACKED], sys.byteorder
    )


def detect_dead_peers(own: socket.socket) -> None:
    """Enable TCP keepalive. A listener's connections inherit the options."""
    with suppress(OSError):  # macOS refuses options after a reset.
        own.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in DEAD_PEER_OPTIONS.items():
        with suppress(AttributeError, OSError):
            own.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def is_peer_dead(transport: asyncio.Transport) -> bool:
    """True if the client's host has been silent for long, despite retransmissions.

    TCP_USER_TIMEOUT is not used, as it would also drop a live client that reads slowly.
    """
    info = _tcp_info(transport.get_extra_info("socket"))
    silent_ms = int.from_bytes(info[_LAST_ACK_MS], sys.byteorder)
    return silent_ms > DEAD_AFTER_MS and sum(info[_RETRANSMITS_AND_PROBES]) > 1


def unaccepted(listener: socket.socket) -> int:
    """Return how many connections wait to be accepted, or 0 if that is unknown."""
    return int.from_bytes(_tcp_info(listener)[_UNACKED], sys.byteorder)


def _tcp_info(own: socket.socket) -> bytes:
    try:
        info = own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.stop)
    except OSError, ValueError, AttributeError:
        return b""  # Not Linux, or a Unix socket.
    return bytes(info)
