"""Adds and removes members, at the request of a user or of a replica that joins.

Any replica accepts such a request, and the leader decides on it. The replica reads the
committed member list. If that list does not have the change yet, the replica proposes a
new list with the change, and then checks again.

It is safe to repeat a request. Each member list has a number (its epoch), and the
leader appends a list only if its number directly follows that of the current list.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from cluster import members
from cluster.entry import MEMBERS
from cluster.errors import (
    AskAnother,
    ChangeRefused,
    NoSuchMember,
    OutcomeUnknown,
    Refused,
    Stopping,
)
from cluster.identity import Standing
from cluster.members import (
    DENIALS,
    FORMER_MAX_MEMBERS,
    MAX_MEMBERS,
    READER_ID,
    Denial,
    Members,
)
from cluster.raft.library import FAIL_REASON
from cluster.raft.node import RaftNode
from cluster.raft.transport import DENIED

JOIN_RETRY_S = 5.0


class Barrier(Protocol):
    """The signature of ``Replica.barrier``."""

    async def __call__(self, *, deadline_s: float) -> int:
        """Wait until everything acknowledged before now is applied here."""


class MemberChanges:
    """Carries out this replica's incoming requests to add or remove a member."""

    def __init__(self, node: RaftNode, barrier: Barrier) -> None:
        self._node = node
        self._barrier = barrier
        self._pause_s = node.config.timing.attempt_s / 4
        self._attempt_s = node.config.timing.attempt_s
        self._me = node.config.node_id

    async def add(self, node_id: str, *, deadline_s: float) -> Members:
        """Add ``node_id`` as a joining member; return the members.

        The new member votes once it has caught up, which may be much later. Raises
        subclasses of Refused, or OutcomeUnknown.
        """

        def step(member_list: Members) -> Members | None:
            if node_id in member_list.ids:
                return None
            if node_id == READER_ID:
                raise ChangeRefused(f"{node_id} is the identity of the read replicas")
            self._check_room(len(member_list.ids))
            return member_list.add(node_id)

        return await self._reach(step, deadline_s)

    def _check_room(self, count: int) -> None:
        """Raise ChangeRefused if a cluster of ``count`` members may not grow."""
        full = f"there are {count} members already: remove one first"
        if count >= MAX_MEMBERS:
            raise ChangeRefused(full)
        is_agreed = self._node.ledger.min_schema >= self._node.config.max_members_schema
        if count >= FORMER_MAX_MEMBERS and not is_agreed:
            raise ChangeRefused(
                f"{full}. To allow {MAX_MEMBERS}, upgrade all replicas and run"
                " `registry upgrade finalize`"
            )

    async def remove(self, node_id: str, *, deadline_s: float) -> Members:
        """Remove ``node_id``; return the remaining members. For errors, see ``add``."""
        if node_id == self._me:
            raise AskAnother(f"{node_id} cannot remove itself: ask another member")
        asked = False

        def step(member_list: Members) -> Members | None:
            nonlocal asked
            if node_id not in member_list.ids:
                if asked:
                    return None
                present = ", ".join(member_list.ids)
                raise NoSuchMember(f"{node_id} is not a member: they are {present}")
            if member_list.voters == (node_id,):
                message = f"{node_id} is the only voter: there would be no cluster left"
                raise ChangeRefused(message)
            asked = True
            return member_list.remove(node_id)

        return await self._reach(step, deadline_s)

    # -- joining

    @property
    def is_joining_cluster(self) -> bool:
        """True if this replica is still joining, and has yet to become a voter."""
        node = self._node
        is_joining = node.identity.standing is Standing.JOINING
        return is_joining or self._me in node.journal.member_lists.committed.joining

    async def join_cluster(self) -> None:
        """Wait until this replica has caught up, and then make it a voter.

        To prove that it has caught up, the replica proposes a new entry (a barrier),
        and waits until it has applied that entry.
        """
        node, loop = self._node, asyncio.get_running_loop()
        while self.is_joining_cluster:
            deadline_s = loop.time() + JOIN_RETRY_S
            try:
                if node.identity.standing is Standing.JOINING:
                    await self._barrier(deadline_s=deadline_s)
                    await node.durable_identity.become_member(node.core)
                else:
                    await self._reach(self._promoted, deadline_s)
            except Stopping:
                return
            except Refused, OutcomeUnknown:
                await asyncio.sleep(self._attempt_s)

    def _promoted(self, member_list: Members) -> Members | None:
        return (
            member_list.promote(self._me) if self._me in member_list.joining else None
        )

    # -- proposing changes

    async def _reach(
        self, step: Callable[[Members], Members | None], deadline_s: float
    ) -> Members:
        """Propose member lists until the wanted change is committed.

        ``step`` gets the committed member list. It returns the next list to propose, or
        None if the change is done. Raises a subclass of Refused, or OutcomeUnknown if
        any attempt may have taken effect.
        """
        loop, lists = asyncio.get_running_loop(), self._node.journal.member_lists
        failed: ChangeRefused | OutcomeUnknown | None = None
        while True:
            try:
                await self._barrier(deadline_s=deadline_s)
            except Refused as error:
                if failed is None:
                    raise
                raise failed from error
            wanted = step(lists.committed)
            if wanted is None:
                return await self._once_listed(lists.committed, deadline_s)
            if failed is not None and loop.time() >= deadline_s:
                raise failed  # The caller's deadline has passed.
            denial = await self._ask(wanted)
            if denial is None:
                failed = OutcomeUnknown("the change may still take effect: ask again")
                continue
            if not isinstance(failed, OutcomeUnknown):
                failed = ChangeRefused(DENIALS[denial])
            await asyncio.sleep(self._pause_s)

    async def _once_listed(self, committed: Members, deadline_s: float) -> Members:
        """Return ``committed`` once our status shows that list, or at the deadline.

        The status shows a list only when it is on our own disk. Without this wait, a
        user who lists the members right after a change could still get the old list.
        """
        node, loop = self._node, asyncio.get_running_loop()
        while node.identity.epoch < committed.epoch:
            if loop.time() >= deadline_s:
                break
            await asyncio.sleep(node.config.timing.tick_s)
        return committed

    async def _ask(self, wanted: Members) -> Denial | None:
        """Propose a member list once; if the leader refuses, return its reason."""
        core = self._node.core
        answered: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        def on_library(_: object, reason: int) -> None:
            if reason == FAIL_REASON.REQUEST_DENIED and core.denial is not None:
                reason = DENIED + core.denial
            if not answered.done():
                answered.set_result(reason)

        core.propose(members.encode(wanted), on_library, MEMBERS)
        try:
            async with asyncio.timeout(self._attempt_s):
                reason = await answered
        except TimeoutError:
            # The caller's next attempt shows whether the change took effect.
            return None
        finally:
            core.forget(on_library)
        return Denial(reason - DENIED) if reason > DENIED else None
