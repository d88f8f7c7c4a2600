"""`/cluster/members`: adds and removes replicas, for administrators."""

import orjson
from aiohttp import web

from registry.diagnosis.advice import ADVICE, COMPLAINTS
from registry.http.answers import json_response
from registry.ports import Roster
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages.parameters import NODE_ID

# Refusals from before the replica was added, which no longer apply.
ENDED_BY_ADDING = frozenset({"removed", "left", "not_a_member"})


class MembersApi(Endpoints):
    """Handlers for the members of the cluster."""

    @handles("PUT /cluster/members/{node_id}")
    async def add(self, request: web.Request) -> web.Response:
        """Add a replica to the cluster."""
        node_id, deadline_s = NODE_ID.read(request), self._context.deadline_s()
        consensus = self._context.consensus
        roster = await consensus.add_member(node_id, deadline_s=deadline_s)
        return _answer(roster, **_trouble(node_id, roster))

    @handles("DELETE /cluster/members/{node_id}")
    async def remove(self, request: web.Request) -> web.Response:
        node_id, deadline_s = NODE_ID.read(request), self._context.deadline_s()
        consensus = self._context.consensus
        return _answer(await consensus.remove_member(node_id, deadline_s=deadline_s))


def _trouble(node_id: str, roster: Roster) -> dict[str, object]:
    """Return why the new member cannot join, and what to try; empty if it can."""
    code = roster.refusal
    if code in COMPLAINTS and code not in ENDED_BY_ADDING:
        text = f"{node_id} cannot join, as {COMPLAINTS[code]}: {ADVICE[code]}"
        return {"trouble": text, "trouble_code": code}
    if roster.trouble:
        text = f"{node_id} cannot be reached: {roster.trouble}"
        return {"trouble": text, "trouble_code": "out_of_reach"}
    return {}


def _answer(roster: Roster, **trouble: object) -> web.Response:
    body = {
        "epoch": roster.epoch,
        "members": roster.members,
        "joining": roster.joining,
        **trouble,
    }
    return json_response(orjson.dumps(body))
