"""Turns errors into HTTP responses: RFC 9457 problem documents with a stable code.

For an unexpected exception, the client gets only an error id. The log has the exception
under the same id.
"""

import http
import uuid
from collections.abc import Mapping
from typing import TYPE_CHECKING
from urllib.parse import unquote

import orjson
import structlog
from aiohttp import web
from msgspec import UNSET, to_builtins
from multidict import CIMultiDict

from registry.errors import (
    BadRequest,
    BodyTooLarge,
    InternalError,
    InvalidPolicy,
    LockHeld,
    MalformedRequest,
    MethodNotAllowed,
    NoAvailableInstance,
    RegistryError,
    Unauthenticated,
)
from registry.wire.problems import Problem

# A runtime import would load the catalog's modules into `registry proxy`.
if TYPE_CHECKING:
    from registry.http.request import Request

PROBLEM_JSON = "application/problem+json"
# The console sends this header with each request.
PAGE_HEADER = "X-Registry-Page"

_log = structlog.stdlib.get_logger()


def problem_document(error: RegistryError) -> dict[str, object]:
    """Return the fields of an error's JSON."""
    problem = Problem(
        type=f"urn:service-registry:problem:{error.code}",
        title=error.title,
        status=error.status,
        detail=error.detail or error.title,
        code=error.code,
        retry_safe=error.retry_safe,
        field=error.field or UNSET,
    )
    if isinstance(error, InternalError):
        problem.error_id = error.error_id
    if isinstance(error, NoAvailableInstance):
        problem.reasons = dict(error.reasons)
    if isinstance(error, InvalidPolicy):
        problem.mistakes = list(error.mistakes)
    if isinstance(error, LockHeld):
        problem.holder, problem.fence = error.holder, error.fence
    document: dict[str, object] = to_builtins(problem)
    return document


def problem_response(
    error: RegistryError,
    headers: Mapping[str, str] | None = None,
    *,
    asks_itself: bool = False,
) -> web.Response:
    """Render an error. The response has ``headers``, plus those the error needs.

    ``asks_itself`` means that the client prompts for a token itself, so the browser
    must not show its login dialog.
    """
    headers = CIMultiDict(headers or {})
    if isinstance(error, MethodNotAllowed):
        headers["Allow"] = ", ".join(error.allow)
    if isinstance(error, Unauthenticated):
        if not asks_itself:
            # Browsers log in with any user name and the token as the password. Chromium
            # prompts only if the Basic challenge has a header of its own.
            headers.add("WWW-Authenticate", 'Basic realm="service-registry"')
        headers.add("WWW-Authenticate", "Bearer")
    if error.retry_after_s is not None:
        headers["Retry-After"] = str(error.retry_after_s)
    return web.Response(
        status=error.status,
        body=orjson.dumps(problem_document(error)),
        content_type=PROBLEM_JSON,
        headers=headers,
    )


def error_response(request: Request, error: RegistryError) -> web.Response:
    """Render the error of a request to our own API."""
    return problem_response(error, asks_itself=PAGE_HEADER in request.headers)


def from_http(error: web.HTTPException) -> RegistryError:
    """Translate an aiohttp error. Unknown paths and methods are handled elsewhere."""
    if isinstance(error, web.HTTPRequestEntityTooLarge):
        return body_too_large()
    return from_status(error.status, error.reason)


def from_status(status: int, detail: str) -> RegistryError:
    """Return the error for an HTTP status that has no error class of its own."""
    if status >= http.HTTPStatus.INTERNAL_SERVER_ERROR:
        return InternalError(_new_error_id())
    error = MalformedRequest(detail) if status == 400 else BadRequest(detail)
    error.status = status
    return error


def body_too_large() -> BodyTooLarge:
    """Return the error for a body that exceeds the size limit."""
    return BodyTooLarge(f"a body may have at most {MAX_BODY_BYTES} bytes")


def unexpected(exc: BaseException | None, method: str, path: str) -> InternalError:
    """Log an unexpected exception with its traceback; return the client's error."""
    error = InternalError(_new_error_id())
    # Other protocols put tokens in the query, so do not log such a query.
    if "token" in unquote(path).partition("?")[2]:
        path = path.partition("?")[0]
    _log.error(
        "Request failed unexpectedly",
        error_id=error.error_id,
        method=method,
        path=path[:_LOGGED_PATH_CHARS],
        exc_info=exc,
    )
    return error


MAX_BODY_BYTES = 64 * 1024
# The size limit of a body that explains why an instance fails or is drained.
MAX_EXPLAINED_BYTES = 1024 * 1024
_LOGGED_PATH_CHARS = 256


def _new_error_id() -> str:
    return uuid.uuid4().hex[:12]
