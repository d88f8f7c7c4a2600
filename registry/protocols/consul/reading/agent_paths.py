"""`GET /v1/agent/…` for services and checks: all the cluster's registrations, by id.

In Consul, an id is unique only on its machine, so two registrations may have the same
id. But a response has only one entry per id, and that should be the client's own
registration. So we prefer a service that the client's token may register. If that does
not decide, we prefer a service on the client's machine.

With the setting ``consul.agent_per_machine``, a client sees only the registrations of
its own machine.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager
from hashlib import blake2b

import orjson
from aiohttp import web

from registry.discovery.machines.records import is_within
from registry.errors import Overloaded, UnknownService, UnknownServiceId
from registry.http.access.grants import Permission
from registry.http.access.rules import KNOWN
from registry.http.answers import pieces_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, may
from registry.http.mounts import Route
from registry.limits.budgets.pacer import Lane
from registry.model import Registration
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.conventions import json_response
from registry.protocols.consul.reading import documents, options
from registry.protocols.consul.reading.catalog_paths import NAMED
from registry.protocols.consul.reading.checks import CRITICAL, PASSING, WARNING, worst
from registry.protocols.consul.reading.definitions import definition_of
from registry.protocols.consul.reading.documents import Document
from registry.protocols.consul.reading.entries import entry_of, machine_entry
from registry.protocols.consul.reading.filtering import selectors
from registry.protocols.consul.reading.live_query import PIECE
from registry.protocols.consul.reading.query_cache import ANSWER_WITHIN_S
from registry.protocols.consul.writing.ids import (
    Client,
    IdLookup,
    find_service,
    has_ended,
    own_registrations,
)
from registry.protocols.consul.writing.origin import client_of
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.protocols.scope import Scope
from registry.protocols.writes import Permissions
from registry.state.catalog.records import instance_key

# How many long responses may be rendered concurrently.
MAX_AT_ONCE = 2
# The HTTP status for each health state. Load balancers look only at this status.
_CODES = {PASSING: 200, WARNING: 429, CRITICAL: 503}
# Ids may contain slashes. The pattern excludes the write paths, so that a GET on a
# write path still gets the error that says to use PUT.
_ID = "{id:(?!register/$|deregister/|maintenance/).+}"


class AgentPaths:
    """Handles the reads under ``agent/``, which use no cache and no blocking index.

    ``agent/services`` and ``agent/service`` show the tags as they were registered, even
    if an election adds or hides the tag ``leader`` elsewhere. The reason is that
    clients compare these responses with their own service definitions, and send the
    responses' content back when they register.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._catalog = context.catalog
        self._datacenter = context.config.consul.datacenter
        self._lane = context.pacer.lane("Consul agent")
        self._render_slots = asyncio.Semaphore(MAX_AT_ONCE)

    def routes(self) -> list[Route]:
        health, costly = "/v1/agent/health/service", Priority.COSTLY
        return [
            Route("GET", "/v1/agent/services", self._services, KNOWN, costly),
            Route("GET", "/v1/agent/checks", self._checks, KNOWN, costly),
            Route("GET", f"/v1/agent/service/{_ID}", self._service, KNOWN),
            Route("GET", health + "/id/{id:.+}", self._health_by_id, KNOWN),
            Route("GET", health + "/name/{service_name}", self._health_by_name, NAMED),
        ]

    async def _services(self, request: web.Request) -> web.Response:
        def found(registration: Registration) -> list[Document]:
            return [documents.agent_service(registration, self._datacenter)]

        return await self._by_id(request, found, "ID", selectors.AGENT_SERVICE)

    async def _checks(self, request: web.Request) -> web.Response:
        def found(registration: Registration) -> list[Document]:
            checks = documents.checks(entry_of(self._catalog, registration))
            if may(request, Permission.REGISTER, registration.name):
                _add_definitions(checks, registration)
            return checks

        return await self._by_id(
            request, found, "CheckID", selectors.CHECK, self._node_checks
        )

    def _node_checks(self, request: web.Request, client: Client) -> list[Document]:
        """Return the checks of the client's machine: passing first, critical last.

        The order matters if two checks have the same id. The response shows only the
        later of the two, which is then the one with the worse status.
        """
        readable, services = options.readable(request), Permissions(request).services()
        found: list[Document] = []
        for record in self._catalog.machines.find(client.machine):
            registration = record.registration
            if readable is None or nodes.overlaps(registration, readable):
                entry = machine_entry(self._catalog, record)
                checks = documents.node_checks(entry, registration.machine[0])
                if is_within(registration, services):
                    _add_definitions(checks, registration)
                found += checks
        return sorted(found, key=lambda check: _CODES[check["Status"]])

    async def _by_id(
        self,
        request: web.Request,
        found: Callable[[Registration], list[Document]],
        id_field: str,
        fields: selectors.Fields,
        of_node: Callable[[web.Request, Client], list[Document]] = lambda *_: [],
    ) -> web.Response:
        wanted = options.filter_of(request, fields)
        client = client_of(request, self._context.config)
        seen = self._scope(request, Permission.DISCOVER)
        texts: dict[str, bytes] = {}
        ranks: dict[str, tuple[bool, bool]] = {}

        def rank_of(one: Registration) -> tuple[bool, bool]:
            return may(request, Permission.REGISTER, one.name), client.owns(one)

        async with self._render_slot():
            async for registration in self._registrations(request):
                rank = rank_of(registration)
                is_own = rank[1]
                consul_id = annotations.consul_id(registration)
                if any(
                    rank_of(own) > rank
                    for own in own_registrations(seen, consul_id, client)
                ):
                    continue
                for document in found(registration):
                    key = document[id_field]
                    best = ranks.get(key)
                    if best and (rank < best or (rank == best and not is_own)):
                        continue
                    if wanted is None or wanted.matches(document):
                        texts[key], ranks[key] = (
                            _json_member(request, key, document),
                            rank,
                        )
                    elif is_own:
                        texts[key], ranks[key] = b"", rank
            for document in of_node(request, client):
                if wanted is None or wanted.matches(document):
                    key = document[id_field]
                    texts[key] = _json_member(request, key, document)
            pieces = await _joined(filter(None, texts.values()), self._lane)
        return pieces_response([b"{", *pieces, b"}"], {})

    async def _service(self, request: web.Request) -> web.Response:
        """Return one registration. With ``hash``, block until its hash changes."""
        known, wait_s = request.query.get("hash"), options.blocking(request).wait_s
        registration = await self._in_path(request)
        if known == self._hashed(registration)["ContentHash"]:
            gate = self._context.gate
            wait_s = gate.longest_wait_s(judged_grant(request), wait_s)
            deadline_s = self._context.clock.now_s() + wait_s
            waiting = self._until_changed(registration, self._catalog.index, deadline_s)
            await self._context.watchers.hold(request, asyncio.ensure_future(waiting))
            registration = await self._in_path(request)
        document = self._hashed(registration)
        response = json_response(request, document)
        response.headers["X-Consul-ContentHash"] = document["ContentHash"]
        return response

    def _hashed(self, registration: Registration) -> Document:
        document = documents.agent_service(registration, self._datacenter)
        digest = blake2b(orjson.dumps(document), digest_size=8).hexdigest()
        return {**document, "ContentHash": digest}

    async def _until_changed(
        self, registration: Registration, index: int, deadline_s: float
    ) -> None:
        known, watch = self._hashed(registration), self._context.watch
        while await watch.wait(registration.name, index, deadline_s=deadline_s):
            index = self._catalog.index
            now = self._catalog.registration(registration.service_id)
            if now is None or self._hashed(now) != known:
                return

    async def _health_by_id(self, request: web.Request) -> web.Response:
        document = self._health(await self._in_path(request))
        status = document["AggregatedStatus"]
        if _wants_text(request):
            return web.Response(text=status, status=_CODES[status])
        response = json_response(request, document)
        response.set_status(_CODES[status])
        return response

    async def _health_by_name(self, request: web.Request) -> web.Response:
        name, status, texts = request.match_info["service_name"], PASSING, []
        async with self._render_slot():
            async for registration in self._registrations(request, name):
                document = self._health(registration)
                status = worst((status, document["AggregatedStatus"]))
                texts.append(_text(request, document))
            if not texts:
                raise UnknownService(f"ServiceName {shown(name)} Not Found")
            if _wants_text(request):
                return web.Response(text=status, status=_CODES[status])
            pieces = await _joined(texts, self._lane)
        response = pieces_response([b"[", *pieces, b"]"], {})
        response.set_status(_CODES[status])
        return response

    def _health(self, registration: Registration) -> Document:
        entry = entry_of(self._catalog, registration)
        checks, registration = documents.all_checks(entry), entry.instance.registration
        return {
            "AggregatedStatus": worst(check["Status"] for check in checks),
            "Service": documents.agent_service(registration, self._datacenter),
            "Checks": checks,
        }

    async def _in_path(self, request: web.Request) -> Registration:
        """Return the registration whose id is in the path.

        A registration that the client may not see is reported as unknown.
        """
        await self._context.reach()
        consul_id = request.match_info["id"]
        client = client_of(request, self._context.config)
        own = self._scope(request, Permission.DISCOVER, Permission.REGISTER)
        seen = self._scope(request, Permission.DISCOVER)
        found = find_service(own, consul_id, client)
        if found == IdLookup() and not has_ended(own, consul_id, client):
            found = find_service(seen, consul_id, client)
        if found == IdLookup():
            meant = await self._context.short_ids.meant(consul_id, seen.covers)
            if meant and meant != consul_id:
                found = find_service(seen, meant, client)
        if found.registration is None:
            raise UnknownServiceId(f"unknown service ID: {shown(consul_id)}")
        return found.registration

    def _scope(self, request: web.Request, *permissions: Permission) -> Scope:
        """Return the services for which the client has all these permissions."""
        return Scope(
            self._catalog, lambda name: all(may(request, r, name) for r in permissions)
        )

    async def _registrations(
        self, request: web.Request, only: str = ""
    ) -> AsyncIterator[Registration]:
        """Yield the registrations that the client may see, skipping removed ones.

        If ``only`` is given, yield only the registrations of that service.
        """
        catalog, client = self._catalog, client_of(request, self._context.config)
        ids: Iterable[str]
        if client.has_own_agent:
            annotated = catalog.instances.annotated
            ids = sorted(annotated.of(annotations.ORIGIN, client.origin))
        else:
            ids = (
                service_id
                for name in ((only,) if only else catalog.names())
                # For a service that the client may not see, yield an empty id instead
                # of nothing. The loop below skips that id, but can pause only between
                # ids. So it can still pause if there are very many such services.
                for service_id in (
                    self._ids(name)
                    if may(request, Permission.DISCOVER, name)
                    else ("",)
                )
            )
        seen = self._scope(request, Permission.DISCOVER)
        async for service_id in self._lane.paced(ids):
            found = seen.exact(service_id)
            if found is None or found.datacenter or only not in ("", found.name):
                continue
            if not client.has_own_agent or client.owns(found):
                yield found

    def _ids(self, name: str) -> Iterator[str]:
        view = self._catalog.service(name)
        for instance in () if view is None else view.every():
            slot = self._catalog.instances.slot(instance_key(instance.registration))
            yield from () if slot is None else slot.ids

    @asynccontextmanager
    async def _render_slot(self) -> AsyncIterator[None]:
        """Wait for a slot to render a long response. Raises Overloaded."""
        await self._context.reach()
        try:
            async with asyncio.timeout(ANSWER_WITHIN_S), self._render_slots:
                yield
        except TimeoutError:
            detail = f"the answer was not ready within {ANSWER_WITHIN_S:g} s"
            raise Overloaded(detail) from None


def _add_definitions(checks: list[Document], owner: Registration) -> None:
    """Add the field ``Definition`` to the JSON documents of a registration's checks.

    The list ``checks`` must begin with one document for each check in ``owner.checks``,
    in the same order. Any further documents are left unchanged.
    """
    for document, check in zip(checks, owner.checks, strict=False):
        document["Definition"] = definition_of(check, owner)


def _text(request: web.Request, document: Document) -> bytes:
    option = orjson.OPT_INDENT_2 if "pretty" in request.query else 0
    # Copy the bytes, because each result of orjson occupies at least 4 KiB of memory.
    return bytes(memoryview(orjson.dumps(document, option=option)))


def _json_member(request: web.Request, key: str, document: Document) -> bytes:
    return orjson.dumps(key) + b":" + _text(request, document)


async def _joined(texts: Iterable[bytes], lane: Lane) -> list[bytes]:
    """Join the texts with commas, and return the result as a list of chunks."""
    pieces: list[bytes] = []
    async for part in lane.slices(texts, PIECE):
        pieces += (b",", b",".join(part))
    return pieces[1:]


def _wants_text(request: web.Request) -> bool:
    """True if the client asks for only the status, as plain text."""
    if "format" in request.query:
        return request.query["format"] == "text"
    return request.headers.get("Accept", "").startswith("text/plain")
