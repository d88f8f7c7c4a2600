"""`/keys` and `/sessions`: lists for the console and the doctor, without values.

Programs read and write keys through Consul's API. These lists are for people, who also
need them while there is no leader. The handlers therefore do not wait to catch up with
the leader, unless the client asks for a consistent read.
"""

from bisect import bisect_right
from collections.abc import Sequence
from heapq import nsmallest
from itertools import islice
from operator import attrgetter

from aiohttp import web

from registry.coordination.keys.folders import Folders
from registry.discovery.hidden_names import token_name_for
from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import Rule
from registry.http.answers import read_headers, struct_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, may, seen_by
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options
from registry.state.keys.records import Pair, Session
from registry.wire.keys import KeyFolder, KeyHolder, KeyName, Keys, KeySession, Sessions
from registry.wire.times import time_of

# The default number of items in one response.
SHOWN = 100
# A response names at most this many keys of each session.
MAX_NAMED_KEYS = 10

# The handlers restrict the results to the keys that the client's token may read.
READ_SOME_KEYS = Rule(Permission.READ_KEYS)


class KeysApi(Endpoints):
    """Handlers that list keys and sessions.

    The client's permission ``read_keys`` decides which keys it sees.
    """

    subject = "Keys"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._lane = context.pacer.lane("keys for people")
        context.metrics.register_source(context.key_meter.counters)

    @Endpoint(
        "GET /keys",
        "The names and sizes of keys, by folder. Consul's API has their values",
        rule=READ_SOME_KEYS,
        priority=Priority.COSTLY,
        takes=(
            options.KEY_PREFIX,
            options.FOLDER_SIZES,
            options.AFTER_KEY,
            options.LIMIT,
            *options.CONSISTENCY,
        ),
        answer=Keys,
        refused=problems.READ,
    )
    async def keys(self, request: web.Request) -> web.Response:
        """List the keys and folders directly under a prefix."""
        context, query = self._context, request.query
        prefix = options.KEY_PREFIX.read(query) or ""
        after = options.AFTER_KEY.read(query) or ""
        limit = options.LIMIT.read(query) or SHOWN
        with_sizes = options.FOLDER_SIZES.read(query)
        provenance = await context.reach(options.consistency(request.rel_url))
        headers = read_headers(context.catalog.index, provenance)
        tree = Folders(context.keys, readable_keys(request), self._lane)
        page = Keys(folders=[], keys=[], whole=tree.is_whole(prefix))
        async for one in self._lane.paced(tree.entries(prefix, after)):
            if len(page.keys) + len(page.folders) == limit:
                page.next = after
                break
            if isinstance(one, Pair):
                page.keys.append(self._key(one))
                after = one.key
            else:
                page.folders.append(KeyFolder(one, key_count=tree.count(one)))
                if with_sizes:
                    page.folders[-1].size_bytes = await tree.size_bytes(one)
                after = one
        return struct_response(page, headers)

    @Endpoint(
        "GET /sessions",
        "The sessions, oldest first, with the keys that they hold",
        rule=READ_SOME_KEYS,
        priority=Priority.COSTLY,
        takes=(
            options.ENDLESS,
            options.AFTER_SESSION,
            options.LIMIT,
            *options.CONSISTENCY,
        ),
        answer=Sessions,
        refused=problems.READ,
    )
    async def sessions(self, request: web.Request) -> web.Response:
        """List the sessions, oldest first.

        As in Consul, a client that may read at least one key sees all sessions.
        """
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
        shown = self._lane.paced(islice(sessions, start, start + limit))
        page = Sessions([await self._session(request, one) async for one in shown])
        if start + limit < len(sessions):
            page.next = str(sessions[start + limit - 1].created_at)
        return struct_response(page, headers)

    def _key(self, pair: Pair) -> KeyName:
        key = KeyName(pair.key, size_bytes=len(pair.value))
        if holder := self._context.keys.store.sessions.get(pair.session_id):
            key.holder = KeyHolder(holder.id, holder.terms.name, holder.terms.node)
        return key

    async def _session(self, request: web.Request, session: Session) -> KeySession:
        terms = session.terms
        checks = (*terms.checks, *terms.node_checks, *terms.service_checks)
        held = list(self._context.keys.store.held.get(session.id, ()))
        seen = [
            key
            async for key in self._lane.paced(held)
            if may(request, Permission.READ_KEYS, key)
        ]
        grant, sees = judged_grant(request), seen_by(request)
        named = nsmallest(MAX_NAMED_KEYS, seen)
        shares_permission = (grant is not None and grant.name == terms.owner) or any(
            may(request, Permission.WRITE_KEYS, key) for key in (EVERY, *named)
        )
        return KeySession(
            id=session.id,
            name=terms.name,
            node=terms.node,
            owner=token_name_for(
                terms.owner, sees, shares_permission=shares_permission
            ),
            ttl=terms.ttl_text if terms.lasts_s else "",
            checks=list(dict.fromkeys(checks)),
            endless=not session.can_end,
            deletes_keys=terms.deletes_keys,
            created=time_of(session.created_ms),
            keys=named,
            key_count=len(held),
        )


def readable_keys(request: web.Request) -> Sequence[str]:
    """Return the keys and prefixes that the client may read."""
    grant = judged_grant(request)
    if grant is None or grant.is_admin:
        return (EVERY,)
    return grant.services.get(Permission.READ_KEYS, ())
