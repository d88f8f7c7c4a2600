"""Reads the body of a request, and finds out which service the request is about.

The content type does not matter, since clients of the earlier registry send arbitrary
content types.
"""

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import ClientError, web

from registry.errors import BodyTimeout, EncodedBody, InvalidJson, MalformedRequest
from registry.http.problems import body_too_large
from registry.http.reading.json_body import parse_json
from registry.http.reading.known_fields import KnownFields
from registry.http.request import Request
from registry.http.warnings import ignore
from registry.state.locks.limits import elected_service
from registry.wire.fields import STRING, Field

# Where a request keeps its body, for the log of refusals.
BODY = web.RequestKey("body", bytes)
# The name, service_id and host that a request is about. A handler sets this if its
# protocol uses other field names for these values.
SUBJECT = web.RequestKey("subject", dict[str, str])

# The fields that ``claimed`` looks for in a body. This table validates nothing: it only
# lets ``claimed`` recognize these fields under other spellings. For example, a caller's
# report sends the service's name as ``service``.
_SUBJECT = KnownFields(
    (
        Field("name", STRING, aliases=("service",)),
        Field("service_id", STRING),
        Field("host", STRING),
    )
)

# The values of Content-Encoding that mean "not compressed". "utf-8" is among them
# because people confuse this header with the charset.
_PLAIN = frozenset(("", "identity", "none", "utf-8", "utf8"))


async def read_body(
    request: web.Request,
    *,
    within_s: float,
    read: Callable[[], Awaitable[bytes]] | None = None,
) -> bytes:
    """Read the whole body. ``read``, if given, replaces ``request.read``.

    Raises BodyTooLarge, BodyTimeout, MalformedRequest or EncodedBody.
    """
    try:
        async with asyncio.timeout(within_s):
            body = await (read or request.read)()
    except web.HTTPRequestEntityTooLarge as error:
        raise body_too_large() from error
    except TimeoutError as error:
        raise BodyTimeout(f"a body must arrive within {within_s:g} s") from error
    except (ClientError, ConnectionError, web.RequestPayloadError) as error:
        raise MalformedRequest("the body broke off or is badly framed") from error
    request[BODY] = body
    encoding = request.headers.get("Content-Encoding", "").strip().lower()
    if body and encoding not in _PLAIN:
        raise EncodedBody("send it as it is, without Content-Encoding")
    return body


def subject_of(request: Request) -> dict[str, str]:
    """Return what a request is about, for the audit log and the log of refusals."""
    known = request.get(SUBJECT, {})
    is_whole = "name" in known and "host" in known
    body = b"" if is_whole else request.get(BODY, b"")
    subject = {**claimed(body), **request.match_info, **known}
    if "lock" in request.match_info:
        # In a request for a lock, ``id`` identifies the client that holds or wants the
        # lock. It must never appear in the logs.
        subject.pop("id", None)
        if service := elected_service(subject["lock"]):
            subject["name"] = service
    return subject


def claimed(body: bytes) -> dict[str, str]:
    """Return the service name, registration id and host that a body contains.

    The body need not be a valid request. Missing fields are left out, and the result is
    empty if the body is not a JSON object.
    """
    if not body:
        return {}
    try:
        document = parse_json(body)
    except InvalidJson:
        return {}
    if not isinstance(document, dict):
        return {}
    fields, _ = _SUBJECT.renamed(document, ignore)
    return {name: v.strip() for name, v in fields.items() if isinstance(v, str)}
