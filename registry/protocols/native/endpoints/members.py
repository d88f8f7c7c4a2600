"""`/cluster/members`: adds and removes replicas, for administrators."""

from aiohttp import web

from registry.errors import AskAnotherMember, ChangeRefused, InvalidField, UnknownMember
from registry.http.access.rules import ADMIN
from registry.http.answers import struct_response
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages.parameters import NODE_ID
from registry.protocols.native.problems import Problems
from registry.wire.advice import ADVICE, COMPLAINTS
from registry.wire.cluster import Roster, RosterAfterAdding

# These codes say that a replica could not join because it is not a member, or is no
# longer one. Adding the replica as a member solves exactly that. So the response to
# adding a replica does not report these codes as trouble.
ENDED_BY_ADDING = frozenset({"removed", "left", "not_a_member"})

_MEMBERS: Problems = (*problems.WRITE, InvalidField, ChangeRefused, AskAnotherMember)


class MembersApi(Endpoints):
    """Handlers for the members of the cluster."""

    subject = "Running"

    @Endpoint(
        "PUT /cluster/members/{node_id}",
        "Add a replica. It votes as soon as it has caught up",
        rule=ADMIN,
        answer=RosterAfterAdding,
        refused=_MEMBERS,
    )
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

    @Endpoint(
        "DELETE /cluster/members/{node_id}",
        "Remove a replica",
        rule=ADMIN,
        answer=Roster,
        refused=(*_MEMBERS, UnknownMember),
    )
    async def remove(self, request: web.Request) -> web.Response:
        node_id, deadline_s = NODE_ID.read(request), self._context.deadline_s()
        consensus = self._context.consensus
        now = await consensus.remove_member(node_id, deadline_s=deadline_s)
        roster = Roster(now.epoch, list(now.members), list(now.joining))
        return struct_response(roster)
