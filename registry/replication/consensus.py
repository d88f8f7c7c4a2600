"""Implements `ports.Consensus` with a replica of the cluster.

It translates the cluster's errors. Every request needs the view of the cluster, so the
view is cached briefly.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from cluster import errors as cluster_errors
from cluster.members import Members
from cluster.readers.reader import Reader
from cluster.replica import Replica
from cluster.state_machine import ChunkEdit
from cluster.status import OUT_OF_REACH, Trouble, TroubleCode
from registry import errors
from registry.errors import AskAnotherMember, ChangeRefused, UnknownMember
from registry.ports import Applied, ClusterView, Roster, Withdrawn
from registry.replication.upgrade import FINALIZE

VIEW_FRESH_S = 0.01
ONCE_ALL_RUN_IT = f"once all run the new version, `{FINALIZE}`"

_ERRORS: dict[type[cluster_errors.ClusterError], type[errors.RegistryError]] = {
    cluster_errors.NoLeader: errors.NoLeader,
    cluster_errors.Overloaded: errors.Overloaded,
    cluster_errors.DiskLow: errors.DiskLow,
    cluster_errors.SchemaNotAgreed: errors.UpgradePending,
    cluster_errors.MembersUnknown: errors.MembersUnknown,
    cluster_errors.Stopping: errors.Stopping,
    cluster_errors.Removed: errors.Removed,
    cluster_errors.TooLarge: errors.BodyTooLarge,
    cluster_errors.OutcomeUnknown: errors.OutcomeUnknown,
    cluster_errors.ChangeRefused: ChangeRefused,
    cluster_errors.NoSuchMember: UnknownMember,
    cluster_errors.AskAnother: AskAnotherMember,
}


class _Change(Protocol):
    async def __call__(self, node_id: str, *, deadline_s: float) -> Members: ...


class ReplicaConsensus:
    """Implements the ``Operated`` protocol for one replica, on its event loop."""

    def __init__(
        self,
        replica: Replica | Reader,
        loop: asyncio.AbstractEventLoop,
        problems: Callable[[], Mapping[str, Trouble]],
    ) -> None:
        self._replica = replica
        self._loop = loop
        self._problems = problems
        self._view: ClusterView | None = None
        self._view_until_s = 0.0

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        """Replicate one command; see ``Consensus``."""
        try:
            applied = await self._replica.propose(
                command, deadline_s=deadline_s, schema=schema
            )
        except cluster_errors.ClusterError as error:
            raise _of_proposal(error) from error
        self._forget_view_if_behind()
        return applied

    async def propose_all(
        self,
        commands: Sequence[bytes],
        withdrawn: Withdrawn,
        *,
        deadline_s: float,
        schema: int = 1,
    ) -> Applied[list[bytes]]:
        """Replicate a group of commands; see ``Consensus``."""
        try:
            applied = await self._replica.propose_all(
                commands, withdrawn, deadline_s=deadline_s, schema=schema
            )
        except cluster_errors.ClusterError as error:
            raise _of_proposal(error) from error
        self._forget_view_if_behind()
        return applied

    def answer(self, topic: str, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """See ``AllMembers``."""
        self._replica.answer(topic, handler)

    async def ask(
        self, topic: str, body: bytes, *, deadline_s: float
    ) -> dict[str, bytes | None]:
        """See ``AllMembers``."""
        return await self._replica.ask(topic, body, deadline_s=deadline_s)

    async def finalize(self, *, deadline_s: float) -> int:
        """End an upgrade; see ``Operated``."""
        try:
            schema = await self._replica.finalize(deadline_s=deadline_s)
        except cluster_errors.ClusterError as error:
            raise _translated(error) from error
        self.forget_view()
        return schema

    async def barrier(self, *, deadline_s: float) -> int:
        """Wait for every acknowledged write; see ``Consensus``."""
        try:
            index = await self._replica.barrier(deadline_s=deadline_s)
        except cluster_errors.ClusterError as error:
            raise _translated(error) from error
        self._forget_view_if_behind()
        return index

    async def read_barrier(self, *, deadline_s: float) -> int:
        """Like ``barrier``, but without a log entry; see ``Consensus``."""
        try:
            index = await self._replica.read_barrier(deadline_s=deadline_s)
        except cluster_errors.ClusterError as error:
            raise _translated(error) from error
        self._forget_view_if_behind()
        return index

    async def catch_up(self, *, deadline_s: float) -> bool:
        """Like ``read_barrier``, but return False on failure; see ``Consensus``."""
        try:
            index = await self._replica.catch_up(deadline_s=deadline_s)
        except cluster_errors.ClusterError:
            return False
        self._forget_view_if_behind()
        return index is not None

    async def add_member(self, node_id: str, *, deadline_s: float) -> Roster:
        """Let a replica join; see ``Operated``."""
        roster = await self._changed(self._replica.add_member, node_id, deadline_s)
        if node_id not in roster.joining:
            return roster
        return replace(
            roster,
            refusal=self._replica.refusal_of(node_id),
            trouble=self._problems().get(node_id),
        )

    async def remove_member(self, node_id: str, *, deadline_s: float) -> Roster:
        """Remove a replica; see ``Operated``."""
        return await self._changed(self._replica.remove_member, node_id, deadline_s)

    async def _changed(
        self, change: _Change, node_id: str, deadline_s: float
    ) -> Roster:
        try:
            members = await change(node_id, deadline_s=deadline_s)
        except cluster_errors.ClusterError as error:
            raise _translated(error) from error
        self.forget_view()
        return Roster(members.epoch, members.ids, members.joining)

    def _forget_view_if_behind(self) -> None:
        # A replica that has applied its own write has caught up, so drop a cached view
        # that says otherwise.
        if self._view is not None and not self._view.caught_up:
            self._view = None

    async def wait_applied(self, index: int, *, deadline_s: float) -> bool:
        """Wait until this replica has applied an index; see ``Consensus``."""
        return await self._replica.wait_applied(index, deadline_s=deadline_s)

    async def wait_stored(self, index: int, *, deadline_s: float) -> bool:
        """Wait until an index is also stored on disk; see ``Consensus``."""
        return await self._replica.wait_stored(index, deadline_s=deadline_s)

    def may_apply(self, part: bytes) -> bool:
        """True if a log entry that is not applied yet may contain ``part``.

        ``part`` is a sequence of bytes to search for in this replica's log. See
        ``Consensus`` for details.
        """
        return self._replica.may_apply(part)

    def save(self, at_ms: int, edit: ChunkEdit = iter) -> AsyncIterator[bytes]:
        """Stream the state as a snapshot file; see ``Operated``."""
        try:
            return self._replica.save(at_ms, edit)
        except cluster_errors.ClusterError as error:
            raise _translated(error) from error

    def view(self) -> ClusterView:
        """Return the cluster as seen at most VIEW_FRESH_S ago."""
        now_s = self._loop.time()
        view = self._view
        if view is None or now_s >= self._view_until_s:
            view = self._replica.status()
            problems = self._problems()
            if problems:
                members = (
                    replace(m, trouble=m.trouble or problems.get(m.node_id))
                    for m in view.members
                )
                view = replace(view, members=tuple(members))
            # Skip the peers that refuse this replica's connection: ``waiting_for``
            # already names those peers, with the reason.
            unreported = {
                peer: trouble.text
                for peer, trouble in problems.items()
                if TroubleCode.HELLO_REFUSED not in trouble.codes
            }
            if view.waiting_for and unreported:
                waiting_for = with_reasons(view.waiting_for, unreported)
                view = replace(view, waiting_for=waiting_for)
            self._view = view
            self._view_until_s = now_s + VIEW_FRESH_S
        return view

    def forget_view(self) -> None:
        """Drop the cached view, after an operation that has changed the cluster."""
        self._view = None


def with_reasons(waiting_for: str, problems: Mapping[str, str]) -> str:
    """Extend the text ``waiting_for`` with the reason why each peer is unreachable."""
    awaited, is_named, missing = waiting_for.partition(OUT_OF_REACH)
    names = {*missing.split(", "), *problems} if is_named else problems
    reasons = "; ".join(
        f"{name} ({problems[name]})" if name in problems else name
        for name in sorted(names)
    )
    return f"{awaited}{is_named or ': '}{reasons}"


def _of_proposal(error: cluster_errors.ClusterError) -> errors.RegistryError:
    if type(error) is cluster_errors.SchemaNotAgreed:
        return errors.UpgradePending(f"{error}: {ONCE_ALL_RUN_IT}")
    return _translated(error)


def _translated(error: cluster_errors.ClusterError) -> errors.RegistryError:
    return _ERRORS[type(error)](str(error))
