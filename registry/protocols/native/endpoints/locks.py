"""`/locks`: locks and elections.

A lock needs the permission ``lock`` for its name. An election needs ``register`` for
its service instead. A client that may discover all services sees all locks.
"""

from collections.abc import Iterable
from functools import partial
from typing import cast

import msgspec
from aiohttp import web

from registry.coordination.keys.watches import ALL_SESSIONS, Kind, Subject
from registry.coordination.locks.requests import Contender
from registry.diagnosis.barred_names import barred_warnings
from registry.discovery.hidden_names import token_name_for
from registry.discovery.reads import CONSISTENT
from registry.errors import (
    AmbiguousId,
    ClientGone,
    InvalidField,
    LockDelayed,
    LockHeld,
    LockNotHeld,
    MemoryFull,
    NotListed,
    TooManyLocks,
)
from registry.http.access.grants import EVERY, Permission
from registry.http.access.judged import judge_again
from registry.http.access.rules import Rule
from registry.http.answers import (
    INDEX_HEADER,
    Answer,
    Held,
    fast_struct_response,
    read_headers,
)
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, may, permit, seen_by, user_of
from registry.http.reading.parse import SUBJECT
from registry.http.request import Client, Request
from registry.http.warnings import warn
from registry.http.watchers import HAS_WAITED
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import locks, options, parameters
from registry.protocols.native.problems import Problems
from registry.protocols.native.rules import READ_SOME
from registry.state.catalog.records import POSITION_BITS
from registry.state.locks.limits import elected_service
from registry.state.locks.machine import EVERY_LOCK
from registry.wire.locks import Lock, LockList

_OF_HOLDER: Problems = (*problems.WRITE, InvalidField, LockNotHeld)


def fenced(request: Request) -> Iterable[str]:
    """Return the services for which breaking a lock needs `admin`: all of them.

    This function runs before the permission check, and also validates the request's
    options. That order helps a client that meant to release a lock, but left its id out
    of the path. Its request looks like a request to break the lock. The client gets an
    error that explains this mistake, instead of being told that it needs `admin`.
    """
    locks.fence_to_break(request.query)
    return (EVERY,)


class LocksApi(Endpoints):
    """Handlers for locks."""

    subject = "Locks"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        context.metrics.register_source(context.lock_meter.counters)
        context.metrics.register_families(context.lock_meter.families)

    @Endpoint(
        "PUT /locks/{lock}/{id}",
        "Take a lock if it is free. It never waits, and is safe to retry",
        rule=Rule(Permission.LOCK),
        priority=Priority.LOCK,
        is_fast=True,
        takes=(locks.ADDRESS,),
        body=locks.TERMS_SCHEMA,
        is_body_needed=False,
        example={"ttl_seconds": 15, "holder": "billing on host-7"},
        answer=Lock,
        refused=(
            *problems.WRITE,
            *problems.BODY,
            ClientGone,
            AmbiguousId,
            LockHeld,
            LockDelayed,
            NotListed,
            TooManyLocks,
            MemoryFull,
        ),
    )
    async def take(self, request: Request) -> web.Response:
        context, contender = self._context, self._contender(request)
        body = await context.read_body(request)
        wanted = locks.wanted(contender.lock, request.query, body)
        holder, service_id, permissions = wanted.holder, wanted.service_id, None
        if service := elected_service(contender.lock):
            service_id = await self._full_id(service_id, service)
            grant = judged_grant(request)
            if grant is not None and not grant.allows(Permission.REGISTER, EVERY):
                permissions = grant.patterns(Permission.REGISTER)
        elif not holder:
            holder = request.remote or "a local client"
        connection = cast(Client, request.protocol)
        lock = await context.lock_service.take(
            contender,
            ttl_s=wanted.ttl_seconds,
            holder=holder,
            service_id=service_id,
            address=locks.candidate_address(request.query) if service else "",
            permissions=permissions,
            deadline_s=context.deadline_s(),
            # Do not give the lock to a client that has disconnected: other contenders
            # would have to wait a whole TTL.
            is_abandoned=partial(connection.has_given_up, context.clock.now_s()),
            permit=partial(self._contender, request),
            user=user_of(request),
        )
        if leader := context.catalog.instance(service_id):
            for text in barred_warnings(leader.registration):
                warn(request, text)
        request[SUBJECT] = {"fence": str(lock.fence)}
        return self._written(lock)

    @Endpoint(
        "POST /locks/{lock}/{id}",
        "Renew a lock",
        rule=Rule(Permission.LOCK, is_routine=True),
        answer=Lock,
        refused=(*problems.WRITE, *problems.BODY, LockNotHeld),
    )
    async def renew(self, request: Request) -> web.Response:
        context, contender = self._context, self._contender(request)
        locks.check_renewal(request.query, await context.read_body(request))
        lock = await context.lock_service.renew(contender, context.deadline_s())
        return self._written(lock)

    @Endpoint(
        "DELETE /locks/{lock}/{id}",
        "Release a lock, after the work has stopped",
        rule=Rule(Permission.LOCK),
        is_fast=True,
        answer=Lock,
        refused=_OF_HOLDER,
    )
    async def release(self, request: Request) -> web.Response:
        context, contender = self._context, self._contender(request)
        await context.lock_service.release(contender, context.deadline_s())
        return self._written(context.lock_service.describe(contender.lock))

    @Endpoint(
        "GET /locks",
        "The locks that are held or delayed, by name",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=(
            locks.SEARCH,
            locks.AFTER,
            options.LIMIT,
            *options.BLOCKING,
            *options.CONSISTENCY,
        ),
        answer=LockList,
        refused=problems.WATCH,
    )
    async def listed(self, request: Request) -> Answer:
        context, query = self._context, request.query
        after = locks.AFTER.read(query) or ""
        search = (locks.SEARCH.read(query) or "").lower()
        limit = options.LIMIT.read(query) or options.MAX_PAGE
        headers = await self._reach(request)
        store = context.locks.store
        if held := self._held(request, ALL_SESSIONS, store.sessions_changed_at):
            return held
        names: list[str] = []
        lane = context.pacer.lane("locks")
        async for some in lane.slices([*store.sessions, *store.delays]):
            matching = (n for n in some if not search or self._has(request, n, search))
            names += [n for n in matching if n > after and _sees(request, n)]
            names = sorted(names)[: limit + 1]
        found = map(partial(self._shown, request), names[:limit])
        page = LockList(
            locks=[lock for lock in found if lock.state != "free"],
            all_delayed=EVERY_LOCK in store.delays,
            next=names[limit - 1] if len(names) > limit else None,
        )
        return fast_struct_response(page, headers)

    @Endpoint(
        "GET /locks/{lock}",
        "One lock. A contender waits here with `index` until it is free",
        rule=READ_SOME,
        priority=Priority.WATCH,
        is_fast=True,
        takes=(*options.BLOCKING, *options.CONSISTENCY),
        answer=Lock,
        refused=problems.WATCH,
    )
    async def lock(self, request: Request) -> Answer:
        name = parameters.LOCK.read(request)
        if not _sees(request, name):
            service = elected_service(name)
            permit(
                request,
                Permission.DISCOVER if service else Permission.LOCK,
                service or name,
            )
        headers = await self._reach(request)
        changed_at = self._context.lock_watches.changed_at(name)
        held = self._held(request, (Kind.SESSION, name), changed_at)
        return held or fast_struct_response(self._shown(request, name), headers)

    @Endpoint(
        "DELETE /locks/{lock}",
        "Break a lock. It is granted again a full TTL after its last renewal",
        rule=Rule(Permission.ADMIN, fenced, is_local=True),
        takes=(locks.FENCE,),
        answer=Lock,
        refused=_OF_HOLDER,
    )
    async def break_lock(self, request: Request) -> web.Response:
        context, name = self._context, parameters.LOCK.read(request)
        fence = locks.fence_to_break(request.query)
        request[SUBJECT] = {"fence": str(fence)}
        await context.lock_service.break_lock(name, fence, context.deadline_s())
        return self._written(context.lock_service.describe(name))

    def _shown(self, request: Request, name: str) -> Lock:
        """Return a lock's state as this client may see it.

        The state includes the name of the holder's token. If the lock is an election,
        everyone who may read the service can see the lock. So ``token_name_for`` hides
        the token's name from clients that may not see it.

        For other locks, the name is not hidden. They are visible only to their
        contenders, and to clients that may discover all services.
        """
        lock = self._context.lock_service.describe(name)
        if not lock.client or not (service := elected_service(name)):
            return lock
        may_lead = may(request, Permission.REGISTER, service)
        client = token_name_for(
            lock.client, seen_by(request), shares_permission=may_lead
        )
        return msgspec.structs.replace(lock, client=client)

    def _has(self, request: Request, name: str, search: str) -> bool:
        lock = self._shown(request, name)
        texts = filter(None, (name, lock.holder, lock.client))
        return any(search in text.lower() for text in texts)

    async def _reach(self, request: Request) -> dict[str, str]:
        """Wait for the requested consistency, and return the response headers.

        Without a leader, a blocking query fails, so that its client tries another
        replica.
        """
        context, url = self._context, request.rel_url
        wanted, blocking = options.consistency(url), options.blocking_options(url)
        if blocking is not None:
            await context.watch.confirm(blocking.index, deadline_s=context.deadline_s())
            if not wanted.stale and not context.discovery.is_fresh():
                await context.barriers.barrier(context.deadline_s())
        provenance = await context.reach(wanted)
        return read_headers(context.catalog.index, provenance)

    def _held(self, request: Request, subject: Subject, position: int) -> Held | None:
        """Return a ``Held`` to make a blocking query wait, or None to respond now.

        ``position`` is the log position of the last change of ``subject``. The query
        waits if the index that the client sent shows that it has already seen that
        change.
        """
        blocking = options.blocking_options(request.rel_url)
        if blocking is None or not blocking.index or HAS_WAITED in request:
            return None
        if position >> POSITION_BITS > blocking.index:
            return None
        watches = self._context.lock_watches
        if not options.consistency(request.rel_url).stale:
            watches.wake_when_partitioned()
        change = partial(watches.change, subject)
        is_race = subject != ALL_SESSIONS
        return Held((watches, subject), change, blocking.wait_s, is_race)

    async def _full_id(self, sent: str, service: str) -> str:
        """Return the full id of the service's registration that ``sent`` names.

        A client may send a *short id*, which is a second id of a registration (see
        ``short_ids.py``). If ``sent`` is not such an id, it is returned unchanged.
        """
        short_ids = self._context.short_ids
        if short_ids.is_exact(sent, service.__eq__):
            return sent
        await self._context.reach(CONSISTENT)
        return await short_ids.meant(sent, service.__eq__) or sent

    def _contender(self, request: Request) -> Contender:
        """Return the client as a contender for the lock in the path.

        Raises NotPermitted if the client may not hold that lock.
        """
        judge_again(request)
        name, grant = parameters.LOCK.read(request), judged_grant(request)
        service = elected_service(name)
        permit(
            request,
            Permission.REGISTER if service else Permission.LOCK,
            service or name,
        )
        client = "" if grant is None or self._context.gate.is_open else grant.name
        return Contender(name, parameters.CONTENDER.read(request), client)

    def _written(self, lock: Lock) -> web.Response:
        headers = {INDEX_HEADER: str(self._context.catalog.index)}
        return fast_struct_response(lock, headers)


def _sees(request: Request, name: str) -> bool:
    if name == EVERY_LOCK:
        return False
    if service := elected_service(name):
        permissions = (Permission.DISCOVER, Permission.REGISTER)
        return any(may(request, permission, service) for permission in permissions)
    return may(request, Permission.LOCK, name) or may(
        request, Permission.DISCOVER, EVERY
    )
