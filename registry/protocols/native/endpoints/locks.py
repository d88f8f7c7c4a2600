"""`/locks`: locks and elections.

A lock needs the right ``lock`` for its name. An election needs ``register`` for its
service instead. A client that may discover all services sees all locks.
"""

from functools import partial
from heapq import nsmallest

import msgspec
from aiohttp import web

from registry.addresses import host_port
from registry.catalog.records import POSITION_BITS
from registry.fields import invalid
from registry.http.access.grants import EVERY, Right
from registry.http.answers import (
    INDEX_HEADER,
    Answer,
    Held,
    json_response,
    read_headers,
)
from registry.http.guard import judged_grant, may, permit
from registry.http.warnings import warn
from registry.http.watchers import HAS_WAITED
from registry.locks.limits import elected_service
from registry.locks.machine import EVERY_LOCK
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import locks, options, parameters
from registry.services.barred_names import barred_warnings
from registry.services.keys.watches import ALL_SESSIONS, Kind, Subject
from registry.services.locks import Contender, Lock

_encode = msgspec.json.Encoder().encode


class LockList(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The locks that are held or delayed, by name."""

    locks: list[Lock]
    # True while a restored cluster grants no lock.
    all_delayed: bool
    next: str | None = None


class LocksApi(Endpoints):
    """Handlers for locks."""

    @handles("PUT /locks/{lock}/{id}")
    async def take(self, request: web.Request) -> web.Response:
        context, contender = self._context, _contender(request)
        body = await context.read_body(request)
        wanted = locks.wanted(contender.lock, body, partial(warn, request))
        grant, rights = judged_grant(request), None
        if wanted.service_id and grant and not grant.allows(Right.REGISTER, EVERY):
            rights = grant.patterns(Right.REGISTER)
        lock = await context.lock_service.take(
            contender,
            ttl_s=wanted.ttl_seconds,
            holder=wanted.holder or self._address(request, wanted.service_id),
            service_id=wanted.service_id,
            rights=rights,
            deadline_s=context.deadline_s(),
        )
        if leader := context.catalog.instance(wanted.service_id):
            for text in barred_warnings(leader.registration):
                warn(request, text)
        return self._written(lock)

    @handles("POST /locks/{lock}/{id}")
    async def renew(self, request: web.Request) -> web.Response:
        context, contender = self._context, _contender(request)
        if request.body_exists:
            warn(request, "the body is ignored: a lock keeps the terms of its PUT")
        lock = await context.lock_service.renew(contender, context.deadline_s())
        return self._written(lock)

    @handles("DELETE /locks/{lock}/{id}")
    async def release(self, request: web.Request) -> web.Response:
        context, contender = self._context, _contender(request)
        await context.lock_service.release(contender, context.deadline_s())
        return self._written(context.lock_service.describe(contender.lock))

    @handles("DELETE /locks/{lock}")
    async def break_lock(self, request: web.Request) -> web.Response:
        """The fence is required, so that a release without its id breaks nothing."""
        context, name = self._context, parameters.LOCK.read(request)
        if (fence := locks.FENCE.read(request.query)) is None:
            raise invalid(
                "fence",
                "is missing: name the grant to break. To release a lock, add your id"
                " to the path",
            )
        await context.lock_service.break_lock(name, fence, context.deadline_s())
        return self._written(context.lock_service.describe(name))

    @handles("GET /locks/{lock}")
    async def lock(self, request: web.Request) -> Answer:
        name = parameters.LOCK.read(request)
        if not _sees(request, name):
            service = elected_service(name)
            permit(request, Right.DISCOVER if service else Right.LOCK, service or name)
        headers = await self._reach(request)
        store = self._context.locks.store
        held = store.sessions.get(name)
        position = store.sessions_changed_at if held is None else held.created_at
        subject = (Kind.SESSION, EVERY_LOCK if EVERY_LOCK in store.delays else name)
        return self._held(request, subject, position) or json_response(
            _encode(self._context.lock_service.describe(name)), headers
        )

    @handles("GET /locks")
    async def locks(self, request: web.Request) -> Answer:
        context, query = self._context, request.query
        after = locks.AFTER.read(query) or ""
        limit = options.LIMIT.read(query) or options.MAX_PAGE
        headers = await self._reach(request)
        store = context.locks.store
        if held := self._held(request, ALL_SESSIONS, store.sessions_changed_at):
            return held
        lane, seen = context.pacer.lane("locks"), []
        async for some in lane.slices([*store.sessions, *store.delays]):
            seen += [n for n in some if n > after and _sees(request, n)]
        names = nsmallest(limit + 1, (name for name in seen if name != EVERY_LOCK))
        found = map(context.lock_service.describe, names[:limit])
        page = LockList(
            locks=[lock for lock in found if lock.state != "free"],
            all_delayed=EVERY_LOCK in store.delays,
            next=names[limit - 1] if len(names) > limit else None,
        )
        return json_response(_encode(page), headers)

    async def _reach(self, request: web.Request) -> dict[str, str]:
        """A replica without a leader refuses waiters, so that they ask another one."""
        context, url = self._context, request.rel_url
        wanted, blocking = options.consistency(url), options.blocking_options(url)
        if blocking is not None:
            await context.watch.confirm(blocking.index, deadline_s=context.deadline_s())
            if not wanted.stale and not context.discovery.is_fresh():
                await context.barriers.barrier(context.deadline_s())
        provenance = await context.reach(wanted)
        return read_headers(context.catalog.index, provenance)

    def _held(
        self, request: web.Request, subject: Subject, position: int
    ) -> Held | None:
        """Return the wait of a client that knows the change at ``position`` already."""
        blocking = options.blocking_options(request.rel_url)
        if blocking is None or not blocking.index or HAS_WAITED in request:
            return None
        if position >> POSITION_BITS > blocking.index:
            return None
        watches = self._context.lock_watches
        watches.wake_when_cut_off()
        change = partial(watches.change, subject)
        is_race = subject != ALL_SESSIONS
        return Held((watches, subject), change, blocking.wait_s, is_race)

    def _address(self, request: web.Request, service_id: str) -> str:
        """Return what people are told of a holder that has not described itself."""
        if (leader := self._context.catalog.registration(service_id)) is not None:
            return host_port(leader.host, leader.port)
        return request.remote or "a local client"

    def _written(self, lock: Lock) -> web.Response:
        headers = {INDEX_HEADER: str(self._context.catalog.index)}
        return json_response(_encode(lock), headers)


def _contender(request: web.Request) -> Contender:
    """Raises NotPermitted unless the client may hold the lock in the path."""
    name, grant = parameters.LOCK.read(request), judged_grant(request)
    service = elected_service(name)
    permit(request, Right.REGISTER if service else Right.LOCK, service or name)
    client = "" if grant is None else grant.name
    return Contender(name, parameters.CONTENDER.read(request), client)


def _sees(request: web.Request, name: str) -> bool:
    if service := elected_service(name):
        rights = (Right.DISCOVER, Right.REGISTER)
        return any(may(request, right, service) for right in rights)
    return may(request, Right.LOCK, name) or may(request, Right.DISCOVER, EVERY)
