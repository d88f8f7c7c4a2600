"""Whether a replica may vote, campaign and lead, and how it hands over."""

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.config import Timing
from cluster.identity import Identity, Standing
from cluster.raft import library
from cluster.raft.eligibility import DISK_HANGS_S, Eligibility
from tests.scenarios.support_hands import Died, HandClock, die

TIMING = Timing()
MEMBER = Identity("a", "c1", 1, ("a", "b", "c"), Standing.MEMBER)


def _some(**fields: object) -> Any:
    return SimpleNamespace(**fields)


class Replica:
    """The surroundings of an `Eligibility`, and the peers that it asks to lead."""

    def __init__(self, peers: tuple[str, ...] = ("b", "c")) -> None:
        self.clock = HandClock()
        library.install(self.clock.now_s)
        self.standing = Standing.MEMBER
        self.disk_low = False
        self.leader_age_s: float | None = 0.0
        self.busy_s = 0.0
        self.quorum_heard_s = self.clock.now_s()
        self.asked: list[str] = []
        self.hung_up: list[str] = []
        self.able = {"b", "c"}
        self.core = _some(
            is_leader=True,
            last_index=1,
            unconfirmed_s=lambda: 0.0,
            hold_proposals=lambda _: None,
            hand_over_to=self.hand_over_to,
            step_down=self.step_down,
            quorum=_some(
                heard_s=lambda: self.quorum_heard_s, voters=peers, is_voter=True
            ),
        )
        writer = _some(
            busy_s=lambda: self.busy_s,
            hanging_s=lambda: self.busy_s,
            expected_s=lambda: 0.0,
            usual_s=0.0,
        )
        self.eligibility = Eligibility(
            self.core,
            writer,
            TIMING,
            identity=self.identity,
            disk_low=lambda: self.disk_low,
            leader_age_s=lambda: self.leader_age_s,
            hang_up=self.hung_up.append,
            fatal=die,
        )

    def identity(self) -> Identity:
        """Return its identity."""
        return Identity("a", "c1", 1, MEMBER.members, self.standing)

    def hand_over_to(self, peer: str) -> bool:
        """Note it."""
        self.asked.append(peer)
        return peer in self.able

    def step_down(self) -> None:
        """Stop leading."""
        self.core.is_leader = False


@pytest.mark.parametrize("standing", [Standing.EMPTY, Standing.JOINING])
def test_only_a_member_votes_and_campaigns(standing: Standing) -> None:
    replica = Replica()
    replica.standing = standing

    assert not replica.eligibility.may_vote()
    assert not replica.eligibility.may_campaign()


@pytest.mark.parametrize("why", ["disk_low", "stopping"])
def test_a_stopping_or_full_replica_does_not_campaign_while_there_is_a_leader(
    why: str,
) -> None:
    replica = Replica()
    replica.disk_low = why == "disk_low"
    replica.eligibility.is_stopping = why == "stopping"
    assert replica.eligibility.may_vote()
    assert not replica.eligibility.may_campaign()
    replica.leader_age_s = 3 * TIMING.election_max_s + 0.1

    assert (
        replica.eligibility.may_campaign()
    )  # it may be the only one with the whole log


def test_a_stuck_disk_never_campaigns() -> None:
    replica = Replica()
    replica.busy_s = 2 * TIMING.election_max_s + 0.1
    replica.leader_age_s = 100.0

    assert not replica.eligibility.may_campaign()


def test_a_leader_whose_disk_is_stuck_steps_down() -> None:
    replica = Replica()
    replica.busy_s = 2 * TIMING.election_max_s - 0.1
    replica.eligibility.check_disk()
    assert replica.core.is_leader
    replica.busy_s = 2 * TIMING.election_max_s + 0.1
    replica.eligibility.check_disk()

    assert not replica.core.is_leader


def test_a_disk_that_never_answers_ends_the_replica() -> None:
    replica = Replica()

    def hang_for_a_second() -> None:
        replica.clock.advance(1.0)
        replica.busy_s += 1.0
        replica.eligibility.check_disk()

    while replica.busy_s < DISK_HANGS_S:
        hang_for_a_second()

    with pytest.raises(Died, match="has not answered for 31 s"):
        hang_for_a_second()


def test_a_cluster_of_one_leads_whatever_happens() -> None:
    replica = Replica(peers=())
    replica.disk_low = True
    replica.busy_s = 2.0
    replica.eligibility.check_disk()
    replica.eligibility.hand_over_if_unfit()

    assert replica.eligibility.may_campaign()
    assert replica.core.is_leader
    assert replica.asked == []


def test_a_healthy_leader_does_not_hand_over() -> None:
    replica = Replica()
    replica.eligibility.hand_over_if_unfit()

    assert replica.asked == []


def test_a_stopping_leader_asks_the_first_peer_that_can_lead() -> None:
    replica = Replica()
    replica.disk_low, replica.able = True, {"c"}
    replica.eligibility.hand_over_if_unfit()
    assert replica.asked == ["b", "c"]
    replica.eligibility.hand_over_if_unfit()

    assert replica.asked == ["b", "c"]


def test_it_asks_the_next_one_after_a_while() -> None:
    replica = Replica()
    replica.eligibility.is_stopping = True
    for _ in range(3):
        replica.eligibility.hand_over_if_unfit()
        replica.clock.advance(Timing().election_min_s)

    assert replica.asked == ["b", "c", "b"]


def _deaf_for(replica: Replica, silent_s: float) -> bool:
    replica.clock.advance(silent_s)
    replica.eligibility.check_quorum()
    return not replica.core.is_leader


def test_a_leader_without_answers_of_a_majority_steps_down() -> None:
    replica = Replica()

    assert not _deaf_for(replica, TIMING.leader_fallback_s - 0.01)
    assert not _deaf_for(replica, 0.02)
    assert _deaf_for(replica, TIMING.append_period_s + 0.001)
    assert replica.hung_up == ["b", "c"]


def test_after_a_pause_a_leader_reads_its_answers_first() -> None:
    replica = Replica()
    assert not _deaf_for(replica, 60.0)
    replica.quorum_heard_s = replica.clock.now_s()
    assert not _deaf_for(replica, TIMING.append_period_s + 0.001)
    replica.quorum_heard_s -= 60.0
    assert not _deaf_for(replica, 0.0)

    assert replica.core.is_leader


def test_a_cluster_of_one_needs_no_answers() -> None:
    replica = Replica(peers=())

    assert not any(_deaf_for(replica, 60.0) for _ in range(3))
