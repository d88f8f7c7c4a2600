"""Lease time runs while a replica could take proofs of life."""

from dataclasses import replace

import pytest

from bench.fakes.clock import FakeClock
from bench.fakes.consensus import LEADING
from cluster.status import Role
from registry.health.leases.clock import LeaseClock
from registry.health.leases.clock_feed import LeaseClockFeed
from registry.ports import ClusterView, MemberView

FOLLOWING = replace(LEADING, role=Role.FOLLOWER, leader="b", contact_age_s=0.05)


def _counted_s(view: ClusterView) -> float:
    """Return how much of two seconds counts under this view."""
    clock, lease_clock = FakeClock(), LeaseClock()
    feed = LeaseClockFeed(lease_clock, clock, lambda: view)
    for _ in range(41):
        feed.observe()
        clock.advance(0.05)
    return lease_clock.read(clock.now_s() - 0.05)


def _leader(*ages_s: float | None) -> ClusterView:
    others = tuple(MemberView(f"o{n}", "", True, 0, a) for n, a in enumerate(ages_s))
    return replace(LEADING, members=(LEADING.members[0], *others))


def test_lease_time_runs_on_a_leader_with_a_majority() -> None:
    assert _counted_s(_leader(0.1, None)) > 1.9
    assert _counted_s(_leader()) > 1.9


def test_lease_time_stops_on_a_leader_without_a_majority() -> None:
    assert _counted_s(_leader(0.4, None)) == 0.0


def test_joining_replicas_do_not_count_for_the_majority() -> None:
    absent, present = (
        tuple(MemberView(name, "", True, 0, age_s, votes=False) for name in "xy")
        for age_s in (None, 0.1)
    )
    alone, deaf = _leader(), _leader(None, None)

    assert _counted_s(replace(alone, members=alone.members + absent)) > 1.9
    assert _counted_s(replace(deaf, members=deaf.members + present)) == 0.0


def test_lease_time_runs_on_a_follower_that_hears_its_leader() -> None:
    assert _counted_s(FOLLOWING) > 1.9
    assert _counted_s(replace(FOLLOWING, contact_age_s=0.4)) == 0.0
    assert _counted_s(replace(FOLLOWING, contact_age_s=None)) == 0.0
    assert _counted_s(replace(FOLLOWING, leader=None)) == 0.0


def test_lease_time_stops_before_catching_up_and_without_disk_space() -> None:
    assert _counted_s(replace(LEADING, caught_up=False)) == 0.0
    assert _counted_s(replace(LEADING, degraded=("disk_low",))) == 0.0


def test_lease_time_stops_while_nothing_is_committed() -> None:
    assert _counted_s(replace(LEADING, commit_index=5, last_index=9)) <= 0.25


@pytest.mark.parametrize("idle_s", [0.1, 0.5, 0.9])
def test_time_under_a_leader_without_a_majority_does_not_count(
    idle_s: float,
) -> None:
    """The followers heard it all the while, so the next leader's term takes it back.

    That is the time since the last commit and no more, or dead instances would stay.
    """
    clock, lease_clock = FakeClock(), LeaseClock()
    views = [FOLLOWING]
    feed = LeaseClockFeed(lease_clock, clock, lambda: views[-1])

    def go_on(seconds: float, *, commits: bool = False) -> None:
        for _ in range(round(seconds / 0.05)):
            index = views[-1].commit_index + commits
            views[:] = [
                replace(
                    views[-1], commit_index=index, applied_index=index, last_index=index
                )
            ]
            feed.observe()
            clock.advance(0.05)

    go_on(5.0, commits=True)
    committed_s = lease_clock.read(clock.now_s())
    go_on(idle_s)
    views[:] = [replace(_leader(0.0), term=FOLLOWING.term + 1)]
    go_on(2.0)

    counted_s = lease_clock.read(clock.now_s()) - committed_s
    assert 2.0 - 0.2 <= counted_s <= 2.0 + 1e-6


def test_short_time_without_a_leader_is_all_that_is_lost() -> None:
    clock, lease_clock = FakeClock(), LeaseClock()
    views = [FOLLOWING]
    feed = LeaseClockFeed(lease_clock, clock, lambda: views[-1])
    for n in range(100):
        if n == 50:
            views[:] = [replace(FOLLOWING, leader=None, contact_age_s=0.06)]
        elif n == 52:
            views[:] = [FOLLOWING]
        feed.observe()
        clock.advance(0.05)

    assert 4.7 <= lease_clock.read(clock.now_s()) <= 4.95


def _after_commits(*took_s: float) -> tuple[float, float]:
    """Return lease time as read and as sure, after commits that follow each other."""
    clock, lease_clock = FakeClock(), LeaseClock()
    views: list[ClusterView] = []
    feed = LeaseClockFeed(lease_clock, clock, lambda: views[-1])
    for index, seconds in enumerate(took_s):
        done = replace(FOLLOWING, commit_index=index, applied_index=index)
        views.append(replace(done, last_index=index + 1))
        for _ in range(round(seconds / 0.05)):
            clock.advance(0.05)
            feed.observe()
    return lease_clock.read(clock.now_s()), lease_clock.sure(clock.now_s())


def test_lease_time_runs_on_slow_disks_but_waits_for_proofs_on_their_way() -> None:
    read_s, sure_s = _after_commits(*[0.7] * 23)

    assert read_s == pytest.approx(20 * 0.7, abs=0.3)
    assert read_s - sure_s >= 2 * 0.7


def test_a_hang_of_slow_disks_does_not_count() -> None:
    before_s, _ = _after_commits(*[0.7] * 10)

    assert _after_commits(*[0.7] * 10, 20.0)[1] <= before_s - 2 * 0.7 + 0.1
    assert _after_commits(*[3.0] * 10)[0] <= 0.3
