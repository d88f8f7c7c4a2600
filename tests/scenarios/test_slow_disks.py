"""A slow replica is not a dead one, and longer timeouts break no promise."""

import pytest

from cluster.config import Timing
from cluster.raft.slow_leader import SLOW_IN_A_ROW
from tests.scenarios.support_stage import Stage

STEP_S = 0.05


def pass_time(stage: Stage, seconds: float) -> None:
    """Let all messages arrive, but finish no sync of a slow disk."""
    for _ in range(round(seconds / STEP_S)):
        stage.clock.advance(STEP_S)
        for actor in stage.actors.values():
            actor.node.eligibility.check_disk()
            actor.tick()
        for source in stage.actors:
            for target in stage.actors:
                stage.deliver(source, target)


def sync_slowly(stage: Stage, slow: str, seconds: float, *, times: int = 1) -> None:
    for name in slow:
        stage[name].log_worker.eager = False
    for _ in range(times):
        pass_time(stage, seconds)
        for name in slow:
            stage[name].log_worker.release(1)
    pass_time(stage, 2 * STEP_S)


async def led_by_a(names: str = "abc", *, factor: int = 1) -> Stage:
    stage = await Stage.open(names, timing=Timing().multiplied(factor))
    stage.clock.advance(10.0)
    stage.elect("a", *names[1:])
    stage.run()
    return stage


async def test_followers_show_that_they_live_but_acknowledge_nothing_early() -> None:
    stage = await led_by_a()
    for name in "bc":
        stage[name].log_worker.eager = False
    attempt = stage["a"].propose(b"x")
    pass_time(stage, 1.0)
    assert (stage.leaders(), attempt.acknowledged()) == (["a"], False)
    sync_slowly(stage, "bc", 0)

    assert attempt.acknowledged()


async def test_followers_whose_disks_hang_do_not_keep_a_leader() -> None:
    stage = await led_by_a()
    for name in "bc":
        stage[name].log_worker.eager = False
    stage["a"].propose(b"x")
    pass_time(stage, 2.0)

    assert stage.leaders() == []


@pytest.mark.parametrize("names", ["abc", "abcde"])
@pytest.mark.parametrize("sync_s", [0.7, 1.1])
async def test_slow_disks_elect_a_leader_in_one_term(names: str, sync_s: float) -> None:
    stage = await led_by_a(names)
    for actor in stage.actors.values():
        actor.tick = actor.node.turn  # Election timeouts run by themselves.
    stage["a"].propose(b"x")
    sync_slowly(stage, names, sync_s)
    stage.isolate("a")
    pass_time(stage, 0.15)
    sync_slowly(stage, names, sync_s, times=4)

    assert [stage[name].term for name in stage.leaders()] == [2]


@pytest.mark.parametrize(
    ("names", "slow", "leaders", "term"),
    [
        ("abc", "a", "bc", 2),
        ("abc", "ab", "a", 1),
        ("abc", "abc", "a", 1),
        ("abcde", "ab", "cde", 2),
    ],
)
async def test_a_slow_leader_hands_over_only_to_a_faster_majority(
    names: str, slow: str, leaders: str, term: int
) -> None:
    stage = await led_by_a(names)
    for _ in range(3 * SLOW_IN_A_ROW):
        stage["a"].propose(b"x")
        sync_slowly(stage, slow, 0.4)

    (leader,) = stage.leaders()
    assert leader in leaders
    assert stage[leader].term == term


async def test_followers_see_entries_that_wait_behind_a_sync_without_any() -> None:
    stage = await led_by_a()
    leader = stage["a"]
    leader.log_worker.eager = False
    leader.core.adopt_vote("a")  # Any record that is no entry.
    leader.tick()
    leader.propose(b"x")
    pass_time(stage, 0.2)

    assert stage["b"].last == leader.last > stage["b"].core.applied_index


async def test_a_patient_leader_without_a_majority_does_not_pass_for_current() -> None:
    """Its followers hear it, and may run with shorter times or an older release."""
    stage = await led_by_a(factor=10)
    last = stage["b"].last
    for _ in range(25):
        stage.tick("a")
        for name in "bc":
            stage.deliver("a", name)
            stage.drop(name, "a")

    assert stage.leaders() == ["a"]
    assert stage["a"].node.leader_contact.leader_age_s() > 1.0
    assert (stage["b"].last, stage["b"].core.applied_index) == (last + 1, last)


def test_no_multiplier_changes_what_peers_and_clients_rely_on() -> None:
    """A wiped replica of 0.6.0 waits 1.8 s, and counts votes for as long."""
    timing = Timing().multiplied(10)

    assert (timing.vote_counts_s, timing.near_s, timing.lagging_s) == (1.8, 2.0, 10.0)
    assert (timing.append_period_s, timing.doubt_s) == (0.05, 0.5)
    assert (timing.election_min_s, timing.leader_fallback_s) == (3.0, 5.0)
