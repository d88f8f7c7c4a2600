"""`/keys` and `/sessions`: what the console and the doctor show of keys. No values.

Programs read and write keys through Consul's API. These lists are for people, who also
need them while there is no leader. So they take no barrier unless the client asks.
"""

from bisect import bisect_right
from collections.abc import Sequence
from functools import partial
from heapq import nsmallest
from itertools import islice
from operator import attrgetter

import orjson
from aiohttp import web

from registry.http.access.grants import EVERY, Right
from registry.http.answers import json_response, read_headers
from registry.http.guard import judged_grant, may
from registry.keys.folders import Folders
from registry.keys.state.records import Pair, Session
from registry.names.hidden_names import token_name_for
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import options
from registry.protocols.native.messages.render import timestamp

# The default limit of a page.
SHOWN = 100
# The keys that are named for each session.
MAX_NAMED_KEYS = 10


class KeysApi(Endpoints):
    """Handlers that list keys and sessions, within the client's ``read_keys``."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._lane = context.pacer.lane("keys for people")
        context.metrics.register_source(context.key_meter.counters)

    @handles("GET /keys")
    async def keys(self, request: web.Request) -> web.Response:
        """List one level of the keys with a prefix."""
        context, query = self._context, request.query
        prefix = options.KEY_PREFIX.read(query) or ""
        after = options.AFTER_KEY.read(query) or ""
        limit = options.LIMIT.read(query) or SHOWN
        with_sizes = options.FOLDER_SIZES.read(query)
        provenance = await context.reach(options.consistency(request.rel_url))
        headers = read_headers(context.catalog.index, provenance)
        tree = Folders(context.keys, readable_keys(request), self._lane)
        keys: list[dict[str, object]] = []
        folders: list[dict[str, object]] = []
        document: dict[str, object] = {
            "folders": folders,
            "keys": keys,
            "whole": tree.is_whole(prefix),
        }
        async for one in self._lane.paced(tree.entries(prefix, after)):
            if len(keys) + len(folders) == limit:
                document["next"] = after
                break
            if isinstance(one, Pair):
                keys.append(self._key_fields(one))
                after = one.key
            else:
                folders.append({"name": one, "key_count": tree.count(one)})
                if with_sizes:
                    folders[-1]["size_bytes"] = await tree.size_bytes(one)
                after = one
        return json_response(orjson.dumps(document), headers)

    @handles("GET /sessions")
    async def sessions(self, request: web.Request) -> web.Response:
        """List the sessions, oldest first. As in Consul, each reader of keys may."""
        context, query = self._context, request.query
        after = int(options.AFTER_SESSION.read(query) or 0)
        limit = options.LIMIT.read(query) or SHOWN
        only_endless = options.ENDLESS.read(query)
        provenance = await context.reach(options.consistency(request.rel_url))
        headers = read_headers(context.catalog.index, provenance)
        sessions: list[Session] = []
        if readable_keys(request) and only_endless:
            sessions = context.key_meter.endless_sessions()
        elif readable_keys(request):
            sessions = list(context.keys.store.sessions.values())
        start = bisect_right(sessions, after, key=attrgetter("created_at"))
        page = self._lane.paced(islice(sessions, start, start + limit))
        document: dict[str, object] = {
            "sessions": [await self._session_fields(request, one) async for one in page]
        }
        if start + limit < len(sessions):
            document["next"] = str(sessions[start + limit - 1].created_at)
        return json_response(orjson.dumps(document), headers)

    def _key_fields(self, pair: Pair) -> dict[str, object]:
        fields: dict[str, object] = {"name": pair.key, "size_bytes": len(pair.value)}
        if (
            holder := self._context.keys.store.sessions.get(pair.session_id)
        ) is not None:
            terms = holder.terms
            fields["holder"] = {"id": holder.id, "name": terms.name, "node": terms.node}
        return fields

    async def _session_fields(
        self, request: web.Request, session: Session
    ) -> dict[str, object]:
        terms = session.terms
        checks = (*terms.checks, *terms.node_checks, *terms.service_checks)
        held = list(self._context.keys.store.held.get(session.id, ()))
        seen = [
            key
            async for key in self._lane.paced(held)
            if may(request, Right.READ_KEYS, key)
        ]
        grant, sees = judged_grant(request), partial(may, request, Right.DISCOVER)
        named = nsmallest(MAX_NAMED_KEYS, seen)
        shares_right = (grant is not None and grant.name == terms.owner) or any(
            may(request, Right.WRITE_KEYS, key) for key in (EVERY, *named)
        )
        return {
            "id": session.id,
            "name": terms.name,
            "node": terms.node,
            "owner": token_name_for(terms.owner, sees, shares_right=shares_right),
            "ttl": terms.ttl_text if terms.lasts_s else "",
            "checks": list(dict.fromkeys(checks)),
            "endless": not session.can_end,
            "deletes_keys": terms.deletes_keys,
            "created": timestamp(session.created_ms),
            "keys": named,
            "key_count": len(held),
        }


def readable_keys(request: web.Request) -> Sequence[str]:
    """Return the keys and prefixes that the client may read."""
    grant = judged_grant(request)
    if grant is None or grant.is_admin:
        return (EVERY,)
    return grant.services.get(Right.READ_KEYS, ())
