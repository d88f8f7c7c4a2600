"""`/cluster/members`: adds and removes replicas, for administrators."""

from collections.abc import Mapping
from types import MappingProxyType

import orjson
from aiohttp import web

from registry.config.parsers import parse_node_id
from registry.errors import InvalidField
from registry.http.answers import (
    json_response,
)
from registry.protocols.native.endpoints import Endpoints
from registry.replication.membership import Roster
from registry.services.advice import ADVICE, COMPLAINTS

# For these reasons a replica was refused before it was added.
ENDED_BY_ADDING = frozenset({"removed", "left", "not_a_member"})


class MembersApi(Endpoints):
    """Handlers for the members of the cluster."""

    def routes(self) -> list[web.RouteDef]:
        return [
            web.put("/cluster/members/{node_id}", self.add),
            web.delete("/cluster/members/{node_id}", self.remove),
        ]

    async def add(self, request: web.Request) -> web.Response:
        """``PUT /cluster/members/{node_id}``: it votes as soon as it has caught up."""
        node_id, deadline_s = self._asked(request)
        membership = self._context.membership
        roster = await membership.add_member(node_id, deadline_s=deadline_s)
        return _answer(roster, _trouble(node_id, roster))

    async def remove(self, request: web.Request) -> web.Response:
        """``DELETE /cluster/members/{node_id}``."""
        node_id, deadline_s = self._asked(request)
        membership = self._context.membership
        return _answer(await membership.remove_member(node_id, deadline_s=deadline_s))

    def _asked(self, request: web.Request) -> tuple[str, float]:
        try:
            node_id = parse_node_id(request.match_info["node_id"])
        except ValueError as error:
            raise InvalidField(f"node_id {error}", field="node_id") from None
        return node_id, self._context.deadline_s()


def _trouble(node_id: str, roster: Roster) -> dict[str, object]:
    """Return why the new member does not get in, and what to try; empty if it does."""
    code = roster.refusal
    if code in COMPLAINTS and code not in ENDED_BY_ADDING:
        text = f"{node_id} cannot join, as {COMPLAINTS[code]}: {ADVICE[code]}"
        return {"trouble": text, "trouble_code": code}
    if roster.trouble:
        text = f"{node_id} cannot be reached: {roster.trouble}"
        return {"trouble": text, "trouble_code": "out_of_reach"}
    return {}


def _answer(
    roster: Roster, trouble: Mapping[str, object] = MappingProxyType({})
) -> web.Response:
    body = {
        "epoch": roster.epoch,
        "members": roster.members,
        "joining": roster.joining,
        **trouble,
    }
    return json_response(orjson.dumps(body))
