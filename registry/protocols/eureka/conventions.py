"""What all of Eureka's paths have in common: URL variants, tokens and errors."""

import re
from collections.abc import Iterable
from dataclasses import replace

from aiohttp import web

from registry.discovery.reads import Discovery
from registry.errors import (
    NoLeader,
    NotFound,
    RegistrationChanged,
    RegistryError,
    ServiceIdTaken,
    TokenUnconfirmed,
    Unauthenticated,
)
from registry.http.mounts import Route
from registry.http.request import Request
from registry.http.warnings import bounded
from registry.protocols.plain_errors import plain_error

PREFIX = "/eureka/"
# This response header explains a 404, because our 404 responses have no body.
CAUSE_HEADER = "X-Registry-Cause"

# The base paths of Spring and Netflix. Some clients double the slash at the end.
_BASES = ("/eureka", "/eureka/", "/eureka/v2", "/eureka/v2/")
_PART = re.compile(r"\{(\w+)\}")
_NO_SUCH_PATH = (
    "This registry has no such path. It offers Eureka's apps, instances, vips"
    " and svips, under /eureka/ and /eureka/v2/. The URL for eureka-js-client must"
    " end with /eureka/apps/."
)
_SEND_TOKEN = "Eureka's clients send it in their URL: http://any:TOKEN@HOST/eureka/"


def in_all_spellings(routes: Iterable[Route]) -> list[Route]:
    """Return each route under every base path, with and without a final slash."""
    return [
        # aiohttp's default pattern refuses braces in a path segment. Clients send them
        # if a placeholder in their configuration was not filled in.
        replace(
            route, path=base + _PART.sub(r"{\1:[^/]+}", route.path) + end, is_fast=True
        )
        for route in routes
        for base in _BASES
        for end in ("", "/")
    ]


def authorization(request: Request) -> str | None:
    """Return the Authorization header.

    It holds the token after ``Bearer``, or as the password of Basic authentication.
    """
    return request.headers.get("Authorization") or None


def refuse_if_partitioned(discovery: Discovery, longest_s: float) -> None:
    """Raise NoLeader if this replica has not heard from the leader for too long.

    The error makes the client try another replica.
    """
    silent_s = discovery.silent_ms() / 1000
    if silent_s > longest_s:
        raise NoLeader(
            f"this replica may be {silent_s:.0f} s behind the leader; ask another one"
        )


def error_response(_request: Request, error: RegistryError) -> web.Response:
    """Return an error as one line of plain text."""
    status, text = error.status, error.detail or error.title
    if isinstance(error, NotFound) and not error.detail:
        return plain_error(error, status, _NO_SUCH_PATH)
    if status == web.HTTPNotFound.status_code:
        # Send no body. Java's clients would try to parse the body as an instance, fail,
        # and never register again.
        response = plain_error(error, status, "")
        (cause,) = bounded([text])
        cause = cause.encode("ascii", "backslashreplace").decode()
        response.headers[CAUSE_HEADER] = cause
        return response
    if isinstance(error, Unauthenticated):
        response = plain_error(error, status, f"{text}. {_SEND_TOKEN}")
        # Some clients have credentials in their configured URL, but send them only
        # after this challenge.
        response.headers["WWW-Authenticate"] = 'Basic realm="service-registry"'
        return response
    if isinstance(error, RegistrationChanged | ServiceIdTaken):
        # We tried the write several times, but each attempt conflicted with a
        # concurrent write. The client should retry. Respond with 503, because
        # eureka-js-client retries only after a 5xx.
        status = web.HTTPServiceUnavailable.status_code
    if isinstance(error, NoLeader | TokenUnconfirmed):
        # Use 504. After a 503, Spring would wait a second and ask this replica again.
        status = web.HTTPGatewayTimeout.status_code
    return plain_error(error, status, text)
