"""A leader steps down if its disk does not answer."""

from cluster.raft.eligibility import DISK_HANGS_S, Eligibility
from tests.scenarios.support_actor import Attempt
from tests.scenarios.support_stage import Stage

ROUND_S = 0.1
ROUNDS = 100


class PatientWithDisks(Eligibility):
    """Without the rule: only silence of the followers ends a leadership."""

    def check_disk(self) -> None:
        """Wait."""


async def _play(*lacking: type) -> tuple[Stage, Attempt]:
    """A's disk hangs during a write; all messages arrive for ten seconds."""
    stage = await Stage.open("abc", lacking=lacking)
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].log_worker.eager = False
    attempt = stage["a"].propose(b"x")
    for _ in range(ROUNDS):
        stage.clock.advance(ROUND_S)
        for name in "abc":
            stage[name].node.eligibility.check_disk()
            stage[name].tick()
        for source in "abc":
            for target in "abc":
                stage.deliver(source, target)
    assert ROUNDS * ROUND_S < DISK_HANGS_S
    return stage, attempt


async def test_a_leader_whose_disk_hangs_steps_down() -> None:
    stage, _ = await _play()
    assert stage.leaders() == []
    stage.elect("b", "c")
    after = stage["b"].propose(b"y")
    stage.run(among="bc")

    assert stage.leaders() == ["b"]
    assert after.acknowledged()
    assert stage["c"].machine.commands == [b"x", b"y"]


async def test_without_the_rule_a_leader_with_a_stuck_disk_blocks_writes() -> None:
    stage, attempt = await _play(PatientWithDisks)
    stage["b"].tick(campaign=True)
    stage.ask("b", "c")
    stage["b"].tick()

    assert stage.leaders() == ["a"]
    assert stage["b"].term == 1
    assert not attempt.acknowledged()
    assert stage.states() == {"a": [], "b": [], "c": []}


async def _with_a_write_under_way() -> Stage:
    """B's disk has not answered a write yet."""
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["b"].log_worker.eager = False
    stage["a"].propose(b"x")
    stage.tick("a")
    stage.deliver("a", "b")
    return stage


def _check_after(stage: Stage, *gaps_s: float) -> None:
    for gap_s in gaps_s:
        stage.clock.advance(gap_s)
        if not stage["b"].died:
            stage["b"]._alive(stage["b"].node.eligibility.check_disk)


async def test_a_disk_that_hangs_for_long_ends_the_replica() -> None:
    stage = await _with_a_write_under_way()
    _check_after(stage, *[1.0] * 29)
    assert not stage["b"].died
    _check_after(stage, 2.0)

    assert "the disk has not answered for 31 s" in stage["b"].died


async def test_a_pause_during_a_write_does_not_end_the_replica() -> None:
    stage = await _with_a_write_under_way()
    _check_after(stage, 3 * DISK_HANGS_S, 1.0, 1.0)
    assert not stage["b"].died

    stage["b"].log_worker.eager = True
    stage["b"].sync()
    _check_after(stage, *[1.0] * 40)
    assert not stage["b"].died


async def test_pauses_do_not_hide_a_disk_that_hangs() -> None:
    stage = await _with_a_write_under_way()
    _check_after(stage, *[DISK_HANGS_S] * 10)

    assert "the disk has not answered" in stage["b"].died
