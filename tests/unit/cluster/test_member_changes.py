"""Asking for a change of the members: refusals in words, retries until it is done."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cluster import members
from cluster.config import Timing
from cluster.entry import MEMBERS
from cluster.errors import (
    AskAnother,
    ChangeRefused,
    NoLeader,
    NoSuchMember,
    OutcomeUnknown,
)
from cluster.identity import Identity, Standing
from cluster.member_changes import MemberChanges
from cluster.members import DENIALS, Denial, Members
from cluster.raft.library import FAIL_REASON
from cluster.raft.member_lists import MemberLists
from cluster.raft.transport import DENIED
from tests.support.simulation.virtual import virtually

THREE = Members(3, ("a", "b", "c"))
DEADLINE_S = 1e9


class Node:
    """Replica a; its leader accepts a list at once, or after some refusals."""

    def __init__(self, member_list: Members = THREE) -> None:
        self.config = SimpleNamespace(
            node_id="a", timing=Timing(), max_members_schema=13
        )
        self.ledger = SimpleNamespace(min_schema=12)
        self.journal = SimpleNamespace(member_lists=MemberLists(member_list))
        self.identity = Identity("a", "c1", standing=Standing.MEMBER).with_members(
            member_list
        )
        self.core = self
        self.denial: Denial | None = None
        self.denials: list[Denial] = []
        self.answers = self.stores = True
        self.barriers_left = 1_000
        self.asked: list[Members] = []

    def propose(self, payload: bytes, answer: Callable[..., None], kind: bytes) -> None:
        """Commit the list, or say why not as the leader elsewhere would."""
        assert kind == MEMBERS
        self.asked.append(members.decode(payload))
        if not self.answers:
            return
        if self.denials:
            answer(None, DENIED + self.denials.pop(0))
            return
        self.journal.member_lists.learn(self.asked[-1])
        if self.stores:
            self.identity = self.identity.with_members(self.asked[-1])
        answer(None, FAIL_REASON.SUCCESS)

    def forget(self, answer: Callable[..., None]) -> None:
        """Do nothing."""

    async def barrier(self, *, deadline_s: float) -> int:
        """Be there, until the deadline."""
        self.barriers_left -= 1
        if self.barriers_left < 0:
            raise NoLeader("no leader")
        return 1


def changing(node: Node) -> MemberChanges:
    """Return what changes the node's cluster."""
    return MemberChanges(cast("Any", node), node.barrier)


@virtually
async def test_a_change_is_proposed_until_it_is_committed() -> None:
    node = Node()
    node.denials = [Denial.NEW_LEADER, Denial.UNDER_WAY]
    member_list = await changing(node).add("d", deadline_s=DEADLINE_S)

    assert member_list == THREE.add("d")
    assert len(node.asked) == 3


@virtually
async def test_a_committed_change_is_confirmed_at_the_deadline_if_our_disk_hangs():
    node, loop = Node(), asyncio.get_running_loop()
    node.stores, deadline_s = False, loop.time() + 1.0

    assert await changing(node).add("d", deadline_s=deadline_s) == THREE.add("d")
    assert deadline_s <= loop.time() < deadline_s + 0.1


@virtually
async def test_a_change_that_is_done_already_is_not_proposed() -> None:
    node = Node()

    assert await changing(node).add("b", deadline_s=DEADLINE_S) == THREE
    assert node.asked == []


@virtually
async def test_at_the_deadline_the_error_contains_the_leaders_reason() -> None:
    node = Node()
    node.denials, node.barriers_left = [Denial.NO_MAJORITY] * 3, 3
    with pytest.raises(ChangeRefused) as refused:
        await changing(node).remove("b", deadline_s=DEADLINE_S)

    assert str(refused.value) == DENIALS[Denial.NO_MAJORITY]


@virtually
async def test_an_unanswered_proposal_has_an_unknown_outcome() -> None:
    node = Node()
    node.answers, node.barriers_left = False, 1

    with pytest.raises(OutcomeUnknown):
        await changing(node).remove("b", deadline_s=DEADLINE_S)


@virtually
async def test_nothing_is_proposed_after_the_deadline() -> None:
    node, loop = Node(), asyncio.get_running_loop()
    node.denials = [Denial.NO_MAJORITY] * 100
    deadline_s = loop.time() + 1.0
    with pytest.raises(ChangeRefused) as refused:
        await changing(node).remove("b", deadline_s=deadline_s)

    assert str(refused.value) == DENIALS[Denial.NO_MAJORITY]
    assert 0 < len(node.asked) < 100
    assert loop.time() < deadline_s + 1.0


@virtually
async def test_an_impossible_change_is_refused_at_once() -> None:
    ask = changing(Node())
    of_one = changing(Node(Members(2, ("a", "b"), ("a",))))
    with pytest.raises(NoSuchMember, match="x is not a member: they are a, b, c"):
        await ask.remove("x", deadline_s=DEADLINE_S)
    with pytest.raises(AskAnother, match="ask another member"):
        await ask.remove("a", deadline_s=DEADLINE_S)
    with pytest.raises(ChangeRefused, match="no cluster left"):
        await of_one.remove("b", deadline_s=DEADLINE_S)


@virtually
async def test_the_limit_is_five_members_before_the_finalize_and_then_seven() -> None:
    node = Node(Members(1, tuple("abcd")))
    ask = changing(node)
    await ask.add("e", deadline_s=DEADLINE_S)
    with pytest.raises(ChangeRefused, match=r"remove one first.*upgrade finalize"):
        await ask.add("f", deadline_s=DEADLINE_S)

    node.ledger.min_schema = 13
    for name in "fgg":
        await ask.add(name, deadline_s=DEADLINE_S)
    with pytest.raises(ChangeRefused, match=r"7 members already: remove one first$"):
        await ask.add("h", deadline_s=DEADLINE_S)
    assert node.asked[-1].ids == tuple("abcdefg")


@virtually
async def test_a_joined_replica_asks_to_vote() -> None:
    node = Node(THREE.remove("a").add("a"))
    node.denials = [Denial.NEW_LEADER]
    own = changing(node)
    assert own.is_joining_cluster
    await own.join_cluster()

    assert node.journal.member_lists.committed.voters == ("a", "b", "c")
    assert not own.is_joining_cluster


@virtually
async def test_without_a_leader_no_change_is_proposed() -> None:
    node = Node()
    node.barriers_left = 0
    with pytest.raises(NoLeader):
        await changing(node).add("d", deadline_s=DEADLINE_S)

    assert node.asked == []


@virtually
async def test_a_refusal_after_a_lost_answer_leaves_the_outcome_unknown() -> None:
    class LosesFirstAnswer(Node):
        def forget(self, answer: Callable[..., None]) -> None:
            self.answers = True

    node = LosesFirstAnswer()
    node.answers, node.denials, node.barriers_left = False, [Denial.UNDER_WAY], 2
    with pytest.raises(OutcomeUnknown):
        await changing(node).remove("b", deadline_s=DEADLINE_S)

    assert node.denials == []


@virtually
async def test_a_leader_gives_its_own_callers_the_reason() -> None:
    class Leader(Node):
        def propose(self, _: bytes, answer: Callable[..., None], kind: bytes) -> None:
            answer(None, FAIL_REASON.REQUEST_DENIED)

    node = Leader()
    node.denial, node.barriers_left = Denial.NO_MAJORITY, 1
    with pytest.raises(ChangeRefused) as refused:
        await changing(node).remove("b", deadline_s=DEADLINE_S)

    assert str(refused.value) == DENIALS[Denial.NO_MAJORITY]
