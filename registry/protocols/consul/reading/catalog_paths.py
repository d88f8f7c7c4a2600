"""`GET /v1/catalog/…` and `GET /v1/health/…`: the reads that can wait for a change."""

import asyncio
import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from math import inf

import orjson
from msgspec import structs

from registry.discovery.reads import Consistency
from registry.errors import IndexUnknownHistory, InvalidField
from registry.http.access.grants import Permission
from registry.http.access.rules import KNOWN, Rule
from registry.http.answers import JSON_TYPE, Answer, Headers, Held, Reply, Source
from registry.http.compression import SharedBody, accepts_gzip
from registry.http.connections.request_queue import Priority
from registry.http.guard import user_of
from registry.http.mounts import Route
from registry.http.request import Request
from registry.http.watchers import HAS_WAITED
from registry.protocols.consul import conventions, nodes
from registry.protocols.consul.agents import is_replica, node_of, replicas
from registry.protocols.consul.conventions import contact_headers, query_headers
from registry.protocols.consul.reading import options, queries
from registry.protocols.consul.reading.callers import Callers
from registry.protocols.consul.reading.checks import CRITICAL, PASSING, WARNING
from registry.protocols.consul.reading.documents import node_id
from registry.protocols.consul.reading.entries import agent_entry
from registry.protocols.consul.reading.live_query import (
    FIRST_INDEX,
    LiveQuery,
    QueryResult,
)
from registry.protocols.consul.reading.queries import AnswerShape, Query
from registry.protocols.consul.reading.query_cache import QueryCache
from registry.protocols.consul.writing.origin import client_of
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.replication.readiness import SILENT_AFTER_S
from registry.routing.callers.lookups import READ, WATCH
from registry.state.catalog.indexes import host_value

# A blocking query's wait is extended by a random fraction, at most JITTER. Otherwise
# clients that connected together would all return together.
JITTER = 1 / 16
# How long a read waits for this replica to catch up with the leader, if the client may
# be reading back what it has just written. See ``_may_read_back``.
READ_BACK_WAIT_S = 1.0


def _named(request: Request) -> Iterable[str]:
    """Return the service name in the path, without validating it.

    A read of an invalid name returns an empty list instead of an error.
    """
    return (request.match_info["service_name"],)


NAMED = Rule(Permission.DISCOVER, _named)

_PATHS: dict[str, AnswerShape] = {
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
_READ_BACK = (queries.CATALOG_SERVICE, queries.CHECKS, queries.NODE)


def _may_read_back(request: Request, listing: AnswerShape) -> bool:
    """True if a read looks like the one that Terraform sends right after a write.

    Behind a load balancer, the read may reach a replica that lacks the write, and
    `terraform apply` would fail. We have to guess, because Terraform's Consul provider
    neither identifies itself nor asks for a consistent read.
    """
    return (
        "dc" in request.query
        and len(request.query) == 1
        and listing in _READ_BACK
        and request.headers.get("User-Agent", "").startswith("Go-http-client")
    )


class CatalogPaths:
    """Handles the reads under ``catalog/`` and ``health/``.

    In a list of several services, a client sees only the services that its token may
    discover.
    """

    def __init__(self, context: Context, cache: QueryCache) -> None:
        self._replicas = partial(replicas, context)
        self._context = context
        self._catalog = context.catalog
        self._datacenter = context.config.consul.datacenter
        self._cache = cache
        self._callers = Callers(context, cache.covered)
        self._contact = lambda: contact_headers(context.view())

    def routes(self) -> list[Route]:
        routes = [Route("GET", "/v1/catalog/datacenters", self._datacenters, KNOWN)]
        for path, listing in _PATHS.items():
            is_named = "{service_name}" in path
            # Lists of all services get a priority at which requests are not refused
            # under load. These lists are cached, and gateways need them.
            access = (NAMED, Priority.FIRST) if is_named else (KNOWN, Priority.WATCH)
            read = partial(self._read, listing)
            routes.append(Route("GET", path, read, *access, is_fast=True))
        return routes

    async def _datacenters(self, request: Request) -> Answer:
        """List the datacenters.

        This does not wait for the replica to catch up, because clients use it as a
        ping.
        """
        self._require_link(request)
        linked = self._catalog.failovers.datacenters()
        names = dict.fromkeys((self._datacenter, *linked))
        return conventions.json_response(request, list(names))

    def _require_link(self, request: Request) -> None:
        """Refuse a datacenter that is neither ours nor linked."""
        option, asked = conventions.other_datacenter(request, self._datacenter)
        if asked and not self._catalog.failovers.has_link(asked.lower()):
            raise conventions.no_path(option, asked, self._datacenter, self._catalog)

    async def _read(self, listing: AnswerShape, request: Request) -> Answer:
        query, blocking = self._query(listing, request), options.blocking(request)
        if query.is_remote and self._context.view().caught_up:
            # Refuse an unknown datacenter right away. The waits below may need a
            # leader, and the client should get this error even if there is none.
            self._require_link(request)
        max_stale_s = options.duration_s(request, "max_stale") or inf
        is_consistent = await self._reach(request, max_stale_s)
        if reads_back := _may_read_back(request, listing) and not query.is_remote:
            await self._try_barrier()
        known = await self._confirmed(request, blocking.index)
        # Check the datacenter again, because the replica may have learned of the
        # federation links only while it caught up.
        if query.is_remote:
            self._require_link(request)
        with self._cache.using(query, user_of(request)) as live:
            answer = await self._cache.answer(live)
            way = WATCH if blocking.index else READ
            is_miss = self._is_miss(live, answer)
            self._callers.note(request, way, live.query, is_miss=is_miss)
            if answer.index <= known <= answer.ceiling:
                if HAS_WAITED not in request:
                    wait_s = blocking.wait_s * (1 + JITTER * self._context.random())
                    change = partial(self._cache.change, live, known)
                    return Held((live, known), change, wait_s)
                answer = replace(answer, index=known)
            if listing is queries.NODES and not query.is_remote:
                answer = self._with_own_node(request, live, answer)
        headers = self._headers(answer, "consistent" if is_consistent else "stale")
        is_gzip = accepts_gzip(request)
        reply = await answer.body.reply(headers, is_gzip=is_gzip)
        # Responses about nodes depend on the client's address and on the cluster's
        # members, so they cannot be shared.
        is_common = listing is not queries.NODES and not (query.node or is_miss)
        is_local = not is_consistent and max_stale_s > 2 * SILENT_AFTER_S
        if is_common and is_local and not reads_back and blocking.index < answer.index:
            render = partial(self._reply_now, live, is_gzip)
            version: Callable[[], object] = live.version
            if query.is_remote:
                version = partial(self._remote_version, live)
            key = (live.query, is_gzip)
            reply.source = Source(key, version, render, None, self._contact)
        return reply

    def _remote_version(self, live: LiveQuery) -> object:
        """Like ``live.version``, for a query about another datacenter.

        Return None if the link to that datacenter has been removed. The fast path
        (``registry.http.fast``) then drops its cached response. It does so even if the
        response is an empty list, which the removal would not change.
        """
        has_link = self._catalog.failovers.has_link(live.query.datacenter)
        return live.version() if has_link else None

    def _reply_now(self, live: LiveQuery, is_gzip: bool) -> Reply | None:
        failovers = self._catalog.failovers
        if live.query.is_remote and not failovers.has_link(live.query.datacenter):
            return None
        answer = self._cache.answer_now(live)
        if answer is None or self._is_miss(live, answer):
            return None
        return answer.body.reply_now(self._headers(answer, "stale"), is_gzip=is_gzip)

    def _is_miss(self, live: LiveQuery, answer: QueryResult) -> bool:
        """True if a read with ``filter`` finds nothing in a service with failover.

        With failover, the response can include instances of another datacenter, so the
        filter has matched none of those either. The fast path must not cache such a
        response, because the handler has to see and record every read that gets it.
        """
        if live.query.filter is None or sum(map(len, answer.body.pieces)) > len("[]\n"):
            return False
        return live.query.service in self._catalog.failovers.entries

    def _of_node(self, query: Query, request: Request) -> Query:
        """Return the query, restricted to the node that the request's path names.

        That node may not be in the catalog, because the client may have taken its name
        from ``agent/self``. That path returns the name of a replica, or of the client's
        own machine. The query can find these two kinds of node as well.
        """
        node = request.match_info["node"].lower()
        if query.is_remote:
            may_be_id = bool(_NODE_ID.fullmatch(node))
            return structs.replace(query, node=node, is_by_id=may_be_id)
        client = client_of(request, self._context.config)
        own = node_of(client, self._context)
        if not client.has_own_agent and is_replica(own, self._context):
            own = ""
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
        # The path may hold a node's UUID instead of its name. Finding a node by UUID
        # needs a scan, so treat `node` as a UUID only if no known node has that name.
        is_id = _NODE_ID.fullmatch(node) and not nodes.is_known(self._catalog, node)
        return structs.replace(query, is_by_id=bool(is_id))

    def _with_own_node(
        self, request: Request, live: LiveQuery, answer: QueryResult
    ) -> QueryResult:
        """Add the client's machine to a serialized list of nodes, if it is missing.

        This applies if each machine counts as a separate agent (the setting
        ``consul.agent_per_machine``). The machine is added afterwards, instead of being
        part of the query, so that all clients can share one cached query.
        """
        client = client_of(request, self._context.config)
        own = client.machine if client.has_own_agent else ""
        is_missing = own and not live.is_dropped and not live.shows((own,))
        for _, node in live.query.items(agent_entry(own, own)) if is_missing else ():
            first, *rest = answer.body.pieces
            comma = b"" if first == b"[]" else b","
            first = b"[" + orjson.dumps(node) + comma + first[1:]
            return replace(answer, body=SharedBody([first, *rest]))
        return answer

    def _query(self, listing: AnswerShape, request: Request) -> Query:
        path = request.match_info
        state = path.get("state", "any")
        if state not in _STATES:
            raise InvalidField(
                f"Invalid check state {shown(state)}: use {', '.join(_STATES)}",
                field="state",
            )
        is_health = listing is queries.HEALTH_SERVICE
        has_tags = is_health or listing is queries.CATALOG_SERVICE
        there = conventions.other_datacenter(request, self._datacenter)[1].lower()
        # A client sees a check's `Definition` only if it may register the service. If a
        # response can show definitions, that permission must therefore be part of the
        # query. So only two short lists show them: the checks of one node, and the
        # checks of one service. The queries for all other lists leave the permission
        # out, so that gateways with different tokens can share one cached query.
        is_of_node = listing is queries.ALL_CHECKS and "node" in path
        has_definitions = is_of_node or listing is queries.CHECKS
        query = Query(
            listing,
            there or self._datacenter,
            service=path.get("service_name", ""),
            tags=options.tags(request) if has_tags else frozenset(),
            node_meta=options.node_meta(request),
            status=_STATES[state],
            only_passing=is_health and options.flag(request, "passing"),
            filter=options.filter_of(request, listing.fields),
            is_pretty="pretty" in request.query,
            readable=options.readable(request),
            registrable=options.registrable(request) if has_definitions else (),
            agents=self._replicas() if listing is queries.NODES and not there else (),
            is_remote=bool(there),
        )
        return self._of_node(query, request) if "node" in path else query

    async def _reach(self, request: Request, max_stale_s: float) -> bool:
        """Wait until this replica is current enough to respond.

        Return True if the read is consistent (linearizable). See invariant I10 in
        docs/internals/architecture.md.
        """
        is_too_old = max_stale_s < self._context.discovery.silent_ms() / 1000
        wanted = Consistency(consistent=options.is_consistent(request) or is_too_old)
        await self._context.reach(wanted)
        return wanted.consistent

    async def _try_barrier(self) -> None:
        """Wait briefly for this replica to apply all acknowledged writes.

        If that fails or takes too long, the read continues anyway.
        """
        context = self._context
        if context.discovery.is_fresh():
            barrier = context.barriers.barrier(context.deadline_s())
            await asyncio.wait([barrier], timeout=READ_BACK_WAIT_S)

    async def _confirmed(self, request: Request, index: int) -> int:
        """Wait until this replica has reached the index that a client sent.

        Return that index, or 0 if it does not belong to this cluster's log.
        """
        context = self._context
        if index > FIRST_INDEX:
            try:
                await context.watch.confirm(index, deadline_s=context.deadline_s())
            except IndexUnknownHistory:
                context.new_cluster.note_watcher(request.remote)
                return 0
        return index

    def _headers(self, answer: QueryResult, consistency: str) -> Headers:
        headers = query_headers(answer.index, self._context.view())
        headers["X-Consul-Effective-Consistency"] = consistency
        return (*headers.items(), JSON_TYPE)
