"""Majorities, and the library's tables of members."""

from typing import Any

from cluster.members import Members
from cluster.raft import library
from cluster.raft.library import NodeId
from cluster.raft.quorum import Quorum
from tests.scenarios.support_hands import HandClock

THREE = Members(1, ("a", "b", "c"))


class Core:
    """What of the library's core is changed."""

    def __init__(self, *, is_leader: bool = True) -> None:
        clock = HandClock()
        library.install(clock.now_s)
        self.is_leader = is_leader
        self.last_index = 20
        self.other_voters = {NodeId("b"), NodeId("c")}
        self.joining_members: set[NodeId] = set()
        self.next_index = {NodeId("b"): 10, NodeId("c"): 8}
        self.match_index = {NodeId("b"): 9, NodeId("c"): 7}
        self.answered_s = {NodeId("b"): 5.0, NodeId("c"): 3.0}


def quorum(core: Any, members: Members = THREE) -> Quorum:
    """Return that of replica a."""
    return Quorum(core, "a", members)


def test_a_joining_member_gets_the_log_and_does_not_count() -> None:
    core = Core()
    counted = quorum(core)
    counted.follow(THREE.add("d"))
    core.match_index[NodeId("d")] = 20

    assert counted.followers == ("b", "c", "d")
    assert counted.voters == ("b", "c")
    assert core.next_index[NodeId("d")] == 21
    assert counted.majority_index() == 9
    counted.follow(THREE.add("d").promote("d"))
    assert counted.majority_index() == 9
    core.match_index[NodeId("c")] = 15
    assert counted.majority_index() == 15


def test_a_removed_member_is_forgotten() -> None:
    core = Core()
    counted = quorum(core)
    counted.follow(THREE.remove("b"))
    still_sent_to, voters = counted.followers, counted.voters
    counted.let_go(THREE.remove("b"))

    assert (still_sent_to, voters) == (("b", "c"), ("c",))
    assert core.other_voters == {"c"}
    assert core.match_index == {"c": 7}
    assert counted.heard_s() == 3.0


def test_a_member_without_an_answer_since_the_election_is_not_heard() -> None:
    core = Core()
    for node in core.answered_s:
        core.answered_s[node] = library.now_s()
    core.match_index[NodeId("c")] = 0
    counted = quorum(core)

    assert counted.is_heard("b", within_s=0.5)
    assert not counted.is_heard("c", within_s=0.5)


def test_for_the_only_voter_its_whole_log_counts() -> None:
    counted = quorum(Core(), Members(4, ("a", "d"), ("d",)))

    assert (counted.voters, counted.is_voter) == ((), True)
    assert counted.majority_index() == 20


def test_the_librarys_sets_are_changed_in_place() -> None:
    core = Core(is_leader=False)
    others = core.other_voters
    quorum(core)

    assert core.other_voters is others


def test_a_removed_replica_is_no_voter() -> None:
    assert not quorum(Core(is_leader=False), Members(5, ("b", "c"))).is_voter
