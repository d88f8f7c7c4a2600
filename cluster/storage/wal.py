"""The write-ahead log: one write and one sync per batch of records.

1. This code runs in the log's worker thread. Its counters may be read from any thread.
2. A batch is on disk when ``write`` returns.
3. After a failed write or sync, the end of the file is unknown, and a later sync may
   wrongly succeed. So the log is unusable from then on. The process must end, and
   recovery reads what is really on the disk.
4. Rule 3 does not apply to the errors in `exhaustion`, such as a full disk. After such
   an error, the same call must be repeated until it succeeds; only ``drop_before`` may
   be called in between. The repeated call first truncates the file to its synced
   length, which discards all pages that the failed sync may have marked as clean. Then
   it writes the batch again.
"""

import errno
from collections.abc import Callable, Sequence
from contextlib import suppress

from cluster.config import Limits
from cluster.identity import Identity
from cluster.ports import AppendFile, Files
from cluster.storage.batch import encode_batch
from cluster.storage.exhaustion import is_full, lacking
from cluster.storage.records import Record, encode
from cluster.storage.recovery import (
    LiveSegment,
    Recovered,
    Replay,
    note_records,
    replay,
)
from cluster.storage.segment import (
    SegmentHeader,
    begin_segment,
    encode_header,
    segment_name,
)

# This many zero bytes are preallocated after the end of the log. A larger number would
# make the segments longer, and syncing the zeros would take more time.
AHEAD_BYTES = 256 * 1024


class Wal:
    """The write-ahead log, stored as a series of segment files.

    Invariant: between calls, all segments are completely synced, except after a failed
    write. Then ``_has_loose_end`` is set, and the newest segment may have unsynced data
    beyond its ``size_bytes``.
    """

    def __init__(self, files: Files, segment_bytes: int, found: Replay) -> None:
        self._files = files
        self._segment_bytes = segment_bytes
        self._state = found.state
        self._segments: list[LiveSegment] = found.segments
        self._identity = found.identity
        self._marker = found.marker
        self._file: AppendFile | None = found.file
        # The offset up to which the newest segment is preallocated with zeros.
        self._prepared_bytes = 0
        self._has_loose_end = False
        # The sequence number of the last segment whose deletion has begun. The files of
        # this segment and of all earlier ones may be gone already, although
        # ``_segments`` still lists a segment until its deletion is synced.
        self._dropped_sequence = 0
        self._failure: BaseException | None = None
        # The size of the log at startup, plus all bytes written since. It never
        # decreases.
        self.bytes_written = sum(segment.size_bytes for segment in self._segments)

    @classmethod
    def recover(
        cls, files: Files, limits: Limits | None = None
    ) -> tuple[Wal, Recovered]:
        """Read the log, truncate an unfinished write, and return the log for writing.

        Raises DiskCorrupt if the disk does not hold what was synced to it. Raises
        StartRefused if a newer version wrote the files, or the disk is too full to
        recover. Raises OSError if the files cannot be read or written.
        """
        found = replay(files)
        wal = cls(files, (limits or Limits()).segment_bytes, found)
        return wal, found.recovered()

    @property
    def segments(self) -> int:
        """Number of segment files."""
        return len(self._segments)

    def file_names(self) -> list[str]:
        """Return the files that the log consists of."""
        sequences = (segment.sequence for segment in self._segments)
        return [segment_name(n) for n in sequences if n > self._dropped_sequence]

    def write(self, records: Sequence[Record]) -> None:
        """Return once all ``records`` are on disk.

        Raises OSError if the write or the sync fails. Every later call then also fails,
        unless the error was temporary, such as a full disk. In that case, repeat the
        same call (rule 4 at the top of this file).

        Raises ValueError, before anything is written, for records that do not continue
        the log.
        """
        if not records:
            return
        self._guarded(lambda: self._write(records))

    def write_identity(self, identity: Identity) -> None:
        """Begin a new segment with ``identity`` in its header, and sync it."""
        self._guarded(lambda: self._rotate(identity))

    def drop_before(self, index: int) -> None:
        """Delete the old segments whose entries are all before ``index``.

        The newest segment is never deleted.
        """
        self._guarded(lambda: self._drop_before(index))

    def close(self) -> None:
        """Close the newest segment; everything written was synced."""
        if self._file is not None:
            self._file.close()
            self._file = None
        self._failure = self._failure or ValueError("it is closed")

    def _guarded(self, step: Callable[[], None]) -> None:
        if self._failure is not None:
            raise OSError(
                errno.EIO, f"the log is unusable: {self._failure}"
            ) from self._failure
        try:
            step()
        except BaseException as error:
            if not lacking(error):
                self._failure = error
            raise

    def _cut_loose_end(self) -> None:
        if self._has_loose_end and self._file is not None:
            self._file.cut(self._segments[-1].size_bytes)
            self._prepared_bytes = 0
            self._has_loose_end = False

    def _write(self, records: Sequence[Record]) -> None:
        if self._identity is None:
            raise ValueError("the log has no identity yet")
        self._cut_loose_end()
        if self._segments[-1].size_bytes >= self._segment_bytes:
            self._rotate(self._identity)
        segment, file = self._segments[-1], self._file
        assert file is not None
        state = self._state.copy()
        state.apply(records)
        batch = encode_batch(
            encode(records),
            sequence=segment.sequence,
            offset=segment.size_bytes,
            synced_bytes=segment.size_bytes,
        )
        self._has_loose_end = True
        if segment.size_bytes + len(batch) > self._prepared_bytes:
            self._prepare(file, segment.size_bytes, len(batch) + AHEAD_BYTES)
        file.write(batch)
        file.sync()
        self._has_loose_end = False
        self._state = state
        segment.size_bytes += len(batch)
        self.bytes_written += len(batch)
        note_records(self._segments, records)

    def _prepare(self, file: AppendFile, end: int, ahead_bytes: int) -> None:
        self._prepared_bytes = end + ahead_bytes
        try:
            file.prepare(ahead_bytes)
        except OSError as error:
            # Preallocation is only an optimisation: the batch itself may still fit.
            if not is_full(error):
                raise

    def _rotate(self, identity: Identity) -> None:
        """Begin the next segment."""
        self._cut_loose_end()
        if self._file is not None:
            # Trim the preallocated zeros. An older segment must end with its last
            # batch, so that recovery can treat any other bytes at its end as damage.
            self._file.trim()
        last = self._segments[-1] if self._segments else LiveSegment(0, 0, 0)
        state = self._state
        header = SegmentHeader(
            identity=identity,
            sequence=last.sequence + 1,
            term=state.term,
            voted_for=state.voted_for,
            commit_index=state.commit_index,
            last_index=state.last_index,
            last_term=state.last_term,
            previous_bytes=last.size_bytes,
        )
        content = encode_header(header)
        file = begin_segment(self._files, header.sequence, content)
        if self._file is not None:
            self._file.close()
        self._file = file
        self._prepared_bytes = 0
        self._identity = identity
        self._segments.append(LiveSegment(header.sequence, 0, len(content)))
        self._marker.move(header.sequence, identity)
        self.bytes_written += len(content)

    def _drop_before(self, index: int) -> None:
        while len(self._segments) > 1 and self._segments[0].last_index < index:
            self._dropped_sequence = self._segments[0].sequence
            # An earlier attempt may have removed the file, and then failed to sync.
            with suppress(FileNotFoundError):
                self._files.unlink(segment_name(self._segments[0].sequence))
            # Sync after each removal. Otherwise a power cut could undo an earlier
            # removal and keep a later one, and the gap would look like a lost segment.
            self._files.sync_directory()
            del self._segments[0]
        self._state.forget_before(index)
