"""Membership: an identity is ours when it is on disk, not before."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

from cluster.identity import Identity, Standing
from cluster.raft.durable_identity import DurableIdentity
from tests.support.simulation.virtual import virtually

MEMBERS = ("a", "b", "c")
EMPTY = Identity("a", members=MEMBERS)
JOINING = Identity("a", "c1", 1, MEMBERS, Standing.JOINING)
MEMBER = Identity("a", "c1", 1, MEMBERS, Standing.MEMBER)


class Replica:
    """A membership, and the writer and core that it needs."""

    def __init__(self, identity: Identity) -> None:
        self.steps: list[str] = []
        self.writing: tuple[Identity, Callable[[], None]] | None = None
        self.synced = asyncio.Event()
        self.voted: list[str] = []
        self.durable_identity = DurableIdentity(
            identity, cast("Any", self), self.changed, self.report
        )

    def write_identity(self, identity: Identity, done: Callable[[], None]) -> None:
        """Begin to write."""
        self.steps.append("write")
        self.writing = (identity, done)

    async def wait_synced(self) -> None:
        """Wait for the disk."""
        self.steps.append("sync")
        await self.synced.wait()

    def written(self) -> None:
        """Let the disk answer."""
        assert self.writing is not None
        self.writing[1]()

    def changed(self) -> None:
        """Note what was ours when it was told."""
        self.steps.append(f"changed to {self.durable_identity.identity.standing}")

    def report(self, event: str, fields: dict[str, object]) -> None:
        """Note it."""
        self.steps.append(f"{event}: {fields.get('standing', fields.get('epoch'))}")

    def core(self, leader: str | None) -> Any:
        """Return a core that follows ``leader``."""
        return SimpleNamespace(leader=leader, adopt_vote=self.vote)

    def vote(self, candidate: str) -> None:
        """Note it."""
        self.steps.append(f"vote for {candidate}")


@virtually
async def test_an_identity_is_used_once_it_is_on_disk() -> None:
    replica = Replica(EMPTY)
    replica.durable_identity.adopt(MEMBER, lambda: replica.steps.append("done"))
    assert replica.durable_identity.identity == EMPTY
    assert replica.steps == ["write"]
    replica.written()

    assert replica.durable_identity.identity == MEMBER
    assert replica.steps[1:] == [
        "standing changed: member",
        "changed to member",
        "done",
    ]


@virtually
async def test_adopting_works_without_a_callback() -> None:
    replica = Replica(EMPTY)
    replica.durable_identity.adopt(JOINING)
    replica.written()

    assert replica.durable_identity.identity == JOINING


@virtually
async def test_the_vote_is_given_and_synced_before_joining_ends() -> None:
    replica = Replica(JOINING)
    becoming = asyncio.ensure_future(
        replica.durable_identity.become_member(replica.core("b"))
    )
    await asyncio.sleep(0.1)
    assert replica.steps == ["vote for b", "sync"]
    replica.synced.set()
    await asyncio.sleep(0.1)
    assert replica.steps[2:] == ["write"]
    assert replica.durable_identity.identity == JOINING
    assert not becoming.done()
    replica.written()
    await becoming

    assert replica.durable_identity.identity == MEMBER


@virtually
async def test_without_a_leader_it_votes_for_itself() -> None:
    replica = Replica(JOINING)
    becoming = asyncio.ensure_future(
        replica.durable_identity.become_member(replica.core(None))
    )
    await asyncio.sleep(0)
    becoming.cancel()

    assert replica.steps[0] == "vote for a"


@virtually
async def test_stopping_while_joining_is_not_an_error() -> None:
    replica = Replica(JOINING)
    replica.synced.set()
    joining = asyncio.ensure_future(
        replica.durable_identity.become_member(replica.core(leader="b"))
    )
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    joining.cancel()
    await asyncio.gather(joining, return_exceptions=True)
    replica.written()

    assert replica.durable_identity.identity == MEMBER


@virtually
async def test_a_member_change_during_joining_keeps_both_results() -> None:
    replica = Replica(JOINING)
    replica.synced.set()
    becoming = asyncio.ensure_future(
        replica.durable_identity.become_member(replica.core("b"))
    )
    await asyncio.sleep(0.1)
    became = replica.writing
    replica.durable_identity.follow(JOINING.member_list.add("d"))
    changed = replica.writing
    for written in (became, changed):
        assert written is not None
        written[1]()
    await becoming

    assert replica.durable_identity.identity == MEMBER.with_members(
        MEMBER.member_list.add("d")
    )
    assert replica.steps.count("write") == 2


@virtually
async def test_an_older_list_changes_nothing() -> None:
    replica = Replica(MEMBER)
    replica.durable_identity.follow(MEMBER.member_list)

    assert replica.steps == []
