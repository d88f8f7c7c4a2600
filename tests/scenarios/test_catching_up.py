"""A follower that is far behind catches up under writes, and is ready only then.

A leads and commits with B. C is behind a slow link, or has a new disk.
"""

from collections import deque

import msgspec
import pytest

from cluster.config import KIB, Limits
from cluster.raft import snapshot_sender, wire
from cluster.raft.compaction import Compaction
from cluster.raft.nearness import Nearness
from cluster.raft.node import FOLLOWER_GONE_S
from cluster.storage.snapshot_file import SnapshotMeta
from tests.scenarios.support_stage import Stage

BOUND_BYTES = 16 * KIB
LIMITS = Limits(
    trailing_entries=0,
    catch_up_max_bytes=BOUND_BYTES,
    segment_bytes=KIB,
    snapshot_piece_bytes=256,
)
DROPPED = "dropped log that a follower still needs"


class KeepsNothing(Compaction):
    """Without the repair: the log is cut whatever a follower needs."""

    def _kept_from(self, _newest: SnapshotMeta, usual: int) -> int:
        return usual


class AlwaysNear(Nearness):
    """Without the repair: what was committed at the first append is enough."""

    def check(self) -> bool:
        return True


def _write_and_compact(stage: Stage, size_bytes: int = 100) -> None:
    for _ in range(3):
        stage["a"].propose(b"x" * size_bytes)
    stage.run(3, among="ab")
    stage["a"].node.compaction.make()


async def _with_new_disk(*lacking: type) -> Stage:
    """Return the stage when C has begun to take A's snapshot."""
    stage = await Stage.open("abc", lacking=lacking, limits=LIMITS, founded="ab")
    stage.isolate("c")
    stage.elect("a", "b")
    _write_and_compact(stage)
    stage.link("a", "c")
    stage.link("b", "c")
    for _ in range(20):
        stage["c"].node.founding.tick(stage.clock.now_s())
        stage.run(1)
        if any(type(one) is wire.SnapshotPiece for one in stage.peek("a", "c")):
            return stage
    raise AssertionError("no snapshot is sent")


async def _installs_until_current(stage: Stage) -> int:
    await stage.run_with_tasks(120)
    assert stage["c"].machine.commands == stage["a"].machine.commands
    return int(stage["c"].node.compaction.installs)


def _keeps_older_log(stage: Stage) -> bool:
    """Let the leader look at its followers again, as it does each second."""
    compaction = stage["a"].node.compaction
    compaction.release()
    return bool(stage["a"].log[0][0] < compaction.newest.index - 1)


@pytest.mark.parametrize(("lacking", "installs"), [((), 1), ((KeepsNothing,), 2)])
async def test_one_snapshot_is_enough_though_the_leader_makes_newer_ones(
    lacking: tuple[type, ...], installs: int
) -> None:
    stage = await _with_new_disk(*lacking)
    _write_and_compact(stage)
    _write_and_compact(stage)

    assert await _installs_until_current(stage) == installs
    assert not _keeps_older_log(stage)


async def test_the_log_is_kept_during_an_install_that_outlasts_the_transfer() -> None:
    stage = await _with_new_disk()
    stage.run(20)  # Without tasks, so the install does not end.
    assert not stage["c"].core.applying
    _write_and_compact(stage)
    stage.clock.advance(snapshot_sender.SILENCE_S)
    stage.run(3)  # A offers its newer snapshot.
    _write_and_compact(stage)

    assert await _installs_until_current(stage) == 1


@pytest.mark.parametrize(("lacking", "installs"), [((), 0), ((KeepsNothing,), 1)])
async def test_a_slow_member_needs_no_snapshot(
    lacking: tuple[type, ...], installs: int
) -> None:
    stage = await Stage.open("abc", lacking=lacking, limits=LIMITS)
    stage.elect("a", "b", "c")
    stage.run()
    _write_and_compact(stage)
    stage.drop("a", "c")

    assert await _installs_until_current(stage) == installs


async def test_a_new_disk_is_not_sent_the_log_that_the_lost_one_needed() -> None:
    stage = await Stage.open("abc", limits=LIMITS)
    stage.elect("a", "b", "c")
    stage.run()
    stage.isolate("c")
    _write_and_compact(stage)
    stage["c"].wipe()
    await stage.restart("c")
    stage.tick("a")

    appends = [one for one in stage.peek("a", "c") if type(one) is wire.Append]
    assert appends
    assert not any(append.entries for append in appends)


async def test_beyond_the_bound_the_follower_gets_another_snapshot() -> None:
    stage = await _with_new_disk()
    _write_and_compact(stage, BOUND_BYTES // 4)
    assert _keeps_older_log(stage)
    _write_and_compact(stage, BOUND_BYTES // 8)

    assert not _keeps_older_log(stage)
    assert stage["a"].reports.count(DROPPED) == 1
    assert await _installs_until_current(stage) == 2


@pytest.mark.parametrize("reason", ["dead follower", "low disk"])
async def test_the_kept_log_leaves_memory_and_disk_without_more_writes(
    reason: str,
) -> None:
    stage = await _with_new_disk()
    for _ in range(3):
        _write_and_compact(stage, KIB)
    assert _keeps_older_log(stage)
    files = len(stage["a"].files.names())
    if reason == "dead follower":
        stage.clock.advance(FOLLOWER_GONE_S)
    else:
        stage["a"].files.free = LIMITS.disk_low_bytes - 1
        stage["a"].node.room.check()

    assert not _keeps_older_log(stage)
    assert len(stage["a"].files.names()) < files


# -- readiness


async def _restarted(*lacking: type) -> Stage:
    stage = await Stage.open("abc", lacking=lacking)
    stage.elect("a", "b", "c")
    stage.run()
    await stage.restart("c")
    return stage


def _is_ready_under_writes(stage: Stage, *, delay_s: float) -> bool:
    """Write for ten seconds, while each frame from A to C takes ``delay_s``."""
    wire_to_c = stage.wires.queues["a", "c"]
    under_way: deque[tuple[float, bytes]] = deque()
    for _ in range(40):
        stage["a"].propose(b"x")
        stage.run(4, among="ab")
        now_s = stage.clock.now_s()
        under_way.extend((now_s + delay_s, frame) for frame in wire_to_c)
        wire_to_c.clear()
        while under_way and under_way[0][0] <= now_s:
            stage["c"].receive("a", under_way.popleft()[1])
        stage["c"].tick()
        stage.deliver("c", "a")
    assert 0 < len(stage["c"].machine.commands) < len(stage["a"].machine.commands)
    return bool(stage["c"].node.leader_contact.caught_up)


async def test_a_replica_that_gets_every_append_late_is_not_ready() -> None:
    assert not _is_ready_under_writes(await _restarted(), delay_s=3.0)


async def test_without_the_repair_it_is_ready_while_behind() -> None:
    assert _is_ready_under_writes(await _restarted(AlwaysNear), delay_s=3.0)


async def test_a_replica_that_keeps_up_is_ready_though_never_level() -> None:
    assert _is_ready_under_writes(await _restarted(), delay_s=1.0)


async def test_a_leader_of_an_older_version_is_not_asked() -> None:
    stage = await _restarted()
    leader = stage["c"].node.peers["a"]
    leader.hello = msgspec.structs.replace(leader.hello, knows_index_query=False)
    for _ in range(5):
        stage.tick("a")
        stage.deliver("a", "c")
        assert wire.IndexQuery not in map(type, stage.peek("c", "a"))
        stage.deliver("c", "a")

    assert stage["c"].node.leader_contact.caught_up
