"""The format of a snapshot file: a header, chunks and a trailer, each with a CRC.

    magic | kind | payload length | CRC32 | payload         for each frame

The CRC also covers the frame's number, so swapped or repeated frames are detected. The
trailer contains the number of chunks and a CRC over all of them, so a file that was cut
between two frames is detected.
"""

import struct
import zlib
from collections.abc import Iterable, Iterator

import msgspec
from msgspec import UNSET, UnsetType

from cluster.identity import FORMAT_VERSION, first_index
from cluster.members import Members
from cluster.ports import ReadFile

# The largest chunk (see StateMachine.snapshot).
CHUNK_BYTES = 1024 * 1024

_FRAME = struct.Struct("<4sBII")
_COVERED = struct.Struct("<QBI")
_VERSION = struct.Struct("<H")
_TRAILER = struct.Struct("<QI")
_MAGIC = b"\xc1SNP"
_HEADER, _CHUNK, _TRAILER_KIND = 1, 2, 3


class SnapshotMeta(msgspec.Struct, frozen=True):
    """Describes a snapshot of the state up to the entry with ``index`` and ``term``.

    - ``size_bytes`` is the size of the file, if the snapshot is on disk.
    - ``joining`` lists the members that do not vote yet. It is written only if there
      are such members.
    - ``history`` summarizes the log that the snapshot replaces, by that log's Raft
      terms (see `cluster.raft.history`). Older versions do not write it.
    """

    index: int
    term: int
    cluster_id: str
    epoch: int
    members: tuple[str, ...]
    size_bytes: int = 0
    joining: tuple[str, ...] | UnsetType = UNSET
    history: tuple[tuple[int, int, int], ...] | UnsetType = UNSET

    @property
    def member_list(self) -> Members:
        """The list of members that is stored in the snapshot.

        The list is committed. It is the one that was valid at the snapshot's ``index``,
        or a newer one.
        """
        return Members(self.epoch, self.members, self.joining or ())

    @property
    def begins_cluster(self) -> bool:
        """True if this snapshot is the initial state of a restored cluster.

        Such a snapshot precedes the cluster's first election, so its term is 0.
        """
        return self.term == 0 and self.index == first_index(self.cluster_id) > 1


class SavedMeta(SnapshotMeta, frozen=True):
    """Describes a backup: a snapshot that was saved from a running cluster."""

    # Wall time, shown to users.
    saved_at_ms: int = 0


class SnapshotDamaged(Exception):
    """The file is not a complete snapshot; the message says where and why."""


class NewerFormat(Exception):
    """The file was written by a newer version of this program."""


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(SnapshotMeta)
_saved_decoder = msgspec.msgpack.Decoder(SavedMeta)


def encoded(meta: SnapshotMeta, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the frames of a file: the header, one per chunk, and the trailer.

    Raises ValueError for a chunk that is too large.
    """
    bare = msgspec.structs.replace(meta, size_bytes=0)
    yield _frame(0, _HEADER, _VERSION.pack(FORMAT_VERSION) + _encoder.encode(bare))
    count = chunks_crc = 0
    for chunk in chunks:
        if len(chunk) > CHUNK_BYTES:
            raise ValueError(f"a chunk of {len(chunk)} bytes is too large")
        count += 1
        chunks_crc = zlib.crc32(chunk, chunks_crc)
        yield _frame(count, _CHUNK, chunk)
    yield _frame(count + 1, _TRAILER_KIND, _TRAILER.pack(count, chunks_crc))


def _frame(number: int, kind: int, payload: bytes) -> bytes:
    crc = _crc(number, kind, payload)
    return _FRAME.pack(_MAGIC, kind, len(payload), crc) + payload


def _crc(number: int, kind: int, payload: bytes) -> int:
    covered = _COVERED.pack(number, kind, len(payload))
    return zlib.crc32(payload, zlib.crc32(covered))


def read_meta(file: ReadFile) -> SnapshotMeta:
    """Return the content of the header. Raises SnapshotDamaged or NewerFormat."""
    return _read_header(file, _decoder)


def read_saved_meta(file: ReadFile) -> SavedMeta:
    """Return the header of a backup file. Raises the errors of ``read_meta``."""
    return _read_header(file, _saved_decoder)


def read_saved_ends(file: ReadFile) -> SavedMeta:
    """Return a backup file's header after checking only its first and last frame.

    This detects a truncated file at once, however large the file is. It does not detect
    damage between those two frames. Raises the same errors as ``read_meta``.
    """
    meta = read_saved_meta(file)
    place = meta.size_bytes - _FRAME.size - _TRAILER.size
    payload = file.read_at(max(place, 0) + _FRAME.size, _TRAILER.size)
    if place < 0 or len(payload) < _TRAILER.size:
        raise SnapshotDamaged("the file ends too early")
    # To verify the trailer's CRC we need its frame number, which is the number of
    # chunks plus 1. But that count comes from the trailer itself, and may be damaged.
    # Cap it, so that ``count + 1`` still fits into the 64 bits of a frame number.
    count = min(_TRAILER.unpack(payload)[0], meta.size_bytes)
    kind, _ = _read_frame(file, place, count + 1)
    if kind != _TRAILER_KIND:
        raise SnapshotDamaged("the file ends too early")
    return meta


def _read_header[M: SnapshotMeta](
    file: ReadFile, decoder: msgspec.msgpack.Decoder[M]
) -> M:
    kind, payload = _read_frame(file, 0, 0)
    if kind != _HEADER or len(payload) < _VERSION.size:
        raise SnapshotDamaged("at offset 0: no header")
    version = _VERSION.unpack_from(payload)[0]
    if version > FORMAT_VERSION:
        raise NewerFormat(
            f"written by a newer version of this program (format {version}, "
            f"this one reads up to {FORMAT_VERSION})"
        )
    try:
        meta = decoder.decode(memoryview(payload)[_VERSION.size :])
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise SnapshotDamaged(f"header not understood: {error}") from error
    return msgspec.structs.replace(meta, size_bytes=file.size())


def read_chunks(file: ReadFile) -> Iterator[bytes]:
    """Yield the chunks. The check of the file is complete only after the last chunk.

    Raises SnapshotDamaged or NewerFormat, possibly after some chunks were yielded.
    """
    read_meta(file)
    place = len(_read_frame(file, 0, 0)[1]) + _FRAME.size
    number, chunks_crc = 1, 0
    while True:
        kind, payload = _read_frame(file, place, number)
        place += _FRAME.size + len(payload)
        if kind == _TRAILER_KIND:
            break
        if kind != _CHUNK:
            raise SnapshotDamaged(f"before offset {place}: a frame of kind {kind}")
        number += 1
        chunks_crc = zlib.crc32(payload, chunks_crc)
        yield payload
    if payload != _TRAILER.pack(number - 1, chunks_crc):
        raise SnapshotDamaged("the trailer does not match the chunks")
    if place != file.size():
        raise SnapshotDamaged(f"at offset {place}: bytes behind the trailer")


def verify(file: ReadFile) -> SnapshotMeta:
    """Check the file by reading all of it. Raises SnapshotDamaged or NewerFormat."""
    for _ in read_chunks(file):
        pass
    return read_meta(file)


def _read_frame(file: ReadFile, place: int, number: int) -> tuple[int, bytes]:
    head = file.read_at(place, _FRAME.size)
    if len(head) < _FRAME.size:
        raise SnapshotDamaged(f"at offset {place}: the file ends too early")
    magic, kind, length, crc = _FRAME.unpack(head)
    if magic != _MAGIC and place == 0:
        raise SnapshotDamaged("the file does not begin with a snapshot header")
    if magic != _MAGIC or length > CHUNK_BYTES:
        raise SnapshotDamaged(f"at offset {place}: damaged")
    payload = file.read_at(place + _FRAME.size, length)
    if len(payload) != length:
        raise SnapshotDamaged(f"at offset {place}: the file ends too early")
    if _crc(number, kind, payload) != crc:
        raise SnapshotDamaged(f"at offset {place}: damaged")
    return kind, payload
