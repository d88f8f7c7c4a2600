"""Reads the data directories of stopped replicas, and starts new clusters in them."""

import os
import secrets
import time
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from cluster import offline
from cluster.identity import Standing, first_index
from cluster.storage.files import DirectoryFiles
from cluster.storage.lock import DirectoryLock, prepare_directory
from cluster.storage.snapshot_file import SavedMeta, encoded
from registry.replication.snapshot_files import (
    ArchiveRefused,
    LoadedState,
    Settle,
    Summary,
    is_directory,
    load,
    receive,
    refusing,
)


def came_from(cluster_id: str, former_id: str) -> bool:
    """True if ``cluster_id`` was restored from a snapshot of ``former_id``.

    Always False for a cluster that an earlier version restored, because its id does not
    record the origin.
    """
    is_restored = first_index(cluster_id) > 1
    return is_restored and int(cluster_id[8:12], 16) == origin_mark(former_id)


def origin_mark(cluster_id: str) -> int:
    """Return a 16-bit hash of a cluster's id.

    A cluster that is restored from this cluster includes the hash in its own id, to
    record its origin.
    """
    return zlib.crc32(cluster_id.encode()) & 0xFFFF


class StoppedReplica:
    """The state in a data directory, which is locked so that no replica can start."""

    def __init__(self, directory: Path, held: offline.Held, state: LoadedState) -> None:
        self._directory = directory
        self._held = held
        self._state = state
        me = held.identity
        # Empty if no replica has started in the directory yet.
        self.node_id = me.node_id
        # The last known members of the cluster.
        self.members = me.members
        is_joining = me.node_id in me.member_list.joining
        # False if the replica had lost its disk and had not caught up again.
        self.is_whole = me.standing is Standing.MEMBER and not is_joining

    @property
    def summary(self) -> Summary:
        """A summary of the state in the directory."""
        return self._state.summary(self._held.identity.cluster_id)

    def save(self, path: Path, settle: Settle) -> tuple[Path, Summary]:
        """Write the state to a file, as ``receive`` does. Raises ArchiveRefused."""
        held = self._held
        meta = SavedMeta(
            index=held.index,
            term=held.term,
            cluster_id=held.identity.cluster_id,
            epoch=held.identity.epoch,
            members=held.identity.members,
            saved_at_ms=_now_ms(),
        )
        return receive(encoded(meta, self._state.ledger.snapshot()), path, settle)

    def begin_cluster(self) -> Summary:
        """Begin a new cluster in this directory. Raises ArchiveRefused."""
        with refusing(self._directory):
            files = DirectoryFiles(self._directory)
            return _begin(self._state, files, self.summary)


@contextmanager
def stopped(directory: Path) -> Iterator[StoppedReplica]:
    """Lock and read a data directory. Raises ArchiveRefused."""
    if not is_directory(directory):
        raise ArchiveRefused(f"{directory} is not a directory")
    with _locked(directory):
        state = LoadedState()
        with refusing(directory):
            held = offline.read(DirectoryFiles(directory), state.ledger)
        yield StoppedReplica(directory, held, state)


def restore(path: Path, directory: Path) -> Summary:
    """Begin a new cluster with a saved snapshot, in an empty data directory.

    Raises ArchiveRefused.
    """
    state, saved = load(path)
    with refusing(directory):
        prepare_directory(directory)
    with _locked(directory), refusing(directory):
        files = DirectoryFiles(directory)
        if not offline.is_empty(files):
            raise ArchiveRefused(
                f"{directory} holds the state of a replica already: name an empty one"
            )
        with offline.restoring(files):
            return _begin(state, files, saved)


def _begin(state: LoadedState, files: DirectoryFiles, former: Summary) -> Summary:
    """Begin a new cluster with the catalog of a former one.

    The new cluster's id records the former cluster as its origin (see ``came_from``).
    The id begins with a checksum of the state, so that `registry doctor` recognizes
    clusters that were restored from the same state.
    """
    checksum = 0
    for chunk in state.ledger.snapshot():
        checksum = zlib.crc32(chunk, checksum)
    bits = checksum << 32 | origin_mark(former.cluster_id) << 16 | secrets.randbits(16)
    index = offline.first_index_at(_now_ms(), after=state.ledger.index)
    state.ledger.begin_anew(index)
    state.machine.begin_cluster_at(index, former.saved_at_ms)
    meta = offline.begin(files, state.ledger, bits=bits)
    begun = state.summary(meta.cluster_id, former.saved_at_ms)
    return replace(begun, tokens_left_out=former.tokens_left_out)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    with refusing(directory):
        lock = DirectoryLock.acquire(directory)
    try:
        yield
    finally:
        lock.release()
        with refusing(directory):
            _hand_over(directory)


def _hand_over(directory: Path) -> None:
    """If run as root, chown the files to the directory's owner (the replica's user)."""
    owner = directory.stat()
    if os.geteuid() == 0 != owner.st_uid:
        for file in directory.iterdir():
            os.chown(file, owner.st_uid, owner.st_gid, follow_symlinks=False)
