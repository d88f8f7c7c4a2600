"""What all of Consul's paths have in common: tokens, the datacenter, and errors."""

from collections.abc import Awaitable
from dataclasses import replace

import orjson
from aiohttp import web

from registry.errors import (
    InvalidField,
    MethodNotAllowed,
    NotFound,
    NotOffered,
    NotPermitted,
    RegistryError,
    SessionRefused,
    TokenUnconfirmed,
    Unauthenticated,
    UnknownToken,
)
from registry.http import answers
from registry.http.access.pages import READS
from registry.http.answers import Answer, Headers
from registry.http.mounts import Route
from registry.http.request import Request
from registry.ports import ClusterView
from registry.protocols.plain_errors import plain_error, shown
from registry.replication.readiness import is_leader_silent
from registry.state.catalog.views import Catalog

PREFIX = "/v1/"
TOKEN_HEADER = "X-Consul-Token"
INDEX_HEADER = "X-Consul-Index"

# The query options that select a datacenter, namespace, partition or peer.
_DATACENTER = ("dc", "datacenter")
_PARTS = ("ns", "partition", "peer", "sameness-group")
_PLACES = frozenset(_DATACENTER + _PARTS)
# Unlike the other `agent/` paths, this path accepts `?dc=` with the name of a linked
# datacenter. The reason is that `consul watch` requests this path to test its
# connection, and Consul's Go client adds its configured datacenter to every request. As
# in Consul, the response still describes the local agent.
_OWN_AGENT = "/v1/agent/self"
NOT_COPIED = (
    "its services can only be read here, under catalog/ and health/. Writes, keys,"
    " sessions and agents are not copied: ask the registry of that datacenter"
)

# The Consul features that this registry lacks, by the first segment of their paths.
_NOT_OFFERED = {
    "acl": "ACL system; its tokens are in a file",
    "config": "service mesh",
    "connect": "service mesh and no intentions",
    "coordinate": "network coordinates",
    "discovery-chain": "service mesh",
    "event": "user events",
    "query": "prepared queries",
}
# The features that need permissions for keys, by the first segment of their paths. To a
# client without such permissions, these features appear to be missing.
_OF_KEYS = {"kv": "key-value store", "session": "sessions", "txn": "transactions"}


def authorization(request: Request) -> str | None:
    """Return the request's token as the value of an Authorization header.

    Consul accepts a token in three places. The first non-empty token wins.
    """
    headers = request.headers
    for token in (request.query.get("token", ""), headers.get(TOKEN_HEADER, "")):
        if token.strip():
            return f"Bearer {token}"
    sent = headers.get("Authorization", "").strip()
    return None if sent.lower() in ("", "bearer") else sent


def other_datacenter(request: Request, own: str) -> tuple[str, str]:
    """Return the name and value of the query option that names another datacenter.

    Return ("", "") if the request names no other datacenter.
    """
    for option in _DATACENTER:
        if (asked := request.query.get(option, "")).lower() not in ("", own):
            return option, asked
    return "", ""


def no_path(option: str, asked: str, own: str, catalog: Catalog) -> InvalidField:
    """Return the error for a request that is meant for another datacenter."""
    why = f"this registry is {own} (SERVICE_REGISTRY_DATACENTER), and has no such link"
    if catalog.failovers.has_link(asked.lower()):
        why = NOT_COPIED
    return InvalidField(f"No path to datacenter {shown(asked)}: {why}", field=option)


def in_datacenter(
    route: Route, own: str, catalog: Catalog, *, reads_links: bool = False
) -> Route:
    """Wrap a route to refuse other datacenters, namespaces and partitions.

    Set ``reads_links`` if the route can also serve reads of linked datacenters. The
    wrapper then lets any datacenter pass, and the route's handler must check it.
    """
    is_own_agent = route.path == _OWN_AGENT

    def handle(request: Request) -> Awaitable[Answer]:
        if _PLACES.isdisjoint(query := request.query):
            return route.handler(request)
        option, asked = other_datacenter(request, own)
        failovers = catalog.failovers
        is_allowed = reads_links or (is_own_agent and failovers.has_link(asked.lower()))
        if asked and not is_allowed:
            raise no_path(option, asked, own, catalog)
        for option in _PARTS:
            allowed = ("", "default", "*") if option in ("ns", "partition") else ("",)
            if query.get(option, "") not in allowed:
                raise InvalidField(
                    f"leave out {option}: this registry has no namespaces, partitions"
                    " or peered clusters",
                    field=option,
                )
        return route.handler(request)

    return replace(route, handler=handle)


def query_headers(index: int, view: ClusterView) -> dict[str, str]:
    """Return the headers for a read's response. Go's client needs all of them."""
    return dict(((INDEX_HEADER, str(index)), *contact_headers(view)))


def contact_headers(view: ClusterView) -> Headers:
    """Return the headers that say when this replica last heard from the leader."""
    return (
        ("X-Consul-KnownLeader", "false" if is_leader_silent(view) else "true"),
        ("X-Consul-LastContact", str(int(view.age_s * 1000))),
    )


def json_response(request: Request, document: object) -> web.Response:
    """Return a 200 with a small document, indented if the client asks for that."""
    option = orjson.OPT_INDENT_2 if "pretty" in request.query else 0
    return answers.json_response(orjson.dumps(document, option=option))


def error_response(
    request: Request, error: RegistryError, view: ClusterView
) -> web.Response:
    """Return an error as Consul does: one line of plain text."""
    status, text = error.status, error.detail or error.title
    reads_keys = request.method in READS and _first_part(request.path) == "kv"
    is_java = "Java" in request.headers.get("User-Agent", "")
    # Clients look for the prefixes "ACL not found" and "Permission denied".
    if isinstance(error, UnknownToken):
        status, text = 403, f"ACL not found: {text}"
    elif isinstance(error, Unauthenticated | NotPermitted):
        status, text = 403, f"Permission denied: {text}"
    elif isinstance(error, TokenUnconfirmed) and reads_keys and is_java:
        # Use 429, because Spring treats every other retryable status as "there are no
        # keys".
        status = 429
    elif isinstance(error, SessionRefused) or (
        status in (429, 503, 504) and _first_part(request.path) in _OF_KEYS
    ):
        # After a 503, `consul lock` kills its child process and Patroni demotes its
        # primary. After a 500, both programs retry.
        status = 500
    elif isinstance(error, MethodNotAllowed):
        text = f"method {request.method} not allowed: {text}"
    elif isinstance(error, NotFound) and not error.detail:
        text = not_offered(request.path)
        if request.method not in READS and feature_of(request.path):
            return plain_error(NotOffered(), NotOffered.status, text)
        response = plain_error(error, status, text)
        # These headers make a key-value client treat the 404 as "no such key".
        response.headers.update(query_headers(1, view))
        return response
    response = plain_error(error, status, text)
    if status == 500 and reads_keys:
        # Spring treats this response as an empty folder, and continues to watch from
        # the index in the response. Without an index, Spring would send index=-1
        # forever and never get its keys.
        response.headers[INDEX_HEADER] = "1"
    return response


def missing_feature(path: str) -> str:
    """Return the feature of Consul that a path needs, if this registry lacks it."""
    return _NOT_OFFERED.get(_first_part(path), "")


def feature_of(path: str) -> str:
    """Like ``missing_feature``, but also covers keys, sessions and transactions."""
    return _OF_KEYS.get(_first_part(path)) or missing_feature(path)


def is_about_services(request: Request) -> bool:
    """False for requests about keys, sessions and transactions.

    Errors of those requests contain key names and are often routine, so they are not
    recorded with the errors about services.
    """
    return _first_part(request.path) not in _OF_KEYS


def _first_part(path: str) -> str:
    return path.removeprefix(PREFIX).partition("/")[0]


def not_offered(path: str) -> str:
    """Return the error message for a path that this registry does not serve."""
    missing = missing_feature(path)
    if _first_part(path) == "snapshot":
        return (
            "Use `registry snapshot save` or `restore`: Consul's format is not offered."
        )
    if not missing and path.endswith("/") and path != PREFIX:
        return "This path ends with a slash: leave it out, or add the name or id."
    # The npm client shows a message only if it is shorter than 80 characters.
    if missing:
        return f"This registry has no {missing}. It is for service discovery."
    return (
        "This registry has no such path. It offers only Consul's paths"
        " for services, health checks, keys and sessions."
    )
