"""Writes the journal's records to the disk: one sync at a time, in the log worker.

Records that arrive during a sync are written together in the next sync, so syncs cover
more records as the load grows.

While the disk is full, or fails with another temporary error, the current sync stays
unfinished, and `RetryingWorker` repeats it. Messages that need that sync keep waiting.
"""

import asyncio
from collections.abc import Callable
from typing import NoReturn

from cluster.identity import Identity
from cluster.ports import Surroundings
from cluster.raft import library
from cluster.raft.journal import RaftJournal
from cluster.storage.exhaustion import lacking
from cluster.storage.retrying_worker import RetryingWorker
from cluster.storage.wal import Wal

# A disk counts as slow if a sync takes longer than this.
SLOW_SYNC_S = 0.1
# The longest disk sync that Raft's timeouts allow for. The timeouts grow with the
# measured duration of a sync, and a longer sync counts as this long. Allowing more
# would not help: a slower disk could not deliver a vote within ``Timing.vote_counts_s``
# anyway.
MAX_FOLLOWED_S = 1.8


class LogWriter:
    """Writes the journal's records, and calls ``synced()`` after each sync."""

    def __init__(
        self,
        journal: RaftJournal,
        wal: Wal,
        surroundings: Surroundings,
        synced: Callable[[], None],
        *,
        slow_s: float,
    ) -> None:
        self._journal = journal
        self._wal = wal
        self._worker = RetryingWorker(surroundings.log_worker)
        self._report = surroundings.report
        self._fatal: Callable[[str], NoReturn] = surroundings.fatal
        self._synced = synced
        self._on_sync = surroundings.on_sync
        self._slow_s = slow_s
        self._is_busy = False
        # When the current sync began, and when its latest attempt began.
        self._began_s = self._tried_s = 0.0
        self._is_waiting = False
        self.syncs = 0
        # The number of syncs that took longer than ``slow_s``.
        self.slow_syncs = 0
        self.last_sync_s = 0.0
        # When the last sync ended.
        self.ended_s = 0.0

    @property
    def is_due(self) -> bool:
        """True if records wait, and no sync is under way."""
        return self._journal.has_pending and not self._is_busy

    def write(self) -> None:
        """Give waiting records to the worker, unless a sync is under way."""
        if not self.is_due:
            return
        self._is_busy = True
        self._began_s = self._tried_s = library.now_s()
        records, token = self._journal.take()

        def synced(_: None) -> None:
            self.syncs += 1
            self.last_sync_s = self.hanging_s()
            self._is_busy, self.ended_s = False, library.now_s()
            if self.last_sync_s > self._slow_s:
                self.slow_syncs += 1
            self._on_sync(self.last_sync_s)
            self._journal.synced(token)
            self._synced()

        self._worker.submit(lambda: self._wal.write(records), synced, self.failed)

    def busy_s(self) -> float:
        """How long the sync under way has taken so far; 0 when there is none."""
        return library.now_s() - self._began_s if self._is_busy else 0.0

    @property
    def usual_s(self) -> float:
        """How long the last sync took, but at most MAX_FOLLOWED_S."""
        return min(self.last_sync_s, MAX_FOLLOWED_S)

    def expected_s(self) -> float:
        """Like ``usual_s``, but use the running sync's duration if that is longer."""
        return min(max(self.last_sync_s, self.busy_s()), MAX_FOLLOWED_S)

    def rested_s(self, syncs: float) -> float:
        """Return when a slow disk will have been idle for as long as ``syncs`` syncs.

        Callers use this time to delay their next sync. For example, with ``syncs=10``
        and syncs that take 0.2 s, it is 2 s after the last sync ended. Returns 0.0 if
        the disk is not slow, so that the caller does not wait.
        """
        if self.last_sync_s <= SLOW_SYNC_S:
            return 0.0
        since_s = library.now_s() if self._is_busy else self.ended_s
        return since_s + syncs * self.usual_s

    def hanging_s(self) -> float:
        """How long the current write attempt has been blocked; 0 if there is none."""
        return library.now_s() - self._tried_s if self._is_busy else 0.0

    @property
    def lacks(self) -> str:
        """Why the log cannot be written, as a code such as DISK_FULL; "" if it can."""
        return "" if self._worker.error is None else lacking(self._worker.error)

    def repeat(self) -> None:
        """Retry a write that the disk refused. Call this about once a second."""
        error = self._worker.error
        if (error is not None) != self._is_waiting:
            self._is_waiting = error is not None
            if self._is_waiting:
                self._report("the log cannot be written now", {"error": str(error)})
            else:
                self._report("the log can be written again", {})
        if self._worker.repeat():
            self._tried_s = library.now_s()

    def write_identity(self, identity: Identity, done: Callable[[], None]) -> None:
        """Write ``identity`` durably, then call ``done``.

        Pending records of the journal are written first, unless a sync is in progress.
        """
        self.write()
        self._worker.submit(
            lambda: self._wal.write_identity(identity), lambda _: done(), self.failed
        )

    async def wait_synced(self, *, unless_refused: bool = False) -> None:
        """Return once everything that is in the journal now is on disk.

        With ``unless_refused``, also return when the disk refuses writes, for example
        because it is full. A replica that is stopping uses this.
        """
        mark = self._journal.mark
        while self._journal.synced_mark < mark:
            if unless_refused and self.lacks:
                return
            self.write()
            await asyncio.sleep(0.001)

    def failed(self, error: BaseException) -> None:
        """End the process after a disk error.

        This is safe, since no message that depends on the failed write was sent. A
        write to a broken disk is not retried: the next start reads what is really on
        the disk.
        """
        if isinstance(error, MemoryError):
            self._fatal("no memory is left: raise the process's or container's limit")
        self._fatal(f"the disk failed: {error}")

    def close(self) -> None:
        """Close the log's file. Runs in the log worker."""
        self._wal.close()
