"""Proposals: one attempt, and what each answer of the library means for it."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.batcher import AttemptOutcome
from cluster.config import ClusterConfig
from cluster.identity import Standing
from cluster.ledger import BatchResult
from cluster.raft.library import FAIL_REASON
from cluster.raft.proposals import submit
from tests.support.simulation.virtual import virtually

NEVER_IN_THE_LOG = (
    FAIL_REASON.MISSING_LEADER,
    FAIL_REASON.NOT_LEADER,
    FAIL_REASON.REQUEST_DENIED,
    FAIL_REASON.DISCARDED,
)


class Node:
    """Stands for a RaftNode: notes what is proposed."""

    def __init__(self, standing: Standing = Standing.MEMBER) -> None:
        self.identity = SimpleNamespace(standing=standing)
        self.core = self
        self.config = ClusterConfig("a", ("a",))
        self.leader_contact = SimpleNamespace(caught_up=True)
        self.proposed: list[tuple[bytes, Callable[[Any, int], None]]] = []
        self.forgotten: list[Callable[[Any, int], None]] = []

    def propose(self, payload: bytes, answer: Callable[[Any, int], None]) -> None:
        """Note it."""
        self.proposed.append((payload, answer))

    def forget(self, answer: Callable[[Any, int], None]) -> None:
        """Note it."""
        self.forgotten.append(answer)


class Asked:
    """One attempt on a node."""

    def __init__(self, node: Any) -> None:
        self.answers: list[tuple[AttemptOutcome, BatchResult | None]] = []
        self.forget = submit(node, b"batch", lambda *said: self.answers.append(said))


def verdict(reason: int) -> AttemptOutcome:
    """Return what the library's ``reason`` comes to."""
    node = Node()
    asked = Asked(node)
    node.proposed[0][1](None, reason)
    return asked.answers[0][0]


def test_the_result_comes_with_success() -> None:
    node, result = Node(), BatchResult(7, [b"x"])
    asked = Asked(node)
    (payload, answer), *_ = node.proposed
    answer(result, FAIL_REASON.SUCCESS)

    assert payload == b"batch"
    assert asked.answers == [(AttemptOutcome.DONE, result)]


@pytest.mark.parametrize("reason", NEVER_IN_THE_LOG)
def test_what_was_certainly_not_appended_is_refused(reason: int) -> None:
    assert verdict(reason) is AttemptOutcome.REFUSED


def test_a_full_queue_has_its_own_verdict() -> None:
    assert verdict(FAIL_REASON.QUEUE_FULL) is AttemptOutcome.OVERLOADED


@pytest.mark.parametrize(
    "reason", [FAIL_REASON.LEADER_CHANGED, FAIL_REASON.UNKNOWN_OUTCOME, 99]
)
def test_anything_else_may_be_in_the_log(reason: int) -> None:
    assert verdict(reason) is AttemptOutcome.UNKNOWN


def test_a_forgotten_proposal_is_removed_from_the_librarys_tables() -> None:
    node = Node()
    asked = Asked(node)
    asked.forget()

    assert node.forgotten == [node.proposed[0][1]]


@virtually
async def test_without_a_cluster_a_proposal_is_refused_in_the_next_turn() -> None:
    node = Node(Standing.EMPTY)
    asked = Asked(node)
    assert asked.answers == []
    await asyncio.sleep(0)

    assert asked.answers == [(AttemptOutcome.REFUSED, None)]
    assert node.proposed == []


@virtually
async def test_that_refusal_can_be_forgotten_as_well() -> None:
    asked = Asked(Node(Standing.EMPTY))
    asked.forget()
    await asyncio.sleep(0)

    assert asked.answers == []
