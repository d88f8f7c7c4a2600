"""A leader that is the only voter sends only what is on its own disk.

A is the only voter, and D is joining, so D's copies and votes do not count. With other
voters, a majority has synced the term, and each entry before it is committed.
"""

from cluster.raft.core import RaftCore
from cluster.raft.outbox import Outbox
from tests.scenarios.support_actor import Attempt
from tests.scenarios.support_stage import Stage


class SendsAtOnce(Outbox):
    """Without the rule: what is sent is on its way to the disk, as among voters."""

    @property
    def _is_lone(self) -> bool:
        return False


class TellsWhatItHasInMemory(RaftCore):
    """Without the rule: what a lone leader took for committed is told to the next."""

    @property
    def committed_index(self) -> int:
        return int(self.commit_index)


class RemembersWhatItCounted(RaftCore):
    """Without the rule: what it counted while it alone voted stays committed."""

    def _forget_unsynced_commits(self) -> None:
        pass


async def _with_one_joining(*lacking: type) -> Stage:
    """Return the stage when D has been removed, and may join again."""
    stage = await Stage.open("ad", lacking=lacking)
    stage.elect("a", "d")
    stage.run()
    stage["a"].change(stage["a"].member_list.remove("d"))
    stage.run()
    stage["a"].change(stage["a"].member_list.add("d"))
    stage.run(among="a")
    return stage


async def _lead_unsynced(stage: Stage) -> None:
    """Cut A's power; let it lead again while its disk has not answered."""
    await stage.restart("a", power=True)
    stage["a"].log_worker.eager = False
    stage["a"].tick(campaign=True)
    stage["a"].sync(1)  # what it had read; its term is on the way


async def _play(*lacking: type) -> tuple[Stage, Attempt]:
    """D proposes, and hears from A before A's disk has it; then A's power is cut."""
    stage = await _with_one_joining(*lacking)
    stage.link("a", "d")
    stage.run()
    assert stage["d"].member_list.voters == ("a",)
    stage["a"].log_worker.eager = False
    attempt = stage["d"].propose(b"x")
    for _ in range(4):
        stage.tick("d")
        stage.deliver("d", "a")
        stage.tick("a")
        stage.deliver("a", "d")
    return stage, attempt


async def test_a_joining_member_acknowledges_only_what_the_voter_has_synced() -> None:
    stage, attempt = await _play()
    assert not attempt.acknowledged()
    stage["a"].log_worker.eager = True
    stage["a"].sync()
    stage.run()

    assert attempt.acknowledged()
    assert stage["a"].machine.commands == [b"x"]


async def test_sent_before_the_sync_an_acknowledged_write_is_lost() -> None:
    stage, attempt = await _play(SendsAtOnce, TellsWhatItHasInMemory)
    assert attempt.acknowledged()
    stage.isolate("a")
    await stage.restart("a", power=True)
    stage["a"].tick(campaign=True)
    stage.run(among="a")

    assert stage["a"].leads
    assert stage["a"].machine.commands == []


async def _same_term_twice(*lacking: type) -> Stage:
    """A elects itself, and forgets it with its power; then it does so again."""
    stage = await _with_one_joining(*lacking)
    for command in (b"x", b"y"):
        await _lead_unsynced(stage)
        stage["a"].propose(command)
        for _ in range(3):
            stage.tick("a")
            stage.deliver("a", "d")
            stage.deliver("d", "a")
    stage["a"].log_worker.eager = True
    stage["a"].sync()
    stage.run()
    return stage


async def test_a_lone_voter_sends_its_term_once_it_is_on_disk() -> None:
    stage = await _same_term_twice()

    assert stage["a"].machine.commands == [b"y"]
    assert stage["d"].machine.commands == [b"y"]


async def test_sent_earlier_two_replicas_differ_for_ever() -> None:
    stage = await _same_term_twice(SendsAtOnce)

    assert stage["a"].machine.commands == [b"y"]
    assert stage["d"].machine.commands == [b"x"]


async def _answered_twice(*lacking: type) -> Attempt:
    """D is told a place for "x", which A then forgets, and gives to "y"."""
    stage = await _with_one_joining(*lacking)
    await _lead_unsynced(stage)
    attempt = stage["d"].propose(b"x")
    stage.tick("d")
    stage.deliver("d", "a")
    stage.tick("a", 0.0)
    stage.deliver("a", "d")
    await _lead_unsynced(stage)
    stage["a"].propose(b"y")
    stage["a"].log_worker.eager = True
    stage["a"].sync()
    stage.run()
    assert stage["d"].machine.commands == [b"y"]
    return attempt


async def test_a_lone_voter_sends_an_entrys_index_once_it_is_on_disk() -> None:
    attempt = await _answered_twice()

    assert not attempt.acknowledged()


async def test_sent_earlier_a_write_gets_the_outcome_of_another() -> None:
    attempt = await _answered_twice(SendsAtOnce)

    assert attempt.result is not None
    assert attempt.result.outcomes == [b"y"]


async def _a_vote_for_d(*lacking: type) -> tuple[Stage, Attempt]:
    """D begins to vote when A, alone until then, has "x" in memory only."""
    stage = await _with_one_joining(*lacking)
    stage.link("a", "d")
    stage.run()
    stage["a"].log_worker.eager = False
    attempt = stage["a"].propose(b"x")
    stage.tick("a")
    stage.tick("a")
    stage["a"].change(stage["a"].member_list.promote("d"))
    for _ in range(3):
        stage.tick("a")
        stage.deliver("a", "d")
        stage.deliver("d", "a")
    assert stage["a"].member_list.voters == ("a", "d")
    return stage, attempt


async def test_a_second_voter_learns_of_a_commit_once_it_is_on_disk() -> None:
    stage, _ = await _a_vote_for_d()
    assert stage["d"].machine.commands == []
    stage["a"].log_worker.eager = True
    stage["a"].sync()
    stage.run()

    assert stage["d"].machine.commands == [b"x"]


async def test_announced_earlier_it_applies_an_entry_that_a_power_cut_removes() -> None:
    stage, _ = await _a_vote_for_d(TellsWhatItHasInMemory)

    assert stage["d"].machine.commands == [b"x"]


async def _a_steps_down(*lacking: type) -> Attempt:
    """The disk hangs, and there is another voter now: A gives the lead up."""
    stage, attempt = await _a_vote_for_d(*lacking)
    stage.clock.advance(2 * stage.timing.election_max_s)
    stage["a"].node.eligibility.check_disk()
    assert not stage["a"].leads
    stage.tick("a")
    return attempt


async def test_a_leader_that_steps_down_forgets_commits_that_are_not_on_disk() -> None:
    attempt = await _a_steps_down()

    assert not attempt.acknowledged()


async def test_without_that_a_write_is_acknowledged_that_is_on_no_disk() -> None:
    attempt = await _a_steps_down(RemembersWhatItCounted)

    assert attempt.acknowledged()
