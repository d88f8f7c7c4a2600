"""The log in memory, and which part of it is on disk. Implements PySyncObj's Journal.

The library's own journal syncs nothing. Here each change becomes a record that waits
for the log worker. ``mark`` counts the records that were made, and ``synced_mark``
counts the records that are on disk. Messages and commits that depend on a record wait
until it is synced (see `outbox` and `core`).
"""

from typing import overload

from cluster.entry import MEMBERS, NO_OP, LogEntry
from cluster.members import NO_MEMBERS, Members
from cluster.raft.high_water import HighWater
from cluster.raft.history import History, Run
from cluster.raft.library import Journal
from cluster.raft.member_lists import MemberLists
from cluster.storage.records import (
    Commit,
    EntryRecord,
    HardState,
    Record,
    Reset,
    Truncate,
)
from cluster.storage.snapshot_file import SnapshotMeta

# The most entries that ``journal[start:]`` returns; longer slices are cut short. The
# library reads the log with such slices.
MAX_SLICE = 4096


class RaftJournal(Journal):
    """The log in memory, and the queue of records that wait to be written to disk.

    Invariants:

    1. Once the replica has started, ``log`` has at least one entry, and its indexes
       have no gap.
    2. All entries up to ``durable_index`` are on disk. Truncating any of them lowers
       ``durable_index``. If the log is truncated during a sync, that sync does not
       advance ``durable_index``. The next sync does, as it writes the Truncate record.
    3. The commit index on disk never lies beyond the last entry.
    """

    def __init__(
        self,
        log: list[LogEntry],
        term: int,
        voted_for: str | None,
        commit_index: int,
        members: Members = NO_MEMBERS,
    ) -> None:
        """``members`` is the newest member list that is known to be committed."""
        self.log = log
        self.member_lists = MemberLists(members, log)
        self.history = History(log)
        self.mark = 0
        self.synced_mark = 0
        self.durable_index = 0
        self._term_mark = 0
        self._pending: list[Record] = []
        # Three running totals since this process started: the bytes of entries that
        # were appended to the log, given to the log worker, and synced to disk.
        self._added_bytes = self._taken_bytes = self._synced_bytes = 0
        self._term = term
        self._voted_for = voted_for
        last = log[-1][1] if log else 0
        # The index of the last entry that may be sent to followers. Usually this is the
        # last entry that was handed to the log worker for writing.
        self.handed_index = last
        self._commit_index = min(commit_index, last) if last else 1
        self._commit_written = self._commit_index
        self._truncations = 0
        # Queue a record, to force a first disk sync. If the previous process was
        # killed, the log that we have just read may be only in the page cache. So the
        # log counts as durable only after that sync.
        self._append(HardState(term, voted_for))

    @property
    def first_index(self) -> int:
        """Index of the oldest entry in memory."""
        return self.log[0][1]

    @property
    def last_index(self) -> int:
        """Index of the newest entry."""
        return self.log[-1][1]

    @property
    def reaches(self) -> HighWater:
        """Our current term and our last log entry, whether synced or not."""
        _, last_index, last_term = self.log[-1]
        return HighWater(self._term, last_term, last_index)

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at ``index``, None if it is not in memory."""
        offset = index - self.log[0][1]
        return self.log[offset][2] if 0 <= offset < len(self.log) else None

    # -- records on their way to the disk

    @property
    def has_pending(self) -> bool:
        """True if records wait to be written."""
        return bool(self._pending)

    @property
    def is_term_synced(self) -> bool:
        """True unless a new term or vote is on its way to the disk."""
        return self._term_mark <= self.synced_mark

    @property
    def unsynced_bytes(self) -> int:
        """Size of the entries that are not on disk yet."""
        return self._added_bytes - self._synced_bytes

    def take(self) -> tuple[list[Record], tuple[int, int, int]]:
        """Remove and return the unwritten records, with a handle for this write.

        Pass that handle to ``synced`` as ``token`` once the records are on disk.
        """
        records, self._pending = self._pending, []
        if self._commit_index != self._commit_written:
            self._commit_written = self._commit_index
            records.append(Commit(self._commit_index))
        self.handed_index = self.last_index
        self._taken_bytes = self._added_bytes
        return records, (self.mark, self.last_index, self._truncations)

    def synced(self, token: tuple[int, int, int]) -> None:
        """Note that the records that ``take`` returned with ``token`` are on disk."""
        mark, last_index, truncations = token
        self.synced_mark = mark
        self._synced_bytes = self._taken_bytes
        if truncations == self._truncations:
            self.durable_index = last_index
        # Otherwise the log was truncated during the sync, so ``last_index`` may no
        # longer exist. The next sync advances the durable index instead.

    def _append(self, record: Record) -> None:
        self._pending.append(record)
        self.mark += 1

    # -- changes that our own code makes, not the library

    def compact(self, before_index: int) -> None:
        """Drop the entries before ``before_index``, which a snapshot covers.

        The newest two entries of the log are always kept.
        """
        offset = min(before_index - self.first_index, len(self.log) - 2)
        if offset > 0:
            del self.log[:offset]

    def write_commit(self) -> bool:
        """Queue a record of the commit index, and return True if one was queued.

        No record is needed if the index is unchanged, or if other records are queued:
        their write includes the commit index anyway. The index is saved so that a
        replica that restarts without its peers knows which of its entries are
        committed.
        """
        if self._commit_index == self._commit_written or self._pending:
            return False
        self._commit_written = self._commit_index
        self._append(Commit(self._commit_index))
        return True

    def reset(self, index: int, term: int) -> None:
        """Discard the whole log, because a snapshot replaces it.

        ``index`` and ``term`` identify the snapshot's last entry. The new log consists
        of one no-op entry that stands in for it.
        """
        self.log[:] = [(NO_OP, index, term)]
        self._forget_lists()
        self._cut(index)
        self.history.reset(index, term)
        self._commit_index = max(self._commit_index, index)
        self._append(Reset(index, term))

    def learn_history(self, meta: SnapshotMeta) -> None:
        """Extend our history of terms with the history that a snapshot carries.

        The snapshot can tell us about terms from before our log begins (see `history`).
        """
        older = [Run(*run) for run in meta.history or ()]
        self.history.extend_back(older, meta.index)

    def _forget_lists(self) -> None:
        """Drop the log's uncommitted member lists; the snapshot has the valid list."""
        self.member_lists.cut(0)

    def _cut(self, last_kept: int) -> None:
        self._truncations += 1
        self.member_lists.cut(last_kept + 1)
        self.history.cut(last_kept + 1)
        self.durable_index = min(self.durable_index, last_kept)
        self.handed_index = min(self.handed_index, last_kept)

    # -- the library's interface

    def add(self, command: bytes, index: int, term: int) -> None:
        """Append an entry."""
        self.log.append((command, index, term))
        self._append(EntryRecord(index, term, command))
        self._added_bytes += len(command)
        self.history.added(command, index, term)
        if command[:1] == MEMBERS:
            self.member_lists.added(command, index)

    def clear(self) -> None:
        """Raise an error: we have replaced all library code that calls this method."""
        raise RuntimeError("the log is replaced by reset() only")

    def deleteEntriesFrom(self, offset: int) -> None:  # noqa: N802
        """Drop the entries at and after position ``offset`` of the in-memory log."""
        if offset < len(self.log):
            first_dropped = self.log[offset][1]
            if first_dropped <= self._commit_index:
                message = f"refusing to truncate committed entry {first_dropped}"
                raise RuntimeError(message)
            del self.log[offset:]
            self._cut(first_dropped - 1)
            self._append(Truncate(first_dropped))

    def deleteEntriesTo(self, offset: int) -> None:  # noqa: N802
        """Raise an error: only ``compact`` may drop old entries."""
        raise RuntimeError("the log is compacted by compact() only")

    @overload
    def __getitem__(self, item: int) -> LogEntry: ...
    @overload
    def __getitem__(self, item: slice[int | None]) -> list[LogEntry]: ...
    def __getitem__(self, item: int | slice[int | None]) -> LogEntry | list[LogEntry]:
        """Return an entry or a slice; ``[start:]`` has at most MAX_SLICE entries."""
        if isinstance(item, slice) and item.stop is None and item.start is not None:
            return self.log[item.start : item.start + MAX_SLICE]
        return self.log[item]

    def __len__(self) -> int:
        """Return how many entries are in memory."""
        return len(self.log)

    def _destroy(self) -> None:
        """Do nothing: the replica closes the files."""

    def setRaftCommitIndex(self, index: int) -> None:  # noqa: N802
        """Note the commit index; the next sync writes it."""
        self._commit_index = max(index, self._commit_index)

    def getRaftCommitIndex(self) -> int:  # noqa: N802
        """Return the commit index."""
        return self._commit_index

    def setCurrentTerm(self, term: int, voted_for: str | None) -> None:  # noqa: N802
        """Record the term and the vote."""
        self._term, self._voted_for = term, voted_for
        self._append(HardState(term, voted_for))
        self._term_mark = self.mark

    def getCurrentTerm(self) -> int:  # noqa: N802
        """Return the current term."""
        return self._term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802
        """Return the vote in the current term."""
        return self._voted_for
