"""The spool keeps records in order, after a crash too, and within its limits."""

import os
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from registry.telemetry.sinks.spool import Spool, batch
from tests.support.sinks.fake import FullDisk

MANY = 300


def records(first: int, count: int) -> list[bytes]:
    """Return numbered records."""
    return [b"record %06d" % number for number in range(first, first + count)]


def drain(spool: Spool) -> list[bytes]:
    """Read and forget all records, a few at a time."""
    found: list[bytes] = []
    while batch := spool.read(7, MANY):
        found += [record.data for record in batch]
        spool.forget(batch[-1].end)
    return found


def test_records_are_read_in_order(tmp_path: Path) -> None:
    spool = Spool(tmp_path / "spool", segment_bytes=100)
    for first in range(0, 100, 5):
        spool.append(records(first, 5))

    assert drain(spool) == records(0, 100)
    assert spool.size_bytes == 0 or drain(spool) == []


def test_undelivered_records_survive_a_crash(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    found: list[bytes] = []
    for life in range(10):
        spool = Spool(directory, segment_bytes=200)
        spool.append(records(life * 20, 20))
        batch = spool.read(15, 10_000)
        found += [record.data for record in batch]
        spool.forget(batch[-1].end)

    found += drain(Spool(directory))

    assert found == records(0, 200)


def test_a_torn_record_is_skipped(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    Spool(directory).append(records(0, 3))
    (segment,) = directory.glob("*.log")
    segment.write_bytes(segment.read_bytes()[:-4])
    spool = Spool(directory)
    spool.append(records(3, 1))

    assert drain(spool) == [*records(0, 2), *records(3, 1)]


def test_a_damaged_record_ends_its_segment_only(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    spool = Spool(directory, segment_bytes=60)
    for number in range(4):
        spool.append(records(number, 1))
    first = min(directory.glob("*.log"))
    data = bytearray(first.read_bytes())
    data[10] ^= 1
    first.write_bytes(data)

    spool = Spool(directory)

    with capture_logs() as logged:
        assert drain(spool) == records(2, 2)
    assert spool.dropped == 1
    assert [line["file"] for line in logged] == [str(first)]


def test_a_full_spool_drops_and_counts_the_oldest_records(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    spool = Spool(directory, segment_bytes=210, max_bytes=1_050)
    for number in range(MANY):
        spool.append(records(number, 1))
        assert sum(f.stat().st_size for f in directory.glob("*.log")) <= 1_050
    left = drain(spool)

    assert left == records(MANY - len(left), len(left))
    assert len(left) >= 40
    assert spool.dropped == MANY - len(left)


def test_a_mark_of_a_removed_segment_is_ignored(tmp_path: Path) -> None:
    spool = Spool(tmp_path / "spool", segment_bytes=42, max_bytes=105)
    spool.append(records(0, 2))
    batch = spool.read(2, MANY)
    for number in range(2, 10):
        spool.append(records(number, 1))
    spool.forget(batch[-1].end)

    assert drain(spool)[-1] == records(9, 1)[0]


def test_a_full_disk_raises_and_leaves_no_partial_record(tmp_path: Path) -> None:
    disk = FullDisk()
    spool = Spool(tmp_path / "spool", write=disk.write)
    spool.append(records(0, 1))
    disk.is_full = True
    with pytest.raises(OSError, match="No space"):
        spool.append(records(1, 1))
    disk.is_full = False
    spool.append(records(2, 1))

    assert drain(spool) == [*records(0, 1), *records(2, 1)]


def test_a_removed_spool_is_created_again(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    spool = Spool(directory, segment_bytes=50)
    spool.append(records(0, 2))
    for file in directory.iterdir():
        file.unlink()

    assert drain(spool) == []
    assert spool.dropped == 1
    spool.append(records(2, 2))
    assert drain(spool) == records(2, 2)


def test_an_emptied_spool_continues(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    spool = Spool(directory)
    spool.append(records(0, 5))
    spool.forget(spool.read(2, MANY)[-1].end)
    for file in directory.glob("*.log"):
        os.truncate(file, 0)

    assert drain(spool) == []
    assert spool.dropped == 1
    spool.append(records(5, 2))
    assert drain(spool) == records(5, 2)


def test_zeros_after_a_power_cut_are_not_records(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    Spool(directory).append(records(0, 3))
    (segment,) = directory.glob("*.log")
    segment.write_bytes(segment.read_bytes() + bytes(4096))
    spool = Spool(directory)
    spool.append(records(3, 1))

    assert drain(spool) == records(0, 4)
    assert spool.dropped == 0


def test_a_delivered_segment_is_removed_at_the_next_start(
    tmp_path: Path,
) -> None:
    directory = tmp_path / "spool"
    spool = Spool(directory, segment_bytes=60)
    for number in range(4):
        spool.append(records(number, 1))
    first = min(directory.glob("*.log"))
    data = first.read_bytes()
    for _ in range(3):
        spool.forget(spool.read(1, MANY)[-1].end)
    assert not first.exists()
    first.write_bytes(data)
    spool = Spool(directory)

    assert [record.data for record in spool.read(1, MANY)] == records(3, 1)
    assert not first.exists()


def test_a_segment_that_cannot_be_removed_is_ignored(tmp_path: Path) -> None:
    directory = tmp_path / "spool"
    spool = Spool(directory, segment_bytes=50)
    spool.append(records(0, 2))
    spool.append(records(2, 2))
    first = min(directory.glob("*.log"))
    first.unlink()
    first.mkdir()  # As on a disk that became read-only, also for root.

    assert drain(spool) == records(2, 2)
    assert drain(Spool(directory)) == []


def test_a_batch_keeps_both_limits_but_is_never_empty() -> None:
    lines = [b"aaa", b"bb", b"c"]

    assert batch(lines, len, max_count=2, max_bytes=100) == lines[:2]
    assert batch(lines, len, max_count=9, max_bytes=5) == lines[:2]
    assert batch(lines, len, max_count=9, max_bytes=1) == lines[:1]
