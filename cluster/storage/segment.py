"""One file of the log: its name, its header, and its valid content.

A segment is written under a temporary name, synced, and then renamed. So a damaged
header is always bit rot, and a crash leaves at most a temporary file.
"""

import re
import struct
from contextlib import closing
from dataclasses import dataclass

import msgspec

from cluster.errors import DiskCorrupt, StartRefused
from cluster.identity import FORMAT_VERSION, Identity
from cluster.ports import AppendFile, Files
from cluster.storage.batch import Batch, encode_batch, proves_synced, read_batch

TEMPORARY = ".tmp"
_NAME = re.compile(r"wal-([0-9a-f]{16})\.log")
_VERSION = struct.Struct("<H")
_SLICE_BYTES = 1024 * 1024


class SegmentHeader(msgspec.Struct, frozen=True):
    """The replica's identity, and the state of the log where this segment begins.

    Each header repeats that state, so that older segments can be deleted. ``last_term``
    is 0 if the term is unknown because all earlier entries were truncated.
    ``previous_bytes`` is the final length of the previous segment, or 0 if there is no
    previous segment.
    """

    identity: Identity
    sequence: int
    term: int = 0
    voted_for: str | None = None
    commit_index: int = 0
    last_index: int = 0
    last_term: int = 0
    previous_bytes: int = 0


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(SegmentHeader)


@dataclass(frozen=True, slots=True)
class SegmentContent:
    """A segment as found on disk.

    Invariant: ``batches`` are contiguous and end at ``valid_bytes``.
    """

    header: SegmentHeader
    data: bytes
    batches: list[Batch]
    valid_bytes: int

    @property
    def torn_bytes(self) -> int:
        """How many bytes an unfinished write has left after the last valid batch.

        Zeros at the end of the file are not counted.
        """
        return len(self.data[self.valid_bytes :].rstrip(b"\0"))


def segment_name(sequence: int) -> str:
    """Return the file name of a segment."""
    return f"wal-{sequence:016x}.log"


def sequence_of(name: str) -> int | None:
    """Return the sequence number in a segment's file name; None for other files."""
    match = _NAME.fullmatch(name)
    return int(match[1], 16) if match else None


def is_leftover(name: str) -> bool:
    """True if the file is an unfinished segment that a crash left."""
    base = name.removesuffix(TEMPORARY)
    return base != name and sequence_of(base) is not None


def encode_header(header: SegmentHeader) -> bytes:
    """Return the first batch of a segment."""
    payload = _VERSION.pack(FORMAT_VERSION) + _encoder.encode(header)
    return encode_batch(payload, sequence=header.sequence, offset=0, synced_bytes=0)


def begin_segment(files: Files, sequence: int, content: bytes) -> AppendFile:
    """Create or replace a segment; return it once its data and name are synced."""
    name = segment_name(sequence)
    temporary = name + TEMPORARY
    file = files.open_append(temporary)
    try:
        if file.size():  # An earlier attempt failed on a full disk, and left this file.
            file.cut(0)
        for start in range(0, len(content), _SLICE_BYTES):
            file.write(content[start : start + _SLICE_BYTES])
        file.sync()
        files.rename(temporary, name)
        files.sync_directory()
    except BaseException:
        file.close()
        raise
    return file


def read_segment(files: Files, sequence: int, *, newest: bool) -> SegmentContent:
    """Read one segment. ``newest`` is True for the last segment of the log.

    Raises DiskCorrupt if data is damaged that had already been synced to disk. An older
    segment was synced completely. In the newest segment, data counts as synced if a
    later batch records that it was (see ``proves_synced``).

    Any other damage at the end of the newest segment is an unfinished write. That write
    was never acknowledged, so it is not an error.
    """
    name = segment_name(sequence)
    data = _read_all(files, name)
    head = read_batch(data, 0, sequence)
    if head is None:
        raise DiskCorrupt(f"{name}: damaged at offset 0 (segment header)")
    header = _decode_header(name, data[head.start : head.end])
    if header.sequence != sequence:
        raise DiskCorrupt(f"{name}: is segment {header.sequence} under another name")
    batches: list[Batch] = []
    place = head.end
    while place < len(data):
        batch = read_batch(data, place, sequence)
        if batch is None:
            if not newest or proves_synced(data, place, sequence):
                raise DiskCorrupt(
                    f"{name}: damaged at offset {place}, in data that was synced"
                )
            break
        batches.append(batch)
        place = batch.end
    return SegmentContent(header, data, batches, place)


def _read_all(files: Files, name: str) -> bytes:
    with closing(files.open_read(name)) as file:
        size = file.size()
        parts: list[bytes] = []
        read_bytes = 0
        while read_bytes < size:
            part = file.read_at(read_bytes, size - read_bytes)
            if not part:
                break
            parts.append(part)
            read_bytes += len(part)
        return b"".join(parts)


def _decode_header(name: str, payload: bytes) -> SegmentHeader:
    if len(payload) < _VERSION.size:
        raise DiskCorrupt(f"{name}: the segment header is empty")
    version = _VERSION.unpack_from(payload)[0]
    if version > FORMAT_VERSION:
        raise StartRefused(
            f"{name}: written by a newer version of this program "
            f"(format {version}, this one reads up to {FORMAT_VERSION})"
        )
    try:
        return _decoder.decode(memoryview(payload)[_VERSION.size :])
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise DiskCorrupt(f"{name}: segment header not understood: {error}") from error
