"""Which snapshot of a directory is the newest, and which ones may go."""

import math
import os
import struct
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from cluster.identity import first_index, new_cluster_id
from cluster.ledger import Ledger
from cluster.storage.snapshot_file import SavedMeta, encoded
from registry.replication import backups, offline, snapshot_files
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA

NOON = datetime(2026, 5, 1, 12, tzinfo=UTC)
# Clusters that began with empty disks, and one with a restored catalog.
FORMER, EMPTY = new_cluster_id(1), new_cluster_id(2)


def restored(former: str, first_index: int) -> str:
    """Return the id of a cluster that began with the catalog of another."""
    return new_cluster_id(
        offline.origin_mark(former) << 16 | 7, first_index=first_index
    )


RESTORED = restored(FORMER, 1_000_000)
# As earlier versions made them.
RESTORED_BEFORE = new_cluster_id(3, first_index=1_000_000)
LARGE = 5_000


class Clock:
    """Saves a snapshot each hour, in a directory of its own."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.now = NOON

    def save(
        self, cluster_id: str, index: int, *, term: int = 1, padding: int = 0
    ) -> Path:
        """Save the state of a cluster at this index, as the command would."""
        self.now += timedelta(hours=1)
        path = self.directory / backups.name_at(self.now)
        ledger = Ledger(ReplicatedCatalog(), SCHEMA)
        ledger.index = index
        at_ms = int(self.now.timestamp() * 1000)
        members = ("a" * padding,)
        meta = SavedMeta(index, term, cluster_id, 1, members, saved_at_ms=at_ms)
        frames = encoded(meta, ledger.snapshot())
        return snapshot_files.receive(frames, path, self.settle)[0]

    def settle(self, temporary: Path, _: snapshot_files.Summary) -> Path:
        """Take the name for now."""
        return backups.take_name(self.directory, self.now, temporary)


@pytest.fixture
def clock(tmp_path: Path) -> Clock:
    return Clock(tmp_path)


def newest(clock: Clock) -> Path:
    return backups.newest_in(clock.directory).saved.path


def left(clock: Clock) -> set[Path]:
    return set(clock.directory.iterdir())


def test_the_index_decides_and_not_the_clock(clock: Clock) -> None:
    clock.now += timedelta(days=365)
    ahead = [clock.save(FORMER, index) for index in (10, 20, 30)]
    clock.now = NOON
    saved = clock.save(FORMER, 40)
    pruned = backups.prune(saved, 2)

    assert newest(clock) == saved
    assert left(clock) == {ahead[-1], saved}
    assert pruned.removed == (ahead[0].name, ahead[1].name)
    assert pruned.misnamed == 1


def test_the_snapshot_just_saved_stays_even_if_it_is_old(clock: Clock) -> None:
    """`--stale` may have asked a replica that lags."""
    better = clock.save(FORMER, 40)
    saved = clock.save(FORMER, 30)
    backups.prune(saved, 1)

    assert left(clock) == {better, saved}


def test_a_new_cluster_does_not_push_out_the_former_one(clock: Clock) -> None:
    former = [clock.save(FORMER, index) for index in (10, 20, 30)]
    for index in range(2, 9):
        pruned = backups.prune(clock.save(EMPTY, index), 3)

    assert left(clock) > set(former)
    assert (pruned.own, pruned.others, pruned.other_clusters) == (3, 3, 1)


def test_first_snapshot_of_a_cluster_tells_of_the_former_one(clock: Clock) -> None:
    """Replicas that start with empty disks look as well as any others."""
    alone = backups.prune(clock.save(FORMER, 10), 3)
    former = clock.save(FORMER, 20)
    first, second = (backups.prune(clock.save(EMPTY, n), 3) for n in (2, 3))
    after_a_restore = backups.prune(clock.save(RESTORED, 1_000_001), 3)

    assert first.former == former.name
    assert [one.former for one in (alone, second, after_a_restore)] == ["", "", ""]


def test_of_many_clusters_the_largest_stay(clock: Clock) -> None:
    former = [clock.save(FORMER, n, padding=LARGE) for n in range(10, 50, 10)]
    for number in range(100, 100 + 2 * backups.OTHERS):
        backups.prune(clock.save(new_cluster_id(number), 2), 3)

    assert len(left(clock)) == 1 + backups.OTHERS
    assert former[-1] in left(clock)


def test_former_clusters_keep_fewer_on_a_disk_that_is_nearly_full(
    clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    former = [clock.save(FORMER, index) for index in range(10, 10 + 2 * backups.OTHERS)]
    saved = clock.save(EMPTY, 2)
    backups.prune(saved, len(former))
    assert left(clock) == {*former, saved}

    monkeypatch.setattr(backups, "ROOM", math.inf)
    backups.prune(saved, len(former))
    assert left(clock) == {*former[-backups.OTHERS :], saved}


def test_damaged_files_are_not_counted_and_stay(clock: Clock) -> None:
    good = [clock.save(FORMER, index) for index in (10, 20)]
    cut, empty = (clock.save(FORMER, index) for index in (30, 40))
    os.truncate(cut, cut.stat().st_size - 1)
    os.truncate(empty, 0)
    saved = clock.save(FORMER, 50)
    pruned = backups.prune(saved, 2)

    assert left(clock) == {good[1], cut, empty, saved}
    assert pruned.damaged.keys() == {cut.name, empty.name}
    saved.unlink()
    assert newest(clock) == good[1]


AGAIN = restored(RESTORED, 2_000_000)
OF_EMPTY = restored(EMPTY, 2_000_000)


@pytest.mark.parametrize(
    ("history", "is_clear"),
    [
        ([FORMER, RESTORED], True),
        ([FORMER, RESTORED_BEFORE], True),
        ([FORMER, EMPTY, RESTORED], True),
        ([FORMER, EMPTY, RESTORED, AGAIN], True),
        ([FORMER, AGAIN], True),
        ([FORMER, EMPTY], False),
        ([RESTORED, EMPTY], False),
        # `registry recover` in a cluster that had begun empty
        ([FORMER, EMPTY, OF_EMPTY], False),
        ([FORMER, EMPTY, RESTORED_BEFORE], False),
        ([FORMER, RESTORED, EMPTY, OF_EMPTY], False),
    ],
)
def test_a_cluster_follows_the_one_that_it_was_restored_from(
    clock: Clock, history: list[str], is_clear: bool
) -> None:
    for cluster_id in history:
        for index in (7, 8):
            saved = clock.save(cluster_id, first_index(cluster_id) + index)

    if is_clear:
        assert newest(clock) == saved
    else:
        with pytest.raises(backups.Undecided, match=f"of {len(history)} clusters"):
            newest(clock)


def test_an_empty_cluster_after_another_is_not_taken_for_the_newest(
    clock: Clock,
) -> None:
    clock.save(FORMER, 500, padding=LARGE)
    restored = clock.save(RESTORED, 1_000_007, padding=2 * LARGE)
    clock.save(EMPTY, 5)

    with pytest.raises(backups.Undecided, match="of 3 clusters") as refused:
        newest(clock)
    assert refused.value.candidates[0].saved.path == restored


def test_two_clusters_that_both_save_here_are_told_apart(clock: Clock) -> None:
    for index in (5, 6):
        clock.save(FORMER, index)
        clock.save(RESTORED, 1_000_000 + index)

    with pytest.raises(backups.Undecided, match="of 2 clusters"):
        newest(clock)


def test_a_cluster_that_has_lost_writes_is_noticed(clock: Clock) -> None:
    """Its disks went back in time, and it went on in a later term."""
    more = clock.save(FORMER, 500, term=3)
    went_on = [clock.save(FORMER, index, term=4) for index in (100, 110)]

    with pytest.raises(backups.Undecided, match="has lost writes") as refused:
        newest(clock)
    assert {c.saved.path for c in refused.value.candidates} == {went_on[1], more}
    assert backups.prune(went_on[1], 2).lost == more.name
    assert left(clock) == {more, *went_on}


def test_backups_go_on_after_all_disks_went_back_in_time(clock: Clock) -> None:
    """The term may be lower, too."""
    lost = [clock.save(FORMER, index, term=7) for index in (400, 500)]
    for index in (100, 110, 120):
        saved = clock.save(FORMER, index, term=3)
        pruned = backups.prune(saved, 2)

    assert pruned.lost == lost[1].name
    assert pruned.own == 2
    assert left(clock) >= {*lost, saved}
    assert backups.newest_in(clock.directory).later == 2


def test_a_file_of_a_newer_version_is_not_passed_over(clock: Clock) -> None:
    clock.save(FORMER, 10)
    newer = clock.save(FORMER, 20)
    newer.write_bytes(_of_format(newer.read_bytes(), 99))

    with pytest.raises(snapshot_files.ArchiveRefused, match="may be the newest"):
        newest(clock)


def _of_format(content: bytes, version: int) -> bytes:
    """Return a snapshot with another version in its header, under a valid checksum."""
    from cluster.storage import snapshot_file

    length = struct.unpack_from("<I", content, 5)[0]
    payload = struct.pack("<H", version) + content[15 : 13 + length]
    crc = snapshot_file._crc(0, 1, payload)
    return content[:9] + struct.pack("<I", crc) + payload + content[13 + length :]


def test_two_jobs_in_the_same_second_do_not_replace_each_other(clock: Clock) -> None:
    first = clock.save(FORMER, 10)
    clock.now -= timedelta(hours=1)
    second = clock.save(EMPTY, 5)

    assert left(clock) == {first, second}


def test_only_what_killed_processes_left_is_removed(clock: Clock) -> None:
    name = backups.name_at(NOON)
    old, new, other = (
        clock.directory / f".{what}.{number}.part"
        for what, number in ((name, "0123abcd"), (name, "4567abcd"), ("x", "0123abcd"))
    )
    for part in (old, new, other):
        part.touch()
    for part in (old, other):
        os.utime(part, (0.0, 0.0))
    backups.remove_unfinished(clock.directory)

    assert left(clock) == {new, other}
    backups.remove_unfinished(clock.directory, "x")
    assert left(clock) == {new}


@pytest.mark.parametrize(
    ("cluster_id", "index", "is_kept"),
    [
        (FORMER, 20, False),
        (RESTORED, 1_000_000, False),
        (EMPTY, 5, True),
        (FORMER, 5, True),
    ],
)
def test_one_file_is_not_replaced_by_less(
    clock: Clock, cluster_id: str, index: int, is_kept: bool
) -> None:
    """Where each backup has the same name."""
    file = clock.save(FORMER, 10)
    content = file.read_bytes()
    summary = snapshot_files.inspect(clock.save(cluster_id, index))
    aside = backups.set_aside(file, summary)

    assert (aside is not None) == is_kept
    assert aside is None or aside.read_bytes() == content
    assert file.read_bytes() == content


def test_not_more_than_some_files_are_set_aside(clock: Clock) -> None:
    file = clock.save(FORMER, 10)
    for number in range(100, 100 + backups.OTHERS):
        content = clock.save(new_cluster_id(number), 2)
        assert backups.set_aside(file, snapshot_files.inspect(content))
        content.replace(file)

    with pytest.raises(snapshot_files.ArchiveRefused, match="delete those"):
        backups.set_aside(file, snapshot_files.inspect(clock.save(EMPTY, 2)))
    assert file.exists()
