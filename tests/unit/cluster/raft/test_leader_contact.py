"""The leader as a replica knows it, and whether the replica has caught up."""

from types import SimpleNamespace
from typing import Any

from cluster.raft import library
from cluster.raft.leader_contact import LeaderContact
from tests.scenarios.support_hands import HandClock


def _some(**fields: object) -> Any:
    return SimpleNamespace(**fields)


class Follower:
    """The surroundings of a `LeaderContact`."""

    def __init__(self) -> None:
        self.clock = HandClock()
        library.install(self.clock.now_s)
        self.core = _some(
            leader=None,
            is_leader=False,
            term=0,
            applied_index=1,
            applied_term=0,
            unconfirmed_s=lambda: 0.0,
        )
        self.transport = _some(first_match=(0, 0), last_append_s=None)
        self.leader_contact = LeaderContact(self.core, self.transport, lambda: True)

    def applied(self, index: int, term: int) -> bool:
        """Apply up to an entry; return whether that is being caught up."""
        self.core.applied_index, self.core.applied_term = index, term
        self.leader_contact.note()
        return self.leader_contact.caught_up


def test_a_change_of_leader_is_returned_once() -> None:
    follower = Follower()
    follower.core.leader, follower.core.term = "a", 1

    assert follower.leader_contact.note() == ("a", 1)
    assert follower.leader_contact.note() is None
    follower.core.term = 2
    assert follower.leader_contact.note() == ("a", 2)
    follower.core.leader = None
    assert follower.leader_contact.note() == (None, 2)


def test_catching_up_needs_an_entry_of_a_leader_that_was_heard() -> None:
    follower = Follower()
    assert not follower.applied(9, 3)
    follower.transport.first_match = (4, 12)
    assert not follower.applied(11, 3)

    assert follower.applied(13, 4)


def test_catching_up_needs_all_that_was_committed_at_that_moment() -> None:
    follower = Follower()
    follower.transport.first_match = (4, 20)
    assert not follower.applied(15, 4)

    assert follower.applied(20, 4)


def test_a_leader_has_caught_up_with_its_own_first_entry() -> None:
    follower = Follower()
    follower.leader_contact.led_term = 5
    assert not follower.applied(20, 4)

    assert follower.applied(21, 5)


def test_caught_up_never_goes_back() -> None:
    follower = Follower()
    follower.transport.first_match = (4, 2)
    assert follower.applied(3, 4)
    follower.transport.first_match = (6, 90)

    assert follower.applied(4, 4)


def test_the_age_of_the_contact_is_none_before_the_first() -> None:
    follower = Follower()
    assert follower.leader_contact.leader_age_s() is None
    follower.transport.last_append_s = follower.clock.now_s()
    follower.clock.advance(0.25)
    age_s = follower.leader_contact.leader_age_s()
    assert age_s is not None
    assert 0.25 <= age_s < 0.26
    follower.core.is_leader = True

    assert follower.leader_contact.leader_age_s() == 0.0
