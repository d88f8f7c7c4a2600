"""Recognizes *plain* requests and responses, which can be forwarded in one piece.

A plain message has a known length, and needs no rewriting. Its headers are read by
aiohttp's parsers, as for any other call. Programs send the same headers again and
again, so the parsed headers are cached.
"""

import re
from functools import lru_cache
from http import HTTPStatus

import msgspec
from aiohttp.http import HttpRequestParser, HttpResponseParser
from multidict import CIMultiDictProxy

from registry.client.calling.bodies import EVENT_STREAM
from registry.http.access.pages import may_be_browser
from registry.proxy.heads import request_lines, response_lines
from registry.support.private_apis.parsers import END_OF_HEADERS, SUFFIX, parse_headers

_MAX_HEADER_BYTES, _MAX_CACHED = 4_096, 64
_LINE = re.compile(
    rb"(GET|POST|PUT|PATCH|DELETE) (/[\w.~!$&'()*+,;=:@/?%\[\]-]*+) HTTP/1\.1\r\n"
).match
# Messages with these headers need more than copying, so the fast path does not take
# them.
_NOT_IN_REQUESTS = ("Expect", "Transfer-Encoding", "Upgrade")
_NOT_IN_RESPONSES = ("Location", "Set-Cookie", "Transfer-Encoding", "Upgrade")
_WITHOUT_BODY = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


class PlainRequest(msgspec.Struct, gc=False):
    """A request whose body has a known length. The body may be incomplete."""

    method: str
    path: str
    headers: CIMultiDictProxy[str]
    # The header lines for an instance, without `Host`.
    lines: bytes
    body_bytes: int
    body: bytes


def plain_request(data: bytes) -> PlainRequest | None:
    """Return the request with which these bytes begin, if it is plain."""
    top, end, body = data.partition(END_OF_HEADERS)
    line = _LINE(top) if end and len(top) <= _MAX_HEADER_BYTES else None
    if line is None or (known := _request_headers(top[line.end() :])) is None:
        return None
    return PlainRequest(line[1].decode(), line[2].decode(), *known, body)


def plain_response(data: bytes) -> tuple[int, bytes] | None:
    """Return the status and the bytes to relay, if this is one whole plain response."""
    top, end, body = data.partition(END_OF_HEADERS)
    known = _response_headers(top) if end and len(top) <= _MAX_HEADER_BYTES else None
    if known is None or known[2] != len(body):
        return None
    return known[0], known[1] + body


@lru_cache(_MAX_CACHED)
def _request_headers(lines: bytes) -> tuple[CIMultiDictProxy[str], bytes, int] | None:
    message = parse_headers(HttpRequestParser, b"POST / HTTP/1.1\r\n" + lines)
    if message is None or SUFFIX in lines or may_be_browser(message.headers):
        return None
    headers = message.headers
    if any(map(headers.__contains__, _NOT_IN_REQUESTS)):
        return None
    return headers, request_lines(message), int(headers.get("Content-Length", 0))


@lru_cache(_MAX_CACHED)
def _response_headers(top: bytes) -> tuple[int, bytes, int] | None:
    message = parse_headers(HttpResponseParser, top)
    if message is None or message.code < HTTPStatus.OK:
        return None
    headers, has_body = message.headers, message.code not in _WITHOUT_BODY
    length = headers.get("Content-Length", "" if has_body else "0")
    if (
        not (length.isdecimal() if has_body else length == "0")
        or any(map(headers.__contains__, _NOT_IN_RESPONSES))
        or headers.get("Content-Type", "").startswith(EVENT_STREAM)
    ):
        return None
    return message.code, response_lines(message) + b"\r\n", int(length)
