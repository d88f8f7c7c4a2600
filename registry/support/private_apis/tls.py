"""Finds the event loop's TLS protocol class, and adjusts its behaviour.

There are two adjustments. ``ending_in_turn`` closes broken connections a few at a time,
and ``release_pages`` frees the unused memory of a connection's read buffer.
"""

import asyncio
import ctypes
import mmap
from asyncio.sslproto import SSLProtocol
from collections.abc import Callable
from functools import cache
from typing import Any, cast

import uvloop

# A scheduler: it calls its argument at once, or in a later iteration of the event loop.
InTurn = Callable[[Callable[[], None]], None]

_madvise = ctypes.CDLL(None).madvise
_madvise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int


def tls_protocol(
    loop: asyncio.AbstractEventLoop,
) -> Callable[..., asyncio.BufferedProtocol]:
    """Return the loop's TLS protocol class: uvloop's if it has one, else asyncio's."""
    if isinstance(loop, uvloop.Loop):
        return cast(type, getattr(uvloop.loop, "SSLProtocol", SSLProtocol))
    return SSLProtocol


@cache
def ending_in_turn(tls_class: Any) -> Callable[..., Any]:
    """Subclass a TLS protocol, so that broken connections close a few at a time.

    When a peer process is killed, all its connections end at once, without TLS's
    ``close_notify``. The event loop's own TLS class would close them all in one
    iteration. That can block a leader for so long that its followers miss its Raft
    heartbeats.

    The subclass leaves the timing to a scheduler function (see ``InTurn``). The caller
    must store that function in the attribute ``in_turn`` of each object of the
    subclass.
    """

    class Tls(tls_class):  # type: ignore[misc]
        __slots__ = ("_tcp", "in_turn")
        in_turn: InTurn

        def connection_made(self, transport: asyncio.Transport) -> None:
            self._tcp = transport
            super().connection_made(transport)

        def eof_received(self) -> bool:
            self.in_turn(self._end)
            return True

        def _end(self) -> None:
            if not self._tcp.is_closing() and not super().eof_received():
                self._tcp.close()

    return Tls


def release_pages(tls: asyncio.BufferedProtocol) -> None:
    """Return the memory pages inside an empty read buffer to the kernel.

    The event loop gives each TLS connection a buffer of 256 KiB, of which a request
    uses only the first page. But malloc takes the buffer from memory that earlier
    handshakes have used and freed, so about 25 kB of the buffer would be resident from
    the start.
    """
    buffer = memoryview(tls.get_buffer(0))
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
    start = address + -address % mmap.PAGESIZE
    end = (address + len(buffer)) // mmap.PAGESIZE * mmap.PAGESIZE
    if start < end:
        _madvise(start, end - start, mmap.MADV_DONTNEED)
