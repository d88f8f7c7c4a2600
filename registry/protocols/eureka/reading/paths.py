"""Eureka's GET paths. A client sees only the services that it may discover."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable
from dataclasses import replace
from functools import partial

from registry.errors import NotFound, Overloaded, UnknownServiceId
from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import KNOWN
from registry.http.answers import Headers, Reply, Source, body_of
from registry.http.callers import note
from registry.http.compression import GZIP, accepts_gzip
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, may, seen_by
from registry.http.mounts import Route
from registry.http.request import Request
from registry.protocols.eureka.conventions import refuse_if_partitioned
from registry.protocols.eureka.reading import documents, lists
from registry.protocols.eureka.reading.answers import Answers, Query
from registry.protocols.eureka.reading.documents import JSON, XML, Format
from registry.protocols.eureka.reading.mirror import By, Mirror, RemoteMirror, term_of
from registry.protocols.frontend import Context
from registry.protocols.spellings import absent
from registry.routing.callers.lookups import BY_EUREKA, READ
from registry.state.catalog.outages.callers import EVERYTHING
from registry.state.catalog.records import instance_key
from registry.support.wording.visible import visible

ANSWER_WITHIN_S = 30.0
# Once a replica has not heard from a leader for this long, it refuses requests for
# deltas (lists of recent changes), so that clients switch to another replica. The value
# equals the clients' default polling interval. So before we refuse them, the clients
# have had time to fetch the last change that this replica knows.
DELTAS_WITHOUT_LEADER_S = 30.0

Handler = Callable[[Request], Awaitable[Reply]]


class Reads:
    """The handlers of reads. They respond only while ``run`` is running."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._mirror = Mirror(context.catalog, context.clock, context.pacer)
        self._remote = RemoteMirror(context.catalog, context.clock, context.pacer)
        self._answers = Answers(
            self._mirror, self._remote, context.clock, context.pacer
        )
        context.listen(self._mirror)
        context.listen(self._remote)

    def routes(self) -> list[Route]:
        """Return the paths of these handlers, without the prefix."""
        handlers: dict[str, Handler] = {
            "/apps": self._all,
            "/apps/delta": self._delta,
            "/apps/{app}": partial(self._some, By.APP, "app"),
            "/apps/{app}/{id}": self._instance,
            "/instances/{id}": self._instance,
            "/vips/{vip}": partial(self._some, By.VIP, "vip"),
            "/svips/{vip}": partial(self._some, By.SECURE_VIP, "vip"),
        }
        # Lists are cached and no client works without them, so they are not refused
        # under load.
        return [
            Route("GET", path, partial(self._read, handler), KNOWN, Priority.WATCH)
            for path, handler in handlers.items()
        ]

    async def run(self) -> None:
        """Follow the catalog until cancelled, starting when a client first reads."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._mirror.run())
                group.create_task(self._remote.run())
        finally:
            self._answers.close()

    async def resolve_alias(self, request: Request, app: str, alias: str) -> str | None:
        """Return the id of the instance that has this alias (second id), or None.

        If several instances at one address match, return the newest, because the others
        are earlier runs of the same process. If instances at different addresses match,
        raise UnknownServiceId.
        """
        try:
            async with asyncio.timeout(self._context.config.request_deadline_seconds):
                await self._mirror.settle()
        except TimeoutError:
            # The write's handler then responds with 404, which makes the Eureka client
            # register again.
            return None
        found = [
            entry
            for entry in self._mirror.find(term_of(By.ID, alias))
            if entry.names.identity[0] == app.upper()
            and may(request, Permission.REGISTER, entry.names.service)
        ]
        if not found:
            return None
        if len({entry.names.address for entry in found}) > 1:
            raise UnknownServiceId(
                f"this id fits {len(found)} instances, so nothing was done: name one by"
                " its instanceId"
            )
        newest = max(found, key=lambda e: e.sighting.instance.registration.generation)
        return newest.names.identity[1] if newest.names.alias == alias else None

    async def _read(self, handler: Handler, request: Request) -> Reply:
        context = self._context
        await context.reach()
        try:
            async with asyncio.timeout(ANSWER_WITHIN_S):
                return await handler(request)
        except TimeoutError:
            detail = f"the answer was not ready within {ANSWER_WITHIN_S:g} s"
            raise Overloaded(detail) from None

    async def _all(self, request: Request) -> Reply:
        note(self._context.lookups, request, READ + BY_EUREKA, EVERYTHING)
        return await self._list(replace(_query(request), regions=_regions(request)))

    async def _delta(self, request: Request) -> Reply:
        # A partitioned replica must refuse, because Java's clients poll the same server
        # until it fails, even if their heartbeats already go to another server.
        # Refusing is safe: a client that asks for a delta already has a list, and keeps
        # that list if all servers fail.
        refuse_if_partitioned(self._context.discovery, DELTAS_WITHOUT_LEADER_S)
        note(self._context.lookups, request, READ + BY_EUREKA, EVERYTHING)
        query = replace(_query(request), regions=_regions(request))
        # Only eureka-js-client asks for JSON without a User-Agent. A wrong guess is
        # harmless, because the delta built for that client is also correct for other
        # clients.
        is_js = query.form is JSON and "User-Agent" not in request.headers
        select = lists.replacing_delta if is_js else lists.delta
        return await self._list(replace(query, select=select, is_delta=True))

    async def _some(self, by: By, part: str, request: Request) -> Reply:
        name, grant = request.match_info[part], judged_grant(request)
        term = term_of(by, name)

        def may_see(service: str) -> bool:
            return grant is None or grant.allows(Permission.DISCOVER, service)

        def services(_caller: object) -> Iterable[str]:
            present = self._mirror.services(term, may_see)
            return present or absent(self._context.catalog, name.lower(), may_see)

        await self._mirror.settle()
        note(self._context.lookups, request, READ + BY_EUREKA, services)
        return await self._list(replace(_query(request), term=term), name)

    async def _list(self, query: Query, name: str = "") -> Reply:
        answer = await self._answers.get(self._linked(query))
        if answer.pieces is None:
            raise _not_found(By.APP, name)
        reply, version = _reply(query, answer.pieces), self._version
        reply.source = Source(query, partial(version, query), partial(self._now, query))
        return reply

    def _linked(self, query: Query) -> Query:
        """Return the query with only those regions that are linked datacenters.

        Links can change, so this is also done each time a cached response is reused.
        """
        if not query.regions:
            return query
        linked = self._context.catalog.failovers.datacenters()
        known = query.regions.intersection(linked)
        return replace(query, regions=known)

    def _version(self, query: Query) -> Hashable:
        linked = self._linked(query)
        version = self._answers.version(linked)
        return version if version is None else (version, linked.regions)

    def _now(self, query: Query) -> Reply | None:
        answer = self._answers.current(self._linked(query))
        return _reply(query, answer.pieces) if answer and answer.pieces else None

    async def _instance(self, request: Request) -> Reply:
        await self._mirror.settle()
        wanted = request.match_info["id"].strip()
        app = request.match_info.get("app", "")
        found = [
            entry
            for entry in self._mirror.find(term_of(By.ID, wanted))
            if app.upper() in ("", entry.names.identity[0])
            and entry.names.is_shown_to(seen_by(request))
        ]
        if not found:
            raise _not_found(By.ID, wanted)
        found = [entry for entry in found if entry.names.identity[1] == wanted] or found
        own = [e for e in found if may(request, Permission.REGISTER, e.names.service)]
        entry = max(own or found, key=lists.rank_of)
        key = instance_key(entry.sighting.instance.registration)
        now = self._context.catalog.instance_at(key)
        assert now is not None
        body = documents.instance_document(_form(request), entry, now.last_heartbeat_ms)
        return Reply(200, _headers(_form(request)), body)


def _reply(query: Query, pieces: list[bytes]) -> Reply:
    packed = (GZIP,) if query.is_gzip else ()
    return Reply(200, packed + _headers(query.form), body_of(pieces))


def _headers(form: Format) -> Headers:
    return ("Content-Type", form.content_type), ("Vary", "Accept, Accept-Encoding")


def _form(request: Request) -> Format:
    return JSON if "json" in request.headers.get("Accept", "").lower() else XML


def _query(request: Request) -> Query:
    grant, readable = judged_grant(request), None
    if grant is not None and not grant.allows(Permission.DISCOVER, EVERY):
        readable = grant.services.get(Permission.DISCOVER, ())
    is_gzip = accepts_gzip(request)
    return Query(lists.whole, False, None, readable, _form(request), is_gzip)


def _regions(request: Request) -> frozenset[str]:
    words = request.query.get("regions", "").lower().split(",")
    return frozenset(filter(None, map(str.strip, words)))


def _not_found(by: By, text: str) -> NotFound:
    return NotFound(f'there is no {by} "{visible(text[:100])}"')
