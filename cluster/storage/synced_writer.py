"""Writes a large file without delaying the log.

A sync of the log waits for everything in the disk's queue. So a large file is written
in slices and synced every few MiB, and a sync of the log never waits for more than
those few MiB.
"""

from contextlib import suppress

from cluster.ports import AppendFile, Files

SLICE_BYTES = 256 * 1024
SYNC_EVERY_BYTES = 4 * 1024 * 1024


class SyncedWriter:
    """A temporary file, which gets its real name once all of it is on disk.

    Call ``publish`` or ``abort`` at the end. If a crash leaves the temporary file
    behind, the next start removes it.
    """

    def __init__(self, files: Files, name: str) -> None:
        self._files = files
        self._name = name
        self._file: AppendFile = files.open_append(name)
        self._buffer = bytearray()
        self._unsynced_bytes = 0
        self.size_bytes = 0

    def append(self, data: bytes) -> None:
        """Add ``data``."""
        self._buffer += data
        self.size_bytes += len(data)
        if len(self._buffer) >= SLICE_BYTES:
            self._flush()

    def sync(self) -> None:
        """Return once everything appended is on disk."""
        self._flush()
        self._sync()

    def publish(self, name: str) -> None:
        """Sync, and rename the file durably."""
        self.sync()
        self._file.close()
        self._files.rename(self._name, name)
        self._files.sync_directory()

    def abort(self) -> None:
        """Remove the file, if the disk allows it."""
        self._file.close()
        # Ignore errors: the error that caused the abort matters more, and the next
        # start removes the file.
        with suppress(OSError):
            self._files.unlink(self._name)

    def _flush(self) -> None:
        view = memoryview(bytes(self._buffer))
        self._buffer.clear()
        for start in range(0, len(view), SLICE_BYTES):
            part = bytes(view[start : start + SLICE_BYTES])
            self._file.write(part)
            self._unsynced_bytes += len(part)
            if self._unsynced_bytes >= SYNC_EVERY_BYTES:
                self._sync()

    def _sync(self) -> None:
        self._file.sync()
        self._unsynced_bytes = 0
