"""Replays the log's segments at startup, and tells bit rot from torn writes.

| what recovery finds                         | cause               | result           |
| ------------------------------------------- | ------------------- | ---------------- |
| a temporary segment file                    | crash in a rotation | removed          |
| a bad batch at the newest segment's end     | torn write          | cut off, logged  |
| a bad batch in data known to be synced      | bit rot             | DiskCorrupt      |
| a bad header; a missing or short segment    | bit rot, lost files | DiskCorrupt      |
| an `EndMarker` that names a later segment   | lost file           | DiskCorrupt      |
| a segment in a newer format                 | downgrade           | StartRefused     |
| any other file                              | not our file        | ignored          |

The newest segment is copied before it is used, since its last batch may exist only in
the page cache. That happens if the process crashed before the sync, or if the sync
*failed*. After a failed sync, the kernel marks the pages as clean although they never
reached the disk. Another fsync would skip those pages, and the batch could be
acknowledged without being on disk.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from cluster.entry import NO_OP
from cluster.errors import DiskCorrupt, StartRefused
from cluster.identity import Identity
from cluster.ports import AppendFile, Files
from cluster.storage.batch import HEAD_BYTES
from cluster.storage.exhaustion import is_full, lacking
from cluster.storage.log_state import LogState
from cluster.storage.records import EntryRecord, Record, Reset, Truncate, decode
from cluster.storage.reserve import release
from cluster.storage.segment import (
    TEMPORARY,
    SegmentContent,
    SegmentHeader,
    begin_segment,
    is_leftover,
    read_segment,
    segment_name,
    sequence_of,
)

_MARKER = re.compile(r"newest-([0-9a-f]{16})\.(.*)")


@dataclass(frozen=True, slots=True)
class Recovered:
    """The content of the log, as read at startup.

    - ``identity`` is None if there was no log.
    - ``entries`` are (command, index, term), in order and without a gap.
    - ``commit_index`` is never beyond the last entry.
    - ``torn_bytes`` is the size of an unfinished write that was cut off the log's end.
    - ``lost`` is set if there is no log now, although there once was one. It is the
      name of the `EndMarker` file that the lost log has left behind.
    """

    identity: Identity | None
    entries: list[tuple[bytes, int, int]]
    term: int
    voted_for: str | None
    commit_index: int
    torn_bytes: int
    segments: int
    lost: str = ""


@dataclass(slots=True)
class LiveSegment:
    """One segment file of the log.

    ``last_index`` is the index of the file's last entry that still belongs to the log.
    The file may contain later entries, but those no longer count: a ``Truncate`` record
    has removed them from the log.
    """

    sequence: int
    last_index: int
    size_bytes: int


def marker_name(sequence: int, cluster_id: str) -> str:
    """Return the file name of the `EndMarker` that points at this segment."""
    return f"newest-{sequence:016x}.{cluster_id}"


class EndMarker:
    """An empty file whose name says which segment is the newest one of the log.

    Without the marker, nothing on the disk would show the loss of the newest segment,
    which may hold votes and acknowledged entries.

        newest-0000000000000007.4f0c52aab1d90e37      segment 7, of that cluster

    1. The marker is renamed once the new segment is durable, so it never names a
       segment that a power cut can take away. The renaming itself is not synced,
       since a marker that names an earlier segment is ignored.
    2. Older versions leave the marker alone. If such a version began a new cluster in
       the directory, the marker names another cluster, and is ignored as well.
    """

    def __init__(self, files: Files, names: list[str]) -> None:
        """``names`` are the names of all files in the data directory."""
        self._files = files
        self._names = [name for name in names if _MARKER.fullmatch(name)]

    def names_later(self, sequence: int, cluster_id: str) -> str:
        """Return the marker's file name if it points beyond segment ``sequence``.

        Returns "" otherwise. A marker of another cluster is ignored, unless
        ``cluster_id`` is empty because the replica belongs to no cluster yet.
        """
        for name in self._names:
            match = _MARKER.fullmatch(name)
            assert match is not None
            is_ours = not cluster_id or match[2] == cluster_id
            if is_ours and int(match[1], 16) > sequence:
                return name
        return ""

    def move(self, sequence: int, identity: Identity) -> None:
        """Point the marker at this segment, which must be durable."""
        name = marker_name(sequence, identity.cluster_id)
        if name in self._names:
            return
        try:
            if self._names:
                self._files.rename(self._names[-1], name)
            else:
                self._files.open_append(name).close()
        except OSError as error:
            if not lacking(error):
                raise
            # The marker file could not be updated because of a shortage, such as a full
            # disk. That is harmless: recovery ignores a marker that names an older
            # segment, and the marker is updated again when the next segment begins.
            return
        self._names[-1:] = [name]


class Replay:
    """The log as read so far.

    Invariant: ``segments`` are in order; the last one is open as ``file``.
    """

    def __init__(self, marker: EndMarker) -> None:
        self.marker = marker
        self.state = LogState()
        self.entries: list[tuple[bytes, int, int]] = []
        self.segments: list[LiveSegment] = []
        self.identity: Identity | None = None
        self.file: AppendFile | None = None
        self.torn_bytes = 0

    def recovered(self) -> Recovered:
        """Return the content of the log."""
        return Recovered(
            identity=self.identity,
            entries=self.entries,
            term=self.state.term,
            voted_for=self.state.voted_for,
            commit_index=min(self.state.commit_index, self.state.last_index),
            torn_bytes=self.torn_bytes,
            segments=len(self.segments),
            lost="" if self.segments else self.marker.names_later(0, ""),
        )

    def follow(self, content: SegmentContent) -> None:
        """Replay the next segment. Raises DiskCorrupt."""
        header = content.header
        name = segment_name(header.sequence)
        if self.segments:
            self._check_follows(name, header)
        else:
            self.state = LogState.at_start_of(header)
        self._check_identity(name, header.identity)
        segment = LiveSegment(header.sequence, 0, content.valid_bytes)
        self.segments.append(segment)
        for batch in content.batches:
            try:
                records = decode(content.data, batch.start, batch.end)
                self.state.apply(records)
            except ValueError as error:
                place = batch.start - HEAD_BYTES
                raise DiskCorrupt(f"{name}: offset {place}: {error}") from error
            self._collect(records)
            note_records(self.segments, records)

    def _check_follows(self, name: str, header: SegmentHeader) -> None:
        before = self.segments[-1]
        if header.sequence != before.sequence + 1:
            missing = segment_name(before.sequence + 1)
            raise DiskCorrupt(f"{missing} is missing, but {name} exists")
        if header.previous_bytes != before.size_bytes:
            raise DiskCorrupt(
                f"{segment_name(before.sequence)}: has {before.size_bytes} bytes, but "
                f"{header.previous_bytes} were synced"
            )
        if not self.state.agrees_with(header):
            raise DiskCorrupt(f"{name}: does not continue the segment before it")

    def check_end(self, newest: SegmentHeader) -> None:
        """Raise DiskCorrupt if segments are missing at the end of the log.

        ``newest`` is the header of the last segment on disk. If the `EndMarker` file
        names a later segment, that segment has been lost.
        """
        cluster_id = newest.identity.cluster_id
        if later := self.marker.names_later(newest.sequence, cluster_id):
            missing = segment_name(newest.sequence + 1)
            raise DiskCorrupt(f"{missing} is missing, but {later} exists")

    def _check_identity(self, name: str, identity: Identity) -> None:
        known = self.identity
        if known is not None and (
            identity.node_id != known.node_id
            or (known.cluster_id and identity.cluster_id != known.cluster_id)
        ):
            raise DiskCorrupt(
                f"{name}: belongs to node {identity.node_id!r} of cluster "
                f"{identity.cluster_id!r}, the segments before it to node "
                f"{known.node_id!r} of cluster {known.cluster_id!r}"
            )
        self.identity = identity

    def _collect(self, records: list[Record]) -> None:
        entries = self.entries
        for record in records:
            if isinstance(record, EntryRecord):
                entries.append((record.command, record.index, record.term))
            elif isinstance(record, Truncate):
                if entries:
                    del entries[max(0, record.from_index - entries[0][1]) :]
            elif isinstance(record, Reset):
                entries[:] = [(NO_OP, record.index, record.term)]


def note_records(segments: list[LiveSegment], records: Sequence[Record]) -> None:
    """Update the segments' ``last_index`` for newly appended ``records``.

    The records went into the last segment. But a ``Truncate`` or ``Reset`` record also
    removes entries of earlier segments, and so lowers their ``last_index``.
    """
    for record in records:
        if isinstance(record, EntryRecord):
            segments[-1].last_index = record.index
        elif isinstance(record, Truncate):
            for segment in segments:
                segment.last_index = min(segment.last_index, record.from_index - 1)
        elif isinstance(record, Reset):
            for segment in segments:
                segment.last_index = 0
            segments[-1].last_index = record.index


def replay(files: Files) -> Replay:
    """Read the whole log, and prepare its end for appending.

    Raises DiskCorrupt or StartRefused (see the module's table). Temporary files are
    removed, but nothing else on disk changes until the whole log is verified.
    """
    names = files.names()
    result = Replay(EndMarker(files, names))
    leftovers = [name for name in names if is_leftover(name)]
    for name in leftovers:
        files.unlink(name)
    sequences = [s for s in map(sequence_of, names) if s is not None]
    content: SegmentContent | None = None
    for sequence in sequences:
        content = read_segment(files, sequence, newest=sequence == sequences[-1])
        result.follow(content)
    if content is not None:
        header = content.header
        result.check_end(header)
        result.torn_bytes = content.torn_bytes
        valid = content.data[: content.valid_bytes]
        result.file = _write_anew(files, header.sequence, valid)
        result.marker.move(header.sequence, header.identity)
    elif leftovers:
        files.sync_directory()
    return result


def _write_anew(files: Files, sequence: int, valid: bytes) -> AppendFile:
    """Replace the newest segment by a synced copy of its valid part."""
    for released in (False, True):
        try:
            return begin_segment(files, sequence, valid)
        except OSError as error:
            if not is_full(error):
                raise
            with suppress(FileNotFoundError):
                files.unlink(segment_name(sequence) + TEMPORARY)
            # On a full disk, release the reserved space and try once more. The replica
            # must be able to start, so that it can report the problem and free space.
            if released or not release(files):
                raise StartRefused(
                    f"the disk is full: the log needs {len(valid)} bytes to recover"
                ) from error
    raise AssertionError("the second attempt returned or raised")
