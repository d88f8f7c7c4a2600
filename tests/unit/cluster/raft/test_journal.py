"""The journal: what the library counts at once, and what the disk has."""

import pytest

from cluster.entry import NO_OP
from cluster.raft.journal import MAX_SLICE, RaftJournal
from cluster.storage.records import Commit, EntryRecord, HardState, Reset, Truncate
from cluster.storage.snapshot_file import SnapshotMeta


def journal_of(last: int, *, synced: bool = True) -> RaftJournal:
    """Return a journal with entries 1..last of term 1."""
    journal = RaftJournal([(NO_OP, 1, 0)], 1, None, 1)
    for index in range(2, last + 1):
        journal.add(b"\x00x", index, 1)
    if synced:
        _, token = journal.take()
        journal.synced(token)
    return journal


def test_entries_read_at_the_start_count_only_after_a_sync() -> None:
    journal = RaftJournal([(NO_OP, 1, 0), (b"\x00x", 2, 1)], 3, "b", 2)
    assert journal.durable_index == 0
    assert journal.has_pending
    records, token = journal.take()
    journal.synced(token)

    assert records == [HardState(3, "b")]
    assert journal.durable_index == 2
    assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (3, "b")


def test_each_change_becomes_a_record_in_order() -> None:
    journal = journal_of(2)
    journal.add(b"\x00a", 3, 1)
    journal.setCurrentTerm(2, "c")
    journal.deleteEntriesFrom(2)
    journal.add(b"\x00b", 3, 2)
    records, _ = journal.take()

    assert records == [
        EntryRecord(3, 1, b"\x00a"),
        HardState(2, "c"),
        Truncate(3),
        EntryRecord(3, 2, b"\x00b"),
    ]
    assert not journal.has_pending


def test_an_entry_is_durable_when_its_sync_ended() -> None:
    journal = journal_of(2)
    journal.add(b"\x00a", 3, 1)
    _, token = journal.take()
    journal.add(b"\x00b", 4, 1)
    journal.synced(token)

    assert journal.durable_index == 3
    assert journal.mark > journal.synced_mark


def test_a_truncation_lowers_the_durable_index_at_once() -> None:
    journal = journal_of(6)
    journal.deleteEntriesFrom(3)

    assert (journal.last_index, journal.durable_index) == (3, 3)


def test_a_truncation_behind_the_end_changes_nothing() -> None:
    journal = journal_of(3)
    journal.deleteEntriesFrom(3)

    assert journal.last_index == 3
    assert not journal.has_pending


def test_a_committed_entry_is_never_truncated() -> None:
    journal = journal_of(5)
    journal.setRaftCommitIndex(4)
    with pytest.raises(RuntimeError, match="committed entry 4"):
        journal.deleteEntriesFrom(3)

    assert journal.last_index == 5


def test_the_next_sync_writes_the_commit_index() -> None:
    journal = journal_of(3)
    journal.setRaftCommitIndex(3)
    assert not journal.has_pending
    journal.add(b"\x00a", 4, 1)
    first, _ = journal.take()
    journal.add(b"\x00b", 5, 1)
    second, _ = journal.take()

    assert first == [EntryRecord(4, 1, b"\x00a"), Commit(3)]
    assert second == [EntryRecord(5, 1, b"\x00b")]


def test_the_commit_index_never_goes_back() -> None:
    journal = journal_of(5)
    journal.setRaftCommitIndex(4)
    journal.setRaftCommitIndex(2)

    assert journal.getRaftCommitIndex() == 4


def test_a_commit_index_beyond_the_log_is_cut_to_it() -> None:
    journal = RaftJournal([(NO_OP, 1, 0), (b"\x00x", 2, 1)], 3, None, 28)

    assert journal.getRaftCommitIndex() == 2


def test_terms_are_known_for_what_is_in_memory() -> None:
    journal = journal_of(9)
    journal.compact(5)

    assert [journal.term_at(index) for index in (4, 5, 9, 10)] == [None, 1, 1, None]


def test_compaction_keeps_two_entries_and_writes_nothing() -> None:
    journal = journal_of(9)
    journal.compact(100)
    assert [entry[1] for entry in journal.log] == [8, 9]
    journal.compact(3)

    assert journal.first_index == 8
    assert not journal.has_pending


def test_a_reset_begins_the_log_at_a_snapshot() -> None:
    journal = journal_of(5)
    journal.reset(20, 3)
    records, token = journal.take()
    assert journal.log == [(NO_OP, 20, 3)]
    assert journal.getRaftCommitIndex() == 20
    assert journal.durable_index == 5
    journal.synced(token)

    assert records == [Reset(20, 3), Commit(20)]
    assert journal.durable_index == 20


def test_a_snapshot_tells_which_terms_the_log_had_before() -> None:
    """Else a replica could not tell its history from another one."""
    history = journal_of(5).history.until(4)
    snapshot = SnapshotMeta(4, 1, "c1", 1, ("a",), history=history)
    journal = journal_of(2)
    journal.reset(snapshot.index, snapshot.term)
    journal.learn_history(snapshot)

    assert journal.history.runs == history == journal_of(5).history.runs


def test_a_snapshot_of_an_older_version_tells_no_terms() -> None:
    journal = journal_of(5)
    journal.learn_history(SnapshotMeta(4, 1, "c1", 1, ("a",)))

    assert journal.history.runs == journal_of(5).history.runs


def test_library_methods_that_would_drop_entries_raise() -> None:
    journal = journal_of(5)

    with pytest.raises(RuntimeError, match="compact"):
        journal.deleteEntriesTo(2)
    with pytest.raises(RuntimeError, match="reset"):
        journal.clear()
    assert len(journal) == 5


def test_an_open_slice_is_bounded() -> None:
    journal = journal_of(MAX_SLICE + 10)

    assert len(journal[2:]) == MAX_SLICE
    assert journal[2:][0][1] == 3
    assert journal[-1][1] == MAX_SLICE + 10
    assert [entry[1] for entry in journal[1:3]] == [2, 3]
