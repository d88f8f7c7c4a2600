"""Builds the aiohttp application: the routes of all protocols behind our middlewares.

A request passes through four middlewares before it reaches its handler:

1. ``outermost`` queues the request under overload, and turns errors into responses.
2. ``Mount.before_guard`` is a hook of the protocol that the request is for.
3. The guard checks the client's permissions (`guard.py`).
4. ``Mount.before_handler`` is a second hook of that protocol.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from time import perf_counter
from typing import Any, cast

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from registry.discovery.members import MemberList
from registry.errors import MalformedRequest, RegistryError, Removed, SessionRefused
from registry.http.answers import NODE_HEADER, Held, Reply, Stream, route_template
from registry.http.connections.connection import MAX_LINE_BYTES, judge_long_line
from registry.http.connections.request_queue import Priority
from registry.http.context import ServerContext
from registry.http.guard import Guard, judged_grant, user_of
from registry.http.mounts import Mount, Mounts, Route
from registry.http.problems import MAX_BODY_BYTES, from_http, unexpected
from registry.http.request import SENDER, Client, Request
from registry.http.warnings import add_warnings, warnings_of
from registry.http.watchers import WAS_HELD
from registry.support.names.member_list import MEMBERS_HEADER

RequestHandling = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

# Consul's clients expect status 500 for some of their own mistakes. Under this key, a
# request stores the status that the metrics count instead of 500. So a 5xx in the
# metrics always means that the registry has failed.
COUNTED_STATUS = web.RequestKey("counted_status", int)


def create_app(context: ServerContext, mounts: Mounts, guard: Guard) -> web.Application:
    """Return the aiohttp application that serves the routes in ``mounts``."""

    def of_owner(choose: Callable[[Mount], Middleware]) -> Middleware:
        @web.middleware
        def run(
            request: web.Request, handler: Handler
        ) -> Awaitable[web.StreamResponse]:
            return choose(mounts.owner(request))(request, handler)

        return run

    @web.middleware
    async def guarded(request: web.Request, handler: Handler) -> web.StreamResponse:
        if (route := mounts.route_of(request)) is None:
            return await handler(request)
        while True:
            answer = await guard.run(request, route, mounts.owner(request), handler)
            if isinstance(answer, Reply | Stream):
                return answer.response()
            if not isinstance(answer, Held):
                return answer
            await context.watchers.sit_out(request, answer)

    app = web.Application(
        middlewares=[
            outermost(context, mounts),
            of_owner(lambda mount: mount.before_guard),
            guarded,
            of_owner(lambda mount: mount.before_handler),
        ],
        client_max_size=MAX_BODY_BYTES,
    )
    for route in (route for mount in mounts.all for route in mount.routes):
        handler = partial(_answer, route)
        if route.method == "GET":
            app.router.add_get(route.path, handler, allow_head=route.allows_head)
        else:
            app.router.add_route(route.method, route.path, handler)
    context.metrics.register_source(context.queues.counters, context.watchers.counters)
    context.lookups.add_watches(context.watchers.lookups)
    context.watchers.claim = partial(claim_connection, context)
    context.large_bodies.user_of = user_of
    return app


def claim_connection(context: ServerContext, request: Request) -> str:
    """Return the user of a request, and assign the connection to that user.

    The connection then counts towards that user's share of the connection limit. If
    tokens are on and the request has no token, we cannot tell who sent it, so the
    connection's user stays as it was.
    """
    user = user_of(request)
    if context.gate.is_open or judged_grant(request) is not None:
        cast(Client, request.protocol).belong_to(user)
    return user


async def _answer(route: Route, request: web.Request) -> Any:
    """Call the route's handler, and return its result.

    Our handlers may return response types of our own. aiohttp accepts such a result
    only from a coroutine function, so this wrapper is one. The middleware ``guarded``
    later converts the result to an aiohttp response.
    """
    return await route.handler(request)


def outermost(context: ServerContext, mounts: Mounts) -> Middleware:
    """Return the middleware that queues requests, handles errors and counts responses.

    No code outside this middleware handles errors, hence the broad ``except``.
    """
    counters, member_list = context.metrics, MemberList(context)

    @web.middleware
    async def run(request: web.Request, handler: Handler) -> web.StreamResponse:
        began_s = perf_counter()
        try:
            if len(request.raw_path) > MAX_LINE_BYTES:
                judge_long_line(request)
            route = mounts.route_of(request)
            priority = Priority.COSTLY if route is None else route.priority
            if (waiting := context.queues.enter(request, priority)) is not None:
                await waiting
            response = await handler(request)
        except Exception as error:
            response = refused(context, mounts.owner(request), request, error)
        context.watchers.claim(request)
        response = completed(context, request, response)
        tag = request.headers.get(MEMBERS_HEADER)
        if text := tag and member_list.news_for(tag):
            # A client without a token gets only the cluster's id. That is enough to
            # check which cluster an address belongs to.
            is_known = context.gate.is_open or judged_grant(request) is not None
            response.headers[MEMBERS_HEADER] = text if is_known else text.split()[0]
        method, path = request.method, route_template(request)
        status = request.get(COUNTED_STATUS, response.status)
        counters.observe_request(method, path, status)
        if not _waits_for_changes(request, response):
            if SENDER in request:
                began_s += request[SENDER].waited_s
            counters.observe_latency(method, path, perf_counter() - began_s)
        return response

    return run


def refused(
    context: ServerContext, owner: Mount, request: Request, error: Exception
) -> web.Response:
    """Record the error of a request, and return its response."""
    if isinstance(error, web.HTTPException):
        error = from_http(error)
    elif isinstance(error, web.RequestPayloadError):
        error = MalformedRequest(str(error))
    elif not isinstance(error, RegistryError):
        error = unexpected(error, request.method, request.raw_path)
    elif isinstance(error, Removed):
        # Close the connection, so that a load balancer can send the client to another
        # replica.
        cast(Client, request.protocol).end_soon()
    context.refusal_log.note(request, error, is_kept=owner.is_about_services(request))
    if isinstance(error, SessionRefused):
        request[COUNTED_STATUS] = error.status
    return owner.error_response(request, error)


def completed(
    context: ServerContext, request: Request, answer: web.StreamResponse | Reply
) -> web.StreamResponse:
    """Add this replica's name and any warnings to a response; log the warnings."""
    response = answer.response() if isinstance(answer, Reply) else answer
    response.headers[NODE_HEADER] = context.node_id
    if texts := warnings_of(request):
        add_warnings(response, texts)
        context.refusal_log.note_warnings(request, texts)
    return response


def _waits_for_changes(request: web.Request, response: web.StreamResponse) -> bool:
    """True for streams and blocking queries: they last as long as the client wishes."""
    is_stream = type(response) is web.StreamResponse
    return is_stream or "index" in request.query or WAS_HELD in request


def refusing_as_problems(
    handle: RequestHandling, middleware: Middleware, mounts: Mounts
) -> RequestHandling:
    """Pass aiohttp's early errors through our middleware.

    aiohttp raises some errors before any middleware runs, such as the error for an
    unknown ``Expect`` header. This wrapper also calls ``before_routing`` of the mount
    that owns the request.
    """

    async def run(request: web.BaseRequest) -> web.StreamResponse:
        request = mounts.owner(request).before_routing(request)
        try:
            return await handle(request)
        except web.HTTPException as refusal:
            raised = refusal
        except UnicodeEncodeError:
            # aiohttp failed to build its error for an unknown ``Expect`` header. That
            # error quotes the header, whose bytes may not be valid text. So use the
            # same error without the quote.
            raised = web.HTTPExpectationFailed()
        assert isinstance(request, web.Request)

        async def again(_request: web.Request) -> web.StreamResponse:
            raise raised

        return await middleware(request, again)

    return run
