"""Builds the aiohttp application: the routes of all protocols behind our middlewares.

queue and errors -> the owner's ``before_guard`` -> guard -> its ``before_handler``
"""

from collections.abc import Awaitable, Callable

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from registry.http.connections.middleware import outermost
from registry.http.connections.request_queue import Priority
from registry.http.context import ServerContext
from registry.http.guard import Guard
from registry.http.mounts import Mount, Mounts
from registry.http.problems import MAX_BODY_BYTES

RequestHandling = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


def create_app(context: ServerContext, mounts: Mounts) -> web.Application:
    """Return the application that answers the routes of these protocols."""

    def enter(request: web.Request) -> Awaitable[None] | None:
        route = mounts.route_of(request)
        priority = Priority.COSTLY if route is None else route.priority
        return context.queues.enter(request, priority)

    def of_owner(choose: Callable[[Mount], Middleware]) -> Middleware:
        @web.middleware
        def run(
            request: web.Request, handler: Handler
        ) -> Awaitable[web.StreamResponse]:
            return choose(mounts.owner(request))(request, handler)

        return run

    app = web.Application(
        middlewares=[
            outermost(
                context.metrics,
                context.node_id,
                context.refusal_log.note,
                enter,
                context.refusal_log.note_warnings,
                lambda sent, error: mounts.owner(sent).error_response(sent, error),
            ),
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


def refusing_as_problems(
    handle: RequestHandling, outermost: Middleware, mounts: Mounts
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

        return await outermost(request, again)

    return run
