"""`/breakers`: lists circuit breakers, and takes orders from operators.

The instance of an order is looked up in this replica's catalog. So the replica first
catches up with all acknowledged writes, such as a registration at another replica.
"""

from functools import partial

import orjson
from aiohttp import web
from multidict import MultiMapping

from registry.addresses import split_host_port
from registry.catalog.commands import Key
from registry.http.answers import (
    INDEX_HEADER,
    json_response,
    read_headers,
)
from registry.http.reading import parse
from registry.http.reading.fields import invalid
from registry.http.warnings import warn
from registry.model import Breaker, BreakerState, Instance, ServiceName
from registry.protocols.native.endpoints import Endpoints
from registry.protocols.native.messages import options, orders
from registry.protocols.native.messages.render import timestamp
from registry.routing.breakers.control import (
    Action,
    BreakerWanted,
    Order,
)
from registry.services.discovery import CONSISTENT, Consistency

ALL = "all"

_MAX_CURSOR = 1_024
_STATES = {s.value: s for s in BreakerState}
_ACTIONS = {a.value: a for a in Action}


class BreakerApi(Endpoints):
    """Handlers for circuit breakers."""

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/breakers", self.listed),
            web.post("/breakers/{service_name}/{instance}/{action}", self.order),
        ]

    async def listed(self, request: web.Request) -> web.Response:
        """``GET /breakers``: by default, those that are not closed."""
        wanted, consistency = _wanted(request)
        provenance = await self._context.reach(consistency)
        answer = await self._context.breakers.listed(wanted)
        document: dict[str, object] = {
            "breakers": [breaker_fields(i) for i in answer.instances]
        }
        if answer.next is not None:
            name, host, port = answer.next
            document["next"] = f"{name}/{host}:{port}"
        headers = read_headers(answer.index, provenance)
        return json_response(orjson.dumps(document), headers)

    async def order(self, request: web.Request) -> web.Response:
        """``POST /breakers/{service_name}/{instance}/{action}``."""
        name = parse.service_name(request.match_info["service_name"])
        action = _ACTIONS.get(request.match_info["action"])
        if action is None:
            raise invalid("action", f"must be one of {', '.join(_ACTIONS)}")
        order = await self._order(request, action)
        deadline_s = self._context.deadline_s()
        await self._context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
        ordered = await self._context.breakers.order(
            name, request.match_info["instance"], order, deadline_s=deadline_s
        )
        body = orjson.dumps(breaker_fields(ordered.instance))
        return json_response(body, {INDEX_HEADER: str(ordered.index)})

    async def _order(self, request: web.Request, action: Action) -> Order:
        body = await self._context.read_body(request) if request.body_exists else b""
        return orders.breaker(action, body, partial(warn, request))


def breaker_fields(instance: Instance) -> dict[str, object]:
    """Return the fields of an instance's breaker. Without a record it is closed."""
    registration = instance.registration
    breaker = instance.breaker or _NEVER
    fields: dict[str, object] = {
        "service": registration.name,
        "service_id": registration.service_id,
        "host": registration.host,
        "port": registration.port,
        "state": breaker.state.value,
        "cause": breaker.cause,
        "since": timestamp(breaker.since_ms) if breaker.since_ms else None,
        "ejections": breaker.ejections,
        "open_ms": breaker.open_ms,
        "limit_ms": breaker.limit_ms if breaker.state in _LIMITED else 0,
        "until": _until(breaker),
        "permits": dict(breaker.permits),
        "epoch": breaker.epoch,
    }
    return fields


# States in which the limit is that of an operator. In others it is that of trial calls.
_LIMITED = (BreakerState.FORCED_OPEN, BreakerState.DISABLED)


def _until(breaker: Breaker) -> str | None:
    """Return about when this state ends. The leader decides by its own clock."""
    lasts_ms = breaker.limit_ms
    if breaker.state in (BreakerState.OPEN, BreakerState.MONITOR):
        lasts_ms = breaker.open_ms
    return timestamp(breaker.since_ms + lasts_ms) if lasts_ms else None


_NEVER = Breaker(BreakerState.CLOSED, "it never was open", 0, 0)


def _wanted(request: web.Request) -> tuple[BreakerWanted, Consistency]:
    """Parse the options of ``GET /breakers``."""
    query = request.rel_url.query
    service = options.filtered_service(request.rel_url)
    state = _single(query, "state").strip().lower().replace("-", "_")
    if state and state != ALL and state not in _STATES:
        raise invalid("state", f"must be one of {', '.join((ALL, *_STATES))}")
    # There ``after`` is the name of a service. Here it also has an instance.
    page, consistency = options.services_options(
        request.rel_url.without_query_params("after")
    )
    wanted = BreakerWanted(
        service=service,
        state=_STATES.get(state),
        every=state == ALL,
        after=_cursor(_single(query, "after")),
        limit=page.limit,
    )
    return wanted, consistency


def _cursor(after: str) -> Key | None:
    """Parse ``after``: the ``next`` of the former page."""
    if not after:
        return None
    name, _, address = after.partition("/")
    place = split_host_port(address)
    if len(after) > _MAX_CURSOR or place is None:
        raise invalid("after", "must be the next of the former page: SERVICE/HOST:PORT")
    return ServiceName(name), *place


def _single(query: MultiMapping[str], name: str) -> str:
    values = query.getall(name, ())
    if len(values) > 1:
        raise invalid(name, "may be given once only")
    return values[0] if values else ""
