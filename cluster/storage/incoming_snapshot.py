"""Writes a snapshot that a peer sends us to a file.

The file has a temporary name until it is complete and verified. This code runs in the
bulk worker, the thread that does the disk work for snapshots.
"""

from collections.abc import Callable
from contextlib import closing

from cluster.ports import Files
from cluster.storage.snapshot_file import (
    NewerFormat,
    SnapshotDamaged,
    SnapshotMeta,
    verify,
)
from cluster.storage.synced_writer import SyncedWriter


class IncomingSnapshot:
    """A snapshot that we are receiving from a peer, and writing to a file.

    Call ``append`` for each piece, and ``finish`` or ``abort`` at the end. If a method
    raises ValueError, the peer has sent wrong data. Our existing snapshots are then
    unchanged.
    """

    def __init__(
        self,
        files: Files,
        *,
        temporary: str,
        name: str,
        expected: tuple[str, int, int, int],
        check_newer: Callable[[int], None],
        remove_before: Callable[[int], None],
    ) -> None:
        """Prepare to receive a snapshot.

        ``expected`` is what the peer has announced about the snapshot: its cluster id,
        index, term and size in bytes. ``finish`` compares the file with these values.
        """
        self._files = files
        self._temporary = temporary
        self._name = name
        self._expected = expected
        *_, self._size_bytes = expected
        self._check_newer = check_newer
        self._remove_before = remove_before
        self._writer: SyncedWriter | None = None
        self._ended = False

    def append(self, offset: int, data: bytes) -> None:
        """Add the next bytes of the file.

        Raises ValueError for a gap or too many bytes, and OSError if the write fails.
        """
        writer = self._open_writer()
        if offset != writer.size_bytes:
            raise ValueError(f"expected offset {writer.size_bytes}, got {offset}")
        if offset + len(data) > self._size_bytes:
            raise ValueError(f"more than the announced {self._size_bytes} bytes")
        writer.append(data)

    def finish(self) -> SnapshotMeta:
        """Verify the file, give it its final name, and return its metadata.

        Raises ValueError if the file is not the offered snapshot, or is older than our
        own snapshot. Raises OSError if the disk fails. The transfer ends in any case.
        """
        writer = self._open_writer()
        try:
            writer.sync()
            meta = self._verified()
            self._check_newer(meta.index)
            writer.publish(self._name)
        except BaseException:
            self.abort()
            raise
        self._ended = True
        self._remove_before(meta.index)
        return meta

    def abort(self) -> None:
        """Remove the file."""
        self._ended = True
        if self._writer is not None:
            self._writer.abort()
            self._writer = None

    def _open_writer(self) -> SyncedWriter:
        if self._ended:
            raise ValueError("this transfer has ended")
        if self._writer is None:
            self._writer = SyncedWriter(self._files, self._temporary)
        return self._writer

    def _verified(self) -> SnapshotMeta:
        try:
            with closing(self._files.open_read(self._temporary)) as file:
                meta = verify(file)
        except (SnapshotDamaged, NewerFormat) as error:
            raise ValueError(f"the received snapshot is unusable: {error}") from error
        if (meta.cluster_id, meta.index, meta.term, meta.size_bytes) != self._expected:
            raise ValueError(
                f"received a snapshot of cluster {meta.cluster_id!r} up to "
                f"{meta.index} (term {meta.term}, {meta.size_bytes} bytes), "
                f"which is not what was announced"
            )
        return meta
