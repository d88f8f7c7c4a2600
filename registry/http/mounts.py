"""The paths of other protocols on our HTTP port.

A protocol owns all paths under its prefix. Its requests pass the same queues, guard,
audit log and metrics as ours. It decides where tokens are and how errors look. Nothing
in its requests is corrected or answered by the fast path. Only its own handlers warn;
they must not if they answer with a JSON object, which would get the field ``warnings``.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from registry.errors import MethodNotAllowed, NotFound, RegistryError
from registry.http.access.rules import Rule
from registry.http.connections.request_queue import Priority
from registry.http.problems import error_response

# Holds a request as a watcher until the future is done or the client has gone, and then
# until its turn. It cancels the future at the end. Raises TooManyWatchers.
Hold = Callable[[web.Request, asyncio.Future[None]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Route:
    """One method and path of a protocol. A GET answers HEAD, too."""

    method: str
    # A template of aiohttp, with the prefix.
    path: str
    handler: Handler
    rule: Rule
    priority: Priority = Priority.FIRST

    @property
    def operation(self) -> str:
        """Its key in the tables of rules and priorities: ``GET /path/{part}``."""
        is_dynamic = "{" in self.path
        path = web.DynamicResource(self.path).canonical if is_dynamic else self.path
        return f"{self.method} {path}"


@dataclass(frozen=True, slots=True)
class Mount:
    """What one protocol brings to the port."""

    # With a slash at both ends.
    prefix: str
    routes: Sequence[Route]
    # Returns a request's token in the form of the header Authorization; None: no token.
    authorization: Callable[[web.Request], str | None]
    # Returns the answer for an error, also for an unknown path under the prefix.
    error_response: Callable[[web.Request, RegistryError], web.Response]
    # Ends the requests that wait for changes, as this replica stops.
    end_watches: Callable[[], None] = lambda: None


class Mounts:
    """All mounted protocols, as the parts of the API ask for them."""

    def __init__(self, mounts: Iterable[Mount | None]) -> None:
        self._mounts = [mount for mount in mounts if mount is not None]
        self._prefixes = tuple(mount.prefix for mount in self._mounts)
        self._routes = [route for mount in self._mounts for route in mount.routes]
        self.rules = {route.operation: route.rule for route in self._routes}
        self.priorities = {route.operation: route.priority for route in self._routes}

    def routes(self) -> list[web.RouteDef]:
        """Return the paths of all protocols."""
        return [web.route(r.method, r.path, r.handler) for r in self._routes]

    def owns(self, request: web.BaseRequest) -> bool:
        """Return True if a request is for one of the protocols."""
        # The router goes by the same form of the path.
        return request.rel_url.path_safe.startswith(self._prefixes)

    def authorization(self, request: web.Request) -> str | None:
        """Return the token of a request that a protocol owns."""
        return self._owner(request).authorization(request)

    def error_response(
        self, request: web.Request, error: RegistryError
    ) -> web.Response:
        """Return the answer for an error, as the protocol of the request has it."""
        if self.owns(request):
            return self._owner(request).error_response(request, error)
        return error_response(request, error)

    def instead_of(self, advise: Middleware) -> Middleware:
        """Return a middleware that keeps our advice away from the protocols."""

        @web.middleware
        async def run(request: web.Request, handler: Handler) -> web.StreamResponse:
            if not self.owns(request):
                return await advise(request, handler)
            unmatched = request.match_info.http_exception
            if isinstance(unmatched, web.HTTPMethodNotAllowed):
                allow = tuple(sorted(unmatched.allowed_methods))
                raise MethodNotAllowed(f"use {' or '.join(allow)}", allow=allow)
            if unmatched is not None:
                raise NotFound
            return await handler(request)

        return run

    def end_watches(self) -> None:
        """End the requests that wait for changes."""
        for mount in self._mounts:
            mount.end_watches()

    def _owner(self, request: web.Request) -> Mount:
        path = request.rel_url.path_safe
        return next(mount for mount in self._mounts if path.startswith(mount.prefix))
