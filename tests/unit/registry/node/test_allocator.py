"""Freed memory goes back to the kernel."""

import platform
import subprocess
import sys

import pytest

PROGRAM = """
from registry.node import allocator
b"x" * (24 << 20)  # Freeing this block raises glibc's own threshold.
allocator.return_large_blocks_at_once()
table = b"x" * (10 << 20)
with_table = allocator.resident_bytes()
del table
print((with_table - allocator.resident_bytes()) >> 20)
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="tunes only glibc")
def test_a_large_block_is_returned_when_it_is_freed():
    assert int(subprocess.check_output([sys.executable, "-c", PROGRAM])) >= 9
