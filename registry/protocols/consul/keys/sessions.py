"""The paths under ``/v1/session/``."""

from collections.abc import AsyncGenerator, Iterable

from msgspec.structs import replace

from registry.coordination.keys.watches import ALL_SESSIONS, Kind
from registry.errors import InvalidField, MethodNotAllowed, NotFound, UnknownSession
from registry.http.access.grants import Permission
from registry.http.answers import JSON_TYPE, Answer, Reply, Stream, body_of
from registry.http.guard import judged_grant, user_of
from registry.http.reading.json_body import optional_object
from registry.http.request import Request
from registry.http.warnings import bounded, header_of
from registry.protocols.consul import agents
from registry.protocols.consul.keys import options, permissions
from registry.protocols.consul.keys.documents import (
    boolean_reply,
    json_reply,
    session_document,
)
from registry.protocols.consul.keys.long_lists import piece_of
from registry.protocols.consul.keys.node_sessions import ends_with_node
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.consul.keys.session_checks import tie_to
from registry.protocols.consul.keys.session_terms import check_ids, terms_of
from registry.protocols.consul.writing.document import Document
from registry.protocols.consul.writing.ids import Client
from registry.protocols.consul.writing.origin import client_of
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.state.keys.records import Session, Tie

# With more sessions than this, the list is streamed, because it can reach 25 MB.
MAX_UNSTREAMED = 500
_NEVER_ENDS = "this session outlives its client: give it a TTL or a check"
_METHODS = {
    **dict.fromkeys(("create", "renew", "destroy"), "PUT"),
    **dict.fromkeys(("list", "info", "node"), "GET"),
}


class SessionPaths:
    def __init__(self, context: Context, queries: Queries) -> None:
        self._context = context
        self._queries = queries
        self._lane = context.pacer.lane("lists of sessions")

    async def create(self, request: Request) -> Answer:
        """Begin a session."""
        context = self._context
        permissions.permit_sessions(request)
        warnings: list[str] = []
        sent = optional_object(await context.read_body(request))
        grant, client = judged_grant(request), client_of(request, context.config)
        terms = terms_of(
            Document(sent, warn=warnings.append),
            owner="" if grant is None else grant.name,
        )
        own_node = terms.node or (client.machine if client.has_own_agent else "")
        terms = replace(terms, node=own_node or agents.node_of(client, context))
        if named := check_ids(terms):
            await context.barriers.barrier(context.deadline_s())
            terms = replace(terms, ties=self._ties(request, named, own_node, client))
        elif not terms.lasts_s:
            warnings.append(_NEVER_ENDS)
        session_id = await context.key_writes.open_session(
            terms,
            context.deadline_s(),
            ends_with_node=ends_with_node(terms, context, is_own_node=bool(own_node)),
            user=user_of(request),
        )
        # The warnings go only into a header. They are not in the body, because clients
        # expect no extra field there. They are not recorded for `GET /why`, because
        # clients that have no permission for keys can read that path.
        headers = tuple(header_of(bounded(warnings)).items())
        return json_reply(request, {"ID": session_id}, headers)

    def _ties(
        self, request: Request, named: list[str], node: str, client: Client
    ) -> tuple[Tie, ...]:
        """Look up each check id in ``named``, and return a ``Tie`` for each.

        A ``Tie`` makes the session end when its check fails. A check is first searched
        on ``node``, which the request has named, and then on the client's machine.
        """
        catalog, clients = self._context.catalog, [client]
        if node not in ("", self._context.node_id):
            clients.insert(0, Client(node=node))
        known = (
            *permissions.patterns(request, Permission.REGISTER),
            *permissions.patterns(request, Permission.DISCOVER),
        )
        return tuple([tie_to(each, catalog, clients, known) for each in named])

    async def renew(self, request: Request) -> Answer:
        """Restart the TTL of a session."""
        context, session_id = self._context, _id_of(request)
        permissions.permit_sessions(request)
        client, deadline_s = permissions.client_name(request), context.deadline_s()
        session = await context.key_writes.renew(session_id, client, deadline_s)
        if session is None:
            raise UnknownSession(f"Session id '{shown(session_id)[1:-1]}' not found")
        return json_reply(request, [session_document(session)])

    async def destroy(self, request: Request) -> Answer:
        """End a session."""
        context, session_id = self._context, _id_of(request)
        permissions.permit_sessions(request)
        await context.key_writes.destroy(
            session_id,
            permissions.client_name(request),
            permissions.patterns(request, Permission.WRITE_KEYS),
            context.deadline_s(),
        )
        return boolean_reply(is_true=True)

    async def info(self, request: Request) -> Answer:
        """Return one session, or an empty list if it is unknown."""
        session_id, queries = _id_of(request), self._queries
        await queries.reach(request)
        store = self._context.keys.store
        session = store.sessions.get(session_id)
        position = store.sessions_changed_at if session is None else session.created_at
        if held := queries.held(request, (Kind.SESSION, session_id), position):
            return held
        found = [] if session is None else [session_document(session)]
        return json_reply(request, found, queries.headers(position))

    async def of_node(self, request: Request) -> Answer:
        """List the sessions of a node."""
        if not (node := request.match_info["node"]):
            raise InvalidField("Missing node name", field="node")
        return await self.of_all(request, node.lower())

    async def of_all(self, request: Request, node: str = "") -> Answer:
        """List the sessions."""
        queries = self._queries
        await queries.reach(request)
        store = self._context.keys.store
        position = store.sessions_changed_at
        if held := queries.held(request, ALL_SESSIONS, position):
            return held
        sessions, is_pretty = list(store.sessions.values()), "pretty" in request.query
        headers = (*queries.headers(position), JSON_TYPE)
        pieces = self._listed(sessions, node, is_pretty=is_pretty)
        if len(sessions) > MAX_UNSTREAMED:
            return Stream(headers, pieces)
        return Reply(200, headers, body_of([piece async for piece in pieces]))

    async def _listed(
        self, sessions: Iterable[Session], node: str, *, is_pretty: bool
    ) -> AsyncGenerator[bytes]:
        yield b"["
        is_first = True
        async for some in self._lane.slices(sessions):
            wanted = [s for s in some if not node or s.terms.node.lower() == node]
            if piece := piece_of(map(session_document, wanted), is_pretty=is_pretty):
                yield piece[1:] if is_first else piece
                is_first = False
        yield b"\n]" if is_pretty and not is_first else b"]"

    async def unknown(self, request: Request) -> Answer:
        """Refuse an unknown path, or a known path with the wrong method.

        A wrong method gets 405, because a client would take a 404 to mean that its
        session has ended.
        """
        method = _METHODS.get(request.match_info["path"].partition("/")[0])
        if method is not None and method != request.method:
            raise MethodNotAllowed(f"use {method}", allow=(method,))
        raise NotFound(
            "Use PUT with session/create, renew/ID or destroy/ID, or GET with"
            " session/list, info/ID or node/NODE."
        )


def _id_of(request: Request) -> str:
    if session_id := request.match_info["id"]:
        return session_id[: options.MAX_SESSION_ID_CHARS]
    raise InvalidField("Missing session", field="id")
