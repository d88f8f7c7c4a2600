"""The members as the log has them: the newest list counts, and goes when it is cut."""

from cluster.entry import MEMBERS, REGULAR, LogEntry
from cluster.members import Members, encode
from cluster.raft.member_lists import MemberLists

FIRST = Members(1, ("a", "b", "c"))
SECOND = FIRST.add("d")
THIRD = SECOND.promote("d")


def entry(members: Members, index: int) -> LogEntry:
    """Return the log's entry of a list."""
    return (MEMBERS + encode(members), index, 1)


def following(lists: MemberLists) -> list[Members]:
    """Return what is told from now on."""
    told: list[Members] = []
    lists.changed = told.append
    return told


def test_a_list_counts_as_soon_as_it_is_in_the_log() -> None:
    lists = MemberLists(FIRST)
    told = following(lists)
    lists.added(*entry(SECOND, 7)[:2])

    assert (lists.present, lists.committed) == (SECOND, FIRST)
    assert not lists.is_settled
    assert told == [SECOND]
    assert not lists.applied(6)
    assert lists.applied(7)
    assert (lists.committed, lists.is_settled) == (SECOND, True)
    assert told == [SECOND]


def test_a_truncated_entry_removes_its_list() -> None:
    lists = MemberLists(FIRST, [(REGULAR, 2, 1), entry(SECOND, 3), entry(THIRD, 5)])
    told = following(lists)
    assert lists.present == THIRD
    lists.cut(6)
    lists.cut(5)
    lists.cut(3)

    assert told == [SECOND, FIRST]
    assert lists.is_settled


def test_a_committed_list_replaces_older_ones_in_the_log() -> None:
    lists = MemberLists(FIRST)
    assert lists.learn(THIRD)
    lists.added(*entry(SECOND, 3)[:2])
    lists.added(*entry(THIRD, 5)[:2])

    assert lists.present == lists.committed == THIRD
    assert lists.is_settled
    assert not lists.learn(SECOND)


def test_a_newer_list_in_the_log_counts_before_a_committed_one() -> None:
    lists = MemberLists(FIRST, [entry(SECOND, 3), entry(THIRD, 5)])
    lists.learn(SECOND)

    assert (lists.committed, lists.present) == (SECOND, THIRD)


def test_a_joining_replica_replaces_the_configured_list() -> None:
    lists = MemberLists(Members(1, ("a", "x")))
    told = following(lists)
    lists.begin(FIRST)
    lists.begin(FIRST)

    assert lists.committed == FIRST
    assert told == [FIRST]
