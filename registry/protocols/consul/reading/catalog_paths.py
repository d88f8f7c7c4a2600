"""`GET /v1/catalog/…` and `GET /v1/health/…`: the reads that can wait for a change."""

import asyncio
import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial

import orjson
from aiohttp import web
from msgspec import structs

from registry.catalog.indexes import host_value
from registry.errors import IndexUnknownHistory, InvalidField
from registry.http.access.grants import Right
from registry.http.access.rules import KNOWN, Rule
from registry.http.answers import pieces_response
from registry.http.connections.request_queue import Priority
from registry.http.mounts import Route
from registry.protocols.consul import nodes
from registry.protocols.consul.conventions import query_headers
from registry.protocols.consul.reading import options, queries
from registry.protocols.consul.reading.checks import CRITICAL, PASSING, WARNING
from registry.protocols.consul.reading.documents import node_id
from registry.protocols.consul.reading.entries import agent_entry
from registry.protocols.consul.reading.live_query import (
    FIRST_INDEX,
    LiveQuery,
    QueryResult,
)
from registry.protocols.consul.reading.queries import Listing, Query
from registry.protocols.consul.reading.query_cache import QueryCache
from registry.protocols.consul.writing.origin import client_of
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.services.discovery import Consistency
from registry.services.watch import LATE_WAIT_S

# A share of the wait, so that clients that came together do not return together.
JITTER = 1 / 16


def _named(request: web.Request) -> Iterable[str]:
    """Accept any text: a name that no service can have gets an empty list."""
    return (request.match_info["service_name"],)


NAMED = Rule(Right.DISCOVER, _named)

_PATHS: dict[str, Listing] = {
    "/v1/health/service/{service_name}": queries.HEALTH_SERVICE,
    "/v1/health/checks/{service_name}": queries.CHECKS,
    "/v1/health/state/{state}": queries.ALL_CHECKS,
    "/v1/health/node/{node:.+}": queries.ALL_CHECKS,
    "/v1/catalog/service/{service_name}": queries.CATALOG_SERVICE,
    "/v1/catalog/services": queries.SERVICES,
    "/v1/catalog/nodes": queries.NODES,
    "/v1/catalog/node/{node:.+}": queries.NODE,
    "/v1/catalog/node-services/{node:.+}": queries.NODE_SERVICES,
}
_NODE_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_STATES = {"any": "", PASSING: PASSING, WARNING: WARNING, CRITICAL: CRITICAL}


class CatalogPaths:
    """In lists of several services, a token sees only those that it may discover."""

    def __init__(
        self,
        context: Context,
        cache: QueryCache,
        replicas: Callable[[], tuple[tuple[str, str], ...]],
    ) -> None:
        self._replicas = replicas
        self._context = context
        self._catalog = context.catalog
        self._cache = cache
        self._is_stopping = False

    def routes(self) -> list[Route]:
        """Return the paths of these handlers."""
        routes = []
        for path, listing in _PATHS.items():
            is_named = "{service_name}" in path
            # Lists of all services are cached, and gateways need them: none is refused.
            access = (NAMED, Priority.FIRST) if is_named else (KNOWN, Priority.WATCH)
            routes.append(Route("GET", path, partial(self._read, listing), *access))
        return routes

    def end_watches(self) -> None:
        """Answer all requests that wait, as this replica stops."""
        self._is_stopping = True
        for watcher in self._cache.watchers():
            _wake(watcher)

    async def _read(self, listing: Listing, request: web.Request) -> web.Response:
        query, blocking = self._query(listing, request), options.blocking(request)
        is_consistent = await self._reach(request)
        known = await self._confirmed(blocking.index)
        with self._cache.using(query) as live:
            answer = await self._cache.answer(live)
            if answer.index <= known <= answer.ceiling:
                del answer  # The body may be large, and the wait may take minutes.
                await self._wait(request, live, known, blocking.wait_s)
                await self._reach(request)
                answer = await self._cache.answer(live)
                answer = replace(answer, index=max(answer.index, known))
            if listing is queries.NODES:
                answer = self._with_own_node(request, live, answer)
        return self._response(answer, is_consistent=is_consistent)

    def _own_node(self, request: web.Request) -> str:
        """Return the node of the client's own agent; empty if it has none."""
        client = client_of(request, self._context.config)
        return client.machine if client.has_own_agent else ""

    def _of_node(self, query: Query, request: web.Request) -> Query:
        """Aim a query at the node in the path, which `agent/self` may have named."""
        node, own = request.match_info["node"].lower(), self._own_node(request)
        agents = tuple(
            (name, host)
            for name, host in (*self._replicas(), (own, own))
            if name and node in (name.lower(), node_id(name))
        )
        query = structs.replace(query, node=node, agents=agents)
        if agents:
            name, host = agents[0]
            replica = None if name == own else (name, host_value(host))
            return structs.replace(query, node=name.lower(), replica=replica)
        # Only a search finds an ID. A node with such a name needs none.
        is_id = _NODE_ID.fullmatch(node) and not nodes.is_known(self._catalog, node)
        return structs.replace(query, is_by_id=bool(is_id))

    def _with_own_node(
        self, request: web.Request, live: LiveQuery, answer: QueryResult
    ) -> QueryResult:
        """Add the client's node here, so that all clients still share one query."""
        own = self._own_node(request)
        is_missing = own and not live.shows((own,))
        for _, node in live.query.items(agent_entry(own, own)) if is_missing else ():
            first, *rest = answer.pieces
            comma = b"" if first == b"[]" else b","
            first = b"[" + orjson.dumps(node) + comma + first[1:]
            return replace(answer, pieces=[first, *rest])
        return answer

    def _query(self, listing: Listing, request: web.Request) -> Query:
        path = request.match_info
        state = path.get("state", "any")
        if state not in _STATES:
            raise InvalidField(
                f"Invalid check state {shown(state)}: use {', '.join(_STATES)}",
                field="state",
            )
        is_health = listing is queries.HEALTH_SERVICE
        has_tags = is_health or listing is queries.CATALOG_SERVICE
        query = Query(
            listing,
            self._context.config.consul.datacenter,
            service=path.get("service_name", ""),
            tags=options.tags(request) if has_tags else frozenset(),
            node_meta=options.node_meta(request),
            status=_STATES[state],
            only_passing=is_health and options.flag(request, "passing"),
            filter=options.filter_of(request, listing.fields),
            is_pretty="pretty" in request.query,
            readable=options.readable(request),
            agents=self._replicas() if listing is queries.NODES else (),
        )
        return self._of_node(query, request) if "node" in path else query

    async def _reach(self, request: web.Request) -> bool:
        """Wait until this replica may answer (I10); True if the read is consistent."""
        discovery = self._context.discovery
        max_stale_s = options.duration_s(request, "max_stale")
        is_too_old = 0 < max_stale_s < discovery.silent_ms() / 1000
        wanted = Consistency(consistent=options.is_consistent(request) or is_too_old)
        await self._context.reach(wanted)
        return wanted.consistent

    async def _confirmed(self, index: int) -> int:
        """Catch up with a client's index. Return it, or 0 if the log never had it."""
        if index > FIRST_INDEX:
            try:
                await self._context.watch.confirm(
                    index, deadline_s=self._context.deadline_s()
                )
            except IndexUnknownHistory:
                return 0
        return index

    async def _wait(
        self, request: web.Request, live: LiveQuery, index: int, wait_s: float
    ) -> None:
        if live.has_passed(index) or live.is_dropped:
            return
        wait_s += wait_s * JITTER * self._context.random()
        if self._is_stopping:
            wait_s = min(wait_s, LATE_WAIT_S)
        loop = asyncio.get_running_loop()
        watcher: asyncio.Future[None] = loop.create_future()
        live.watchers[watcher] = index
        timer = loop.call_later(wait_s, _wake, watcher)
        try:
            await self._context.watchers.hold(request, watcher)
        finally:
            timer.cancel()
            del live.watchers[watcher]

    def _response(self, answer: QueryResult, *, is_consistent: bool) -> web.Response:
        headers = query_headers(answer.index, self._context.view())
        level = "consistent" if is_consistent else "stale"
        headers["X-Consul-Effective-Consistency"] = level
        return pieces_response(answer.pieces, headers)


def _wake(watcher: asyncio.Future[None]) -> None:
    if not watcher.done():
        watcher.set_result(None)
