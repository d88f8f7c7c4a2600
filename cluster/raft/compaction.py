"""Makes snapshots, shortens the log after them, and installs the leader's snapshots.

A snapshot is taken on the event loop by shallow copies, and written in the bulk worker.
The log is shortened only when the snapshot is durable. While a received snapshot is
being installed, no entry is applied.

A leader keeps the older log that its followers still need, up to `catch_up_bytes`.
Otherwise the leader might drop those entries while a slow follower is still receiving a
snapshot, and that follower would need one snapshot after another.
"""

import asyncio
from collections.abc import Callable

from msgspec import UNSET

from cluster.config import Limits
from cluster.identity import Identity
from cluster.ledger import Ledger
from cluster.ports import Surroundings
from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.disk_room import DiskRoom
from cluster.raft.journal import RaftJournal
from cluster.raft.recovery import Recovery, restore_in_slices
from cluster.storage.exhaustion import lacking
from cluster.storage.snapshot_file import SnapshotMeta

# The next snapshot is due when the log has grown by this multiple of the last
# snapshot's size. (Redis has the same rule for its append-only file.) So the log in
# memory, and the time to replay it, stay in proportion to the size of the state.
#
# A ratio of 1 keeps snapshots cheap. They write no more bytes to disk than the log
# does, unless the state exceeds ``snapshot_log_max_bytes``. And they take only a tenth
# of the CPU time that the log takes, since encoding a snapshot is cheaper than applying
# entries.
SNAPSHOT_RATIO = 1
# How much old log a leader keeps for slow followers, at most. The unit is an interval:
# the amount of log that is written between two snapshots.
#
# A follower that receives a snapshot also needs all entries after that snapshot. These
# may be one interval when the transfer begins. If the network is faster than the
# writes, at most one more interval is written during the transfer. The remaining two
# intervals are a margin for installing the snapshot, and for pauses.
CATCH_UP_RATIO = 4
# Pause after a failed snapshot.
RETRY_S = 10.0
READ_AGAIN_S = 1.0


def log_kept_bytes(newest: SnapshotMeta | None, limits: Limits) -> int:
    """Return by how many bytes the log may grow before the next snapshot is due.

    The growth counts from ``newest``, the latest snapshot.
    """
    state_bytes = 0 if newest is None else newest.size_bytes
    due_bytes = max(limits.snapshot_log_min_bytes, SNAPSHOT_RATIO * state_bytes)
    return min(limits.snapshot_log_max_bytes, due_bytes)


def catch_up_bytes(newest: SnapshotMeta, limits: Limits) -> int:
    """Return how many bytes of old log a leader may keep for slow followers.

    Old log means the entries before the newest snapshot. The entries after that
    snapshot do not count against this limit.
    """
    interval_bytes = max(limits.snapshot_log_min_bytes, newest.size_bytes)
    return min(limits.catch_up_max_bytes, CATCH_UP_RATIO * interval_bytes)


class Compaction:
    """Makes snapshots, shortens the log after them, and installs received snapshots.

    ``newest`` is the latest snapshot. It is the one that we send to followers.

    The callback ``needed()`` says which log entries the followers still need. It
    returns pairs of (index, follower), where the follower needs the entries after that
    index.
    """

    def __init__(
        self,
        recovery: Recovery,
        core: RaftCore,
        ledger: Ledger,
        surroundings: Surroundings,
        limits: Limits,
        room: DiskRoom,
        *,
        identity: Callable[[], Identity],
        installed: Callable[[int], None],
        needed: Callable[[], set[tuple[int, str]]],
    ) -> None:
        self.newest = recovery.newest
        self.made = 0
        # True if writing a snapshot failed, and no snapshot has succeeded since.
        self.is_failing = False
        self.installs = 0
        self._wal = recovery.wal
        self._store = recovery.store
        self._journal: RaftJournal = recovery.journal
        self._core = core
        self._ledger = ledger
        self._log_worker = surroundings.log_worker
        self._bulk_worker = surroundings.bulk_worker
        self._fatal = surroundings.fatal
        self._report = surroundings.report
        self._limits = limits
        self._room = room
        self._identity = identity
        self._installed = installed
        # How many bytes had been written to the log when the newest snapshot was made.
        self._log_bytes = 0
        self._needed = needed
        # For the snapshots of the log that we still keep: the snapshot's index, and how
        # many bytes had been written to the log by then. The difference between two
        # byte counts estimates the size of the log between those snapshots. Measuring
        # that size would mean reading up to a million entries.
        self._marks = [(0, 0)]
        # True while extra log is kept for a follower that is catching up.
        self._is_keeping = False
        self._task: asyncio.Task[None] | None = None
        self._closed = False
        # When the next snapshot may be tried after a failure.
        self._not_before_s = 0.0

    # -- making

    def make_if_due(self) -> None:
        """Begin a snapshot if the log has grown enough, or the disk is nearly full."""
        limits = self._limits
        due_bytes = log_kept_bytes(self.newest, limits)
        if self._room.is_low:
            due_bytes = min(due_bytes, limits.segment_bytes)
        # The snapshot from which a cluster was restored has the flag
        # ``begins_cluster``. Replace it at once by an ordinary snapshot. Otherwise a
        # replica that later lost its log would see that flag, and would start the
        # cluster a second time.
        is_first = self.newest is not None and self.newest.begins_cluster
        if is_first or self._wal.bytes_written - self._log_bytes >= due_bytes:
            self.make()

    def make(self) -> None:
        """Begin a snapshot, unless one is in progress or the last one is up to date."""
        index = self._ledger.index
        term = self._journal.term_at(index)
        newest = 0 if self.newest is None else self.newest.index
        if not self._core.applying or term is None or index <= newest:
            return
        if self._room.is_making_snapshot or library.now_s() < self._not_before_s:
            return
        self._room.is_making_snapshot = True
        member_list = self._journal.member_lists.committed
        meta = SnapshotMeta(
            index,
            term,
            self._identity().cluster_id,
            member_list.epoch,
            member_list.ids,
            joining=member_list.joining or UNSET,
            history=self._journal.history.until(index),
        )
        log_bytes = self._wal.bytes_written
        chunks = self._ledger.snapshot()
        low = self._room.is_low

        def write() -> SnapshotMeta:
            if low:
                self._store.release_reserve()
            return self._store.write(meta, chunks)

        def written(meta: SnapshotMeta) -> None:
            self._room.is_making_snapshot = False
            self._log_bytes = log_bytes
            self._adopt(meta)
            self.made += 1
            fields: dict[str, object] = {"index": meta.index, "bytes": meta.size_bytes}
            self._report("made a snapshot", fields)

        self._bulk_worker.submit(write, written, self._write_failed)

    def _write_failed(self, error: BaseException) -> None:
        # Not fatal: the former snapshot and the whole log still exist.
        self._room.is_making_snapshot = False
        self._not_before_s = library.now_s() + RETRY_S
        self.is_failing = True
        self._report("could not make a snapshot", {"error": str(error)})

    def _adopt(self, meta: SnapshotMeta) -> None:
        self.newest = meta
        self.is_failing = False
        self._marks.append((meta.index, self._log_bytes))
        self._shorten_log(meta)

    # -- shortening the log

    def release(self) -> None:
        """Drop old log entries that were kept for followers, once none needs them."""
        if self._is_keeping and self.newest is not None:
            self._shorten_log(self.newest)

    def _shorten_log(self, newest: SnapshotMeta) -> None:
        usual = self._trailing_from(newest.index)
        kept_from = self._kept_from(newest, usual)
        self._is_keeping = kept_from < usual
        self._journal.compact(kept_from)
        first = self._journal.first_index
        while len(self._marks) > 1 and self._marks[1][0] <= first:
            del self._marks[0]
        self._log_worker.submit(
            lambda: self._wal.drop_before(first), lambda _: None, self._not_dropped
        )

    def _trailing_from(self, index: int) -> int:
        """Return the index from which the log is kept after a snapshot at ``index``.

        Every replica keeps a few entries that the snapshot covers, up to the limits
        ``trailing_entries`` and ``trailing_bytes``.
        """
        oldest, first = index - self._limits.trailing_entries, self._journal.first_index
        left_bytes = self._limits.trailing_bytes
        trailing = self._journal.log[max(oldest - first, 0) : max(index - first + 1, 0)]
        for command, at, _ in reversed(trailing):
            if (left_bytes := left_bytes - len(command)) < 0:
                return min(at + 1, index)
        return oldest

    def _kept_from(self, newest: SnapshotMeta, usual: int) -> int:
        """Return the index of the oldest log entry to keep for slow followers.

        Normally the result is ``usual``. It is lower if a follower still needs older
        entries. We do not keep those entries for the follower if they take more than
        ``catch_up_bytes``, or if our disk is nearly full.
        """
        max_bytes = 0 if self._room.is_low else catch_up_bytes(newest, self._limits)
        for index, peer in sorted(self._needed()):
            if not self._journal.first_index <= index < usual:
                continue
            written_bytes = max(n for at, n in self._marks if at <= index)
            if not self._room.is_low and self._log_bytes - written_bytes <= max_bytes:
                return index
            fields: dict[str, object] = {"peer": peer, "most_bytes": max_bytes}
            self._report("dropped log that a follower still needs", fields)
        return usual

    def _not_dropped(self, error: BaseException) -> None:
        # Old log files could not be deleted. After a temporary error, such as a full
        # disk, the next snapshot tries again. Any other error is fatal.
        if not lacking(error):
            self._fatal(f"the disk failed: {error}")

    # -- installing

    def is_known(self, index: int, term: int) -> bool:
        """True if we do not need the snapshot that the leader offers.

        ``index`` and ``term`` identify the snapshot's last entry. We do not need the
        snapshot if we have applied that entry already, or have it in our log.

        In the second case, this method also advances our commit index to that entry.
        Otherwise the leader would keep offering the snapshot. Advancing is safe, since
        a snapshot covers only committed entries.
        """
        core = self._core
        if core.applied_index >= index:
            return True
        if self._journal.term_at(index) == term:
            core.commit_up_to(index)
            return True
        return False

    def install(self, meta: SnapshotMeta) -> None:
        """Replace the state by a received snapshot, which is on disk."""
        if self._closed:
            return
        self._core.applying = False
        self._task = asyncio.get_running_loop().create_task(self._install(meta))

    async def _install(self, meta: SnapshotMeta) -> None:
        try:
            if self._core.applied_index < meta.index:
                await self._restore(meta)
        except Exception as error:
            self._fatal(f"a received snapshot could not be installed: {error}")
        if self._core.applied_index < meta.index:
            self._journal.member_lists.learn(meta.member_list)
            if self._journal.term_at(meta.index) != meta.term:
                self._journal.reset(meta.index, meta.term)
            self._journal.learn_history(meta)
            self._core.installed(meta.index, meta.term)
        self._core.applying = True
        self._log_bytes = self._wal.bytes_written
        self.installs += 1
        self._adopt(meta)
        self._report("installed a snapshot", {"index": meta.index})
        self._installed(meta.index)

    async def _restore(self, meta: SnapshotMeta) -> None:
        """Load the snapshot; retry after temporary errors such as EMFILE."""
        while True:
            chunks = self._store.chunks(meta)
            try:
                return await restore_in_slices(
                    self._ledger, chunks, self._bulk_worker, self._limits
                )
            except OSError as error:
                if not lacking(error):
                    raise
            await asyncio.sleep(READ_AGAIN_S)

    def cancel(self) -> None:
        """Stop an install that is under way."""
        self._closed = True
        if self._task is not None:
            self._task.cancel()
