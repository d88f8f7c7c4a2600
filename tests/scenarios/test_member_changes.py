"""Members change one at a time, so that any two majorities have a member in common.

In each test, two groups would have a majority of their own without the rule.
"""

from cluster.config import Timing
from cluster.entry import MEMBERS
from cluster.members import Denial, Members, encode
from cluster.raft.change_rules import ChangeRules
from cluster.raft.transport import DENIED
from tests.scenarios.support_actor import Attempt
from tests.scenarios.support_stage import Stage


class ManyAtATime(ChangeRules):
    """Without the rule: the next change begins before the last is committed."""

    def _is_settled(self) -> bool:
        return True


class TrustsTheElection(ChangeRules):
    """Without the rule: every member counts as connected."""

    def _has_majority(self, wanted: Members) -> bool:
        return True


class BeforeItsTerm(TrustsTheElection):
    """Single-server changes as first published, before their correction of 2015."""

    def _is_own_term(self) -> bool:
        return True


async def _two_at_once(*lacking: type) -> tuple[Stage, Attempt]:
    """A removes D and E at once, known to B alone; then C, D and E go on without it."""
    stage = await Stage.open("abcde", lacking=lacking)
    stage.elect("a", "b", "c", "d", "e")
    stage.run()
    for name in "cde":
        stage.isolate(name)
    first = stage["a"].member_list.remove("d")
    stage["a"].change(first)
    stage.run(1, among="ab")
    stage["a"].change(first.remove("e"))
    attempt = stage["a"].propose(b"x")
    stage.run(among="ab")
    stage.isolate("a")
    stage.isolate("b")
    for one, other in ("cd", "ce", "de"):
        stage.link(one, other)
    stage.elect("c", "d", "e")
    stage["c"].propose(b"y")
    stage.run(among="cde")
    return stage, attempt


async def test_a_second_change_waits_for_the_first() -> None:
    stage, attempt = await _two_at_once()

    assert stage["a"].core.denial is Denial.UNDER_WAY
    assert not attempt.acknowledged()
    assert stage["c"].machine.commands == [b"y"]


async def test_two_changes_at_once_make_two_clusters() -> None:
    stage, attempt = await _two_at_once(ManyAtATime)

    assert attempt.acknowledged()
    assert stage["a"].machine.commands == [b"x"]
    assert stage["c"].machine.commands == [b"y"]


async def _after_an_unfinished_one(*lacking: type) -> tuple[Stage, Attempt]:
    """B's removal of A is in its own log alone when A leads, and removes B."""
    stage = await Stage.open("abcd", lacking=lacking)
    stage.elect("b", "a", "c", "d")
    stage.run()
    stage.isolate("b")
    stage["b"].change(stage["b"].member_list.remove("a"))
    stage.tick("b").sync()
    stage.elect("a", "c", "d")
    stage.isolate("c")
    stage["a"].change(stage["a"].member_list.remove("b"))
    attempt = stage["a"].propose(b"x")
    stage.run(among="ad")
    stage.isolate("a")
    stage.isolate("d")
    stage.link("b", "c")
    stage.step_down("b")  # it still leads, for all it knows
    stage.elect("b", "c")
    stage["b"].propose(b"y")
    stage.run(among="bc")
    return stage, attempt


async def test_a_new_leader_changes_nothing_before_its_term_has_an_entry() -> None:
    stage, attempt = await _after_an_unfinished_one()

    assert stage["a"].core.denial is Denial.NEW_LEADER
    assert not attempt.acknowledged()


async def test_an_earlier_change_loses_an_acknowledged_write() -> None:
    stage, attempt = await _after_an_unfinished_one(BeforeItsTerm)

    assert attempt.acknowledged()
    assert stage["a"].machine.commands == [b"x"]
    assert stage["c"].machine.commands == [b"y"]


async def _just_elected(*lacking: type) -> Stage:
    """C is gone. B has begun to lead this moment, and is to remove A."""
    stage = await Stage.open("abc", lacking=lacking, timing=Timing())
    stage.elect("a", "b", "c")
    stage.run()
    stage.isolate("c")
    stage.step_down("a")
    stage.elect("b", "a")
    stage.run(2, among="ab")
    assert stage["b"].core.applied_term == stage["b"].term
    stage["b"].change(stage["b"].member_list.remove("a"))
    stage.run(among="ab")
    return stage


async def test_a_new_leader_counts_only_members_that_have_answered_it() -> None:
    stage = await _just_elected()
    attempt = stage["b"].propose(b"x")
    stage.run(among="ab")

    assert stage["b"].core.denial is Denial.NO_MAJORITY
    assert attempt.acknowledged()


async def test_without_the_rule_the_cluster_can_never_commit_again() -> None:
    stage = await _just_elected(TrustsTheElection)
    attempt = stage["b"].propose(b"x")
    stage.run(among="ab")

    assert not attempt.acknowledged()


async def test_a_leader_refuses_its_own_removal_and_hands_over() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    wanted, reasons = stage["b"].member_list.remove("a"), []
    stage["b"].core.propose(encode(wanted), lambda _, r: reasons.append(r), MEMBERS)
    stage.run(20)

    assert reasons == [DENIED + Denial.OWN_LEAVING]
    assert stage.leaders() in (["b"], ["c"])
    stage["b"].change(wanted)
    stage.run()
    assert stage["b"].member_list == stage["c"].member_list == wanted
