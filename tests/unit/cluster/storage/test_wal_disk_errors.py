"""The log when the disk refuses: full, or broken."""

import errno
from collections.abc import Callable
from random import Random

import pytest

from cluster.config import Limits
from cluster.errors import StartRefused
from cluster.storage import reserve
from cluster.storage.wal import Wal
from tests.support.simulation.files import SimFiles
from tests.unit.cluster.storage.samples import (
    ALICE,
    SMALL,
    entry,
    founded,
    indexes,
    recover,
)

ONE_SEGMENT = Limits()


def first_refused(wal: Wal) -> int:
    """Write entries from 2 on; return the index of the one that the disk refused."""
    for index in range(2, 100):
        try:
            wal.write([entry(index)])
        except OSError:
            return index
    raise AssertionError("the disk took all entries")


@pytest.mark.parametrize(
    ("operation", "code"),
    [
        ("prepare", errno.EIO),
        ("write", errno.EIO),
        ("sync", errno.EIO),
    ],
)
def test_after_a_failed_write_or_sync_the_log_is_unusable(
    operation: str, code: int
) -> None:
    files = SimFiles()
    wal, _ = Wal.recover(files, SMALL)
    wal.write_identity(ALICE)

    def fail(name: str) -> None:
        if name == operation:
            raise OSError(code, "simulated")

    files.on_operation = fail
    with pytest.raises(OSError, match="simulated"):
        wal.write([entry(1)])
    files.on_operation = None
    later: list[Callable[[], None]] = [
        lambda: wal.write([entry(1)]),
        lambda: wal.write_identity(ALICE),
        lambda: wal.drop_before(1),
    ]

    for step in later:
        with pytest.raises(OSError, match="unusable"):
            step()


def test_a_batch_that_still_fits_needs_no_prepared_zeros() -> None:
    files = SimFiles()
    files.free = 1_000
    wal = founded(files)
    wal.write([entry(2)])
    files.crash()

    assert indexes(recover(files)) == [1, 2]


def test_a_refused_batch_is_written_once_there_is_room() -> None:
    files = SimFiles()
    wal = founded(files, ONE_SEGMENT)
    files.free = 10
    for _ in range(3):
        with pytest.raises(OSError, match="no space"):
            wal.write([entry(2)])
    files.free = 1_000_000
    wal.write([entry(2)])
    wal.write([entry(3)])
    files.power_cut(Random(0))
    found = recover(files)

    assert (indexes(found), found.torn_bytes) == ([1, 2, 3], 0)


def test_without_inodes_the_next_segment_waits() -> None:
    files = SimFiles()
    wal = founded(files)
    files.inodes = 1
    index = first_refused(wal)
    assert wal.segments == 2
    wal.drop_before(index)  # It makes room, so it must not wait for the batch.
    assert wal.segments == 1
    wal.write([entry(index)])
    files.inodes = 1

    assert indexes(recover(files))[-1] == index


def test_a_full_disk_keeps_what_the_log_holds() -> None:
    files = SimFiles()
    wal, _ = Wal.recover(files, SMALL)
    wal.write_identity(ALICE)
    wal.write([entry(1)])
    files.free = 10
    with pytest.raises(OSError, match="no space"):
        wal.write([entry(2)])
    files.crash()
    files.free = 1_000_000
    found = recover(files)

    assert [index for _, index, _ in found.entries] == [1]
    assert found.torn_bytes == 10


def test_a_replica_starts_on_a_full_disk() -> None:
    files = SimFiles()
    files.free = 2_000
    wal = founded(files)
    wal.write([entry(2)])
    assert reserve.take(files, 1_000)
    files.free = 10
    files.crash()
    found = recover(files)

    assert indexes(found) == [1, 2]
    assert reserve.RESERVE_NAME not in files.names()


def test_a_full_disk_without_a_reserve_is_reported() -> None:
    files = SimFiles()
    wal = founded(files)
    wal.write([entry(2)])
    files.free = 10
    before = {name: files.content(name) for name in files.names()}
    with pytest.raises(StartRefused, match="disk is full"):
        recover(files)

    assert {name: files.content(name) for name in files.names()} == before
    files.free = 10_000
    assert indexes(recover(files)) == [1, 2]


def test_other_disk_errors_do_not_use_the_reserve() -> None:
    files = SimFiles()
    founded(files)
    reserve.take(files, 1_000)

    def fail(name: str) -> None:
        if name == "sync":
            raise OSError(errno.EIO, "simulated")

    files.on_operation = fail
    with pytest.raises(OSError, match="simulated"):
        recover(files)
    files.on_operation = None

    assert reserve.RESERVE_NAME in files.names()
