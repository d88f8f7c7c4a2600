"""Offers that a follower must not take, and disk errors around a snapshot."""

import errno
from dataclasses import replace

import pytest

from cluster.raft import compaction, wire
from cluster.raft.wire import SnapshotAck, SnapshotOffer
from tests.scenarios.support_hands import Died
from tests.scenarios.support_stage import SMALL, Stage


async def _led_by_c() -> Stage:
    stage = await Stage.open("abc")
    stage.elect("c", "a", "b")
    stage["c"].propose(b"x")
    stage.run()
    stage.clear()
    return stage


def _answers(stage: Stage, offer: SnapshotOffer) -> list[wire.AnyMessage]:
    """Return what A answers to an offer of C."""
    stage["a"].receive("c", wire.encode(b"c0000001", offer))
    return stage.peek("a", "c")


async def test_an_offer_from_an_earlier_term_is_ignored() -> None:
    stage = await _led_by_c()
    term = stage["a"].term

    assert _answers(stage, SnapshotOffer(term - 1, 99, term - 1, 500)) == []
    assert _answers(stage, SnapshotOffer(term, 99, term, 500)) == [
        SnapshotAck(99, 0, finished=False)
    ]


async def test_an_offer_of_compacted_entries_needs_no_transfer() -> None:
    stage = await _led_by_c()
    term, index = stage["a"].term, stage["a"].commit - 1
    stage["c"].propose(b"y")
    stage.run()
    stage.clear()
    stage["a"].node.compaction.make()
    assert (index, term) not in stage["a"].log

    assert _answers(stage, SnapshotOffer(term, index, term, 500)) == [
        SnapshotAck(index, 0, finished=True)
    ]


async def test_an_offer_that_contradicts_a_committed_entry_ends_the_link() -> None:
    stage = await _led_by_c()
    term = stage["a"].term + 1

    assert _answers(stage, SnapshotOffer(term, stage["a"].commit, term, 500)) == []
    assert stage["a"].links.dropped == ["c"]
    assert stage["a"].node.gateway.on_hello("c", stage["c"].node.gateway.hello())


async def test_only_one_snapshot_is_written_at_a_time() -> None:
    actor = (await _led_by_c())["a"]
    actor.bulk_worker.eager = False
    actor.node.compaction.make()
    actor.node.compaction.make()
    actor.bulk_worker.release()

    assert actor.node.compaction.made == 1


async def _install_meets(errors: list[int]) -> Stage:
    """A has received a snapshot. Its attempts to open it use up ``errors``."""
    stage = await _led_by_c()
    stage.isolate("a")
    for command in (b"y", b"z"):
        stage["c"].propose(command)
    stage.run(among="bc")
    stage["c"].node.compaction.make()
    stage.link("a", "c")
    stage.run(30)  # The install is a task, so it has not begun yet.

    def fail(operation: str) -> None:
        if operation == "open_read" and errors:
            raise OSError(errors.pop(), "cannot open")

    stage["a"].files.on_operation = fail
    return stage


async def test_an_install_waits_for_a_free_descriptor(monkeypatch) -> None:
    monkeypatch.setattr(compaction, "READ_AGAIN_S", 0)
    errors = [errno.EMFILE] * 2
    stage = await _install_meets(errors)
    await stage.run_with_tasks()

    assert errors == []
    assert stage["a"].machine.commands == [b"x", b"y", b"z"]


async def test_a_failed_install_ends_the_replica_and_a_restart_completes_it() -> None:
    stage = await _install_meets([errno.EIO])
    with pytest.raises(Died, match="snapshot could not be installed"):
        await stage["a"].node.compaction._task
    assert stage["a"].machine.commands == [b"x"]
    await stage.restart("a", power=True)

    assert stage["a"].machine.commands == [b"x", b"y", b"z"]


@pytest.mark.parametrize(
    ("code", "is_fatal"), [(errno.EIO, True), (errno.EMFILE, False)]
)
async def test_only_a_broken_disk_is_fatal_while_the_log_is_shortened(
    code: int, is_fatal: bool
) -> None:
    stage = await Stage.open("abc", limits=replace(SMALL, segment_bytes=256))
    actor, commands = stage.elect("c", "a", "b"), [bytes(200)] * 4
    for command in commands:
        actor.propose(command)
        stage.run(3)
    actor.log_worker.eager = False
    actor.node.compaction.make()

    def fail(_: str) -> None:
        actor.files.on_operation = None
        raise OSError(code, "cannot remove")

    actor.files.on_operation = fail
    actor.sync()

    assert actor.files.on_operation is None
    assert ("the disk failed" in actor.died) is is_fatal
    assert (await stage.restart("c", power=True)).machine.commands == commands
