"""A small file that is replaced as a whole: a CRC-32 of the content, then the content.

After a crash the file has either its former content or its new one.
"""

import zlib
from contextlib import closing

from cluster.ports import Files
from cluster.storage.synced_writer import SyncedWriter

# The most bytes that are read from one of these small files. This is far above what the
# largest cluster needs.
MAX_FILE_BYTES = 64 * 1024


class Damaged(Exception):
    """The file exists, but its content differs from what was written."""


def read(files: Files, name: str) -> bytes | None:
    """Return the content, or None if the file is missing. Raises Damaged."""
    try:
        with closing(files.open_read(name)) as file:
            data = file.read_at(0, MAX_FILE_BYTES)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Damaged(f"it cannot be read: {error}") from error
    content = data[4:]
    if len(data) < 4 or zlib.crc32(content) != int.from_bytes(data[:4], "big"):
        raise Damaged("its checksum is wrong")
    return content


def write(files: Files, name: str, content: bytes) -> None:
    """Replace the file durably. Raises OSError."""
    temporary = name + ".tmp"
    if temporary in files.names():  # A crash has left this file.
        files.unlink(temporary)
    writer = SyncedWriter(files, temporary)
    try:
        writer.append(zlib.crc32(content).to_bytes(4, "big") + content)
        writer.publish(name)
    except OSError:
        writer.abort()
        raise
