"""The schema that may be written rises by `finalize`, if all members can read it."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.entry import REGULAR
from cluster.errors import MembersUnknown, OutcomeUnknown, SchemaNotAgreed
from cluster.ledger import Batch, Ledger, encode_batch
from cluster.status import MemberView
from cluster.upgrade import MISSING_FOR_S, NONE_YET, SchemaAgreement
from cluster.waiters import IndexWaiters
from tests.scenarios.support_hands import Notebook
from tests.support.simulation.virtual import virtually


class Member:
    """One replica of version 5, and what its peers say of themselves."""

    def __init__(self, written: int, **peers: int) -> None:
        self.ledger = Ledger(Notebook(), schema=5)
        self.ledger.min_schema = written
        self.absent: list[str] = []
        self.peers: Any = SimpleNamespace(
            missing=lambda: self.absent, schemas=lambda: peers
        )
        self.waiters = IndexWaiters()
        self.agreement = SchemaAgreement(self.ledger, 5, self.waiters)

    def raises_to(self, *, leads: bool = True) -> int:
        """Return what the next batch raises the schema to."""
        return self.agreement.raise_to(self.peers, leads=leads)

    def turn(self) -> None:
        """Commit what this replica wants to raise."""
        batch = Batch(1, "a", b"life", self.ledger.index, [], self.raises_to())
        self.ledger.apply(self.ledger.index + 1, REGULAR + encode_batch(batch))
        self.waiters.reached(self.ledger.index)

    async def finalize(self, *readers) -> int:
        """End the upgrade within a second."""
        deadline_s = asyncio.get_running_loop().time() + 1.0
        return await self.agreement.finalize(self.peers, readers, deadline_s=deadline_s)


def test_a_new_cluster_writes_what_all_of_its_members_know() -> None:
    member = Member(NONE_YET, b=5, c=4)
    assert (member.raises_to(), member.raises_to(leads=False)) == (4, 0)
    member.absent = ["c"]
    assert member.raises_to() == 0
    member.turn()

    assert member.ledger.min_schema == NONE_YET


def test_after_that_the_schema_does_not_rise_by_itself() -> None:
    assert Member(4, b=5, c=5).raises_to() == 0


@virtually
async def test_finalize_raises_the_schema() -> None:
    member = Member(4, b=5, c=5)
    finalizing = asyncio.create_task(member.finalize())
    await asyncio.sleep(0)
    assert member.raises_to(leads=False) == 5
    member.turn()

    assert await finalizing == member.ledger.min_schema == 5
    assert await member.finalize() == 5
    assert member.raises_to() == 0


@virtually
async def test_finalize_without_confirmation_has_an_unknown_outcome() -> None:
    member = Member(4, b=5, c=5)
    with pytest.raises(OutcomeUnknown, match="ask again"):
        await member.finalize()

    assert member.raises_to() == 0


@virtually
async def test_finalize_needs_all_members_upgraded_and_connected() -> None:
    with pytest.raises(
        SchemaNotAgreed, match=r"^b must be upgraded first: .* schema 5"
    ):
        await Member(4, b=4, c=5).finalize()
    with pytest.raises(SchemaNotAgreed, match=r"^b, this replica must be upgraded"):
        await Member(4, b=5, c=6).finalize()
    older = MemberView("r1", "", True, 1, 0.0, schema=4)
    with pytest.raises(SchemaNotAgreed, match=r"^read replica r1 must be upgraded"):
        await Member(4, b=5, c=5).finalize(older)
    away = Member(4, b=5, c=5)
    away.absent = ["c"]
    with pytest.raises(SchemaNotAgreed, match=r"^c cannot be reached"):
        await away.finalize()


@virtually
async def test_a_command_that_needs_more_is_refused_at_once() -> None:
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    old, new = Member(4, b=5), Member(NONE_YET, b=5)
    with pytest.raises(
        SchemaNotAgreed, match="schema 5, but schema 4 is written until"
    ):
        await old.agreement.demand(5, old.peers, began_s + 1.0)
    assert loop.time() == began_s
    waiting = asyncio.create_task(new.agreement.demand(5, new.peers, began_s + 1.0))
    await asyncio.sleep(0.5)
    new.turn()

    await waiting
    assert loop.time() == began_s + 0.5


@virtually
async def test_a_new_cluster_names_the_members_that_it_waits_for() -> None:
    """Their version is unknown, and there is no upgrade that could be finalized."""
    loop = asyncio.get_running_loop()
    new = Member(NONE_YET, b=5, c=0)
    new.absent = ["c"]
    with pytest.raises(MembersUnknown, match="start c, then try again"):
        await new.agreement.demand(5, new.peers, loop.time() + 60.0)

    assert loop.time() == MISSING_FOR_S
