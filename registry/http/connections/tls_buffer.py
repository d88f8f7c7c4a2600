"""Keeps the read buffer of an idle TLS connection out of the resident memory.

The event loop gives each TLS connection a buffer of 256 KiB, of which a request uses
only the first page. But malloc takes it from memory that earlier handshakes have used
and freed, so about 25 kB of it would be resident from the start.
"""

import asyncio
import ctypes
import mmap

_madvise = ctypes.CDLL(None).madvise
_madvise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int


def release_pages(tls: asyncio.BufferedProtocol) -> None:
    """Give the buffer's whole pages back to the kernel. The buffer must be empty."""
    buffer = memoryview(tls.get_buffer(0))
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
    start = address + -address % mmap.PAGESIZE
    end = (address + len(buffer)) // mmap.PAGESIZE * mmap.PAGESIZE
    if start < end:
        _madvise(start, end - start, mmap.MADV_DONTNEED)
