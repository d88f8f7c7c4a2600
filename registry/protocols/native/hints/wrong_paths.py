"""Errors for unknown paths and methods. The errors suggest the correct request."""

import re
from typing import NamedTuple

from aiohttp import web

from registry.errors import MethodNotAllowed, NotFound, RegistryError
from registry.protocols.native.api import ENDPOINTS
from registry.support.parsing.spelling import Names
from registry.wire.fields import invalid

# A path with more segments cannot be one of ours, even behind a prefix such as `/v1`,
# so we do not search for a similar route.
MAX_SEGMENTS = 8
_DOCS = "GET /docs lists the paths of this API"
# Matches `/locks/NAME/ID` with an empty id, as sent by a script with an unset variable.
WITHOUT_CONTENDER = re.compile(r"/locks/[^/]+/")

# Maps common wrong guesses (a method and a first path segment) to the correct request.
_REGISTER, _DEREGISTER = "POST /register", "DELETE /deregister/{service_id}"
_INSTEAD = {
    ("POST", "services"): _REGISTER,
    ("PUT", "services"): _REGISTER,
    ("POST", "instances"): _REGISTER,
    ("PUT", "instances"): _REGISTER,
    ("DELETE", "services"): _DEREGISTER,
    ("DELETE", "instances"): _DEREGISTER,
    ("DELETE", "register"): _DEREGISTER,
}
# The suggestions in the table above are made only for paths with at most this many
# segments, such as `/services/shop`. A longer path, such as `/services/shop/policy`, is
# not an attempt to register or deregister.
_INSTEAD_SEGMENTS = 2


class _Route(NamedTuple):
    request: str
    method: str
    segments: list[str]


_ROUTES = [
    _Route(request, request.split()[0], request.partition("/")[2].split("/"))
    for request in ENDPOINTS
]
_WORDS = Names(
    {s for route in _ROUTES for s in route.segments if s and not s.startswith("{")},
    also={
        **dict.fromkeys(("service", "discover", "lookup", "resolve"), "services"),
        **dict.fromkeys(("leader", "nodes", "peers", "status"), "cluster"),
        **dict.fromkeys(("unregister", "leave"), "deregister"),
        "renew": "heartbeat",
        "instance": "instances",
        "event": "events",
        "livez": "health",
        "ping": "health",
        "swagger": "docs",
    },
)
_FIRST = Names(route.segments[0] for route in _ROUTES if route.segments[0])


def refusal(unmatched: web.HTTPException, method: str, path: str) -> RegistryError:
    """Return the error for a request that matches no route."""
    method = "GET" if method == "HEAD" else method
    segments = [s for s in path.split("/") if s][: MAX_SEGMENTS + 1]
    if isinstance(unmatched, web.HTTPMethodNotAllowed):
        allow = tuple(sorted(unmatched.allowed_methods))
        instead = (
            _instead(method, segments)
            or _request_at([*segments, "{"], method)
            or _request_at(segments)
        )
        return MethodNotAllowed(
            f"{method} is not allowed here: use {instead or ' or '.join(allow)}",
            allow=allow,
        )
    if WITHOUT_CONTENDER.fullmatch(path):
        return invalid("id", "is empty: the path must end with the contender's own id")
    if "://" in path:
        return NotFound("the path has a whole URL in it: send only its path")
    if "{" in path:
        return NotFound("the path has a placeholder that was not replaced")
    meant = _instead(method, segments) or _meant(method, segments)
    advice = _DOCS if meant is None else f"did you mean {meant}? {_DOCS}"
    if "//" in path:
        return NotFound(f"the path has an empty segment (//); {advice}")
    if segments[:1] == ["locks"] and len(segments) > 3:
        return NotFound(f"the name of a lock has no slash; {advice}")
    return NotFound(advice)


def _instead(method: str, segments: list[str]) -> str | None:
    if not 1 <= len(segments) <= _INSTEAD_SEGMENTS:
        return None
    return _INSTEAD.get((method, _WORDS.meant(segments[0]) or ""))


def _request_at(segments: list[str], method: str = "") -> str | None:
    """Return the only route that matches a path, or None if not exactly one does.

    A segment ``{`` in ``segments`` stands for a name that the client left out.
    """
    found = [
        r.request for r in _ROUTES if method in ("", r.method) and _matches(segments, r)
    ]
    return found[0] if len(found) == 1 else None


def _meant(method: str, segments: list[str]) -> str | None:
    """Return the route that the client probably meant.

    The path may be misspelled, or have an extra prefix such as ``/v1`` or a proxy's
    prefix. Its last segment may also be missing.
    """
    if not 1 <= len(segments) <= MAX_SEGMENTS:
        return None
    words = [_WORDS.meant(segment) or segment for segment in segments]
    found = [
        (route.method != method, route.request.count("{"), start, route.request)
        for start in range(len(words))
        for route in _ROUTES
        if _matches(words[start:], route)
    ]
    if found:
        return min(found)[-1]
    shorter = _request_at(words[:-1], method)
    if shorter is not None and "{" in shorter:
        return shorter
    first = _WORDS.meant(words[0]) or _FIRST.nearest(words[0])
    if first is None:
        return None
    near = [
        (route.method != method, abs(len(route.segments) - len(words)), route.request)
        for route in _ROUTES
        if route.segments[0] == first
    ]
    return min(near)[-1] if near else None


def _matches(segments: list[str], route: _Route) -> bool:
    return len(segments) == len(route.segments) and all(
        mine == theirs or theirs.startswith("{")
        for mine, theirs in zip(segments, route.segments, strict=True)
    )
