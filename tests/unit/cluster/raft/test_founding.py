"""Founding: each rule by itself, without links or disks."""

import pytest

from cluster.identity import Identity, Standing
from cluster.members import Members
from cluster.raft.founding import ROUND_S, Founding, Seen
from cluster.raft.wire import Found, FoundQuery, FoundState, Message

MEMBERS = ("a", "b", "c")
MEMBER_LIST = Members(4, ("b", "c", "d"))


class Replica:
    """One replica's standing, and what it sends."""

    def __init__(
        self,
        name: str = "a",
        members: tuple[str, ...] = MEMBERS,
        *,
        vote_counts_s: float = 0.0,
    ) -> None:
        self.identity = Identity(name, members=members)
        self.term = 0
        self.connected = frozenset(members) - {name}
        self.sent: list[tuple[str, Message]] = []
        self.pending: Identity | None = None
        self.events: list[str] = []
        self.founding = Founding(
            current=lambda: self.identity,
            term=lambda: self.term,
            connected=lambda: self.connected,
            send=self.send,
            adopt=self.adopt,
            learn_term=self.learn_term,
            new_cluster_id=lambda: "new",
            report=lambda event, _: self.events.append(event),
            vote_counts_s=vote_counts_s,
        )

    def send(self, peer: str, message: Message) -> bool:
        """Note it."""
        self.sent.append((peer, message))
        return True

    def adopt(self, identity: Identity) -> None:
        """Begin to write an identity."""
        assert self.pending is None, "one at a time"
        self.pending = identity

    def learn_term(self, term: int) -> None:
        """Note it."""
        self.term = max(self.term, term)

    def written(self) -> None:
        """The identity is on disk."""
        assert self.pending is not None
        self.identity, self.pending = self.pending, None

    def ask(self, now_s: float = 0.0) -> int:
        """Begin a round; return its number."""
        self.founding.tick(now_s)
        (_, query) = self.sent[-1]
        assert isinstance(query, FoundQuery)
        return query.round


def test_an_empty_replica_joins_a_cluster_that_has_elected() -> None:
    """Once it has heard of all that its former self may have agreed on; without a vote
    until it has caught up. Its members are that cluster's.
    """
    replica = Replica("b")
    replica.founding.on_cluster_seen("c", Seen("c1", 7, MEMBER_LIST))
    for useless in (
        Seen("c1", 0, MEMBER_LIST),
        Seen("c2", 3, MEMBER_LIST),
        Seen("", 3, MEMBER_LIST),
    ):
        replica.founding.on_cluster_seen("d", useless)
        assert replica.pending is None
    assert replica.founding.is_awaiting_members
    assert [peer for peer in "cd" if replica.founding.must_hear(peer)] == ["d"]
    replica.founding.on_cluster_seen("d", Seen("c1", 2, Members(3, MEMBERS)))
    replica.written()

    assert replica.identity.standing is Standing.JOINING
    assert replica.identity.member_list == MEMBER_LIST
    assert replica.term == 7


@pytest.mark.parametrize(
    ("ids", "joining", "least"),
    [
        ("bc", "", "c"),
        ("abc", "", "ac"),
        ("abcd", "", "acd"),  # the next list may be without D, or A
        ("abcde", "", "acd"),
        ("abc", "b", "ac"),  # a new one
        ("bcd", "d", "cd"),  # the next list may have D vote
        ("abcd", "d", "ac"),
        ("abcde", "b", "acd"),
    ],
)
def test_it_waits_for_one_member_of_each_possible_majority(
    ids: str, joining: str, least: str
) -> None:
    replica = Replica("b")
    seen = Seen("c1", 7, Members(4, tuple(ids), tuple(joining)))
    for peer in least:
        assert replica.pending is None
        replica.founding.on_cluster_seen(peer, seen)

    assert replica.pending is not None


def test_it_waits_until_its_former_vote_no_longer_counts() -> None:
    replica = Replica("b", vote_counts_s=3600.0)
    for peer in "cd":
        replica.founding.on_cluster_seen(peer, Seen("c1", 7, MEMBER_LIST))

    assert replica.pending is None
    assert not replica.founding.must_hear("c")


def test_a_former_only_voter_does_not_return_without_its_disk() -> None:
    replica = Replica("b")
    replica.founding.on_cluster_seen("c", Seen("c1", 7, Members(4, ("b", "c"), ("c",))))

    assert replica.pending is None


def test_a_cluster_of_one_founds_itself() -> None:
    replica = Replica(members=("a",))
    replica.founding.tick(0.0)
    replica.written()

    assert replica.identity == Identity("a", "new", 1, ("a",), Standing.MEMBER)


def test_only_the_first_member_asks() -> None:
    replica = Replica("b")
    replica.founding.tick(0.0)

    assert replica.sent == []


def test_no_peer_is_asked_before_all_are_reachable() -> None:
    replica = Replica()
    replica.connected = frozenset({"b"})
    replica.founding.tick(0.0)
    assert replica.sent == []
    replica.connected = frozenset({"b", "c"})
    replica.founding.tick(0.0)

    assert replica.sent == [("b", FoundQuery(1)), ("c", FoundQuery(1))]


def test_when_all_are_empty_the_first_founds() -> None:
    replica = Replica()
    number = replica.ask()
    replica.founding.on_state("b", FoundState(number, "", 0))
    assert replica.pending is None
    replica.founding.on_state("c", FoundState(number, "", 0))
    replica.written()

    assert replica.identity.standing is Standing.MEMBER
    assert replica.identity.cluster_id == "new"


def test_answers_of_an_earlier_round_do_not_count() -> None:
    replica = Replica()
    old = replica.ask(0.0)
    replica.founding.on_state("b", FoundState(old, "", 0))
    new = replica.ask(ROUND_S)
    replica.founding.on_state("c", FoundState(old, "", 0))
    replica.founding.on_state("c", FoundState(new, "", 0))

    assert new == old + 1
    assert replica.pending is None


def test_rounds_are_paced() -> None:
    replica = Replica()
    for now_s in (0.0, 0.01, 0.1, 0.19):
        replica.founding.tick(now_s)
    assert len(replica.sent) == 2
    replica.founding.tick(0.2)

    assert len(replica.sent) == 4


@pytest.mark.parametrize(
    "answer", [FoundState(1, "other", 0), FoundState(1, "other", 3)]
)
def test_nothing_is_founded_beside_a_cluster(answer: FoundState) -> None:
    replica = Replica()
    replica.ask()
    replica.founding.on_state("b", FoundState(1, "", 0))
    replica.founding.on_state("c", answer)

    assert replica.pending is None


def test_a_term_without_a_cluster_forbids_founding() -> None:
    replica = Replica()
    replica.ask()
    replica.founding.on_state("b", FoundState(1, "", 0))
    replica.founding.on_state("c", FoundState(1, "", 2))

    assert replica.pending is None


def founder() -> Replica:
    """Return a replica that has founded and not elected."""
    replica = Replica()
    replica.identity = Identity("a", "c1", 1, MEMBERS, Standing.MEMBER)
    return replica


def test_a_founder_adds_empty_replicas() -> None:
    replica = founder()
    number = replica.ask()
    replica.sent.clear()
    replica.founding.on_state("b", FoundState(number, "", 0))
    replica.founding.on_state("c", FoundState(number, "c1", 0))

    assert replica.sent == [("b", Found("c1", ["a", "b", "c"]))]


def test_a_founder_adds_no_replica_after_an_election() -> None:
    replica = founder()
    number = replica.ask()
    replica.sent.clear()
    replica.founding.on_state("b", FoundState(number, "", 0))
    replica.founding.on_state("c", FoundState(number, "c1", 1))
    assert replica.sent == []
    replica.term = 1
    replica.founding.tick(10.0)

    assert replica.sent == []


def test_a_founder_adds_no_replica_if_there_is_another_cluster() -> None:
    replica = founder()
    number = replica.ask()
    replica.sent.clear()
    replica.founding.on_state("b", FoundState(number, "", 0))
    replica.founding.on_state("c", FoundState(number, "other", 0))

    assert replica.sent == []


def test_a_founder_does_not_add_a_replica_that_restarted_since_its_answer() -> None:
    replica = founder()
    number = replica.ask()
    replica.sent.clear()
    replica.founding.on_state("c", FoundState(number, "", 0))
    replica.founding.on_cluster_seen("c", Seen("", 0, MEMBER_LIST))
    replica.founding.on_state("b", FoundState(number, "c1", 0))

    assert replica.sent == []


def test_an_empty_replica_accepts_a_founded_message() -> None:
    replica = Replica("b")
    replica.founding.on_found("a", Found("c1", ["c", "a", "b"]))
    replica.written()

    assert replica.identity == Identity("b", "c1", 1, MEMBERS, Standing.MEMBER)
    assert replica.events == ["founded"]


def test_it_is_not_founded_into_another_member_list() -> None:
    replica = Replica("b")
    replica.founding.on_found("a", Found("c1", ["a", "b"]))

    assert replica.pending is None


def test_a_member_cannot_be_founded_again() -> None:
    replica = founder()
    replica.founding.on_found("b", Found("c2", ["a", "b", "c"]))
    for peer in "bcd":
        replica.founding.on_cluster_seen(peer, Seen("c2", 5, MEMBER_LIST))

    assert replica.pending is None


def test_an_identity_on_its_way_to_the_disk_is_not_changed() -> None:
    replica = Replica("b")
    replica.founding.on_found("a", Found("c1", ["a", "b", "c"]))
    for peer in "cd":
        replica.founding.on_cluster_seen(peer, Seen("c1", 1, MEMBER_LIST))
    replica.founding.on_found("a", Found("c2", ["a", "b", "c"]))
    replica.written()

    assert replica.identity.cluster_id == "c1"
    assert replica.identity.standing is Standing.MEMBER


def test_a_query_is_answered_with_the_present_state() -> None:
    replica = founder()
    replica.founding.on_query("b", FoundQuery(7))
    replica.term = 4
    replica.founding.on_query("b", FoundQuery(8))

    states = [FoundState(7, "c1", 0), FoundState(8, "c1", 4)]
    assert [message for _, message in replica.sent] == states
