"""Start: log and snapshot must agree, and the identity must be ours."""

from itertools import islice
from types import SimpleNamespace

import msgspec
import pytest

from cluster.config import ClusterConfig, Limits
from cluster.entry import MEMBERS, NO_OP, LogEntry
from cluster.errors import DiskCorrupt, StartRefused
from cluster.identity import Identity, Standing
from cluster.members import Members, encode
from cluster.raft.recovery import (
    align,
    check_peer_list,
    identity_for,
    restore_in_slices,
)
from cluster.storage.records import Reset
from cluster.storage.recovery import Recovered
from cluster.storage.snapshot_file import SnapshotMeta

ME = Identity("a", "c1", 1, ("a", "b", "c"), Standing.MEMBER)


def log(first: int, last: int, term: int = 2) -> list[LogEntry]:
    """Return entries of one term."""
    return [(b"\x00x", index, term) for index in range(first, last + 1)]


def found(entries: list[LogEntry], commit_index: int = 1) -> Recovered:
    """Return what a disk held."""
    return Recovered(
        identity=ME,
        entries=entries,
        term=3,
        voted_for="b",
        commit_index=commit_index,
        torn_bytes=0,
        segments=1,
    )


def snapshot(index: int, term: int = 2, cluster_id: str = "c1") -> SnapshotMeta:
    """Return a snapshot's description."""
    return SnapshotMeta(index, term, cluster_id, 1, ME.members)


def test_without_a_snapshot_the_whole_log_is_used() -> None:
    journal = align(found(log(1, 9), commit_index=28), None, ME)

    assert (journal.first_index, journal.last_index) == (1, 9)
    assert journal.getRaftCommitIndex() == 9
    assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (3, "b")


def test_a_log_without_its_beginning_needs_a_snapshot() -> None:
    with pytest.raises(DiskCorrupt, match="begins at 5, but there is no snapshot"):
        align(found(log(5, 9)), None, ME)


def test_a_log_that_contains_the_snapshots_end_is_kept_whole() -> None:
    journal = align(found(log(3, 20)), snapshot(10), ME)

    assert (journal.first_index, journal.last_index) == (3, 20)
    assert journal.getRaftCommitIndex() == 10


def test_a_log_that_begins_right_behind_the_snapshot_gets_its_base() -> None:
    journal = align(found(log(11, 20)), snapshot(10), ME)

    assert journal.log[0] == (NO_OP, 10, 2)
    assert journal.last_index == 20


def test_a_gap_between_snapshot_and_log_is_corruption() -> None:
    with pytest.raises(DiskCorrupt, match="begins at 12, the snapshot ends at 10"):
        align(found(log(12, 20)), snapshot(10), ME)


@pytest.mark.parametrize("entries", [[], log(1, 5), log(1, 20, term=1)])
def test_a_log_older_than_the_snapshot_begins_again_at_it(
    entries: list[LogEntry],
) -> None:
    """The crash came between the snapshot's rename and the Reset record; or the log
    ends in a tail that another leader's history replaced.
    """
    journal = align(found(entries), snapshot(10), ME)

    assert journal.log == [(NO_OP, 10, 2)]
    assert journal.getRaftCommitIndex() == 10
    assert Reset(10, 2) in journal.take()[0]


def test_a_snapshot_of_another_cluster_is_refused() -> None:
    with pytest.raises(DiskCorrupt, match="of cluster 'c2'"):
        align(found(log(1, 20)), snapshot(10, cluster_id="c2"), ME)


CONFIG = ClusterConfig("a", ("c", "a", "b"))


def test_an_empty_disk_has_no_cluster_yet() -> None:
    expected = Identity("a", members=("a", "b", "c"))

    assert identity_for(CONFIG, None, None) == expected
    assert identity_for(CONFIG, Identity("x", members=("x",)), None) == expected


def test_a_recorded_identity_is_kept() -> None:
    assert identity_for(CONFIG, ME, None) == ME


def test_a_disk_of_another_node_is_refused() -> None:
    config = ClusterConfig("b", ("a", "b", "c"))

    with pytest.raises(StartRefused, match="belongs to node 'a', this one is 'b'"):
        identity_for(config, ME, None)


@pytest.mark.parametrize("listed", ["abc", "ab", "abd", "abcde"])
def test_a_peer_list_may_lack_one_voter(listed: str) -> None:
    check_peer_list(ClusterConfig("a", tuple(listed)), ME.member_list)


def test_a_peer_list_may_lack_joining_members() -> None:
    alone = ClusterConfig("a", ("a",))
    check_peer_list(alone, Members(1, ("a",)).add("b").add("c"))


@pytest.mark.parametrize("listed", ["a", "ade"])
def test_a_peer_list_that_lacks_two_voters_is_refused_with_advice(listed: str) -> None:
    config = ClusterConfig("a", tuple(listed))

    with pytest.raises(StartRefused, match=r"are a, b, c \(epoch 1\). Add b and c to"):
        check_peer_list(config, ME.member_list)


def test_the_newest_list_of_log_and_snapshot_counts() -> None:
    added = ME.member_list.add("d")
    entry: LogEntry = (MEMBERS + encode(added), 12, 2)
    newer = msgspec.structs.replace(snapshot(10), epoch=5, members=("a", "b"))

    assert align(found([*log(1, 11), entry]), None, ME).member_lists.present == added
    assert (
        align(found([*log(1, 11), entry]), newer, ME).member_lists.present
        == newer.member_list
    )
    assert align(found(log(1, 11)), None, ME).member_lists.present == ME.member_list


@pytest.mark.parametrize("in_one_step", [1, 3, 50])
async def test_a_restore_holds_only_a_few_chunks_of_the_file(in_one_step) -> None:
    chunks, taken = [b"%10d" % n for n in range(200)], []

    def on_disk():
        for number, chunk in enumerate(chunks):
            assert number - len(taken) < 8 + in_one_step
            yield chunk

    def restore(given):
        while some := list(islice(given, in_one_step)):
            taken.extend(some)
            yield

    await restore_in_slices(
        SimpleNamespace(restore=restore),
        on_disk(),
        SimpleNamespace(submit=lambda job, done, _: done(job())),
        Limits(snapshot_piece_bytes=10),
    )

    assert taken == chunks
