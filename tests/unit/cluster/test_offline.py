"""A directory without a replica: what is read of it, and what it can become (I9)."""

from contextlib import suppress
from itertools import count
from random import Random

import pytest

from cluster import offline
from cluster.config import ClusterConfig
from cluster.entry import REGULAR
from cluster.errors import DiskCorrupt, StartRefused
from cluster.identity import Identity, Standing, first_index
from cluster.ledger import Batch, Ledger, encode_batch
from cluster.raft.recovery import RESTORING, align, identity_for
from cluster.state_machine import POSITIONS_PER_INDEX
from cluster.storage.records import Commit, EntryRecord
from cluster.storage.snapshot_file import SavedMeta, SnapshotMeta, encoded
from cluster.storage.snapshots import SnapshotStore, snapshot_name
from cluster.storage.wal import Wal
from tests.scenarios.support_actor import Actor
from tests.scenarios.support_hands import Notebook, Wires
from tests.support.simulation.files import SimFiles
from tests.unit.cluster.snapshot_files import file_of
from tests.unit.cluster.storage.crashes import Crash, Trip
from tests.unit.cluster.storage.samples import ALICE, founded

NOW_MS = 1_800_000_000_000
COMMANDS = [b"one", b"two", b"three"]


def survivor() -> SimFiles:
    """Return the disk of a replica that knows of one committed entry of three."""
    files = SimFiles()
    wal = founded(files)
    entries = [
        EntryRecord(
            number + 1, 1, REGULAR + encode_batch(Batch(1, "a", b"life", number, [c]))
        )
        for number, c in enumerate(COMMANDS, 1)
    ]
    wal.write([*entries, Commit(2)])
    wal.close()
    return files


def read(files: SimFiles) -> tuple[offline.Held, Ledger, Notebook]:
    """Read a directory; return what it holds, and the state."""
    machine = Notebook()
    ledger = Ledger(machine)
    return offline.read(files, ledger), ledger, machine


def test_a_log_is_read_to_its_end() -> None:
    held, ledger, machine = read(survivor())

    assert machine.commands == COMMANDS
    assert (held.index, held.term, held.identity) == (4, 1, ALICE)
    assert ledger.index == 4


def test_entries_in_the_snapshot_are_not_applied_again() -> None:
    files = survivor()
    _, ledger, _ = read(files)
    SnapshotStore(files).write(SnapshotMeta(4, 1, "c1", 1, ()), ledger.snapshot())

    assert read(files)[2].commands == COMMANDS


def test_an_unused_directory_has_no_state() -> None:
    with pytest.raises(StartRefused, match="there is no catalog in it"):
        read(SimFiles())


def test_only_an_unused_directory_is_empty() -> None:
    waiting = SimFiles()
    wal, _ = Wal.recover(waiting)
    wal.write_identity(Identity("a", members=("a", "b", "c")))
    wal.close()

    assert offline.is_empty(SimFiles())
    assert offline.is_empty(waiting)
    assert not offline.is_empty(survivor())


def begin(files: SimFiles) -> SnapshotMeta:
    """Make a directory that of a new cluster."""
    _, ledger, _ = read(files)
    ledger.begin_anew(ledger.index + offline.LEAP)
    return offline.begin(files, ledger, bits=5)


def test_a_new_cluster_begins_with_all_of_it() -> None:
    files = survivor()
    meta = begin(files)
    held, _, machine = read(files)

    assert machine.commands == COMMANDS
    assert held.index == meta.index == first_index(meta.cluster_id) == 4 + offline.LEAP
    config = ClusterConfig("b", ("a", "b", "c"))
    wal, found = Wal.recover(files)
    wal.close()
    identity = identity_for(config, found.identity, meta)
    assert identity == Identity(
        "b", meta.cluster_id, 1, ("a", "b", "c"), Standing.MEMBER
    )
    assert align(found, meta, identity).log[0][1:] == (meta.index, 0)


def test_it_begins_beyond_all_that_clients_have_seen() -> None:
    saved, minute_ms = 5_000, 60_000
    first = offline.first_index_at(NOW_MS, after=saved)
    seen = first + 5 * minute_ms
    again = offline.first_index_at(NOW_MS + minute_ms, after=saved)
    recovered = offline.first_index_at(NOW_MS + 2 * minute_ms, after=again + 1)

    assert saved < first < seen < again < recovered
    assert again * POSITIONS_PER_INDEX < 2**53  # a whole number in every client


def test_a_new_cluster_begins_later_even_if_the_clock_was_set_back() -> None:
    assert offline.first_index_at(NOW_MS, after=10**15) > 10**15
    assert offline.first_index_at(60_000, after=5_000) > offline.RESTORED_BEYOND


@pytest.mark.parametrize("power", [False, True])
def test_an_interrupted_begin_loses_nothing(power: bool) -> None:
    seen = set()
    for operation in count(1):
        files = survivor()
        read(files)  # copies the newest segment
        files.on_operation = Trip(operation, Crash())
        try:
            begin(files)
        except Crash:
            done = False
        else:
            done = True
        files.on_operation = lambda _: None
        files.crash()
        if power:
            files.power_cut(Random(operation))

        seen.add(verdict(files))
        assert read(files)[2].commands == COMMANDS
        assert begin(files).begins_cluster
        if done:
            break
    assert seen == {"former", "half", "begun"}


def test_a_full_disk_has_room_for_the_new_cluster() -> None:
    files = survivor()
    _, ledger, _ = read(files)
    ledger.begin_anew(ledger.index + offline.LEAP)
    assert SnapshotStore(files).take_reserve(10_000)
    files.free = 0

    assert offline.begin(files, ledger, bits=5).begins_cluster


def test_the_old_log_stays_if_the_disk_damages_the_new_snapshot() -> None:
    files = survivor()
    _, ledger, _ = read(files)
    ledger.begin_anew(ledger.index + offline.LEAP)

    def damage(operation: str) -> None:
        written = f"{snapshot_name(ledger.index)}.tmp"
        if operation == "sync" and written in files.names():
            files.flip_bit(written, 60)

    files.on_operation = damage
    with pytest.raises(DiskCorrupt):
        offline.begin(files, ledger, bits=5)
    files.on_operation = lambda _: None

    assert read(files)[2].commands == COMMANDS


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True])
async def test_no_replica_starts_after_an_interrupted_restore(power: bool) -> None:
    refused = 0
    for operation in count(1):
        actor = Actor(Wires(), ClusterConfig("a", ("a",)), ())
        actor.files.on_operation = Trip(operation, Crash())
        with suppress(Crash):
            restore(actor.files)
        actor.files.on_operation = lambda _: None
        actor.files.crash()
        if power:
            actor.files.power_cut(Random(operation))
        if not actor.files.names():
            continue  # it had not begun
        if RESTORING not in actor.files.names():
            break
        refused += 1
        with pytest.raises(StartRefused, match="restore` was interrupted here: run it"):
            await actor.start()
        assert offline.is_empty(actor.files)
        restore(actor.files)
        await actor.start()
        assert actor.machine.commands == COMMANDS
    await actor.start()

    assert refused > 5
    assert actor.machine.commands == COMMANDS


def restore(files: SimFiles) -> None:
    """Begin a cluster in an empty directory."""
    _, ledger, _ = read(survivor())
    with offline.restoring(files):
        offline.begin(files, ledger, bits=5)


def verdict(files: SimFiles) -> str:
    """Say what a start would make of a directory."""
    wal, found = Wal.recover(files)
    wal.close()
    newest = SnapshotStore(files).newest()
    identity = identity_for(ClusterConfig("a", ALICE.members), found.identity, newest)
    if identity == ALICE and newest is not None:
        with pytest.raises(StartRefused, match="`registry recover` was interrupted"):
            align(found, newest, identity)
        return "half"
    align(found, newest, identity)
    return "former" if identity == ALICE else "begun"


def test_a_saved_file_is_loaded_whole_or_not_at_all() -> None:
    _, ledger, _ = read(survivor())
    meta = SavedMeta(4, 1, "c1", 1, (), saved_at_ms=77)
    whole = b"".join(encoded(meta, ledger.snapshot()))
    machine = Notebook()

    assert offline.load(file_of(whole), Ledger(machine)).saved_at_ms == 77
    assert machine.commands == COMMANDS
    for broken in (whole[:-1], whole[:90] + b"?" + whole[91:], whole + b"?", b""):
        with pytest.raises(DiskCorrupt):
            offline.load(file_of(broken), Ledger(Notebook()))


def test_a_log_of_a_newer_schema_is_refused_rather_than_read_in_part() -> None:
    files = survivor()
    wal, _ = Wal.recover(files)
    newer = encode_batch(Batch(999, "a", b"life", 4, [b"four"]))
    wal.write([EntryRecord(5, 1, REGULAR + newer)])
    wal.close()

    with pytest.raises(StartRefused, match="entry 5 needs schema 999"):
        read(files)


def test_a_saved_file_with_a_chunk_of_another_one_is_corrupt() -> None:
    meta = SavedMeta(4, 1, "c1", 1, ())
    chunks = list(read(survivor())[1].snapshot())
    frames = list(encoded(meta, chunks))
    frames[-2] = list(encoded(meta, [*chunks[:-1], b"other"]))[-2]

    with pytest.raises(DiskCorrupt, match="the trailer does not match"):
        offline.load(file_of(b"".join(frames)), Ledger(Notebook()))
