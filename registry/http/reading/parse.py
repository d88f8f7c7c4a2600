"""Reads the body of a request, and the names, ids and hosts in its path.

What the bodies mean is in modules of their own, such as `registration.py`. The content
type does not matter, since clients of the earlier registry send any.
"""

import asyncio

from aiohttp import ClientError, web

from registry.catalog import limits
from registry.errors import (
    BodyTimeout,
    EncodedBody,
    InvalidJson,
    MalformedRequest,
    UnknownServiceId,
)
from registry.http.problems import body_too_large
from registry.http.reading.fields import NAME, SERVICE_ID, invalid, unfilled
from registry.http.reading.hosts import HOST_RULE, is_host
from registry.http.reading.json_body import parse_json
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import ignore
from registry.model import ServiceId, ServiceName

# Where a request keeps its body, for the log of refusals.
BODY = web.RequestKey("body", bytes)
# The name, service_id and host of a request whose body has other words for them.
SUBJECT = web.RequestKey("subject", dict[str, str])

# Reports call the name of the service just that.
_SUBJECT = KnownFields(("name", "service_id", "host"), also={"service": "name"})

# People confuse Content-Encoding with the charset.
_PLAIN = frozenset(("", "identity", "none", "utf-8", "utf8"))


async def read_body(request: web.Request, *, within_s: float) -> bytes:
    """Read the whole body.

    Raises BodyTooLarge, BodyTimeout, MalformedRequest or EncodedBody.
    """
    try:
        async with asyncio.timeout(within_s):
            body = await request.read()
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


def subject_of(request: web.Request) -> dict[str, str]:
    """Return what a request is about, for the audit log and the log of refusals."""
    known = request.get(SUBJECT, {})
    return {**claimed(request.get(BODY, b"")), **request.match_info, **known}


def claimed(body: bytes) -> dict[str, str]:
    """Return what a body that may be anything says it is of: name, id and host."""
    if not body:
        return {}
    try:
        document = parse_json(body)
    except InvalidJson:
        return {}
    if not isinstance(document, dict):
        return {}
    fields, _ = _SUBJECT.renamed(document, ignore)
    wanted = ((field, fields.get(field)) for field in ("name", "service_id", "host"))
    return {field: value.strip() for field, value in wanted if isinstance(value, str)}


def host_in_path(part: str) -> str:
    """Check the host in a path. Raises InvalidField: none such can be registered."""
    if not is_host(part):
        raise invalid("host", HOST_RULE)
    return part


def service_name(part: str) -> ServiceName:
    """Check the name in a path. Raises InvalidField: no such name can be registered."""
    if NAME.fullmatch(part) is None:
        raise invalid("service_name", limits.NAME_RULE + unfilled(part))
    return ServiceName(part)


def service_id(part: str) -> ServiceId:
    """Check the id in a path. One that cannot exist is unknown like any other."""
    if SERVICE_ID.fullmatch(part) is None:
        raise UnknownServiceId("no registration can have that id")
    return ServiceId(part)
