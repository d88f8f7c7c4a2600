"""Lease time stops while a voter is overloaded, for a limited time."""

from dataclasses import replace

import pytest

from bench.fakes.clock import FakeClock
from bench.fakes.consensus import LEADING
from registry.health.leases.clock import LeaseClock
from registry.health.leases.clock_feed import LeaseClockFeed
from registry.health.leases.postponement import MOST_S, WINDOW_S
from registry.limits.overload import Overload
from registry.ports import Condition, MemberView

STEP_S = 0.2


class Leader:
    def __init__(self, *, is_peer_overloaded=False, peer_votes=True, readers=()):
        said = Condition(is_overloaded=is_peer_overloaded)
        peer = MemberView("b", "", True, 0, 0.0, votes=peer_votes, condition=said)
        view = replace(LEADING, members=(LEADING.members[0], peer), readers=readers)
        self.clock, self.lease_clock, self.own = FakeClock(), LeaseClock(), Overload()
        self.feed = LeaseClockFeed(self.lease_clock, self.clock, lambda: view, self.own)
        self.counted_of(1)

    def counted_of(self, seconds):
        before_s = self.lease_clock.sure(self.clock.now_s())
        for _ in range(round(seconds / STEP_S)):
            self.clock.advance(STEP_S)
            self.feed.observe()
        counted_s = self.lease_clock.sure(self.clock.now_s()) - before_s
        return pytest.approx(counted_s, abs=2 * STEP_S)


def test_the_time_of_an_overloaded_voter_does_not_count():
    assert Leader().counted_of(10) == 10
    assert Leader(is_peer_overloaded=True).counted_of(10) == 0
    assert Leader(is_peer_overloaded=True, peer_votes=False).counted_of(10) == 10


def test_the_time_of_an_overloaded_read_replica_does_not_count():
    said = Condition(is_overloaded=True)
    reader = MemberView("r1", "", True, 0, 0.0, votes=False, condition=said)

    assert Leader(readers=(reader,)).counted_of(10) == 0


def test_an_endless_overload_postpones_only_for_the_stated_time():
    leader = Leader()
    leader.own.is_present = True

    assert leader.counted_of(MOST_S) == 0
    assert leader.counted_of(WINDOW_S - MOST_S) == WINDOW_S - MOST_S
    assert leader.counted_of(MOST_S + 10) == 10
    assert leader.feed.postponement.total_s == pytest.approx(2 * MOST_S, abs=1)
