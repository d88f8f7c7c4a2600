"""Warnings about a request that succeeds, but probably contains a mistake.

Parsers and handlers add plain sentences. The response carries them in the field
``warnings`` if it is a JSON object, and in a header otherwise. The replica also keeps
them for ``GET /why``, since few clients look at a successful response.
"""

from collections.abc import Callable, Sequence
from itertools import islice

import orjson
from aiohttp import web

from registry.http.request import Request
from registry.support.wording.redaction import redact
from registry.support.wording.visible import visible

HEADER = "X-Registry-Warning"
# Limits for the warnings of one request.
MAX_WARNINGS = 10
MAX_WARNING_CHARS = 300
MAX_HEADER_CHARS = 1_000

# Adds one warning to the current request.
Warn = Callable[[str], None]


def ignore(_text: str) -> None:
    """Discard the warning."""


NOTED = web.RequestKey("warnings", list[str])


def warn(request: Request, text: str) -> None:
    """Add a warning to a request.

    An example is ``ttl_second is unknown: did you mean ttl_seconds?``. The text must
    not contain values that may be secret.
    """
    texts = request.get(NOTED)
    if texts is None:
        texts = request[NOTED] = []
    if len(texts) < MAX_WARNINGS and text not in texts:
        texts.append(text)


def warnings_of(request: Request) -> Sequence[str]:
    """Return a request's warnings, limited in number and length."""
    texts = request.get(NOTED)
    return bounded(texts) if texts else ()


def bounded(texts: Sequence[str]) -> Sequence[str]:
    """Return the first few distinct warnings, made printable and truncated.

    Secrets in URLs are hidden, because other clients can read the warnings.
    """
    first = islice(dict.fromkeys(texts), MAX_WARNINGS)
    return [_printable(redact(text)) for text in first]


def _printable(text: str) -> str:
    shown = visible(text[:MAX_WARNING_CHARS])
    if len(text) <= MAX_WARNING_CHARS >= len(shown):
        return shown
    return f"{shown[: MAX_WARNING_CHARS - 1]}…"


def header_of(texts: Sequence[str]) -> dict[str, str]:
    """Return the warning header for a response that is not a JSON object."""
    if not texts:
        return {}
    ascii_only = "; ".join(texts).encode("ascii", "backslashreplace").decode()
    return {HEADER: ascii_only[:MAX_HEADER_CHARS]}


def add_warnings(response: web.StreamResponse, texts: Sequence[str]) -> None:
    """Add warnings to a response, unless its headers have been sent already."""
    if response.prepared:
        return
    if isinstance(response, web.Response) and response.content_type.endswith("json"):
        body = response.body
        if isinstance(body, bytes) and body.startswith(b"{") and body.endswith(b"}"):
            comma = b"," if len(body) > len(b"{}") else b""
            added = b'"warnings":' + orjson.dumps(texts)
            response.body = b"".join((body[:-1], comma, added, b"}"))
            return
    own = response.headers.getall(HEADER, ())
    response.headers.update(header_of((*own, *texts)))
