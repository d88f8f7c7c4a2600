"""A replica does not start on a directory that lacks a part of what it promised."""

import errno

import pytest

from cluster.errors import DiskCorrupt, StartRefused
from cluster.storage.snapshot_file import SnapshotMeta
from cluster.storage.snapshots import SnapshotStore
from tests.scenarios.support_actor import CLUSTER_ID, Actor
from tests.scenarios.support_stage import Stage


async def _killed() -> Actor:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c").propose(b"x")
    stage.run()
    stage["a"].kill()
    return stage["a"]


async def test_a_directory_that_lost_its_log_does_not_count_as_empty() -> None:
    actor = await _killed()
    for name in actor.files.names():
        if name.startswith("wal-"):
            actor.files.unlink(name)

    for _ in range(2):  # The first refusal must keep the evidence.
        with pytest.raises(DiskCorrupt, match="the log is missing"):
            await actor.start()


async def test_an_unreadable_directory_is_not_reported_as_corrupt() -> None:
    actor = await _killed()

    def fail(_: str) -> None:
        raise OSError(errno.EACCES, "Permission denied")

    actor.files.on_operation = fail
    with pytest.raises(StartRefused, match=r"cannot be used: .*denied") as refused:
        await actor.start()

    assert not isinstance(refused.value, DiskCorrupt)


async def test_a_snapshot_with_valid_checksums_but_no_state_is_corrupt() -> None:
    actor = await _killed()
    meta = SnapshotMeta(3, 1, CLUSTER_ID, 1, ("a", "b", "c"))
    SnapshotStore(actor.files).write(meta, [b"no state"])

    with pytest.raises(DiskCorrupt, match="the snapshot cannot be read"):
        await actor.start()
