"""A disk that is restored from an old image has forgotten what its replica promised.

A and B acknowledge "x", and C has not heard of it. Then B is restored to an image from
before "x". The peers know how far B's log once reached.
"""

from cluster.describe import describe
from cluster.raft import high_water
from cluster.raft.history import History
from cluster.raft.rollback import Rollback
from tests.scenarios.support_actor import Attempt
from tests.scenarios.support_stage import Stage
from tests.support.simulation.files import SimFiles

VOTES_COUNT_S = 2.0


class TrustsItsDisk(Rollback):
    """Without the rule: nobody can tell a replica that its disk went back."""

    def remembered(self, peer: str, mark: object) -> None:
        """Forget it."""


class ComparesNothing(History):
    """Without the rule: hellos do not show that two logs contradict each other."""

    def contradicts(self, *_: object) -> bool:
        """See nothing."""
        return False


def image(files: SimFiles) -> SimFiles:
    """Return a copy of a disk, as an image or a snapshot of the machine has it."""
    copy = SimFiles()
    for name in files.names():
        source, target = files.open_read(name), copy.open_append(name)
        target.write(source.read_at(0, source.size()))
        target.sync()
    copy.sync_directory()
    return copy


async def restore(stage: Stage, name: str, disk: SimFiles) -> None:
    """Stop a replica, put an old disk into its machine, and start it alone."""
    stage[name].kill()
    stage.isolate(name)
    stage[name].files = disk
    await stage[name].start()


def talk(stage: Stage, names: str) -> None:
    """Let some time pass, with what happens every second."""
    stage.clock.advance(VOTES_COUNT_S)
    for name in names:
        stage[name].node.gateway.send_keep_alives()
        stage[name].node.journal.write_commit()
    stage.run(2, among=names)


async def _one_restored(*lacking: type) -> tuple[Stage, Attempt]:
    """Only B and C run, and B has lost "x"."""
    stage = await Stage.open("abc", lacking=lacking)
    stage.elect("a", "b", "c")
    stage.run()
    disk = image(stage["b"].files)
    stage.cut("a", "c")
    attempt = stage["a"].propose(b"x")
    stage.run(among="ab")
    assert attempt.acknowledged()
    talk(stage, "abc")
    stage["a"].kill()
    stage.isolate("a")
    await restore(stage, "b", disk)
    stage.link("b", "c")
    talk(stage, "bc")
    stage.elect("c", "b")
    stage.elect("b", "c")
    return stage, attempt


async def test_a_replica_that_lost_a_write_elects_no_leader_without_it() -> None:
    stage, _ = await _one_restored()
    assert stage.leaders() == []
    assert stage["b"].node.rollback.is_behind
    await stage["a"].start()
    stage.link("a", "b")
    stage.link("a", "c")
    talk(stage, "abc")
    stage.elect("a", "c")
    stage.run()

    assert set(map(tuple, stage.states().values())) == {(b"x",)}
    assert not stage["b"].node.rollback.is_behind


async def test_without_the_marks_an_acknowledged_write_is_lost() -> None:
    stage, attempt = await _one_restored(TrustsItsDisk)
    stage["c"].propose(b"y")
    stage.run(among="bc")

    assert attempt.acknowledged()
    assert stage.leaders() == ["c"]
    assert stage.states() == {"b": [b"y"], "c": [b"y"]}


async def _two_restored(stage: Stage, *, writes: int = 1) -> Attempt:
    """Restore B and C to images from before "x"; only A has it."""
    stage.elect("a", "b", "c")
    stage.run()
    disks = {name: image(stage[name].files) for name in "bc"}
    for _ in range(writes):
        attempt = stage["a"].propose(b"x")
    stage.run()
    assert attempt.acknowledged()
    talk(stage, "abc")
    for name, disk in disks.items():
        await restore(stage, name, disk)
    return attempt


async def test_the_newest_log_wins_if_most_disks_were_restored() -> None:
    stage = await Stage.open("abc")
    await _two_restored(stage)
    stage.step_down("a")
    for one, other in ("ab", "ac", "bc"):
        stage.link(one, other)
    talk(stage, "abc")
    stage.elect("b", "a", "c")
    assert stage.leaders() == []
    stage.elect("a", "b", "c")
    stage.run()

    assert set(map(tuple, stage.states().values())) == {(b"x",)}
    assert not any(stage[name].node.rollback.is_behind for name in "abc")


async def test_the_third_replicas_marks_survive_its_restart() -> None:
    stage = await Stage.open("abc")
    await _two_restored(stage)
    stage["a"].node.high_water.save()
    await stage.restart("a")
    assert stage["b"].node.rollback.is_behind
    assert stage["c"].node.rollback.is_behind


async def test_two_restored_replicas_wait_for_the_third_to_greet_them() -> None:
    stage = await Stage.open("abc")
    await _two_restored(stage)
    stage.link("b", "c")
    for name in "bc":
        assert not stage[name].node.rollback.may_campaign()
    stage.clock.advance(VOTES_COUNT_S)

    for name in "bc":
        assert stage[name].node.rollback.may_campaign()


async def test_a_leader_gives_way_to_more_entries_of_its_own_term() -> None:
    """B leads in the term in which A had written "x", and has no write of its own."""
    stage = await Stage.open("abc")
    disks = {name: image(stage[name].files) for name in "bc"}
    stage.elect("a", "b", "c")
    attempt = stage["a"].propose(b"x")
    stage.run()
    assert attempt.acknowledged()
    term = stage["a"].node.core.term
    for name, disk in disks.items():
        await restore(stage, name, disk)
    stage["a"].kill()
    stage.link("b", "c")
    stage.elect("b", "c")
    stage.run(among="bc")
    assert (stage.leaders(), stage["b"].node.core.term) == (["b"], term)
    await stage["a"].start()
    assert stage.link("a", "b") == [None, None]
    assert stage.link("a", "c") == [None, None]

    assert stage.leaders() == []
    stage.elect("a", "b", "c")
    stage.run()
    assert set(map(tuple, stage.states().values())) == {(b"x",)}


async def _two_histories(*, writes: int = 1) -> Stage:
    """B and C go on without "x", and acknowledge "y". Then A returns."""
    stage = await Stage.open("abc")
    await _two_restored(stage, writes=writes)
    stage["a"].kill()
    stage.link("b", "c")
    stage.elect("b", "c")
    attempt = stage["b"].propose(b"y")
    stage.run(among="bc")
    assert attempt.acknowledged()
    await stage["a"].start()
    return stage


async def test_a_replica_with_another_history_stands_aside() -> None:
    stage = await _two_histories()

    assert stage.link("a", "b") == ["other_history", "other_history"]
    assert stage.link("a", "c") == ["other_history", "other_history"]
    assert stage["b"].leads
    assert stage["a"].node.journal.log[-1][0][1:] != b""


async def test_it_follows_no_leader_that_would_replace_committed_entries() -> None:
    """Also if hellos show nothing, as those of older versions."""
    stage = await _two_histories()
    a, kept = stage["a"], stage["a"].log
    for name in "abc":
        stage[name].node.journal.history.__class__ = ComparesNothing
    assert stage.link("a", "b") == [None, None]
    stage.elect("b", "c")
    stage.run()

    assert a.log == kept
    assert not a.died
    assert {*a.links.dropped} == {"b"}
    assert stage.link("a", "b") == [None, "other_history"]
    stage["b"].kill()
    stage.isolate("b")
    await stage["b"].start()
    stage["b"].node.journal.history.__class__ = ComparesNothing
    assert stage.link("a", "b") == [None, None]


async def test_a_snapshot_hides_no_other_history() -> None:
    """A's log no longer has the entries that the others replaced."""
    stage = await _two_histories(writes=5)
    a = stage["a"]
    stage.run(among="a")
    a.node.compaction.make()
    stage.run(among="a")
    assert a.node.journal.first_index > stage["b"].node.journal.last_index
    for name in "abc":
        stage[name].node.journal.history.__class__ = ComparesNothing
    assert stage.link("a", "b") == [None, None]
    stage.elect("b", "c")
    stage.run()

    assert {*a.links.dropped} == {"b"}
    assert "other_history" in describe(a.node, stopping=False).degraded


async def test_a_replica_that_once_voted_alone_reports_that_others_went_on() -> None:
    """It leads by the list of members of its old disk, and they have a leader, too."""
    stage = await Stage.open("abc")
    a = stage.elect("a", "b", "c")
    stage.run()
    for name in "cb":
        a.change(a.member_list.remove(name))
        stage.run()
    disk = image(a.files)
    for name in "bc":
        a.change(a.member_list.add(name))
        stage.run(among="a")
        stage.link("a", name)
        stage.run()
        a.change(a.member_list.promote(name))
        stage.run()
    stage.link("b", "c")
    await restore(stage, "a", disk)
    a.node.gateway.follow_members()
    stage.elect("b", "c")
    stage.elect("a")
    stage.run()
    assert stage.leaders() == ["a", "b"]

    for name in "bbc":  # They dial again and again.
        assert stage.link("a", name) == ["other_history", "other_history"]
    assert a.reports.count("a peer has another history") == 2
    assert describe(a.node, stopping=False).degraded == ("other_history",)
    assert describe(stage["b"].node, stopping=False).degraded == ()


async def test_it_recovers_with_a_replica_that_got_an_empty_disk() -> None:
    stage = await Stage.open("abc")
    await _two_restored(stage)
    stage.step_down("a")
    stage["c"].wipe()
    stage.link("a", "b")
    talk(stage, "ab")
    assert stage["b"].node.rollback.is_deaf
    await stage["c"].start()
    stage.link("a", "c")
    stage.link("b", "c")
    talk(stage, "abc")
    stage.elect("a", "b")
    stage.run()

    assert set(map(tuple, stage.states().values())) == {(b"x",)}
    assert not stage["b"].node.rollback.is_behind


async def test_a_damaged_file_of_marks_is_reported_and_written_anew() -> None:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["b"].node.high_water.save()
    stage["b"].files.flip_bit(high_water.FILE, 9)
    await stage.restart("b")
    stage.run()

    assert "a damaged file is written anew" in stage["b"].reports
    assert describe(stage["b"].node, stopping=False).degraded == ("high_water_damaged",)

    stage["b"].node.high_water.save()
    stage.clock.advance(high_water.DAMAGE_SHOWN_S)

    assert high_water.read(stage["b"].files, "c1") is not None
    assert (
        "high_water_damaged" not in describe(stage["b"].node, stopping=False).degraded
    )
