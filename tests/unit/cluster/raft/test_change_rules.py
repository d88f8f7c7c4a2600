"""Each rule by which a leader begins no change of the members."""

from types import SimpleNamespace
from typing import Any

from cluster.entry import MEMBERS
from cluster.members import Denial, Members, encode
from cluster.raft.change_rules import ChangeRules
from cluster.raft.member_lists import MemberLists

NOW = Members(3, ("a", "b", "c"))


class Leader:
    """A leads in term 3, and all members answer."""

    def __init__(self) -> None:
        self.member_lists = MemberLists(NOW)
        self.heard = {"b", "c", "d"}
        self.all_know = True
        self.asked_to_leave = 0
        self.core: Any = SimpleNamespace(
            applied_term=3,
            term=3,
            quorum=SimpleNamespace(is_heard=lambda one, within_s: one in self.heard),
        )
        self.change_rules = ChangeRules(
            self.core,
            self.member_lists,
            "a",
            silent_s=0.5,
            all_know=lambda: self.all_know,
            leave=self.leave,
        )

    def leave(self) -> None:
        """Count it."""
        self.asked_to_leave += 1


def test_the_next_list_is_taken() -> None:
    leader = Leader()

    assert leader.change_rules.denial(NOW.add("d")) is None
    assert leader.change_rules.denial(NOW.remove("c")) is None


def test_a_list_that_is_not_the_next_is_refused() -> None:
    leader = Leader()

    assert leader.change_rules.denial(NOW) is Denial.NOT_NEXT
    assert leader.change_rules.denial(NOW.add("d").promote("d")) is Denial.NOT_NEXT


def test_one_change_waits_for_the_last() -> None:
    leader = Leader()
    leader.member_lists.added(MEMBERS + encode(NOW.add("d")), 9)
    wanted = NOW.add("d").add("e")
    assert leader.change_rules.denial(wanted) is Denial.UNDER_WAY
    leader.member_lists.applied(9)

    assert leader.change_rules.denial(wanted) is None


def test_a_new_leader_waits_for_its_own_first_entry() -> None:
    leader = Leader()
    leader.core.term = 4

    assert leader.change_rules.denial(NOW.add("d")) is Denial.NEW_LEADER


def test_a_leader_to_be_removed_hands_over_first() -> None:
    leader = Leader()

    assert leader.change_rules.denial(NOW.remove("a")) is Denial.OWN_LEAVING
    assert leader.asked_to_leave == 1


def test_without_a_majority_of_the_new_members_there_is_no_change() -> None:
    leader = Leader()
    leader.heard = {"b"}

    assert leader.change_rules.denial(NOW.remove("b")) is Denial.NO_MAJORITY
    assert leader.change_rules.denial(NOW.remove("a")) is Denial.NO_MAJORITY
    assert leader.asked_to_leave == 0  # it goes on leading
    assert leader.change_rules.denial(NOW.remove("c")) is None
    assert leader.change_rules.denial(NOW.add("d")) is None


def test_a_member_with_an_old_version_prevents_changes() -> None:
    leader = Leader()
    leader.all_know = False

    assert leader.change_rules.denial(NOW.add("d")) is Denial.OLD_VERSION
