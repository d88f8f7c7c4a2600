"""A replica with little disk left hands leadership over, and takes none."""

import errno

import pytest

from cluster.batcher import AttemptOutcome
from cluster.describe import describe
from cluster.raft.appends import WINDOW_BYTES
from cluster.raft.core import COMMANDS_QUEUE
from cluster.raft.eligibility import Eligibility
from cluster.raft.transport import MAX_UNSYNCED_BYTES
from cluster.raft.wire import LogEnd
from tests.scenarios.support_stage import Stage

PIECE_BYTES = 250 * 1024


def _refuse_writes(operation: str) -> None:
    if operation == "write":
        raise OSError(errno.EDQUOT, "simulated")


class Clinging(Eligibility):
    """Without the rule: a leader leads until its disk is full."""

    def hand_over_if_unfit(self) -> None:
        """Keep it."""


async def _play(*lacking: type) -> Stage:
    stage = await Stage.open("abc", lacking=lacking)
    stage.elect("a", "b", "c")
    stage["a"].propose(b"x")
    stage.run()
    stage["a"].files.free = 1024 * 1024
    stage["a"].node.room.check()
    stage.run()
    return stage


async def test_a_leader_with_little_disk_hands_over() -> None:
    stage = await _play()

    assert stage["a"].node.room.is_low
    assert len(stage.leaders()) == 1
    assert stage.leaders() != ["a"]


async def test_without_the_rule_it_continues_to_lead() -> None:
    stage = await _play(Clinging)

    assert stage.leaders() == ["a"]


async def test_a_replica_with_little_disk_does_not_campaign() -> None:
    stage = await _play()
    stage.clock.advance(1.0)
    stage.clear()
    stage["a"].tick(campaign=True)

    assert stage.peek("a", "b") == []


async def test_it_campaigns_again_when_there_is_disk_space() -> None:
    stage = await _play()
    stage["a"].files.free = 1 << 40
    stage["a"].node.room.check()
    stage.clear()
    stage.step_down(stage.leaders()[0])

    assert stage.elect("a", "b", "c").leads


async def test_a_full_queue_refuses_at_once() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    payload = stage["a"].propose(b"x").payload
    verdicts: list[int] = []
    for _ in range(COMMANDS_QUEUE - 1):
        stage["a"].core.propose(payload, lambda _, reason: verdicts.append(reason))
    assert verdicts == []
    late = stage["a"].propose(b"late")

    assert late.verdict is AttemptOutcome.OVERLOADED


async def test_a_disk_that_fails_ends_the_replica_and_nothing_leaves() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage.clear()
    attempt = stage["a"].propose(b"x")
    stage.tick("a")

    def fail(operation: str) -> None:
        raise OSError(5, f"{operation} failed")

    stage["b"].files.on_operation = fail
    stage.deliver("a", "b")

    assert "the disk failed" in stage["b"].died
    assert stage.peek("b", "a") == []
    assert not attempt.acknowledged()


async def test_a_full_disk_acknowledges_nothing_until_there_is_room() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["b"].files.free = 0
    stage["c"].files.free = 0
    attempt = stage["a"].propose(b"x")
    stage.run()
    assert not attempt.acknowledged()
    assert (stage["b"].died, stage["c"].died) == ("", "")
    assert stage["b"].node.room.codes == ("disk_low", "disk_full")

    stage["b"].files.free = 1 << 40
    stage["b"].node.writer.repeat()
    stage.run()
    assert attempt.acknowledged()
    stage["b"].power_cut()
    await stage["b"].start()

    assert stage["b"].last == stage["a"].last


async def test_a_restarted_peer_gets_nothing_that_waited_for_a_full_disk() -> None:
    """It may run an older version now, which ends a link with unknown messages."""
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["b"].files.free = 0
    stage["a"].propose(b"x")
    stage.run()
    stage["b"].node.gateway.send_keep_alives()
    await stage.restart("c")
    stage.clear()
    stage["b"].files.free = 1 << 40
    stage["b"].node.writer.repeat()
    stage["b"].sync()

    assert any(isinstance(one, LogEnd) for one in stage.peek("b", "a"))
    assert stage.peek("b", "c") == []


async def test_a_full_disk_gives_no_vote() -> None:
    stage = await Stage.open("abc")
    stage["b"].files.free = 0
    stage["c"].files.free = 0
    stage.elect("a", "b", "c")
    assert stage.leaders() == []
    stage["b"].files.free = 1 << 40
    stage["b"].node.writer.repeat()
    stage.elect("a", "b", "c")

    assert stage.leaders() == ["a"]


async def test_a_leader_with_a_full_disk_steps_down_and_does_not_end() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].files.free = 0
    stage["a"].propose(b"x")
    stage["a"].tick()
    for _ in range(60):
        stage.clock.advance(1.0)
        stage["a"].node.writer.repeat()
        stage["a"].node.eligibility.check_disk()

    assert stage["a"].died == ""
    assert not stage["a"].leads


async def test_a_full_disk_makes_old_answers_look_old() -> None:
    """Its leader is heard, but sends no more until the disk has taken something."""
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["b"].files.on_operation = _refuse_writes
    pieces = 2 * WINDOW_BYTES // PIECE_BYTES
    for number in range(pieces):
        stage["a"].propose(b"%d" % number + bytes(PIECE_BYTES))
        stage.run(1)
    stage.run(30)
    seen = describe(stage["b"].node, stopping=False)
    assert len(stage["c"].machine.commands) == pieces
    assert len(stage["b"].machine.commands) < pieces
    assert seen.contact_age_s is not None
    assert seen.contact_age_s > 1.0
    assert "leader_silent" in seen.degraded

    stage["b"].files.on_operation = None
    stage["b"].node.writer.repeat()
    stage.run(30)
    seen = describe(stage["b"].node, stopping=False)

    assert len(stage["b"].machine.commands) == pieces
    assert seen.contact_age_s is not None
    assert seen.contact_age_s < 1.0


@pytest.mark.slow
async def test_entries_that_wait_for_a_full_disk_are_bounded() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["b"].files.on_operation = _refuse_writes
    for _ in range(8):
        for _ in range(WINDOW_BYTES // PIECE_BYTES + 1):
            stage["a"].propose(bytes(PIECE_BYTES))
            stage.run(1)
        stage.cut("a", "b")
        stage.link("a", "b")
    waiting_bytes = stage["b"].node.journal.unsynced_bytes
    assert MAX_UNSYNCED_BYTES < waiting_bytes < MAX_UNSYNCED_BYTES + WINDOW_BYTES

    stage["b"].files.on_operation = None
    stage["b"].node.writer.repeat()
    stage.run(30)

    assert stage["b"].last == stage["a"].last
    assert stage["b"].node.journal.unsynced_bytes == 0
