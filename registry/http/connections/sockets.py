"""What only the kernel knows about a connection, and how to end one gently."""

import asyncio
import fcntl
import socket
import sys
import termios

# How long to read on after a refusal or the last answer, so that the client can still
# read it.
LINGER_S = 2.0
# The place of ``tcpi_bytes_acked`` in Linux' ``tcp_info``.
_BYTES_ACKED = slice(120, 128)


def hang_up(transport: asyncio.Transport, loop: asyncio.AbstractEventLoop) -> None:
    """Close a connection so that the client can still read the last answer.

    A socket that is closed with unread bytes resets the connection, which destroys
    answers on their way. So we only end our direction, and read on until the client
    closes. TLS does that by itself.
    """
    if transport.can_write_eof():
        transport.write_eof()
        loop.call_later(LINGER_S, transport.close)
    else:
        transport.close()


def kernel_unsent_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes in the kernel's buffer that the client has not acknowledged.

    That buffer holds megabytes, and takes more only when a third is free. So a slow
    client reads for long before our own buffer shrinks.
    """
    held = bytes(4)
    try:
        held = fcntl.ioctl(transport.get_extra_info("socket"), termios.TIOCOUTQ, held)
    except (OSError, ValueError, TypeError):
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
    except (OSError, ValueError, TypeError):
        return False  # The connection has ended.
    return any(unread)


def acked_bytes(transport: asyncio.Transport) -> int:
    """Return the bytes that the client has acknowledged so far; 0: not known."""
    own = transport.get_extra_info("socket")
    try:
        info = own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.stop)
    except (OSError, ValueError, AttributeError):
        return 0  # Not Linux, or the socket in the data directory.
    return int.from_bytes(info[_BYTES_ACKED], sys.byteorder)
