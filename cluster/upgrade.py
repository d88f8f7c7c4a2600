"""Which schema may be written during a rolling upgrade.

    new cluster --all members are connected--> the newest schema that all understand
    schema n --all members upgraded, and an operator finalizes--> the newest schema

In a new cluster, requests wait until the members have agreed on a first schema
(`describe.awaits_schema`). If a member is lost before that agreement, the cluster
starts to serve requests after a few seconds. But it refuses commands of newer schemas
until that member is back, since the member's version is unknown.

Until `finalize`, a replica can be downgraded to the former version, and can still read
the whole log. Afterwards, the log may contain commands that the former version does not
know.
"""

import asyncio
from collections.abc import Iterable

from cluster.errors import MembersUnknown, OutcomeUnknown, SchemaNotAgreed
from cluster.ledger import Ledger
from cluster.raft.peers import Peers
from cluster.status import MemberView
from cluster.waiters import IndexWaiters

# The schema of a new cluster, before its members have agreed on one.
NONE_YET = 1
# A new cluster agrees on its first schema only when all members are connected. While a
# member is unreachable, a command waits at most this long for the agreement. The wait
# is short because that member may be gone for days.
MISSING_FOR_S = 1.0


class SchemaAgreement:
    """Decides, on one replica, when the cluster may move to a newer schema.

    ``schema`` is the newest schema that this replica understands.
    """

    def __init__(self, ledger: Ledger, schema: int, waiters: IndexWaiters) -> None:
        self._ledger = ledger
        self._schema = schema
        self._waiters = waiters
        # While ``finalize`` is running, this is the newer schema that it wants the
        # cluster to switch to. Otherwise it is 0.
        self._final = 0

    def raise_to(self, peers: Peers, *, leads: bool) -> int:
        """Return the newer schema that the cluster should switch to, or 0.

        This replica's next batch of commands proposes the switch. The result is 0 if no
        switch is due.
        """
        written = self._ledger.min_schema
        if written >= self._schema:
            return 0
        if self._final > written:
            return self._final
        if not leads or written != NONE_YET or peers.missing():
            return 0
        common = min([self._schema, *peers.schemas().values()])
        return common if common > written else 0

    async def demand(self, schema: int, peers: Peers, deadline_s: float) -> None:
        """Check that the cluster allows commands that need ``schema``.

        Raises SchemaNotAgreed if the cluster still uses an older schema. If the cluster
        is new and has not agreed on any schema yet, this first waits for the agreement.
        That takes only moments if all members are running.
        """
        if peers.missing():
            soon_s = asyncio.get_running_loop().time() + MISSING_FOR_S
            deadline_s = min(deadline_s, soon_s)
        while (written := self._ledger.min_schema) < schema:
            if written != NONE_YET:
                raise SchemaNotAgreed(
                    f"this write needs schema {schema}, but schema {written} is"
                    " written until the upgrade of all members is finalized"
                )
            if not await self._applied_more(deadline_s):
                missing = ", ".join(peers.missing()) or "one of them"
                raise MembersUnknown(
                    "this new cluster does not know yet which schema all of its members"
                    f" understand: start {missing}, then try again"
                )

    async def finalize(
        self, peers: Peers, readers: Iterable[MemberView], *, deadline_s: float
    ) -> int:
        """Allow the newest schema to be written, and return it.

        Call ``Replica.barrier`` first, so that this replica is up to date. Raises
        SchemaNotAgreed, which names the members that must first be upgraded or reached.
        Raises OutcomeUnknown at the deadline; the call may then be repeated.
        """
        if missing := peers.missing():
            raise SchemaNotAgreed(
                f"{', '.join(missing)} cannot be reached: every member must report the"
                " schema that it understands"
            )
        known = {**peers.schemas(), "this replica": self._schema}
        newest = max(known.values())
        known |= {f"read replica {one.node_id}": one.schema or 0 for one in readers}
        if old := [name for name, schema in sorted(known.items()) if schema < newest]:
            raise SchemaNotAgreed(
                f"{', '.join(old)} must be upgraded first: another member understands"
                f" schema {newest}"
            )
        self._final = newest
        try:
            while self._ledger.min_schema < newest:
                if not await self._applied_more(deadline_s):
                    raise OutcomeUnknown("not confirmed until the deadline: ask again")
        finally:
            self._final = 0
        return newest

    async def _applied_more(self, deadline_s: float) -> bool:
        return await self._waiters.wait(self._ledger.index + 1, deadline_s)
