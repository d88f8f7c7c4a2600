"""Tells clients what is wrong with a path, and which options have no effect.

An unknown query option causes no warning unless it resembles one of our options,
because caches and proxies add options of their own.
"""

from aiohttp import web
from aiohttp.typedefs import Handler

from registry.http.reading.known_fields import MAX_SHOWN_CHARS
from registry.http.request import PlainRequest, Request
from registry.http.warnings import warn, warnings_of
from registry.protocols.native.hints.known_options import ALL, BY_REQUEST, Options
from registry.protocols.native.hints.nearly_right import is_right
from registry.protocols.native.hints.wrong_paths import refusal
from registry.protocols.native.messages.parameters import NO_VALUES
from registry.state.catalog.views import Catalog
from registry.support.parsing.spelling import MAX_SEARCHED
from registry.wire.fields import invalid, unfilled

# A GET body up to this size causes no warning. Some libraries send an empty body with a
# GET: {}, [] or "".
MAX_EMPTY_BYTES = 2
_LIST, _CONSOLE = "GET /services", "GET /"
_DATACENTER = ("datacenter", "dc")

# In a policy, this prefix marks a call attribute that is taken from a header.
_HEADER = "header."


async def advise(
    catalog: Catalog, request: web.Request, handler: Handler
) -> web.StreamResponse:
    """Refuse an unknown path with advice, and warn about ignored options and bodies."""
    unmatched = request.match_info.http_exception
    if unmatched is not None:
        raise refusal(unmatched, request.method, request.path)
    if request.match_info.get("service_name") in NO_VALUES:
        name = request.match_info["service_name"]
        warn(request, f"the service's name is {name}: a variable has no value")
    if request.rel_url.raw_query_string:
        _refuse_ignored_link(catalog, request)
        warn_of_options(request, _operation(request))
    if request.method in ("GET", "HEAD") and request.body_exists:
        length = request.content_length
        if length is None or length > MAX_EMPTY_BYTES:
            warn(request, "the body was ignored: options of a GET belong in the query")
    return await handler(request)


def needs_hints(request: PlainRequest) -> bool:
    """True if a request must skip the fast path to get a correction or a warning."""
    if request.match_info.get("service_name") in NO_VALUES:
        return True
    warn_of_options(request, f"{request.method} {request.template}")
    has_body = request.method == "GET" and request.body_exists
    return has_body or bool(warnings_of(request)) or not is_right(request.rel_url)


def _refuse_ignored_link(catalog: Catalog, request: web.Request) -> None:
    """Refuse a `dc` option that names a linked datacenter, if this route ignores it.

    Otherwise the client would get local data, and take it for the other datacenter's.
    """
    if (operation := _operation(request)) == _CONSOLE:
        return  # The console's script reads the option.
    query, options = request.rel_url.query, BY_REQUEST.get(operation)
    for option in _DATACENTER:
        is_taken = options and option in options.known and "service" not in query
        for there in () if is_taken else query.getall(option, ()):
            if catalog.failovers.has_link(there := there.lower()):
                raise invalid(
                    option,
                    f"is no option of this request. Read a service of {there} as"
                    f" NAME@{there}, and all with GET /services?datacenter={there}."
                    f" Send other requests to the registry of {there}",
                )


def _operation(request: web.Request) -> str:
    """Return the matched route in ``Endpoint``'s format, e.g. ``GET /services``."""
    resource = request.match_info.route.resource
    method = "GET" if request.method == "HEAD" else request.method
    return "" if resource is None else f"{method} {resource.canonical}"


def warn_of_options(request: Request, operation: str) -> None:
    """Warn of options that have no effect, and of values that look like mistakes."""
    options = BY_REQUEST.get(operation)
    if options is None:
        return
    searches = MAX_SEARCHED
    for option, value in request.rel_url.query.items():
        found = options.find(option)
        if found is None:
            if searches:
                searches -= 1
                _warn_of_unknown(request, option, options, operation)
        elif found.if_empty and not value:
            warn(request, f"{option[:MAX_SHOWN_CHARS]} is empty: {found.if_empty}")
        elif doubt := _suspicious_value(value):
            warn(request, f"{option[:MAX_SHOWN_CHARS]}{doubt}")


def _suspicious_value(value: str) -> str:
    """Return what is suspicious about an option's value, or "" if nothing is."""
    if value in NO_VALUES:
        return f" is {value}: a variable has no value"
    if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
        return " has quotes around its value: leave them out"
    return unfilled(value)


def _warn_of_unknown(
    request: Request, option: str, options: Options, operation: str
) -> None:
    shown = option[:MAX_SHOWN_CHARS]
    if options.fields.meant(option):
        warn(request, f"{shown} has no effect in the query: send it in the JSON body")
        return
    if option.lower().startswith(_HEADER) and "attr" in options.known:
        warn(
            request, f"{shown} is no option of {operation}: did you mean attr.{shown}?"
        )
        return
    near = options.other_words.get(option.lower())
    if near is None:
        near = options.names.nearest(option) or options.prefixes.nearest(option)
    if near is not None:
        suffix = ".KEY" if options.known[near].is_prefix else ""
        text = f"{shown} is no option of {operation}: did you mean {near}{suffix}?"
        if option in _DATACENTER and "{service_name}" in operation:
            text += " For another datacenter, write NAME@DATACENTER"
        warn(request, text)
    elif operation == _LIST and option in ("name", "service"):
        warn(
            request, f"{shown} has no effect here: for one service, GET /services/NAME"
        )
    elif option in _DATACENTER or ALL.find(option) is not None:
        warn(request, f"{shown} is no option of {operation}, so it has no effect")
