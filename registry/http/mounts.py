"""Lets each protocol mount its routes on the HTTP port.

A protocol owns all paths under its prefix, and our own API owns the rest. All requests
pass the same queues, guard, audit log and metrics. The owner decides where a request
carries its token, and how errors look. A protocol other than our own must not call
``warn`` if it responds with a JSON object, because that would add the field
``warnings`` to the object.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from registry.errors import MethodNotAllowed, NotFound, RegistryError
from registry.http.access.rules import Rule
from registry.http.answers import Answer
from registry.http.connections.request_queue import Priority
from registry.http.request import PlainRequest, Request

# The handler of a route with ``is_fast`` gets either a ``PlainRequest`` or aiohttp's
# request. The handler of any other route always gets aiohttp's request.
RouteHandler = Callable[[Any], Awaitable[Answer]]


@dataclass(frozen=True, slots=True)
class Route:
    """One method and path of a protocol."""

    method: str
    # An aiohttp path template, including the mount's prefix.
    path: str
    handler: RouteHandler
    rule: Rule
    priority: Priority = Priority.FIRST
    # True if a GET route also answers HEAD requests.
    allows_head: bool = True
    # True if the fast path may handle plain requests without aiohttp. The response must
    # not be an aiohttp stream.
    is_fast: bool = False

    @property
    def operation(self) -> str:
        """The method and path, without the regexes of path parameters.

        An example is ``GET /path/{part}``.
        """
        return f"{self.method} {_without_patterns(self.path)}"


@cache  # The routes are fixed, and each is looked up several times at startup.
def _without_patterns(path: str) -> str:
    return web.DynamicResource(path).canonical if "{" in path else path


def _pass_on(request: web.Request, handler: Handler) -> Awaitable[web.StreamResponse]:
    return handler(request)


def _refuse_unknown_paths(
    request: web.Request, handler: Handler
) -> Awaitable[web.StreamResponse]:
    unmatched = request.match_info.http_exception
    if isinstance(unmatched, web.HTTPMethodNotAllowed):
        allow = tuple(sorted(unmatched.allowed_methods))
        raise MethodNotAllowed(f"use {' or '.join(allow)}", allow=allow)
    if unmatched is not None:
        raise NotFound
    return handler(request)


@dataclass(frozen=True, slots=True)
class Mount:
    """The routes and hooks of one protocol."""

    # The path prefix, with a slash at both ends. It is empty for the protocol that owns
    # all other paths.
    prefix: str
    routes: Sequence[Route]
    # Returns a request's token in the format of an Authorization header, or None.
    authorization: Callable[[Request], str | None]
    # Returns the response for an error, also for an unknown path under the prefix.
    error_response: Callable[[Request, RegistryError], web.Response]
    # Returns True if this request is about services. If such a request is refused, `GET
    # /refusals` and `GET /why` may show the refusal. They must not show other requests,
    # such as writes of keys, because permissions for services are all that a client
    # needs to call those two endpoints.
    is_about_services: Callable[[Request], bool] = lambda _: True
    # Called when this replica stops, to end the requests that wait for changes.
    end_watches: Callable[[], None] = lambda: None
    # A request passes these three hooks in this order. ``before_handler`` must refuse
    # unknown paths.
    before_routing: Callable[[web.BaseRequest], web.BaseRequest] = lambda sent: sent
    before_guard: Middleware = _pass_on
    before_handler: Middleware = _refuse_unknown_paths
    # Returns True if the hooks above would change the request or add a warning. The
    # fast path then leaves the request to aiohttp. This is called for each GET, and for
    # each request whose URL contains `?` or `%`.
    needs_hints: Callable[[PlainRequest], bool] = lambda _: False
    # The headers other than Authorization that carry a token or affect the response.
    varying: Sequence[str] = ()


class Mounts:
    """All mounted protocols. Exactly one of them has no prefix."""

    def __init__(self, mounts: Iterable[Mount | None]) -> None:
        self.all = sorted(filter(None, mounts), key=lambda m: m.prefix, reverse=True)
        *self._prefixed, self.default = self.all
        self._routes = {r.operation: r for mount in self.all for r in mount.routes}

    def owner(self, request: web.BaseRequest) -> Mount:
        """Return the protocol that a request is for."""
        # Use ``path_safe``, because aiohttp's router matches routes against that form
        # of the path.
        path = request.rel_url.path_safe
        for mount in self._prefixed:
            if path.startswith(mount.prefix):
                return mount
        return self.default

    def route_of(self, request: web.Request) -> Route | None:
        """Return the route that will answer; None for an unknown path or method."""
        resource = request.match_info.route.resource
        if resource is None:
            return None
        method = "GET" if request.method == "HEAD" else request.method
        return self._routes[f"{method} {resource.canonical}"]
