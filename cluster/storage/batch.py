"""The format of a batch in a log segment: the records of one sync, with one checksum.

    magic | payload length | CRC32 | synced length | payload

1. The checksum also covers the segment's sequence number and the batch's offset,
   although neither is stored in the batch. So a stale disk block, or client data that
   looks like a batch, is never mistaken for a valid batch.
2. The synced length is how much of the segment was on disk when the batch was written.
   Damage within that length is bit rot. Damage beyond it may be an unfinished write.
"""

import struct
import zlib
from typing import NamedTuple

MAGIC = b"\xc1WAL"
_HEAD = struct.Struct("<4sIIQ")
_COVERED = struct.Struct("<QQIQ")
HEAD_BYTES = _HEAD.size


class Batch(NamedTuple):
    """Where the payload of a valid batch starts and ends in its log segment.

    ``synced_bytes`` is how much of the segment was on disk when the batch was written.
    """

    start: int
    end: int
    synced_bytes: int


def encode_batch(
    payload: bytes, *, sequence: int, offset: int, synced_bytes: int
) -> bytes:
    """Return the batch to append at ``offset`` of segment ``sequence``."""
    covered = _COVERED.pack(sequence, offset, len(payload), synced_bytes)
    crc = zlib.crc32(payload, zlib.crc32(covered))
    return _HEAD.pack(MAGIC, len(payload), crc, synced_bytes) + payload


def read_batch(data: bytes, offset: int, sequence: int) -> Batch | None:
    """Return the batch at ``offset``, or None if it is incomplete or damaged."""
    if offset + HEAD_BYTES > len(data):
        return None
    magic, length, crc, synced_bytes = _HEAD.unpack_from(data, offset)
    start = offset + HEAD_BYTES
    end = start + length
    if magic != MAGIC or end > len(data) or synced_bytes > offset:
        return None
    covered = _COVERED.pack(sequence, offset, length, synced_bytes)
    if zlib.crc32(memoryview(data)[start:end], zlib.crc32(covered)) != crc:
        return None
    return Batch(start, end, synced_bytes)


def proves_synced(data: bytes, bad_offset: int, sequence: int) -> bool:
    """True if the damaged data at ``bad_offset`` had already been synced to disk.

    Each batch records how much of the segment was synced when the batch was written. So
    a valid later batch can prove that the damage is not an unfinished write.
    """
    place = data.find(MAGIC, bad_offset + 1)
    while place >= 0:
        # Client data may contain the magic bytes many times, so a match need not be a
        # batch. Test the cheap header field ``synced_bytes`` first, and only then let
        # ``read_batch`` compute the checksum.
        if place + HEAD_BYTES <= len(data):
            synced_bytes = _HEAD.unpack_from(data, place)[3]
            if bad_offset < synced_bytes <= place and read_batch(data, place, sequence):
                return True
        place = data.find(MAGIC, place + 1)
    return False
