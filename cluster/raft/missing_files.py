"""Notices that log files or the snapshot were deleted while the replica runs.

Writes to a deleted file succeed. So without this check, nobody would notice the loss
until the next start fails.

The replica reports the loss, but keeps running. The files may have been deleted on all
replicas, and their memory would then hold the only copies of the catalog.
"""

from collections.abc import Callable

from cluster.ports import Surroundings
from cluster.storage.snapshot_file import SnapshotMeta
from cluster.storage.snapshots import snapshot_indexes, snapshot_name
from cluster.storage.wal import Wal

FILES_MISSING = "files_missing"
DELETED = "files of the data directory were deleted"


class MissingFiles:
    """The files that a restart needs and would not find, as of the last ``check``."""

    def __init__(
        self,
        wal: Wal,
        surroundings: Surroundings,
        *,
        snapshot: Callable[[], SnapshotMeta | None],
    ) -> None:
        """``snapshot()`` returns the newest snapshot that was written, or None."""
        self.names: tuple[str, ...] = ()
        self._wal = wal
        self._files = surroundings.files
        self._log_worker = surroundings.log_worker
        self._report = surroundings.report
        self._snapshot = snapshot

    def check(self) -> None:
        """Look for missing files, and update ``names``.

        The directory is listed in the log worker's thread. That thread also creates and
        removes the log segments, so no segment can come or go during the listing.
        """
        snapshot = self._snapshot()

        def look() -> tuple[str, ...]:
            # List twice: one listing can miss both the old and the new snapshot while
            # another thread replaces the snapshot.
            return self._missing(snapshot) and self._missing(snapshot)

        # If the directory cannot be listed, ignore the error: `disk_room` already
        # reports an unreadable directory.
        self._log_worker.submit(look, self._seen, lambda _: None)

    def _missing(self, snapshot: SnapshotMeta | None) -> tuple[str, ...]:
        try:
            there = set(self._files.names())
        except FileNotFoundError:
            there = set()
        missing = [name for name in self._wal.file_names() if name not in there]
        if snapshot and max(snapshot_indexes(there), default=-1) < snapshot.index:
            missing.append(snapshot_name(snapshot.index))
        return tuple(missing)

    def _seen(self, names: tuple[str, ...]) -> None:
        before, self.names = self.names, names
        if not set(names) <= set(before):
            self._report(DELETED, {"files": names})
        elif before and not names:
            self._report("the data directory is complete again", {})
