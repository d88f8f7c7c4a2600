"""The status: what people, probes and metrics are told in each state."""

import msgspec
import pytest

from cluster.config import ClusterConfig
from cluster.describe import before_start, counters, describe
from cluster.identity import Identity, Standing
from cluster.status import ClusterView, Role
from cluster.storage.wal import Wal
from tests.scenarios.support_stage import Stage
from tests.support.oracles.status_codes import codes_fit


def told(stage: Stage, name: str) -> ClusterView:
    """Return what a replica says of itself."""
    view = describe(stage[name].node, stopping=False)
    assert codes_fit(view)
    return view


def test_before_the_disk_is_read_nothing_is_known() -> None:
    status = before_start(ClusterConfig("a", ("a", "b", "c")), stopping=False)

    assert status.waiting_for == "its data directory to be read"
    assert not status.caught_up
    assert status.leader is None


async def test_a_working_cluster() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage["a"].propose(b"x")
    stage.run()
    for name in "abc":
        stage[name].node.gateway.send_keep_alives()
    stage.run(1)
    a, b = told(stage, "a"), told(stage, "b")

    assert (a.role, b.role) == (Role.LEADER, Role.FOLLOWER)
    assert (a.leader, b.leader) == ("a", "a")
    assert (a.term, a.applied_index, a.commit_index, a.last_index) == (1, 3, 3, 3)
    assert (a.contact_age_s, a.caught_up, b.caught_up) == (0.0, True, True)
    assert (a.waiting_for, a.degraded, b.degraded) == ("", (), ())
    assert [member.node_id for member in b.members] == ["a", "b", "c"]
    assert [member.applied_index for member in b.members] == [3, 3, 3]
    assert all(member.connected for member in b.members)


async def test_an_empty_replica_names_the_peers_that_it_waits_for() -> None:
    stage = await Stage.open("abc", founded="")
    stage.cut("a", "c")

    expected = "all members, to found the cluster; out of reach: c"
    assert told(stage, "a").waiting_for == expected


async def test_an_empty_replica_that_knows_of_a_cluster_waits_for_its_members() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["c"].wipe()
    stage.isolate("c")
    await stage["c"].start()
    stage.link("a", "c")

    expected = "more members of its cluster (this disk was empty); out of reach: b"
    assert told(stage, "c").waiting_for == expected


async def test_a_replica_without_a_leader_says_so() -> None:
    stage = await Stage.open("abc")
    stage.cut("a", "b")
    assert told(stage, "a").waiting_for == "a leader; out of reach: b"
    stage.cut("a", "c")

    assert told(stage, "a").waiting_for == "a leader; out of reach: b, c"


async def test_a_silent_leader_is_a_degradation() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage.clock.advance(1.5)
    status = told(stage, "b")

    assert status.caught_up
    assert status.degraded == ("leader_silent",)
    assert status.contact_age_s is not None
    assert status.contact_age_s > 1.5


async def test_a_founder_without_the_others_waits_for_them_and_not_for_a_leader() -> (
    None
):
    """As after a restore, when the others have not been started yet."""
    stage = await Stage.open("abc")
    for peer in "bc":
        stage["a"].node.peers[peer].hello = None

    assert told(stage, "a").waiting_for.startswith("all members, to found the cluster")


async def test_little_disk_is_a_degradation() -> None:
    stage = await Stage.open("abc")
    stage["a"].files.free = 1024
    stage["a"].node.room.check()

    assert told(stage, "a").degraded == ("disk_low",)


async def test_a_disk_that_does_not_answer_is_a_degradation() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].log_worker.eager = False
    stage["a"].propose(b"x")
    stage.tick("a")
    assert told(stage, "a").degraded == ()
    stage.clock.advance(5.0)

    assert "disk_hangs" in told(stage, "a").degraded
    assert counters(stage["a"].node)["last_sync_seconds"] > 4.0


async def test_a_snapshot_that_cannot_be_written_is_a_degradation() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage["a"].propose(b"x" * 4096)
    stage.run()
    stage["a"].files.free = 10
    stage["a"].node.compaction.make()
    assert told(stage, "a").degraded == ("snapshots_failing",)

    stage["a"].files.free = 2**34
    stage.clock.advance(20.0)
    stage["a"].node.compaction.make()
    assert "snapshots_failing" not in told(stage, "a").degraded


@pytest.mark.parametrize("kind", ["wal-", "snapshot-"])
async def test_a_deleted_file_is_a_degradation(kind: str) -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage["a"].propose(b"x")
    stage.run()
    node, files = stage["a"].node, stage["a"].files
    node.compaction.make()
    node.missing_files.check()
    assert told(stage, "a").degraded == ()

    name = max(name for name in files.names() if name.startswith(kind))
    files.unlink(name)
    node.missing_files.check()

    assert told(stage, "a").degraded == ("files_missing",)
    assert node.missing_files.names == (name,)


async def test_a_refused_replica_names_the_peer_and_the_reason() -> None:
    stage = await Stage.open("abc")
    stage["b"].wipe()
    wal, _ = Wal.recover(stage["b"].files)
    wal.write_identity(Identity("b", "c2", 1, ("a", "b", "c"), Standing.MEMBER))
    wal.close()
    stage.isolate("b")
    await stage["b"].start()
    stage["b"].node.gateway.on_refused("a", "older_version")
    old = told(stage, "b")
    stage["b"].node.gateway.on_refused("a", "other_cluster")
    stray = told(stage, "b")

    assert old.degraded == ("older_version",)
    assert old.waiting_for.startswith("these peers to accept it: a (one side runs")
    assert stray.degraded == ("other_cluster",)
    assert "is of another cluster than that of a." in stray.waiting_for


async def test_a_member_that_was_added_again_is_not_called_removed() -> None:
    """It has refused us as one that had left, and has not connected since."""
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].node.gateway.on_refused("c", "left")

    assert told(stage, "a").degraded == ()


async def test_a_joining_replica_is_degraded() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["b"].wipe()
    await stage.restart("b")
    stage.run()

    assert told(stage, "b").degraded == ("joining",)
    assert told(stage, "b").caught_up


async def test_a_status_can_be_written_as_json() -> None:
    stage = await Stage.open("abc")
    encoded = msgspec.json.encode(told(stage, "a"))

    assert msgspec.json.decode(encoded)["node_id"] == "a"
