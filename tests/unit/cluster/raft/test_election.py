"""Elections: rounds of pre-votes, each rule by itself."""

from random import Random

import pytest

from cluster.entry import NO_OP
from cluster.raft import library
from cluster.raft.election import Election
from cluster.raft.journal import RaftJournal
from cluster.raft.library import Node
from cluster.raft.outbox import Outbox
from cluster.raft.wire import Message, NewerTerm, PreVote, PreVoteGranted
from tests.scenarios.support_hands import HandClock

ELECTION_MIN_S = 0.3


class Core:
    """What an election asks of the library: its term, its state, its deadline."""

    def __init__(self, peers: str) -> None:
        self.term = 4
        self.other_voters = {Node(peer) for peer in peers}
        self.is_leader = False
        self.leader = None
        self.may_campaign = True
        self.election_deadline_s = 0.0
        self.is_asked_to_lead = False
        self.voted_for: str | None = "a"

    def set_term(self, term: int, vote: str | None) -> None:
        self.term, self.voted_for = term, vote

    def step_down(self) -> None:
        self.is_leader = False

    @property
    def campaigns(self) -> bool:
        """Whether the library would campaign in this tick."""
        return self.election_deadline_s < library.now_s()

    def expire(self) -> None:
        """Let the election deadline pass."""
        self.election_deadline_s = library.now_s() - 0.001


class Candidate:
    """One replica's election, and what it says. Its log ends at (3, term 2)."""

    def __init__(self, peers: str = "bc", node_id: str = "a") -> None:
        self.clock = HandClock()
        library.install(self.clock.now_s, Random(1))
        self.core = Core(peers)
        self.may_vote = self.may_campaign = True
        self.leader_age_s: float | None = None
        self.said: list[tuple[str, Message]] = []
        log = [(NO_OP, 1, 0), (b"\x00x", 2, 2), (b"\x00x", 3, 2)]
        journal = RaftJournal(log, 4, "a", 1)
        journal.synced(journal.take()[1])
        self.election = Election(
            self.core,
            journal,
            Outbox(journal, self.put),
            node_id=node_id,
            may_vote=lambda: self.may_vote,
            may_campaign=lambda: self.may_campaign,
            leader_age_s=lambda: self.leader_age_s,
            sync_s=lambda: 0.0,
            election_min_s=ELECTION_MIN_S,
        )

    def put(self, peer: str, message: Message) -> bool:
        """Note it."""
        self.said.append((peer, message))
        return True

    def begin(self) -> int:
        """Begin a round; return its number."""
        self.core.expire()
        self.election.before_tick()
        question = self.said[-1][1]
        assert isinstance(question, PreVote)
        return question.round


def test_a_passed_deadline_begins_a_pre_vote_not_an_election() -> None:
    candidate = Candidate()
    number = candidate.begin()

    question = PreVote(number, 5, 2, 3)
    assert candidate.said == [("b", question), ("c", question)]
    assert not candidate.core.campaigns
    assert candidate.core.term == 4


def test_with_a_majority_it_campaigns_in_the_next_tick() -> None:
    candidate = Candidate()
    number = candidate.begin()
    candidate.election.on_granted("b", PreVoteGranted(number))
    candidate.election.before_tick()

    assert candidate.core.campaigns


def test_the_same_peer_twice_is_no_majority() -> None:
    candidate = Candidate("bcde")
    number = candidate.begin()
    for _ in range(3):
        candidate.election.on_granted("b", PreVoteGranted(number))
    candidate.election.before_tick()
    assert not candidate.core.campaigns
    candidate.election.on_granted("c", PreVoteGranted(number))
    candidate.election.before_tick()

    assert candidate.core.campaigns


def test_a_grant_of_another_round_counts_nothing() -> None:
    candidate = Candidate()
    old = candidate.begin()
    candidate.clock.advance(1.0)
    candidate.begin()
    candidate.election.on_granted("b", PreVoteGranted(old))
    candidate.election.before_tick()

    assert not candidate.core.campaigns


def test_an_append_ends_the_round() -> None:
    candidate = Candidate()
    number = candidate.begin()
    candidate.election.on_granted("b", PreVoteGranted(number))
    candidate.election.leader_heard()
    candidate.election.before_tick()

    assert not candidate.core.campaigns


def test_rounds_come_at_random_intervals() -> None:
    candidate = Candidate()
    gaps = []
    for _ in range(20):
        candidate.begin()
        deadline = candidate.core.election_deadline_s
        gaps.append(deadline - candidate.clock.now_s())

    assert all(ELECTION_MIN_S / 2 - 0.001 < gap <= ELECTION_MIN_S for gap in gaps)
    assert len({round(gap, 4) for gap in gaps}) > 15


def test_a_replica_that_may_not_campaign_sends_no_pre_vote() -> None:
    candidate = Candidate()
    candidate.may_campaign = False
    candidate.core.expire()
    candidate.election.before_tick()

    assert candidate.said == []
    assert not candidate.core.campaigns


def test_a_replica_that_is_asked_to_lead_needs_no_pre_vote() -> None:
    candidate = Candidate()
    candidate.core.is_asked_to_lead = True
    candidate.core.expire()
    candidate.election.before_tick()

    assert candidate.said == []
    assert candidate.core.campaigns


GOOD = PreVote(9, 5, 2, 3)


def test_a_candidate_with_an_equal_log_gets_a_pre_vote() -> None:
    voter = Candidate()
    voter.leader_age_s = ELECTION_MIN_S
    voter.election.on_pre_vote("b", GOOD)

    assert voter.said == [("b", PreVoteGranted(9))]


@pytest.mark.parametrize(
    ("last_term", "last_index", "granted"),
    [(2, 2, False), (1, 9, False), (2, 4, True), (3, 1, True)],
)
def test_a_candidate_with_an_older_log_gets_no_pre_vote(
    last_term: int, last_index: int, granted: bool
) -> None:
    voter = Candidate()
    voter.election.on_pre_vote("b", PreVote(9, 5, last_term, last_index))

    assert bool(voter.said) is granted


def test_of_two_simultaneous_candidates_the_smaller_id_goes_first() -> None:
    first, second = Candidate(), Candidate("ac", node_id="b")
    mine, theirs = first.begin(), second.begin()
    first.said.clear()
    first.election.on_pre_vote("b", PreVote(theirs, 5, 2, 3))
    second.election.on_pre_vote("a", PreVote(mine, 5, 2, 3))
    second.election.on_granted("c", PreVoteGranted(theirs))
    second.election.before_tick()

    assert first.said == []
    assert second.said[-1] == ("a", PreVoteGranted(mine))
    assert not second.core.campaigns


def test_a_round_that_is_not_won_soon_lets_others_go_first() -> None:
    candidate = Candidate()
    candidate.begin()
    candidate.clock.advance(ELECTION_MIN_S / 4)
    candidate.election.on_pre_vote("b", GOOD)

    assert candidate.said[-1] == ("b", PreVoteGranted(9))


def test_a_replica_that_granted_a_pre_vote_delays_its_own_round() -> None:
    voter = Candidate()
    voter.core.expire()
    voter.election.on_pre_vote("b", GOOD)
    voter.said.clear()
    voter.election.before_tick()

    assert voter.said == []


def test_it_delays_only_once_for_a_candidate_that_does_not_win() -> None:
    voter = Candidate()
    voter.election.on_pre_vote("b", GOOD)
    voter.clock.advance(ELECTION_MIN_S)
    voter.election.on_pre_vote("b", GOOD)
    voter.said.clear()
    voter.election.before_tick()

    assert isinstance(voter.said[0][1], PreVote)


def test_the_better_log_asks_soon_when_a_worse_one_does() -> None:
    voter = Candidate()
    voter.core.election_deadline_s = voter.clock.now_s() + 9.0
    voter.election.on_pre_vote("b", PreVote(9, 5, 2, 2))
    voter.clock.advance(0.15)
    voter.election.before_tick()

    assert isinstance(voter.said[0][1], PreVote)


def test_no_pre_vote_is_granted_while_a_leader_is_heard() -> None:
    voter = Candidate()
    voter.leader_age_s = ELECTION_MIN_S - 0.01
    voter.election.on_pre_vote("b", GOOD)
    voter.leader_age_s = None
    voter.core.is_leader = True
    voter.election.on_pre_vote("b", GOOD)

    assert voter.said == []


def test_a_replica_that_may_not_vote_grants_no_pre_vote() -> None:
    voter = Candidate()
    voter.may_vote = False
    voter.election.on_pre_vote("b", GOOD)

    assert voter.said == []


def test_a_candidate_of_an_old_term_gets_the_newer_term() -> None:
    voter = Candidate()
    voter.election.on_pre_vote("b", PreVote(9, 4, 2, 3))

    assert voter.said == [("b", NewerTerm(4, to_append=False))]


def test_a_newer_term_is_adopted_by_a_follower() -> None:
    replica = Candidate()
    replica.election.on_newer_term("b", NewerTerm(7, to_append=False))

    assert (replica.core.term, replica.core.voted_for) == (7, None)


def test_an_old_term_changes_nothing() -> None:
    replica = Candidate()
    replica.core.is_leader = True
    for term in (3, 4):
        replica.election.on_newer_term("b", NewerTerm(term, to_append=True))

    assert replica.core.is_leader
    assert replica.core.term == 4


def test_a_leader_steps_down_when_a_follower_refuses_its_append() -> None:
    replica = Candidate()
    replica.core.is_leader = True
    replica.election.on_newer_term("b", NewerTerm(7, to_append=True))

    assert not replica.core.is_leader
    assert replica.core.term == 7
