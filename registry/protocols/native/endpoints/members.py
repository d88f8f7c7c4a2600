"""`/cluster/members`: adds and removes replicas, for administrators."""

from aiohttp import web

from registry.advice import ADVICE, COMPLAINTS
from registry.http.answers import struct_response
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages.parameters import NODE_ID
from registry.wire.cluster import Roster, RosterAfterAdding

# Refusals from before the replica was added, which no longer apply.
ENDED_BY_ADDING = frozenset({"removed", "left", "not_a_member"})


class MembersApi(Endpoints):
    """Handlers for the members of the cluster."""

    @handles("PUT /cluster/members/{node_id}")
    async def add(self, request: web.Request) -> web.Response:
        """Add a replica to the cluster."""
        node_id, deadline_s = NODE_ID.read(request), self._context.deadline_s()
        consensus = self._context.consensus
        now = await consensus.add_member(node_id, deadline_s=deadline_s)
        roster = RosterAfterAdding(now.epoch, list(now.members), list(now.joining))
        if (code := now.refusal) in COMPLAINTS and code not in ENDED_BY_ADDING:
            why = f"{COMPLAINTS[code]}: {ADVICE[code]}"
            roster.trouble = f"{node_id} cannot join, as {why}"
            roster.trouble_code = code
        elif now.trouble:
            roster.trouble = f"{node_id} cannot be reached: {now.trouble.text}"
            roster.trouble_code = "out_of_reach"
        return struct_response(roster)

    @handles("DELETE /cluster/members/{node_id}")
    async def remove(self, request: web.Request) -> web.Response:
        node_id, deadline_s = NODE_ID.read(request), self._context.deadline_s()
        consensus = self._context.consensus
        now = await consensus.remove_member(node_id, deadline_s=deadline_s)
        roster = Roster(now.epoch, list(now.members), list(now.joining))
        return struct_response(roster)
