"""Which connections a replica ends, and when."""

from dataclasses import replace
from functools import partial

import pytest

from bench.fakes.consensus import LEADING
from registry.http.connections.lifetimes import Lifetimes
from registry.limits.overload import Overload
from registry.telemetry.counters import Counters


class Replica:
    """It has a crowd of connections that were opened together."""

    def __init__(self, connections=1_200, **view):
        self.view, self.counters = replace(LEADING, **view), Counters()
        self.overload = Overload()
        self.now_s = self.cpu_s = 0.0
        self.lifetimes = Lifetimes(
            lambda: self.view,
            self.counters,
            self.overload,
            lambda: self.now_s,
            lambda: self.cpu_s,
        )
        self.ended = []
        for number in range(connections):
            self.open(number)

    def open(self, name):
        self.lifetimes.connections[partial(self.ended.append, name)] = self.now_s

    def run(self, seconds, cores=0.1):
        """Return how many connections end meanwhile."""
        before = len(self.ended)
        for _ in range(seconds):
            self.now_s, self.cpu_s = self.now_s + 1, self.cpu_s + cores
            self.lifetimes.check()
        return len(self.ended) - before

    def counted(self, cause):
        return self.counters.counts["registry_connections_recycled_total"][cause,]


def test_old_connections_end_a_few_at_a_time():
    replica = Replica()
    assert replica.run(479) == 0
    replica.open("young")

    each_second = [replica.run(1) for _ in range(450)]

    assert max(each_second) <= 11
    assert replica.ended == list(range(1_200))
    assert (replica.counted("age"), replica.counted("load")) == (1_200, 0)


def test_busy_leader_sheds_clients_until_it_is_no_longer_busy():
    replica = Replica()
    assert replica.run(59, cores=0.9) == 0
    assert replica.lifetimes.headers() == {"X-Registry-Busy": "1"}

    assert replica.run(10, cores=0.9) == replica.counted("load") == 250

    replica.run(10, cores=0.4)
    assert (replica.run(100, cores=0.4), replica.lifetimes.headers()) == (0, {})


def test_overloaded_replica_ends_no_connection_and_catches_up_slowly():
    replica = Replica()
    replica.overload.is_present = True
    assert replica.run(900, cores=1) == 0

    replica.overload.is_present = False
    assert 0 < replica.run(1) <= 35


def test_burst_of_work_sheds_no_client():
    replica = Replica()
    assert replica.run(100) + replica.run(15, cores=1) + replica.run(100) == 0


def test_busy_follower_says_so_but_keeps_its_clients():
    replica = Replica(leader="b")
    assert replica.run(400, cores=1) == 0
    assert replica.lifetimes.headers()


@pytest.mark.parametrize("view", [{"members": LEADING.members[:1]}, {"leader": None}])
def test_no_connection_ends_if_no_other_replica_would_do_better(view):
    assert Replica(**view).run(700, cores=1) == 0


def test_only_xds_streams_from_the_time_of_a_missing_member_end():
    whole = tuple(replace(member, connected=True) for member in LEADING.members)
    replica = Replica(connections=0, members=whole)

    def open_stream(name):
        end = partial(replica.ended.append, name)
        replica.lifetimes.xds_streams[end] = replica.now_s

    open_stream("before")
    assert replica.run(1_000) == 0
    replica.view = LEADING
    assert replica.run(10) == 0
    replica.view = replace(LEADING, members=whole)
    replica.run(30)
    open_stream("soon after")
    replica.run(100)
    open_stream("later")
    replica.run(2_000)

    assert replica.ended == ["before", "soon after"]
