"""The outermost middleware: requests wait for their turn, errors become problem
documents, warnings are added, and all answers are counted.

Nothing outside of it handles errors, hence the broad ``except``.
"""

from collections.abc import Awaitable, Callable, Sequence
from time import perf_counter
from typing import Protocol

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from registry.errors import MalformedRequest, RegistryError
from registry.http.problems import from_http, unexpected
from registry.http.warnings import add_warnings, warnings_of
from registry.telemetry.counters import Counters

NODE_HEADER = "X-Registry-Node"
UNMATCHED = "unmatched"
# Set by a handler whose request waited for a change, if its query does not show that.
WAS_HELD = web.RequestKey("was_held", bool)


class RequestObserver(Protocol):
    """Counts answered requests; must not block."""

    def observe_request(self, method: str, route: str, status: int) -> None:
        """``route`` is the path's template, or ``unmatched``."""


OnRefused = Callable[[web.Request, RegistryError], None]
ErrorResponse = Callable[[web.Request, RegistryError], web.Response]
OnWarned = Callable[[web.Request, Sequence[str]], None]
# Returns None if a request may start now, else what it must wait for.
Enter = Callable[[web.Request], Awaitable[None] | None]


def outermost(
    counters: Counters,
    node_id: str,
    on_refused: OnRefused,
    enter: Enter,
    on_warned: OnWarned,
    answer: ErrorResponse,
) -> Middleware:
    """Return the middleware of this replica; ``on_refused`` is called for every error.

    ``enter`` is the queue for requests. ``on_warned`` is called with the warnings of a
    request that has some.
    """

    @web.middleware
    async def run(request: web.Request, handler: Handler) -> web.StreamResponse:
        refusal: RegistryError
        began_s = perf_counter()
        try:
            if (waiting := enter(request)) is not None:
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
        on_refused(request, refusal)
        return counted(request, answer(request, refusal), began_s)

    def counted(
        request: web.Request, response: web.StreamResponse, began_s: float
    ) -> web.StreamResponse:
        response.headers[NODE_HEADER] = node_id
        if texts := warnings_of(request):
            add_warnings(response, texts)
            on_warned(request, texts)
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


def route_template(request: web.Request) -> str:
    """Return the template of a request's path, or ``UNMATCHED``."""
    resource = request.match_info.route.resource
    return UNMATCHED if resource is None else resource.canonical
