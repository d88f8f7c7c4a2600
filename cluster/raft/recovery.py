"""Restores a replica's journal, identity and state from its disk at startup.

The newest snapshot and the log must agree. If the log has the snapshot's last entry, in
the same term, all later entries are kept. If not, the log is older than the snapshot,
because the process crashed after it had renamed the snapshot file and before it wrote
the Reset record. The log is then discarded, and begins again at the snapshot.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from functools import partial

from cluster.config import ClusterConfig, Limits
from cluster.entry import NO_OP, LogEntry
from cluster.errors import DiskCorrupt, StartRefused
from cluster.identity import Identity, Standing
from cluster.ledger import Ledger
from cluster.members import Members
from cluster.ports import Surroundings, Worker
from cluster.raft import high_water, member_addresses
from cluster.raft.high_water import Remembered
from cluster.raft.journal import RaftJournal
from cluster.raft.member_addresses import MemberAddress
from cluster.state_machine import UnknownCommand
from cluster.storage.recovery import Recovered
from cluster.storage.small_file import Damaged
from cluster.storage.snapshot_file import SnapshotMeta
from cluster.storage.snapshots import SnapshotStore
from cluster.storage.wal import Wal

RESTORE_SLICE_S = 0.002
# While a snapshot is loaded, the worker thread reads this many pieces ahead. The size
# of a piece is ``Limits.snapshot_piece_bytes``.
READ_AHEAD_PIECES = 8
# The name of a marker file that exists while a restore fills an empty data directory.
# No replica starts while it exists.
RESTORING = "restoring"


@dataclass(frozen=True, slots=True)
class Recovery:
    """What was found on the disk, and the journal that was built from that."""

    wal: Wal
    store: SnapshotStore
    newest: SnapshotMeta | None
    identity: Identity
    journal: RaftJournal
    torn_bytes: int
    # The saved high-water marks of the peers' logs; None if there are none.
    remembered: Remembered | None = None
    # True if ``remembered`` is None because the high-water file is damaged.
    has_damaged_marks: bool = False
    # The saved addresses of the other members, by node id.
    addresses: dict[str, MemberAddress] = field(default_factory=dict)

    @property
    def stands_at(self) -> tuple[int, int]:
        """Index and term of the last entry in the restored state."""
        return (1, 0) if self.newest is None else (self.newest.index, self.newest.term)


async def in_worker[T](worker: Worker, job: Callable[[], T]) -> T:
    """Run ``job`` in the worker and return its result, or raise its error."""
    future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

    def done(result: T) -> None:
        if not future.done():
            future.set_result(result)

    def failed(error: BaseException) -> None:
        if not future.done():
            future.set_exception(error)

    worker.submit(job, done, failed)
    return await future


async def restore_in_slices(
    ledger: Ledger, on_disk: Iterator[bytes], worker: Worker, limits: Limits
) -> None:
    """Replace the state by a snapshot without blocking the event loop.

    Until the restore has finished, the old and the new state are both in memory. To
    avoid needing even more memory, the snapshot file is not loaded whole: the worker
    reads only a few chunks ahead.

    Raises ValueError for an invalid snapshot, and any error that ``on_disk`` raises.
    """
    ahead: deque[bytes] = deque()

    def read_ahead() -> None:
        left_bytes = READ_AHEAD_PIECES * limits.snapshot_piece_bytes
        while left_bytes > 0 and (chunk := next(on_disk, None)) is not None:
            ahead.append(chunk)
            left_bytes -= len(chunk)

    def next_chunk() -> bytes | None:
        # Normally the worker thread has read the chunk already. We read the disk on the
        # event loop only if a single step of the restore uses up all chunks that were
        # read ahead.
        return ahead.popleft() if ahead else next(on_disk, None)

    loop = asyncio.get_running_loop()
    await in_worker(worker, read_ahead)
    began_s = loop.time()
    for _ in ledger.restore(iter(next_chunk, None)):
        if not ahead:
            await in_worker(worker, read_ahead)
        if loop.time() - began_s > RESTORE_SLICE_S:
            await asyncio.sleep(0)
            began_s = loop.time()


async def recover(
    config: ClusterConfig, surroundings: Surroundings, ledger: Ledger
) -> Recovery:
    """Read the data directory and restore the snapshot's state.

    Raises StartRefused, or DiskCorrupt, with a message that says what to do.
    """
    worker = surroundings.log_worker
    try:
        wal, found, store, newest = await in_worker(
            worker, lambda: _read(config, surroundings)
        )
        identity = identity_for(config, found.identity, newest)
        if identity != found.identity:
            await in_worker(worker, lambda: wal.write_identity(identity))
        journal = align(found, newest, identity)
        if newest is not None:
            journal.learn_history(newest)
        read = partial(_read_small_files, config, surroundings, identity.cluster_id)
        remembered, addresses, damaged = await in_worker(worker, read)
        for name, reason in damaged.items():
            fields: dict[str, object] = {"file": name, "reason": reason}
            surroundings.report("a damaged file is written anew", fields)
        check_peer_list(config, journal.member_lists.present, addresses)
        if newest is not None:
            await restore_in_slices(
                ledger, store.chunks(newest), surroundings.bulk_worker, config.limits
            )
    except OSError as error:
        raise StartRefused(f"the data directory cannot be used: {error}") from error
    except StartRefused:
        raise
    except UnknownCommand as error:
        raise StartRefused(str(error)) from error
    except ValueError as error:
        raise DiskCorrupt(f"the snapshot cannot be read: {error}") from error
    except Exception as error:
        message = f"cannot be recovered: {type(error).__name__}: {error}"
        raise StartRefused(message) from error
    return Recovery(
        wal,
        store,
        newest,
        identity,
        journal,
        found.torn_bytes,
        remembered,
        has_damaged_marks=high_water.FILE in damaged,
        addresses=addresses,
    )


def _read_small_files(
    config: ClusterConfig, surroundings: Surroundings, cluster_id: str
) -> tuple[Remembered | None, dict[str, MemberAddress], dict[str, str]]:
    """Return the high-water marks, the members' addresses, and the damaged files.

    The third result maps the name of each damaged file to its error message.
    """
    marks, addresses, damaged = None, {}, {}
    try:
        marks = high_water.read(surroundings.files, cluster_id)
    except Damaged as error:
        damaged[high_water.FILE] = str(error)
    try:
        addresses = member_addresses.read(surroundings.files, cluster_id, config)
    except Damaged as error:
        damaged[member_addresses.FILE] = str(error)
    return marks, addresses, damaged


def _read(
    config: ClusterConfig, surroundings: Surroundings
) -> tuple[Wal, Recovered, SnapshotStore, SnapshotMeta | None]:
    if RESTORING in surroundings.files.names():
        raise StartRefused(
            "`registry snapshot restore` was interrupted here: run it again, or empty"
            " the data directory"
        )
    wal, found = Wal.recover(surroundings.files, config.limits)
    store = SnapshotStore(surroundings.files)
    newest = store.newest()
    if found.lost and (newest is None or not newest.begins_cluster):
        raise DiskCorrupt(f"the log is missing, but {found.lost} exists")
    return wal, found, store, newest


def identity_for(
    config: ClusterConfig, recorded: Identity | None, newest: SnapshotMeta | None
) -> Identity:
    """Return the identity with which this replica starts. Raises StartRefused.

    The first of these cases applies:

    1. The ``recorded`` identity from the disk belongs to a cluster. It is returned.
    2. A backup was restored into this directory (see `offline`). The replica becomes
       the first member of the restored cluster.
    3. The replica gets an identity without a cluster.
    """
    members = tuple(sorted(config.members))
    if recorded is None or recorded.standing is Standing.EMPTY:
        if newest is not None and newest.begins_cluster:
            cluster_id, member = newest.cluster_id, Standing.MEMBER
            return Identity(config.node_id, cluster_id, 1, members, member)
        return Identity(config.node_id, members=members)
    if recorded.node_id != config.node_id:
        message = (
            f"the data directory belongs to node {recorded.node_id!r}, "
            f"this one is {config.node_id!r}: each replica needs its own"
        )
        raise StartRefused(message)
    return recorded


def check_peer_list(
    config: ClusterConfig, recorded: Members, remembered: Collection[str] = ()
) -> None:
    """Raise StartRefused if the settings lack the addresses of too many voters.

    The log decides which replicas are members; the settings only say where they are. If
    the settings omit two or more voters, the replica might never reach a majority, or
    the settings may belong to another cluster. So the start is refused. It is not an
    error if the settings also name future or former members.

    There is one exception. ``remembered`` names the members whose addresses are saved
    on our disk. If one of them is a voter, the replica may start, because that voter's
    hello will say where the other voters are. We cannot demand a saved address for
    every voter: some may have joined while this replica was partitioned.

    The exception does not apply if the settings name no peers at all. The replica then
    opens no Raft port, so saved addresses would not help.
    """
    if config.peers and any(voter in remembered for voter in recorded.voters):
        return
    missing = sorted({*recorded.voters} - {*config.members})
    if len(missing) > 1:
        message = (
            f"the peer list {', '.join(sorted(config.members))} is out of date: the "
            f"members are {', '.join(recorded.ids)} (epoch {recorded.epoch}). Add "
            f"{' and '.join(missing)} to SERVICE_REGISTRY_PEERS; `registry member "
            "list` on another replica says where they are"
        )
        raise StartRefused(message)


def align(
    found: Recovered, newest: SnapshotMeta | None, identity: Identity
) -> RaftJournal:
    """Build a journal whose log agrees with the snapshot. Raises DiskCorrupt."""
    entries, term, vote = found.entries, found.term, found.voted_for
    if newest is None:
        if entries and entries[0][1] != 1:
            message = f"the log begins at {entries[0][1]}, but there is no snapshot"
            raise DiskCorrupt(message)
        return RaftJournal(
            entries, term, vote, found.commit_index, identity.member_list
        )
    if newest.cluster_id != identity.cluster_id:
        if newest.begins_cluster:
            raise StartRefused("`registry recover` was interrupted here: run it again")
        message = f"the snapshot is of cluster {newest.cluster_id!r}, the log is not"
        raise DiskCorrupt(message)
    member_list = max(
        identity.member_list, newest.member_list, key=lambda one: one.epoch
    )
    base: LogEntry = (NO_OP, newest.index, newest.term)
    commit_index = max(newest.index, found.commit_index)
    if entries:
        first, last = entries[0][1], entries[-1][1]
        if first > newest.index + 1:
            message = f"the log begins at {first}, the snapshot ends at {newest.index}"
            raise DiskCorrupt(message)
        if first == newest.index + 1:
            entries = [base, *entries]
            first = newest.index
        if last >= newest.index and entries[newest.index - first][2] == newest.term:
            return RaftJournal(entries, term, vote, commit_index, member_list)
    journal = RaftJournal([base], term, vote, newest.index, member_list)
    journal.reset(newest.index, newest.term)
    return journal
