"""The paths under ``/v1/session/``."""

from collections.abc import Iterable

import orjson

from registry.errors import InvalidField, NotFound, SessionRefused, UnknownSession
from registry.http.access.grants import Right
from registry.http.answers import JSON_TYPE, Answer, Reply, body_of
from registry.http.guard import judged_grant
from registry.http.reading.json_body import optional_object
from registry.http.request import Request
from registry.http.warnings import warn
from registry.keys.records import Session, Terms
from registry.protocols.consul.keys import options, rights
from registry.protocols.consul.keys.documents import (
    boolean_reply,
    json_reply,
    session_document,
)
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.consul.writing.document import Document, go_seconds
from registry.protocols.consul.writing.origin import client_of
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.services.keys.watches import ALL_SESSIONS, Kind

# As in Consul, a session lives for twice its TTL. Patroni counts on that: with less,
# its primary would still take writes when the next one is promoted.
TTL_FACTOR = 2
MIN_TTL_S, MAX_TTL_S = 1.0, 86_400.0
DEFAULT_LOCK_DELAY_S, MAX_LOCK_DELAY_S = 15.0, 60.0
MAX_TEXT_CHARS = 512
# Consul's check of a node's agent. There are no agents here, so it always passes.
AGENT_CHECK = "serfHealth"


class SessionPaths:
    def __init__(self, context: Context, queries: Queries) -> None:
        self._context = context
        self._queries = queries
        self._lane = context.pacer.lane("lists of sessions")

    async def create(self, request: Request) -> Answer:
        """Begin a session."""
        context = self._context
        rights.permit_sessions(request)
        document = Document(optional_object(await context.read_body(request)))
        terms = self._terms(request, document)
        if not terms.lasts_s and not terms.ties:
            warn(request, "this session outlives its client: give it a TTL or a check")
        session_id = await context.key_writes.open_session(terms, context.deadline_s())
        return json_reply(request, {"ID": session_id})

    def _terms(self, request: Request, document: Document) -> Terms:
        behavior = document.text("Behavior", MAX_TEXT_CHARS)
        if behavior not in ("", "release", "delete"):
            raise SessionRefused(f"Invalid Behavior setting {shown(behavior)}")
        grant, client = judged_grant(request), client_of(request, self._context.config)
        agent = client.machine if client.has_own_agent else self._context.node_id
        ttl_text = document.text("TTL", MAX_TEXT_CHARS)
        for field in ("Checks", "NodeChecks", "ServiceChecks"):
            if document.get(field) not in (None, [AGENT_CHECK]):
                raise SessionRefused(f"Missing check in {field}")
        return Terms(
            lasts_s=TTL_FACTOR * _ttl_s(ttl_text),
            lock_delay_s=_lock_delay_s(document),
            deletes_keys=behavior == "delete",
            owner="" if grant is None else grant.name,
            name=document.text("Name", MAX_TEXT_CHARS),
            node=document.text("Node", MAX_TEXT_CHARS) or agent,
            ttl_text=ttl_text,
            node_checks=(AGENT_CHECK,),
        )

    async def renew(self, request: Request) -> Answer:
        """Let the time of a session begin again."""
        context, session_id = self._context, _id_of(request)
        rights.permit_sessions(request)
        client, deadline_s = rights.client_name(request), context.deadline_s()
        session = await context.key_writes.renew(session_id, client, deadline_s)
        if session is None:
            raise UnknownSession(f"Session id '{shown(session_id)[1:-1]}' not found")
        return json_reply(request, [session_document(session)])

    async def destroy(self, request: Request) -> Answer:
        """End a session."""
        context, session_id = self._context, _id_of(request)
        rights.permit_sessions(request)
        await context.key_writes.destroy(
            session_id,
            rights.client_name(request),
            rights.patterns(request, Right.WRITE_KEYS),
            context.deadline_s(),
        )
        return boolean_reply(is_true=True)

    async def info(self, request: Request) -> Answer:
        """Show one session; an unknown one is an empty list."""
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
        pieces = await self._listed(list(store.sessions.values()), node)
        return Reply(200, (*queries.headers(position), JSON_TYPE), body_of(pieces))

    async def _listed(self, sessions: Iterable[Session], node: str) -> list[bytes]:
        pieces = [b"["]
        async for some in self._lane.slices(sessions):
            wanted = [s for s in some if not node or s.terms.node.lower() == node]
            if wanted:
                listed = orjson.dumps(list(map(session_document, wanted)))[1:-1]
                pieces.append(b"," + listed if len(pieces) > 1 else listed)
        return [*pieces, b"]"]

    async def unknown(self, _request: Request) -> Answer:
        """Refuse another path, or another method."""
        raise NotFound(
            "Use PUT with session/create, renew/ID or destroy/ID, or GET with"
            " session/list, info/ID or node/NODE."
        )


def _id_of(request: Request) -> str:
    if session_id := request.match_info["id"]:
        return session_id[: options.MAX_SESSION_ID_CHARS]
    raise InvalidField("Missing session", field="id")


def _ttl_s(text: str) -> float:
    """Return a TTL; 0 if there is none. Patroni matches the first words of an error."""
    if (ttl_s := go_seconds(text or "0")) is None:
        raise SessionRefused(f"Session TTL {shown(text)} invalid: write it as 30s")
    if ttl_s and not MIN_TTL_S <= ttl_s <= MAX_TTL_S:
        raise SessionRefused(
            f"Invalid Session TTL '{round(ttl_s * 1e9)}', must be between [1s=24h0m0s]"
        )
    return ttl_s


def _lock_delay_s(document: Document) -> float:
    if not document.has("LockDelay"):
        return DEFAULT_LOCK_DELAY_S
    if (delay_s := go_seconds(document.get("LockDelay") or 0)) is None:
        raise document.invalid("LockDelay", 'must be a duration, such as "15s"')
    if 0 < delay_s < 1e-6:  # Consul takes a number below 1,000 for seconds.
        delay_s = round(delay_s * 1e9)
    return min(max(0.0, delay_s), MAX_LOCK_DELAY_S)
