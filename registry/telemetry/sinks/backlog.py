"""Log lines that are not delivered yet: on disk, or in memory if the disk fails.

One thread adds lines, another one removes them. While the disk is full or broken, lines
are kept in memory, up to a limit.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice

from registry.telemetry.sinks.spool import Mark, Spool, batch

# The minimum time between two fsyncs. They are rare, because the spool shares its disk
# with the Raft log.
SYNC_EACH_S = 1.0
MAX_IN_MEMORY = 10_000
MAX_BYTES_IN_MEMORY = 8 * 1024 * 1024
MOVED_AT_ONCE = 100


class Backlog:
    """The undelivered lines. Only one thread may call ``read`` and ``forget``."""

    def __init__(
        self, spool: Spool, *, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._spool = spool
        self._now_s = now_s
        self._synced_s = now_s()
        self._lock = threading.Lock()
        self._kept: deque[bytes] = deque()
        self._kept_bytes = 0
        # Where each line of the last ``read`` ends in the spool, if it came from there.
        self._ends: list[Mark] = []
        self._dropped = 0
        self.stored = 0
        # Why the disk accepts no lines now; empty if it does.
        self.disk_error = ""

    @property
    def dropped(self) -> int:
        """How many lines were lost for lack of room, or damaged on the disk."""
        return self._dropped + self._spool.dropped

    @property
    def size_bytes(self) -> int:
        """Size of the undelivered lines."""
        return self._spool.size_bytes + self._kept_bytes

    def store(self, lines: Sequence[bytes]) -> None:
        """Keep lines until they are delivered. Never raises."""
        try:
            self._spool.append(lines)
            self.disk_error = ""
        except OSError as error:
            self.disk_error = error.strerror or type(error).__name__
            self._keep(lines)
        self.stored += len(lines)
        self.sync_if_due()

    def sync_if_due(self) -> None:
        """Sync new lines to disk, at most once in SYNC_EACH_S."""
        if self._now_s() - self._synced_s >= SYNC_EACH_S:
            self.sync()

    def sync(self) -> bool:
        """Sync all lines to disk; return False if some are only in memory."""
        self._synced_s = self._now_s()
        # Test for lines in memory before the fsync. If they move to disk during the
        # fsync, the fsync may not cover them.
        is_on_disk = not self._kept
        try:
            self._spool.sync()
        except OSError as error:
            self.disk_error = error.strerror or type(error).__name__
        return is_on_disk and not self.disk_error

    def read(self, max_count: int, max_bytes: int) -> list[bytes]:
        """Return the oldest lines, at least one if there is any."""
        if self._kept and not self.disk_error:
            self._move_to_disk()
        records = self._spool.read(max_count, max_bytes)
        self._ends = [record.end for record in records]
        if records:
            return [record.data for record in records]
        with self._lock:
            return batch(self._kept, len, max_count, max_bytes)

    def _move_to_disk(self) -> None:
        """Move the lines from memory to the disk, now that the disk works again."""
        with self._lock:
            while self._kept:
                # Move only a few lines at a time. Before the spool writes a batch, it
                # drops old lines to make room for all of it. If the write then fails,
                # those old lines were lost for nothing, so the batch should be small.
                lines = list(islice(self._kept, MOVED_AT_ONCE))
                try:
                    self._spool.append(lines)
                except OSError as error:
                    self.disk_error = error.strerror or type(error).__name__
                    return
                for line in lines:
                    self._kept.popleft()
                    self._kept_bytes -= len(line)

    def forget(self, count: int) -> None:
        """Remove the first ``count`` lines of the last ``read``."""
        if self._ends:
            self._spool.forget(self._ends[count - 1])
            return
        with self._lock:
            for _ in range(count):
                self._kept_bytes -= len(self._kept.popleft())

    def close(self) -> None:
        """Sync and close the spool."""
        self._spool.close()

    def _keep(self, lines: Sequence[bytes]) -> None:
        with self._lock:
            for line in lines:
                full = self._kept_bytes + len(line) > MAX_BYTES_IN_MEMORY
                if full or len(self._kept) >= MAX_IN_MEMORY:
                    self._dropped += 1
                    continue
                self._kept.append(line)
                self._kept_bytes += len(line)
