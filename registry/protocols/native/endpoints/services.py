"""Registers, renews and deregisters instances, and lists services."""

import asyncio
import zlib
from collections.abc import Callable
from functools import partial
from typing import cast

from aiohttp import web

from registry.errors import Overloaded
from registry.http.access.grants import EVERY, Right
from registry.http.answers import (
    INDEX_HEADER,
    age_headers,
    is_unchanged,
    json_response,
    pieces_response,
    read_headers,
)
from registry.http.connections.connection import ApiProtocol
from registry.http.guard import judged_service, may, permit, permit_found
from registry.http.warnings import warn, warnings_of
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import (
    heartbeat,
    options,
    parameters,
    render,
    service_lists,
)
from registry.protocols.native.messages.render import written_response
from registry.protocols.registrations import registration
from registry.protocols.registrations.registration import Terms
from registry.protocols.writes import Rights
from registry.services.discovery import EVERY as EVERY_INSTANCE
from registry.services.discovery import HEALTHY, PLAIN, InstanceFilter


class ServicesApi(Endpoints):
    """Handlers for registrations and lists."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.bodies = service_lists.ServiceBodies(context)
        # Called with each target of a plain read, its service and its filter.
        self.learn: Callable[[bytes, str, InstanceFilter], None] = lambda *_: None

    @handles("POST /register")
    async def register(self, request: web.Request) -> web.Response:
        body = await self._context.read_body(request)
        registrar, peer = self._context.registrar, request.remote or ""
        may_replace = may(request, Right.REGISTER, EVERY)
        terms = Terms(registrar.settings, registrar.separates(), may_replace)
        wanted = registration.parse(body, partial(warn, request), peer, terms)
        if wanted.health_endpoint or wanted.check or wanted.checks:
            wanted = Rights(request).confined(wanted)
        permit(request, Right.REGISTER, wanted.name)
        permit_found(request, Right.REGISTER, *self._former(wanted.service_id))
        connection = cast(ApiProtocol, request.protocol)
        service_id, index = await registrar.register(
            wanted,
            deadline_s=self._context.deadline_s(),
            may_replace=may_replace,
            is_abandoned=partial(connection.has_given_up, self._context.clock.now_s()),
        )
        return written_response(service_id, "registered", index)

    @handles("DELETE /deregister/{service_id}")
    async def deregister(self, request: web.Request) -> web.Response:
        service_id = parameters.ID.read(request)
        index = await self._context.registrar.deregister(
            service_id,
            deadline_s=self._context.deadline_s(),
            name=judged_service(request),
        )
        return written_response(service_id, "deregistered", index)

    @handles("POST /heartbeat/{service_id}")
    async def heartbeat(self, request: web.Request) -> web.Response:
        """The body is optional."""
        service_id = parameters.ID.read(request)
        within_s = self._context.body_within_s
        report = await heartbeat.read_status_report(request, within_s=within_s)
        index = await self._context.registrar.heartbeat(
            service_id,
            deadline_s=self._context.deadline_s(),
            report=report,
            warn=partial(warn, request),
            name=judged_service(request),
        )
        return written_response(service_id, "ok", index)

    @handles("GET /services/{service_name}")
    async def service(self, request: web.Request) -> web.Response:
        name = parameters.NAME.read(request)
        wanted, consistency = options.service_options(request.rel_url)
        blocking = options.blocking_options(request.rel_url)
        if blocking is not None:
            await self._wait_for_change(request, name, blocking)
        deadline_s = self._context.deadline_s()
        provenance = await self._context.discovery.reach(
            consistency, deadline_s=deadline_s
        )
        index = self._context.discovery.service_index(name)
        headers = self.service_headers(wanted, index, blocking)
        headers |= age_headers(provenance)
        if request.rel_url.raw_query_string:
            known = self._context.discovery.candidates(name, EVERY_INSTANCE).instances
            options.doubt_filters(request.rel_url.query, known, partial(warn, request))
        is_plain = consistency is PLAIN and blocking is None
        if is_plain and not warnings_of(request):
            target = request.raw_path.encode("utf-8", "surrogateescape")
            self.learn(target, name, wanted)
        condition = request.headers.get("If-None-Match")
        if is_unchanged(condition, headers.get("ETag")):
            return web.Response(status=304, headers=headers)
        body = await self._service_body(name, wanted, deadline_s)
        if body.index != index:
            headers |= self.service_headers(wanted, body.index, blocking)
        return pieces_response(body.pieces, headers)

    @handles("GET /services")
    async def services(self, request: web.Request) -> web.Response:
        page, consistency = options.services_options(request.rel_url)
        blocking = options.blocking_options(request.rel_url)
        if blocking is not None:
            await self._wait_for_change(request, None, blocking)
        provenance = await self._context.reach(consistency)
        answer = self._context.discovery.services(after=page.after, limit=page.limit)
        headers = read_headers(answer.index, provenance)
        return json_response(render.services_body(answer), headers)

    async def _wait_for_change(
        self, request: web.Request, name: str | None, asked: options.Blocking
    ) -> None:
        """Return when a blocking query must be answered; ``name`` None: all services.

        Raises what ``Discovery.reach`` and ``Watch.confirm`` do, and TooManyWatchers.
        """
        context, watch = self._context, self._context.watch
        until_s, deadline_s = context.clock.now_s() + asked.wait_s, context.deadline_s()
        await context.discovery.reach(PLAIN, deadline_s=deadline_s)
        condition = request.headers.get("If-None-Match", "*")
        own_etag = f'"{context.discovery.cluster_id()[:8]}-'
        # If the client's list is from another cluster, then so is its index.
        if not asked.index or (condition != "*" and own_etag not in condition):
            return
        await watch.confirm(asked.index, deadline_s=deadline_s)
        if not watch.has_changed(name, asked.index):
            waiting = watch.wait(name, asked.index, deadline_s=until_s)
            await context.watchers.hold(request, asyncio.ensure_future(waiting))

    def _former(self, service_id: str | None) -> tuple[str, ...]:
        """Return the service that holds an id: the client needs rights for it too."""
        former = (
            None
            if service_id is None
            else self._context.discovery.holder_of(service_id)
        )
        return () if former is None else (former,)

    def service_headers(
        self,
        wanted: InstanceFilter,
        index: int,
        asked: options.Blocking | None = None,
    ) -> dict[str, str]:
        """Return the headers of a list. ``asked`` is a blocking query.

        Its client sends the returned index with the next query. For a name without
        instances, the service's index may be older than the client's, or 0. Such a
        query would be answered at once, again and again. So the client's own index is
        returned, unless this replica never reached it: then it is from a lost cluster.
        """
        returned = index
        if asked is not None:
            known = asked.index if asked.index <= self._context.discovery.index else 0
            returned = max(index, known, 1)
        headers = {INDEX_HEADER: str(returned)}
        cluster_id = self._context.discovery.cluster_id()
        if cluster_id:
            headers["ETag"] = etag(cluster_id, index, wanted)
        return headers

    async def _service_body(
        self, name: str, wanted: InstanceFilter, deadline_s: float
    ) -> service_lists.Body:
        kept = self.bodies.kept(name, wanted)
        if kept is not None:
            return kept
        try:
            async with asyncio.timeout(
                max(0.0, deadline_s - self._context.clock.now_s())
            ):
                return await self.bodies.build(name, wanted)
        except TimeoutError as error:
            raise Overloaded("the list could not be built in time") from error


def etag(cluster_id: str, index: int, wanted: InstanceFilter) -> str:
    """Return the ETag of one state of one list.

    It contains the cluster, because a new cluster begins with index 1 again, and the
    filter, because clients and caches may store several answers for a path.
    """
    opaque = f"{cluster_id[:8]}-{index}"
    if wanted is not HEALTHY:
        opaque += f"-{zlib.crc32(repr(wanted).encode()):08x}"
    return f'W/"{opaque}"'
