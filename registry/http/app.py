"""Builds the aiohttp application: the routes of all protocols behind our middlewares.

queue and errors -> the owner's ``before_guard`` -> guard -> its ``before_handler``
"""

from collections.abc import Awaitable, Callable
from time import perf_counter

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from registry.errors import MalformedRequest, RegistryError
from registry.http.answers import NODE_HEADER, route_template
from registry.http.connections.request_queue import Priority
from registry.http.context import ServerContext
from registry.http.guard import Guard
from registry.http.mounts import Mount, Mounts
from registry.http.problems import MAX_BODY_BYTES, from_http, unexpected
from registry.http.warnings import add_warnings, warnings_of
from registry.http.watchers import WAS_HELD

RequestHandling = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


def create_app(context: ServerContext, mounts: Mounts) -> web.Application:
    """Return the application that answers the routes of these protocols."""

    def of_owner(choose: Callable[[Mount], Middleware]) -> Middleware:
        @web.middleware
        def run(
            request: web.Request, handler: Handler
        ) -> Awaitable[web.StreamResponse]:
            return choose(mounts.owner(request))(request, handler)

        return run

    app = web.Application(
        middlewares=[
            outermost(context, mounts),
            of_owner(lambda mount: mount.before_guard),
            Guard(context, mounts).middleware(),
            of_owner(lambda mount: mount.before_handler),
        ],
        client_max_size=MAX_BODY_BYTES,
    )
    for route in (route for mount in mounts.all for route in mount.routes):
        if route.method == "GET":
            app.router.add_get(route.path, route.handler, allow_head=route.allows_head)
        else:
            app.router.add_route(route.method, route.path, route.handler)
    context.metrics.register_source(context.queues.counters, context.watchers.counters)
    return app


def outermost(context: ServerContext, mounts: Mounts) -> Middleware:
    """Return the middleware that queues requests, answers errors, and counts answers.

    Nothing outside of it handles errors, hence the broad ``except``.
    """
    counters, node_id, log = context.metrics, context.node_id, context.refusal_log

    @web.middleware
    async def run(request: web.Request, handler: Handler) -> web.StreamResponse:
        refusal: RegistryError
        began_s = perf_counter()
        try:
            route = mounts.route_of(request)
            priority = Priority.COSTLY if route is None else route.priority
            if (waiting := context.queues.enter(request, priority)) is not None:
                await waiting
            response = await handler(request)
        except RegistryError as error:
            refusal = error
        except web.HTTPException as error:
            refusal = from_http(error)
        except web.RequestPayloadError as error:
            refusal = MalformedRequest(str(error))
        except Exception as error:
            refusal = unexpected(error, request.method, request.raw_path)
        else:
            return counted(request, response, began_s)
        log.note(request, refusal)
        answer = mounts.owner(request).error_response(request, refusal)
        return counted(request, answer, began_s)

    def counted(
        request: web.Request, response: web.StreamResponse, began_s: float
    ) -> web.StreamResponse:
        response.headers[NODE_HEADER] = node_id
        if texts := warnings_of(request):
            add_warnings(response, texts)
            log.note_warnings(request, texts)
        method, route = request.method, route_template(request)
        counters.observe_request(method, route, response.status)
        if not _waits_for_changes(request, response):
            counters.observe_latency(method, route, perf_counter() - began_s)
        return response

    return run


def _waits_for_changes(request: web.Request, response: web.StreamResponse) -> bool:
    """True for streams and blocking queries: they last as long as the client wishes."""
    is_stream = type(response) is web.StreamResponse
    return is_stream or "index" in request.query or WAS_HELD in request


def refusing_as_problems(
    handle: RequestHandling, middleware: Middleware, mounts: Mounts
) -> RequestHandling:
    """Pass errors that aiohttp raises before any middleware through ours.

    aiohttp raises one for an unknown ``Expect`` header. The owner's ``before_routing``
    runs here, too.
    """

    async def run(request: web.BaseRequest) -> web.StreamResponse:
        request = mounts.owner(request).before_routing(request)
        try:
            return await handle(request)
        except web.HTTPException as refusal:
            raised = refusal
        except UnicodeEncodeError:
            # aiohttp's error repeats the header, which need not be text.
            raised = web.HTTPExpectationFailed()
        assert isinstance(request, web.Request)

        async def again(_request: web.Request) -> web.StreamResponse:
            raise raised

        return await middleware(request, again)

    return run
