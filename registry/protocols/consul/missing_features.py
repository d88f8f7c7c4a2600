"""Stubs for the Consul features that this registry lacks.

These are events, the service mesh and peered clusters. For clients without permissions
for keys, the key-value store is missing as well.

Reads find nothing, and a blocking query waits as it would for a key that is never
written. Writes are refused with 400. With a 404, clients would treat the result as
"false" and continue silently. With a 501, load balancers would consider the replica
broken.
"""

import asyncio
import sys
from dataclasses import replace

from aiohttp import web

from registry.diagnosis.client_troubles import NOT_OFFERED, trouble_of
from registry.errors import KeysMissing, NotFound, NotOffered, Unauthenticated
from registry.http.access.rules import OPEN
from registry.http.answers import Answer, Held
from registry.http.connections.request_queue import Priority
from registry.http.guard import grant_of
from registry.http.mounts import Route
from registry.http.request import Request
from registry.http.warnings import warn
from registry.http.watchers import HAS_WAITED
from registry.protocols.consul import conventions
from registry.protocols.consul.reading import options
from registry.protocols.consul.reading.live_query import FIRST_INDEX
from registry.protocols.consul.writing.origin import origin_of
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import plain_error

# A blocking query without a valid token waits at most this long. The replica has a
# limited number of slots for waiting requests, and such a client must not occupy one.
# Its short wait only serves to slow down its polling.
STRANGERS_WAIT_S = 5.0

_EMPTY_LISTS = (
    "/v1/event/list",
    "/v1/catalog/connect/{name}",
    "/v1/catalog/gateway-services/{name}",
    "/v1/health/connect/{name}",
    "/v1/health/ingress/{name}",
)
_OF_PEERS = ("/v1/catalog/service/", "/v1/health/service/")


class MissingFeatures:
    """Handles the paths of missing features.

    These paths need no token, because they reveal nothing and change nothing.
    """

    def __init__(self, context: Context) -> None:
        self._context = context

    def routes(self) -> list[Route]:
        """Return the paths of these handlers."""
        return [
            *[
                Route("GET", path, self._list_nothing, OPEN, Priority.COSTLY)
                for path in _EMPTY_LISTS
            ],
            Route(
                "PUT", "/v1/event/fire/{name:.*}", self._refuse, OPEN, Priority.COSTLY
            ),
        ]

    def without_peers(self, route: Route) -> Route:
        """Wrap a route to return an empty list for ``?peer=``, as Consul does."""

        async def handle(request: Request) -> Answer:
            if not request.query.get("peer"):
                return await route.handler(request)
            warn(request, "the list is empty, as this registry has no peered clusters")
            return await self._list_nothing(request)

        is_list = route.path.startswith(_OF_PEERS)
        return replace(route, handler=handle) if is_list else route

    async def find_nothing(self, request: Request, text: str) -> Answer:
        """Answer a read with "no such key"."""
        if held := await self._held(request):
            return held
        headers = conventions.query_headers(FIRST_INDEX, self._context.view())
        response = plain_error(NotFound(), NotFound.status, text)
        response.headers.update(headers)
        return response

    async def _list_nothing(self, request: Request) -> Answer:
        if held := await self._held(request):
            return held
        headers = conventions.query_headers(FIRST_INDEX, self._context.view())
        return web.json_response([], headers=headers)

    async def _held(self, request: Request) -> Held | None:
        """Hold a blocking query until it times out or the replica stops."""
        context, blocking = self._context, options.blocking(request)
        if not blocking.index or HAS_WAITED in request:
            return None
        try:
            grant_of(request, context.gate, conventions.authorization(request))
        except Unauthenticated, KeysMissing:
            until_s = context.clock.now_s() + min(blocking.wait_s, STRANGERS_WAIT_S)
            await context.watch.wait("/", sys.maxsize, deadline_s=until_s)
            return None
        return Held(self, asyncio.Future, blocking.wait_s)

    async def _refuse(self, request: Request) -> Answer:
        raise self.refusal(request, conventions.not_offered(request.path))

    def refusal(self, request: Request, text: str) -> NotOffered:
        """Return the error for a write, and record it for ``registry doctor``."""
        context, feature = self._context, conventions.feature_of(request.path)
        trouble = trouble_of(NOT_OFFERED, origin_of(request, context.config), feature)
        context.refusals.troubles.note(trouble, context.clock.now_s())
        return NotOffered(text)
