"""The snapshots in a data directory: written, read, sent and received.

This code runs in the bulk worker thread, except during startup.

An older snapshot is never used instead of a damaged one: the log between the two
snapshots has been removed, so acknowledged entries would be missing. A damaged snapshot
stops the replica, and its disk must be replaced.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager

import msgspec

from cluster.errors import DiskCorrupt, StartRefused
from cluster.ports import Files, ReadFile
from cluster.storage import reserve
from cluster.storage.incoming_snapshot import IncomingSnapshot
from cluster.storage.snapshot_file import (
    NewerFormat,
    SnapshotDamaged,
    SnapshotMeta,
    encoded,
    read_chunks,
    verify,
)
from cluster.storage.synced_writer import SyncedWriter

_NAME = re.compile(r"snapshot-([0-9a-f]{16})\.snap")
_LEFTOVER = re.compile(r"(snapshot-[0-9a-f]{16}\.snap|incoming-\d+)\.tmp")


def snapshot_name(index: int) -> str:
    """Return the file name of the snapshot up to ``index``."""
    return f"snapshot-{index:016x}.snap"


def snapshot_indexes(names: Iterable[str]) -> list[int]:
    """Return the indexes of the snapshots among these file names."""
    return [int(match[1], 16) for match in map(_NAME.fullmatch, names) if match]


class SnapshotStore:
    """A data directory's snapshots, and the disk space reserved for the next one.

    Invariant: only the newest snapshot is needed. Older snapshots are removed only
    after the newest was written completely or, if it came from a peer, verified.
    """

    def __init__(self, files: Files) -> None:
        """Remove unfinished files. Raises OSError."""
        self._files = files
        self._receivers = 0
        names = files.names()
        for name in names:
            if _LEFTOVER.fullmatch(name):
                files.unlink(name)
        # The previous process may have crashed after it renamed a snapshot, but before
        # it synced the directory. Sync now, so that a power cut cannot undo that
        # renaming.
        files.sync_directory()

    def newest(self) -> SnapshotMeta | None:
        """Verify and return the newest snapshot; None if there is none.

        Raises DiskCorrupt if it is damaged, StartRefused for a newer format.
        """
        indexes = self._indexes()
        if not indexes:
            return None
        name = snapshot_name(indexes[-1])
        with closing(self._files.open_read(name)) as file, _judged(name):
            meta = verify(file)
            if meta.index != indexes[-1]:
                raise SnapshotDamaged(f"contains index {meta.index}, unlike its name")
        return meta

    def write(
        self, meta: SnapshotMeta, chunks: Iterable[bytes], *, is_only_copy: bool = False
    ) -> SnapshotMeta:
        """Write a snapshot and remove older ones; return ``meta`` with the file size.

        ``is_only_copy`` means that no other replica has the state. The file is then
        read back and verified before it gets its final name. After an error the former
        snapshot still exists. Raises OSError, and DiskCorrupt if the verification
        fails.
        """
        self._check_newer(meta.index)
        temporary = snapshot_name(meta.index) + ".tmp"
        writer = SyncedWriter(self._files, temporary)
        try:
            for frame in encoded(meta, chunks):
                writer.append(frame)
            if is_only_copy:
                writer.sync()
                with closing(self._files.open_read(temporary)) as f, _judged(temporary):
                    verify(f)
            writer.publish(snapshot_name(meta.index))
        except BaseException:
            writer.abort()
            raise
        self._remove_before(meta.index)
        return msgspec.structs.replace(meta, size_bytes=writer.size_bytes)

    def chunks(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yield the snapshot's chunks, each verified. Raises DiskCorrupt."""
        name = snapshot_name(meta.index)
        with closing(self._files.open_read(name)) as file, _judged(name):
            yield from read_chunks(file)

    def open_raw(self, meta: SnapshotMeta) -> ReadFile:
        """Open a snapshot for sending; it stays readable if a newer one replaces it."""
        return self._files.open_read(snapshot_name(meta.index))

    def receiver(
        self, *, cluster_id: str, index: int, term: int, size_bytes: int
    ) -> IncomingSnapshot:
        """Return an object that writes a peer's snapshot to a file.

        Nothing is written yet.
        """
        self._receivers += 1
        return IncomingSnapshot(
            self._files,
            temporary=f"incoming-{self._receivers}.tmp",
            name=snapshot_name(index),
            expected=(cluster_id, index, term, size_bytes),
            check_newer=self._check_newer,
            remove_before=self._remove_before,
        )

    def take_reserve(self, size_bytes: int) -> bool:
        """Reserve disk space for a snapshot; False if there is not enough."""
        return reserve.take(self._files, size_bytes)

    def release_reserve(self) -> None:
        """Free the reserved space, right before a snapshot is written."""
        reserve.release(self._files)

    def _indexes(self) -> list[int]:
        return snapshot_indexes(self._files.names())

    def _check_newer(self, index: int) -> None:
        newest = max(self._indexes(), default=0)
        if index < newest:
            raise ValueError(f"a snapshot up to {newest} is there, {index} is older")

    def _remove_before(self, index: int) -> None:
        # The removal is not synced. If an old snapshot reappears after a power cut, it
        # is removed again when the next snapshot is written.
        for each in self._indexes():
            if each < index:
                self._files.unlink(snapshot_name(each))


@contextmanager
def _judged(name: str) -> Iterator[None]:
    """Turn errors of reading a snapshot into DiskCorrupt or StartRefused."""
    try:
        yield
    except SnapshotDamaged as error:
        raise DiskCorrupt(f"{name}: {error}") from error
    except NewerFormat as error:
        raise StartRefused(f"{name}: {error}") from error
