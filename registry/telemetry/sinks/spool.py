"""A queue of records on disk: ordered, bounded, and kept after a `kill -9`.

    000000000007.log   segments of records: length, CRC-32, bytes (little endian)
    sent               how far they are delivered: segment, offset, CRC-32

One thread appends and another one reads; both may call all methods. A record survives a
`kill -9` once ``append`` has returned. It survives a power cut once ``sync`` has
returned. If the spool is full, its oldest segment is removed, and the undelivered
records in it are counted as lost.

A segment of a former process is never appended to, because its end may be torn. If
``sent`` is lost, a segment is delivered again, which does no harm.
"""

import os
import re
import struct
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import structlog

from registry.telemetry.log_writer import write_all

SEGMENT_BYTES = 1024 * 1024
MAX_BYTES = 64 * 1024 * 1024

_NAME = re.compile(r"[0-9]{12}\.log")
_FRAME = struct.Struct("<II")
_SENT = struct.Struct("<QQI")

_log = structlog.stdlib.get_logger()


class Mark(NamedTuple):
    """A place in the spool: the end of a record."""

    segment: int
    offset: int


class Record(NamedTuple):
    """A record, and the place in the spool at which it ends."""

    data: bytes
    end: Mark


class Spool:
    """The queue of records, stored as numbered files (*segments*) in one directory.

    Only this process may use the directory. Invariants:

    - ``_sizes`` maps each segment to the number of its valid bytes, oldest segment
      first.
    - ``_sent``, the end of the delivered records, is in the oldest segment or before
      it.
    """

    def __init__(
        self,
        directory: Path,
        *,
        segment_bytes: int = SEGMENT_BYTES,
        max_bytes: int = MAX_BYTES,
        write: Callable[[int, bytes], None] = write_all,
    ) -> None:
        """Read the directory. No file is created until a record is appended.

        ``write`` writes all given bytes to a descriptor, or raises OSError.
        """
        self._write = write
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._max_bytes = max_bytes
        self._lock = threading.Lock()
        self._file: int | None = None
        self._is_dirty = False
        self._sizes = _sizes_in(directory)
        self._sent = self._read_sent()
        # The highest segment number so far. Numbers up to ``_sent.segment`` are never
        # used again, even if all segments are gone.
        self._last = max(self._sent.segment, *self._sizes, 0)
        # The number of undelivered records that were lost, because there was no room or
        # the disk damaged them.
        self.dropped = 0
        # Remove segments that were already delivered. They can reappear if a power cut
        # undoes their removal.
        for segment in [old for old in self._sizes if old < self._sent.segment]:
            self._remove(segment)

    @property
    def size_bytes(self) -> int:
        """Approximate size of the undelivered records."""
        sizes = self._sizes.copy()
        return max(0, sum(sizes.values()) - self._sent.offset)

    def append(self, records: Iterable[bytes]) -> None:
        """Append records. Raises OSError if none of them could be written."""
        data = b"".join(
            _FRAME.pack(len(record), zlib.crc32(record)) + record for record in records
        )
        with self._lock:
            self._make_room(len(data))
            if self._file is None or self._size + len(data) > self._segment_bytes:
                self._begin_segment()
            assert self._file is not None
            try:
                self._write(self._file, data)
            except OSError:
                self._truncate_torn_record(self._file)
                raise
            self._sizes[self._last] += len(data)
            self._is_dirty = True

    def sync(self) -> None:
        """Sync all appended records to the disk. Raises OSError."""
        with self._lock:
            if self._file is not None and self._is_dirty:
                self._is_dirty = False
                os.fsync(self._file)

    def read(self, max_count: int, max_bytes: int) -> list[Record]:
        """Return the oldest undelivered records, at least one if there is any."""
        with self._lock:
            while self._sizes:
                segment = next(iter(self._sizes))
                records = self._undelivered(segment)
                try:
                    found = batch(records, lambda r: len(r.data), max_count, max_bytes)
                except OSError as error:  # At least one record is lost.
                    _log.warning(
                        "Log lines in a damaged file are lost",
                        file=str(self._path(segment)),
                        reason=str(error),
                    )
                    self.dropped += 1
                    self._remove(segment)
                    continue
                if found or (segment == self._last and self._file is not None):
                    return found
                self._remove(segment)
            return []

    def forget(self, mark: Mark) -> None:
        """Remember that all records up to ``mark`` are delivered."""
        with self._lock:
            if mark <= self._sent:
                return  # The mark's segment was removed in the meantime, to make room.
            self._sent = mark
            data = _SENT.pack(*mark, zlib.crc32(_SENT.pack(*mark, 0)))
            # If this fails, some records are delivered again after a restart.
            with suppress(OSError):
                self._write_sent(data)

    def close(self) -> None:
        """Sync and close the open segment."""
        with suppress(OSError):
            self.sync()
        with self._lock:
            self._close_segment()

    @property
    def _size(self) -> int:
        return self._sizes[self._last]

    def _begin_segment(self) -> None:
        if self._file is not None:
            os.fsync(self._file)
            self._close_segment()
        self._directory.mkdir(mode=0o700, exist_ok=True)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC
        self._file = os.open(self._path(self._last + 1), flags, 0o600)
        self._last += 1
        self._sizes[self._last] = 0
        descriptor = os.open(self._directory, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def _close_segment(self) -> None:
        if self._file is not None:
            os.close(self._file)
            self._file = None

    def _truncate_torn_record(self, file: int) -> None:
        """Truncate a partly written record. If that fails, begin another segment."""
        try:
            os.ftruncate(file, self._size)
        except OSError:
            self._close_segment()

    def _make_room(self, wanted: int) -> None:
        while self._sizes and sum(self._sizes.values()) + wanted > self._max_bytes:
            segment = next(iter(self._sizes))
            with suppress(OSError):
                self.dropped += sum(1 for _ in self._undelivered(segment))
            self._remove(segment)

    def _remove(self, segment: int) -> None:
        if segment == self._last:
            self._close_segment()
        del self._sizes[segment]
        self._sent = max(self._sent, Mark(segment + 1, 0))
        with suppress(OSError):  # The next start tries again.
            self._path(segment).unlink()

    def _undelivered(self, segment: int) -> Iterator[Record]:
        """Yield a segment's undelivered records, up to a torn or damaged one.

        Raises OSError, also if the file has become shorter, or if the first of these
        records is damaged.
        """
        size = self._sizes[segment]
        offset = self._sent.offset if self._sent.segment == segment else 0
        with self._path(segment).open("rb") as file:
            if os.fstat(file.fileno()).st_size < size:
                raise OSError(f"{file.name} was cut off")
            first = file.seek(offset)
            while offset + _FRAME.size <= size:
                length, crc = _FRAME.unpack(file.read(_FRAME.size))
                end = offset + _FRAME.size + length
                data = file.read(length) if end <= size else b""
                if not data or zlib.crc32(data) != crc:
                    break
                offset = end
                yield Record(data, Mark(segment, offset))
            if offset == first < size:
                file.seek(offset)
                # Zeros are not an error, as a power cut can leave them.
                if any(file.read(size - offset)):
                    raise OSError(f"no whole record at offset {offset}")

    def _read_sent(self) -> Mark:
        first = Mark(min(self._sizes, default=0), 0)
        try:
            segment, offset, crc = _SENT.unpack((self._directory / "sent").read_bytes())
        except OSError, struct.error:
            return first
        is_whole = crc == zlib.crc32(_SENT.pack(segment, offset, 0))
        return max(first, Mark(segment, offset)) if is_whole else first

    def _write_sent(self, data: bytes) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC
        file = os.open(self._directory / "sent", flags, 0o600)
        try:
            os.pwrite(file, data, 0)
        finally:
            os.close(file)

    def _path(self, segment: int) -> Path:
        return self._directory / f"{segment:012d}.log"


def _sizes_in(directory: Path) -> dict[int, int]:
    try:
        names = sorted(name for name in os.listdir(directory) if _NAME.fullmatch(name))
    except OSError:  # The directory does not exist yet, or we may not read it.
        return {}
    return {int(name[:12]): (directory / name).stat().st_size for name in names}


def batch[T](
    items: Iterable[T], size_of: Callable[[T], int], max_count: int, max_bytes: int
) -> list[T]:
    """Return the first items within both limits, but at least one if there is any."""
    found: list[T] = []
    for item in items:
        max_bytes -= size_of(item)
        if found and (len(found) >= max_count or max_bytes < 0):
            break
        found.append(item)
    return found
