"""Reads a file, a pipe or a response up to a limit."""

from collections.abc import Callable
from io import BytesIO

PIECE_BYTES = 256 * 1024


def read_at_most(read: Callable[[int], bytes], max_bytes: int) -> bytes:
    """Like a buffered ``read(max_bytes)``, but without allocating the whole limit."""
    content = BytesIO()
    while size_bytes := min(PIECE_BYTES, max_bytes - content.tell()):
        if content.write(read(size_bytes)) < size_bytes:
            break
    return content.getvalue()
