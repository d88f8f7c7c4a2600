"""Measures this process's memory, and makes the C library give freed memory back.

glibc keeps freed memory instead of releasing it, and Python cannot reuse that memory
for its small objects. Other C libraries return freed memory by themselves.
"""

import ctypes
import os
from pathlib import Path

# A block of at least this size gets its own mapping, which is released when the block
# is freed.
LARGE_BYTES = 1 << 20
# glibc shrinks its heap once this much is free at the heap's end. With its default of
# 128 KiB, each large response would shrink and regrow the heap.
FREE_AT_END_BYTES = 4 * LARGE_BYTES
# The parameters of ``mallopt``, from glibc's malloc.h.
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3

_libc = ctypes.CDLL(None)
_IS_GLIBC = hasattr(_libc, "gnu_get_libc_version")


def return_large_blocks_at_once() -> None:
    """From now on, release each large block to the kernel when it is freed.

    glibc releases a freed block at once if its size reaches a threshold. By default,
    glibc keeps raising that threshold to the size of the largest block freed so far.
    This function fixes the threshold at LARGE_BYTES instead.

    This matters for the catalog's dicts. A dict whose keys come and go regularly
    replaces its hash table, and these tables have up to 10 MB each. With the raised
    threshold, several freed tables would stay in memory at the same time.
    """
    if _IS_GLIBC:
        _libc.mallopt(_M_MMAP_THRESHOLD, LARGE_BYTES)
        _libc.mallopt(_M_TRIM_THRESHOLD, FREE_AT_END_BYTES)


def return_free_memory() -> None:
    """Give all of the C library's free memory back to the kernel."""
    if _IS_GLIBC:
        _libc.malloc_trim(ctypes.c_size_t(0))


def resident_bytes() -> int | None:
    """Return this process's resident memory, or None if /proc cannot be read."""
    try:
        pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    except OSError:
        return None
    return pages * os.sysconf("SC_PAGE_SIZE")
