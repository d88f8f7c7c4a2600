"""Rot is told from a torn tail, and neither is ever taken for something else."""

from collections.abc import Callable
from contextlib import closing

import msgspec
import pytest

from cluster.config import Limits
from cluster.errors import DiskCorrupt, StartRefused
from cluster.identity import FORMAT_VERSION, Identity, Standing
from cluster.storage.batch import encode_batch
from cluster.storage.records import EntryRecord, Truncate, encode
from cluster.storage.recovery import marker_name
from cluster.storage.segment import SegmentHeader, encode_header, segment_name
from tests.support.simulation.files import SimFiles
from tests.unit.cluster.storage.samples import ALICE, entry, founded, indexes, recover

ONE_SEGMENT = Limits()


def single_segment() -> tuple[SimFiles, str, list[int]]:
    """Return a disk with one segment of entries 1-5, and where its batches begin."""
    files = SimFiles()
    wal = founded(files, ONE_SEGMENT)
    name = segment_name(1)
    starts = []
    for index in range(2, 6):
        starts.append(len(files.content(name)))
        wal.write([entry(index)])
    starts.append(len(files.content(name)))
    return files, name, starts


def several_segments() -> SimFiles:
    """Return a disk with at least four segments."""
    files = SimFiles()
    wal = founded(files)
    for index in range(2, 30):
        wal.write([entry(index)])
    assert wal.segments >= 4
    return files


def logs(files: SimFiles) -> list[str]:
    """Return the names of the segments, in order."""
    return [name for name in files.names() if name.startswith("wal-")]


def _written(torn: bytes) -> int:
    """Return how much of it was surely written: zeros at its end may be older."""
    return len(torn.rstrip(b"\0"))


def ended(files: SimFiles, name: str) -> bytes:
    """End a segment as its successor's beginning does; return it."""
    content = files.content(name)
    files.put(name, content)
    return content


def test_every_bit_of_the_last_batch_torn_is_cut() -> None:
    files, name, starts = single_segment()
    whole = files.content(name)
    for offset in range(starts[-2], starts[-1]):
        files = SimFiles()
        files.put(name, whole)
        files.flip_bit(name, offset)
        found = recover(files, ONE_SEGMENT)

        assert indexes(found) == [1, 2, 3, 4]
        assert found.torn_bytes == starts[-1] - starts[-2]
        assert files.content(name) == whole[: starts[-2]]


def test_every_length_of_the_last_batch_is_cut() -> None:
    files, name, starts = single_segment()
    whole = files.content(name)
    for length in range(starts[-2] + 1, starts[-1]):
        files = SimFiles()
        files.put(name, whole[:length])
        found = recover(files, ONE_SEGMENT)

        assert indexes(found) == [1, 2, 3, 4]
        assert found.torn_bytes == _written(whole[starts[-2] : length])


def test_every_bit_before_the_last_batch_is_rot() -> None:
    files, name, starts = single_segment()
    whole = files.content(name)
    for offset in range(starts[-2]):
        files = SimFiles()
        files.put(name, whole)
        files.flip_bit(name, offset)
        with pytest.raises(DiskCorrupt, match=f"{name}: damaged at offset"):
            recover(files, ONE_SEGMENT)

        assert len(files.content(name)) == len(whole)


def test_any_damage_in_an_older_segment_is_rot() -> None:
    for name in logs(several_segments())[:-1]:
        size = len(several_segments().content(name))
        for offset in (0, 30, size // 2, size - 1):
            files = several_segments()
            files.flip_bit(name, offset)
            with pytest.raises(DiskCorrupt, match=f"{name}: damaged at offset"):
                recover(files)


def test_the_message_says_where_the_damage_is() -> None:
    files, name, starts = single_segment()
    files.flip_bit(name, starts[1] + 30)

    with pytest.raises(DiskCorrupt, match=f"^{name}: damaged at offset {starts[1]},"):
        recover(files, ONE_SEGMENT)


def test_a_shortened_older_segment_is_rot() -> None:
    files, name, starts = single_segment()
    recovered_size = len(ended(files, name))
    following = encode_header(
        SegmentHeader(ALICE, 2, last_index=5, last_term=1, previous_bytes=starts[-1])
    )
    files.put(segment_name(2), following)
    assert indexes(recover(files)) == [1, 2, 3, 4, 5]
    files.put(name, files.content(name)[: starts[-2]])

    with pytest.raises(DiskCorrupt, match=f"{recovered_size} were synced"):
        recover(files)


def test_an_older_segment_ends_where_its_last_batch_does() -> None:
    files = several_segments()
    for name in logs(files)[:-1]:
        with closing(files.open_read(name)) as file:
            assert file.size() == len(files.content(name))


def test_prepared_zeros_are_not_a_torn_write() -> None:
    files, name, _ = single_segment()
    with closing(files.open_read(name)) as file:
        assert file.size() > len(files.content(name)) + 100_000

    assert recover(files, ONE_SEGMENT).torn_bytes == 0


def test_a_missing_segment_is_detected() -> None:
    files = several_segments()
    files.unlink(segment_name(2))

    with pytest.raises(DiskCorrupt, match=f"{segment_name(2)} is missing"):
        recover(files)


def test_a_missing_newest_segment_is_detected() -> None:
    files = several_segments()
    newest = logs(files)[-1]
    content = files.content(newest)
    files.unlink(newest)
    with pytest.raises(DiskCorrupt, match=f"{newest} is missing, but newest-"):
        recover(files)

    files.put(newest, content)
    assert indexes(recover(files))[-1] == 29


def test_a_log_that_is_gone_leaves_a_trace() -> None:
    files = several_segments()
    for name in logs(files):
        files.unlink(name)

    assert recover(files).lost.startswith("newest-")


def test_an_older_version_that_wrote_on_is_believed() -> None:
    """It leaves the marker as it is, and begins segments, or a new cluster."""
    files = several_segments()
    newest = files.names()[0]
    files.rename(newest, marker_name(1, "c1"))
    assert indexes(recover(files))[-1] == 29
    assert files.names()[0] == newest

    files = SimFiles()
    files.put(marker_name(900, "former"), b"")
    founded(files)
    assert indexes(recover(files)) == [1]
    assert files.names()[0] == marker_name(1, "c1")


def test_a_segment_under_another_name_is_detected() -> None:
    files = several_segments()
    files.put(segment_name(2), files.content(segment_name(1)))

    with pytest.raises(DiskCorrupt, match="damaged at offset 0"):
        recover(files)


def test_another_clusters_segment_is_refused() -> None:
    files = SimFiles()
    founded(files)
    name = segment_name(1)
    size = len(ended(files, name))
    for stranger in (
        Identity("a", "c2", 1, ("a",), Standing.MEMBER),
        Identity("b", "c1", 1, ("b",), Standing.MEMBER),
        Identity("a"),
    ):
        header = SegmentHeader(stranger, 2, last_index=1, previous_bytes=size)
        files.put(segment_name(2), encode_header(header))
        with pytest.raises(DiskCorrupt, match="belongs to node"):
            recover(files)


def test_a_segment_that_does_not_continue_is_refused() -> None:
    files = SimFiles()
    founded(files)
    size = len(ended(files, segment_name(1)))
    header = SegmentHeader(ALICE, 2, last_index=9, previous_bytes=size)
    files.put(segment_name(2), encode_header(header))

    with pytest.raises(DiskCorrupt, match="does not continue"):
        recover(files)


@pytest.mark.parametrize(
    ("payload", "message"),
    [
        (msgspec.msgpack.encode("?"), "is empty|not understood|newer"),
        ((FORMAT_VERSION + 1).to_bytes(2, "little") + b"later", "newer version"),
        (FORMAT_VERSION.to_bytes(2, "little") + b"\x01", "not understood"),
        (b"\x01", "is empty"),
    ],
)
def test_a_header_of_another_program_is_refused(payload: bytes, message: str) -> None:
    files = SimFiles()
    content = encode_batch(payload, sequence=1, offset=0, synced_bytes=0)
    files.put(segment_name(1), content)
    with pytest.raises(StartRefused, match=message):
        recover(files)

    assert files.content(segment_name(1)) == content


def unknown_record(offset: int) -> bytes:
    """Return a valid batch with an unknown record."""
    return encode_batch(b"\xff", sequence=1, offset=offset, synced_bytes=offset)


def gap(offset: int) -> bytes:
    """Return a valid batch with an entry that is not the next one."""
    payload = b"\x01" + (9).to_bytes(8, "little") + bytes(12)
    return encode_batch(payload, sequence=1, offset=offset, synced_bytes=offset)


def truncation_beyond_the_end(offset: int) -> bytes:
    payload = encode([Truncate(7)])
    return encode_batch(payload, sequence=1, offset=offset, synced_bytes=offset)


@pytest.mark.parametrize("batch", [unknown_record, gap, truncation_beyond_the_end])
def test_a_valid_batch_with_wrong_contents_is_refused(
    batch: Callable[[int], bytes],
) -> None:
    files, name, starts = single_segment()
    files.put(name, files.content(name) + batch(starts[-1]))

    with pytest.raises(DiskCorrupt, match=f"offset {starts[-1]}"):
        recover(files, ONE_SEGMENT)


def test_a_batch_inside_a_command_proves_nothing() -> None:
    files, name, starts = single_segment()
    end = starts[-1]
    inner = encode_batch(b"", sequence=1, offset=end + 1, synced_bytes=end + 1)
    torn = encode_batch(
        encode([EntryRecord(6, 1, inner * 3)]), sequence=1, offset=end, synced_bytes=end
    )[:-1]
    files.put(name, files.content(name) + torn)
    found = recover(files, ONE_SEGMENT)

    assert indexes(found) == [1, 2, 3, 4, 5]
    assert found.torn_bytes == _written(torn)


def test_batches_of_one_write_do_not_prove_each_other() -> None:
    files, name, starts = single_segment()
    end = starts[-1]
    lost = bytes(50)
    later = encode_batch(
        encode([entry(7)]), sequence=1, offset=end + len(lost), synced_bytes=end
    )
    files.put(name, files.content(name) + lost + later)
    found = recover(files, ONE_SEGMENT)

    assert indexes(found) == [1, 2, 3, 4, 5]
    assert found.torn_bytes == len(lost) + len(later)
