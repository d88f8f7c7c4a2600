"""Reads a stopped replica's state or a backup, and begins a new cluster from it.

    directory --read--> ledger and machine --begin--> directory of a new cluster
    saved file --load----^

1. A new cluster begins with one snapshot, whose term is 0, and without a log.
2. The replica that starts on this directory is the first member. The peers in its
   settings start with empty disks, and get the cluster id and the snapshot from this
   first member.
3. No peer can become leader before it has the snapshot. The cluster id contains the
   cluster's first log index (see `identity`), and a peer whose log ends before that
   index does not campaign.
4. It is safe to interrupt ``begin`` at any point. It writes the snapshot durably and
   reads it back before it removes the old log. While the new snapshot and the old log
   both exist, a replica refuses to start.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from cluster.errors import DiskCorrupt, StartRefused
from cluster.identity import Identity, Standing, new_cluster_id
from cluster.ledger import Ledger
from cluster.ports import Files, ReadFile
from cluster.raft import member_addresses
from cluster.raft.recovery import RESTORING, align
from cluster.state_machine import UnknownCommand
from cluster.storage.segment import sequence_of
from cluster.storage.snapshot_file import (
    NewerFormat,
    SavedMeta,
    SnapshotDamaged,
    SnapshotMeta,
    read_chunks,
    read_saved_meta,
)
from cluster.storage.snapshots import SnapshotStore
from cluster.storage.wal import Wal

# The log of a restored cluster starts at an index that is derived from the wall clock,
# at this many indexes per millisecond. No real log grows so fast, so the start index is
# higher than every index used before.
INDEXES_PER_MS = 10
# A restored cluster must start at a higher index than the restored state has. If the
# wall clock is so far behind that it yields no such index, the log skips ahead by this
# many indexes instead. We assume that the former cluster has appended fewer entries
# than this since the state was saved.
LEAP = 1_000_000_000
# The first index of a restored log is always above this, even if the machine's clock is
# wrong and shows the year 1970.
RESTORED_BEYOND = 10**12


@dataclass(frozen=True, slots=True)
class Held:
    """The replica identity stored in a data directory, and the end of its log."""

    identity: Identity
    index: int
    term: int


def first_index_at(now_ms: int, *, after: int) -> int:
    """Return the first log index for a cluster that is restored from a saved state.

    ``after`` is the index at which the state was saved. The result must be an index
    that no client has seen: neither in the cluster that the state comes from, nor in
    another cluster that was restored from the same file.
    """
    by_time, after = now_ms * INDEXES_PER_MS, max(after, RESTORED_BEYOND)
    return by_time if by_time > after else after + LEAP


def is_empty(files: Files) -> bool:
    """True if the directory holds no replica's state. Raises the errors of ``read``."""
    if RESTORING in files.names():
        return True
    if SnapshotStore(files).newest() is not None:
        return False
    wal, found = Wal.recover(files)
    wal.close()
    return found.identity is None or found.identity.standing is Standing.EMPTY


def read(files: Files, ledger: Ledger) -> Held:
    """Apply the snapshot and the whole log of a data directory to ``ledger``.

    Entries after the stored commit index are applied as well: that index is written to
    disk late, so acknowledged entries may follow it. Raises StartRefused if a replica
    would refuse to start on this directory.
    """
    wal, found = Wal.recover(files)
    wal.close()
    store = SnapshotStore(files)
    newest, identity = store.newest(), found.identity
    known = "" if identity is None else identity.cluster_id
    if newest is not None and newest.begins_cluster and newest.cluster_id != known:
        # The snapshot begins a new cluster. Either no replica has started on this
        # directory yet, or ``begin`` was interrupted before it removed the old log.
        _restore(ledger, store.chunks(newest))
        begun = Identity("", newest.cluster_id, standing=Standing.MEMBER)
        return Held(begun, newest.index, newest.term)
    if identity is None or identity.standing is Standing.EMPTY:
        raise StartRefused("there is no catalog in it: no replica has taken part on it")
    journal = align(found, newest, identity)
    if newest is not None:
        _restore(ledger, store.chunks(newest))
    try:
        for entry, index, _ in journal.log:
            if index > ledger.index:
                ledger.apply(index, entry)
    except UnknownCommand as error:
        raise StartRefused(str(error)) from error
    return Held(identity, ledger.index, journal.log[-1][2] if journal.log else 0)


def load(file: ReadFile, ledger: Ledger) -> SavedMeta:
    """Load a backup file into ``ledger``, and verify the whole file while doing so.

    Raises StartRefused, or DiskCorrupt if the file is damaged.
    """
    try:
        meta = read_saved_meta(file)
        _restore(ledger, read_chunks(file))
    except SnapshotDamaged as error:
        raise DiskCorrupt(str(error)) from error
    except NewerFormat as error:
        raise StartRefused(str(error)) from error
    return meta


def _restore(ledger: Ledger, chunks: Iterator[bytes]) -> None:
    try:
        for _ in ledger.restore(chunks):
            pass
    except UnknownCommand as error:
        raise StartRefused(str(error)) from error
    except ValueError as error:
        raise DiskCorrupt(f"the snapshot cannot be read: {error}") from error


@contextmanager
def restoring(files: Files) -> Iterator[None]:
    """Mark an empty directory so that no replica starts in it during a restore.

    If the restore is interrupted, the marker file stays. Without it, a replica could
    start in the directory and create a new, empty cluster.
    """
    files.open_append(RESTORING).close()
    files.sync_directory()
    yield
    files.unlink(RESTORING)
    files.sync_directory()


def begin(files: Files, ledger: Ledger, *, bits: int) -> SnapshotMeta:
    """Prepare a data directory for a new cluster that starts with the ledger's state.

    Before the call, set both the ledger and its state machine to the new cluster's
    first log index (see ``Ledger.begin_anew``). ``bits`` is a random 64-bit number for
    the new cluster id.
    """
    cluster_id = new_cluster_id(bits, first_index=ledger.index)
    # The member list stays empty here; the replica's first start fills it in.
    meta = SnapshotMeta(ledger.index, 0, cluster_id, 0, ())
    store = SnapshotStore(files)
    # Free the reserved disk space to make room for the snapshot. The former cluster may
    # have failed because its disks were full, including this one.
    store.release_reserve()
    meta = store.write(meta, ledger.snapshot(), is_only_copy=True)
    # Delete the oldest log segment first, so that a crash leaves no gap in the log.
    for name in files.names():
        if sequence_of(name) is not None or name == member_addresses.FILE:
            files.unlink(name)
            files.sync_directory()
    return meta
