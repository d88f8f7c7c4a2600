"""This replica's identity, and how it changes: on disk first, then in memory."""

import asyncio
from collections.abc import Callable

import msgspec

from cluster.identity import Identity, Standing
from cluster.members import Members
from cluster.ports import Report
from cluster.raft.core import RaftCore
from cluster.raft.log_writer import LogWriter


class DurableIdentity:
    """Holds this replica's identity, and writes each change to disk before using it.

    Invariant: ``identity`` is on disk. ``changed()`` is called after each change.
    """

    def __init__(
        self,
        identity: Identity,
        writer: LogWriter,
        changed: Callable[[], None],
        report: Report,
    ) -> None:
        self.identity = identity
        # The last identity that was submitted for writing. It may not be on disk yet.
        self._newest = identity
        self._writer = writer
        self._changed = changed
        self._report = report

    def adopt(
        self, identity: Identity, done: Callable[[], None] = lambda: None
    ) -> None:
        """Write ``identity`` to the disk, then use it, then call ``done``."""
        self._newest = identity

        def written() -> None:
            former, self.identity = self.identity, identity
            if former.standing is not identity.standing:
                self._report("standing changed", {"standing": str(identity.standing)})
            self._changed()
            done()

        self._writer.write_identity(identity, written)

    def follow(self, member_list: Members) -> None:
        """Adopt a newer list of members, which the cluster has committed."""
        if member_list.epoch > self._newest.epoch:
            fields: dict[str, object] = {
                "epoch": member_list.epoch,
                "members": member_list.ids,
            }
            if member_list.joining:
                fields["joining"] = member_list.joining
            self._report("members changed", fields)
            self.adopt(self._newest.with_members(member_list))

    async def become_member(self, core: RaftCore) -> None:
        """Turn this joining replica into a full member, which votes in later terms.

        It must not vote in the current term, because it may have voted in that term
        before its disk was lost.
        """
        me = self.identity
        core.adopt_vote(core.leader or me.node_id)
        await self._writer.wait_synced()
        member = msgspec.structs.replace(self._newest, standing=Standing.MEMBER)
        # Use an event, because this task may be cancelled before the write ends.
        # Setting the result of a cancelled future would raise an error.
        written = asyncio.Event()
        self.adopt(member, written.set)
        await written.wait()
