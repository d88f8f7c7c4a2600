"""`/breakers`: lists circuit breakers, and lets operators open, close or reset one.

To change a breaker, we look up its instance in this replica's catalog. The instance may
have just registered at another replica, so this replica first catches up with all
acknowledged writes.
"""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from aiohttp import web
from msgspec import UNSET

from registry.discovery.copies.linked import refuse_copy
from registry.discovery.reads import CONSISTENT
from registry.errors import (
    AmbiguousId,
    BreakerChanged,
    RemoteInstance,
    UnknownInstance,
    UnknownService,
)
from registry.http.access.grants import Permission
from registry.http.access.rules import ADMIN, Rule
from registry.http.answers import INDEX_HEADER, read_headers, struct_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import signed
from registry.http.request import Request
from registry.http.warnings import warn
from registry.model import Breaker, BreakerState, Instance, ServiceName
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options, orders, parameters
from registry.protocols.native.messages.permitted import part_headers, part_of
from registry.protocols.native.rules import listed
from registry.state.catalog.causes.cause_kinds import kind_of
from registry.state.catalog.causes.cause_texts import BreakerCause
from registry.support.names.addresses import canonical_host, split_host_port
from registry.wire import routing as wire
from registry.wire.times import time_of


def filtered(request: Request) -> Iterable[str]:
    """Return the services that a client must be allowed to discover for this list.

    If the query names a service, that is the one. Otherwise the rule is the same as for
    other lists of all services (see ``listed``).
    """
    name = options.ONE_SERVICE.read(request.query)
    return (name,) if name else listed(request)


class BreakerApi(Endpoints):
    """Handlers for circuit breakers."""

    subject = "Picking"

    @Endpoint(
        "GET /breakers",
        "Circuit breakers that are not closed, with their causes",
        rule=Rule(Permission.DISCOVER, filtered),
        priority=Priority.COSTLY,
        takes=(*options.BREAKERS, options.PERMITTED, *options.CONSISTENCY),
        answer=wire.Breakers,
        refused=problems.READ,
    )
    async def listed(self, request: web.Request) -> web.Response:
        """By default, list the breakers that are not closed."""
        wanted, consistency = options.breakers_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        part = None if wanted.service else part_of(request)
        answer = await self._context.breakers.listed(replace(wanted, part=part))
        page = wire.Breakers([*map(_breaker_of, answer.instances)])
        page.partial = bool(part) or UNSET
        if answer.next is not None:
            name, host, port = answer.next
            page.next = f"{name}/{host}:{port}"
        headers = read_headers(answer.index, provenance) | part_headers(part)
        return struct_response(page, headers)

    @Endpoint(
        "POST /breakers/{service_name}/{instance}/{action}",
        "Force a breaker open or closed, or reset it",
        rule=ADMIN,
        body=orders.BREAKER_SCHEMA,
        is_body_needed=False,
        example={"reason": "it answers nonsense", "limit_seconds": 600},
        answer=wire.Breaker,
        refused=(
            *problems.WRITE,
            *problems.BODY,
            UnknownService,
            UnknownInstance,
            AmbiguousId,
            RemoteInstance,
            BreakerChanged,
        ),
    )
    async def order(self, request: web.Request) -> web.Response:
        name = parameters.NAME.read(request)
        action = parameters.ACTION.read(request)
        sent = await self._context.read_explained_body(request)
        order = orders.breaker(action, sent, partial(warn, request))
        order = replace(order, reason=signed(request, order.reason))
        deadline_s = self._context.deadline_s()
        await self._context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
        sent_id = request.match_info["instance"]
        meant = await self._context.short_ids.meant(
            sent_id, lambda service: service == name, by_address=True
        )
        self._refuse_stand_in(name, meant or sent_id)
        ordered = await self._context.breakers.order(
            name, meant or sent_id, order, deadline_s=deadline_s
        )
        answer = _breaker_of(ordered.instance)
        return struct_response(answer, {INDEX_HEADER: str(ordered.index)})

    def _refuse_stand_in(self, name: ServiceName, instance: str) -> None:
        """Raise RemoteInstance if ``instance`` belongs to another datacenter."""
        catalog = self._context.catalog
        if (place := split_host_port(instance)) is not None:
            shown = catalog.shown((name, canonical_host(place[0]), place[1]))
            instance = instance if shown is None else shown.registration.service_id
        refuse_copy(catalog, instance)


def _breaker_of(instance: Instance) -> wire.Breaker:
    """Return an instance's breaker. If none is stored, the breaker is closed."""
    registration = instance.registration
    breaker = instance.breaker or _NEVER_OPENED
    return wire.Breaker(
        service=registration.name,
        service_id=registration.service_id,
        host=registration.host,
        port=registration.port,
        state=breaker.state,
        cause=breaker.cause,
        cause_kind=kind_of(breaker.cause),
        since=time_of(breaker.since_ms) if breaker.since_ms else None,
        ejections=breaker.ejections,
        open_ms=breaker.open_ms,
        limit_ms=breaker.limit_ms if breaker.state in _LIMITED else 0,
        until=_until(breaker),
        permits=dict(breaker.permits),
        epoch=breaker.epoch,
    )


# In these states, which an operator has forced, ``limit_ms`` is how long the state
# lasts. In other states, ``limit_ms`` is the time limit for trial calls.
_LIMITED = (BreakerState.FORCED_OPEN, BreakerState.DISABLED)


def _until(breaker: Breaker) -> str | None:
    """Return the approximate time at which the breaker's current state ends.

    The exact time depends on the leader's clock.
    """
    lasts_ms = breaker.limit_ms
    if breaker.state in (BreakerState.OPEN, BreakerState.MONITOR):
        lasts_ms = breaker.open_ms
    return time_of(breaker.since_ms + lasts_ms) if lasts_ms else None


_NEVER_OPENED = Breaker(BreakerState.CLOSED, BreakerCause.NEVER_OPEN.value, 0, 0)
