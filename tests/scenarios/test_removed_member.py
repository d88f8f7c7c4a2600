"""A removed member learns what became of its last proposals before it is left alone."""

from cluster.batcher import AttemptOutcome
from cluster.members import Members
from cluster.raft.library import NodeId
from cluster.raft.quorum import Quorum
from tests.scenarios.support_actor import Attempt
from tests.scenarios.support_stage import Stage


class LeavesAtOnce(Quorum):
    """Without the rule: a leader sends nothing to a member that it removes."""

    def _follow(self, members: Members, leaving: set[NodeId]) -> None:
        super()._follow(members, set())


async def _removed(*, leaves_at_once: bool) -> tuple[Stage, Attempt, Attempt]:
    """C proposes x, is removed, and proposes y."""
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    if leaves_at_once:
        stage["a"].core.quorum.__class__ = LeavesAtOnce
    stage["a"].log_worker.eager = False
    before = stage["c"].propose(b"x")
    stage.tick("c")
    stage.deliver("c", "a")
    stage["a"].change(stage["a"].member_list.remove("c"))
    stage.tick("a")
    after = stage["c"].propose(b"y")
    stage.tick("c")
    stage.deliver("c", "a")
    for _ in range(6):
        stage.tick("a")
        for peer in "bc":
            stage.deliver("a", peer)
            stage[peer].sync()
            stage.deliver(peer, "a")
        stage["a"].sync()
    return stage, before, after


async def test_removed_member_learns_the_outcome_of_its_last_proposals() -> None:
    stage, before, after = await _removed(leaves_at_once=False)

    assert before.acknowledged()
    assert after.verdict is AttemptOutcome.REFUSED
    assert stage["a"].machine.commands == [b"x"]
    assert stage["c"].node.removal.is_removed
    assert stage["a"].core.quorum.followers == ("b",)


async def test_without_the_rule_its_client_never_learns_the_outcome() -> None:
    stage, before, _ = await _removed(leaves_at_once=True)

    assert stage["a"].machine.commands == [b"x"]
    assert before.verdict is None
