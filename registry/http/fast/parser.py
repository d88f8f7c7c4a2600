"""Finds whole, plain requests in chunks of bytes, with httptools.

A request is plain if all servers understand it in the same way: HTTP/1.1, no header
twice, a body of known length or none, and no header that asks for more than an ordinary
answer.

Every chunk of a connection passes here, also those that aiohttp answers, so that the
parser always knows where a request begins. After the first thing that two parsers could
understand differently, the connection belongs to aiohttp for good.
"""

import re
from functools import partial
from typing import Any

import httptools
import msgspec

from registry.http.access.forwarded import FORWARDED

# The limit for all heads in a chunk together, so that no line exceeds aiohttp's limit.
MAX_HEAD_BYTES = 8 * 1024 - 2
MAX_HEADERS = 64
MAX_CHUNK_BYTES = 64 * 1024

Headers = dict[bytes, bytes]

_DECISIVE = frozenset(
    (
        b"content-encoding",
        b"expect",
        b"http2-settings",
        b"keep-alive",
        b"origin",  # From a web page: the guard decides.
        b"proxy-connection",
        b"sec-fetch-site",  # Likewise.
        b"te",
        b"trailer",
        b"transfer-encoding",
        b"upgrade",
        b"x-registry-token",  # It counts before Authorization.
    )
)
_FORWARDED = frozenset(name.lower().encode() for name in FORWARDED)
_LENGTH = b"content-length"
# After such a request two parsers may disagree on what follows.
_PARTING = frozenset((b"transfer-encoding", b"upgrade"))
_VERSION = b" HTTP/1.1\r\n"
_END_OF_HEAD = b"\r\n\r\n"
_BEGUN = [False]
_ONE_WHOLE = [False, True]
_MAX_NAMES_KNOWN = 1_024
# The beginning of a POST with a path that every parser takes as it is.
_POST = re.compile(rb"POST (/[A-Za-z0-9._:~/-]{1,256}) ")
# The size of a POST that is remembered. Even with the longest path, its head stays
# below MAX_HEAD_BYTES.
_MAX_POST_BYTES = 4 * 1024


class _Names(msgspec.Struct, frozen=True, gc=False):
    """What the names of a request's headers tell, in the order and case as sent."""

    are_plain: bool
    # The lines of the head, if no header is there twice and none is folded.
    lines: int
    # If-None-Match, as it is written in this request.
    condition: bytes | None
    # Connection, likewise.
    connection: bytes | None
    # Authorization, likewise.
    authorization: bytes | None
    is_forwarded: bool


def _judge(names: tuple[bytes, ...]) -> _Names:
    lower = {name.lower(): name for name in names}
    are_plain = (
        len(lower) == len(names) < MAX_HEADERS
        and b"host" in lower  # aiohttp refuses requests without it
        and lower.keys().isdisjoint(_DECISIVE)
        and not any(name.startswith(b"sec-websocket") for name in lower)
    )
    return _Names(
        are_plain,
        len(names) + 2,
        condition=lower.get(b"if-none-match"),
        connection=lower.get(b"connection"),
        authorization=lower.get(b"authorization"),
        is_forwarded=not _FORWARDED.isdisjoint(lower),
    )


# A cache by the names of the headers. Clients seldom change those, while values may be
# new in each request.
_known: dict[tuple[bytes, ...], _Names] = {}


def _judged(names: tuple[bytes, ...]) -> _Names:
    judged = _judge(names)
    if len(_known) >= _MAX_NAMES_KNOWN:
        _known.clear()  # a client invents names
    if sum(map(len, names)) <= MAX_HEAD_BYTES:
        _known[names] = judged
    return judged


class PlainRequest(msgspec.Struct, frozen=True, gc=False):
    """One whole request; ``target`` and ``condition`` are as they were sent."""

    method: bytes
    target: bytes
    # The value of If-None-Match.
    condition: bytes | None
    body: bytes
    # The value of Authorization.
    authorization: bytes | None = None
    # True if it came through a proxy, or from a probe.
    is_forwarded: bool = False


def _plain(
    data: bytes, method: bytes, target: bytes, headers: Headers, body: bytes
) -> PlainRequest | None:
    """Return the request if ``data`` is exactly one, and plain."""
    names = tuple(headers)
    judged = _known.get(names) or _judged(names)
    lines = judged.lines + body.count(b"\n") if body else judged.lines
    if (
        not judged.are_plain
        or data.count(b"\n") != lines
        or not data.startswith(_VERSION, len(method) + 1 + len(target))
    ):
        return None
    if judged.connection and headers[judged.connection].lower() != b"keep-alive":
        return None
    condition = headers[judged.condition] if judged.condition else None
    token = headers[judged.authorization] if judged.authorization else None
    return PlainRequest(method, target, condition, body, token, judged.is_forwarded)


class _Parser:
    """httptools; its callbacks are methods of containers and need no Python frame."""

    def __init__(self) -> None:
        # False: a request began; True: it is whole.
        self.events: list[bool] = []
        self.targets: list[bytes] = []
        self.headers: Headers = {}
        self.pieces: list[bytes] = []
        self.on_message_begin = partial(self.events.append, False)
        self.on_url = self.targets.append
        self.on_header = self.headers.__setitem__
        self.on_body = self.pieces.append
        self.on_message_complete = partial(self.events.append, True)
        parser: Any = httptools.HttpRequestParser(self)
        self.feed = parser.feed_data
        self.method = parser.get_method

    def clear(self) -> None:
        """Empty the containers."""
        self.events.clear()
        self.targets.clear()
        self.headers.clear()
        self.pieces.clear()


class RequestParser:
    """The requests of one connection. Invariant: it has seen every byte, in order.

    Clients often send the same chunk again, or a POST with the same headers and another
    path or body. Neither is parsed again, because whole, plain requests do not change
    the parser's state. Only the last ones are remembered, so for other clients this
    costs two comparisons.
    """

    def __init__(self) -> None:
        self._parser = _Parser()
        self._is_at_border = True
        self._is_lost = False
        self._last = b""
        self._last_found: list[PlainRequest] = []
        # The last POST, and its head after the path.
        self._post: PlainRequest | None = None
        self._post_head = b""

    def give_up(self) -> None:
        """Leave all further requests to aiohttp."""
        self._is_lost = True

    def scan(self, data: bytes) -> list[PlainRequest] | None:
        """Take the next chunk. Return its requests, or None if it is anything but
        whole, plain ones.
        """
        if self._is_lost:
            return None
        if data == self._last and self._is_at_border:
            return self._last_found
        post = self._post
        if post is not None and self._is_at_border and (line := _POST.match(data)):
            body_at = line.end() + len(self._post_head)
            if len(data) - body_at == len(post.body) and data.startswith(
                self._post_head, line.end()
            ):
                path, body, token = line[1], data[body_at:], post.authorization
                condition, forwarded = post.condition, post.is_forwarded
                return [PlainRequest(b"POST", path, condition, body, token, forwarded)]
        parser, begins_at_border = self._parser, self._is_at_border
        try:
            parser.feed(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self._is_lost = True  # aiohttp will say what is wrong
            return None
        events = parser.events
        found: list[PlainRequest] | None = None
        if begins_at_border and events == _ONE_WHOLE and len(data) <= MAX_CHUNK_BYTES:
            pieces = parser.pieces
            body = b"".join(pieces) if pieces else b""
            if len(data) - len(body) <= MAX_HEAD_BYTES:
                request = _plain(
                    data, parser.method(), parser.targets[0], parser.headers, body
                )
                found = None if request is None else [request]
                if request is not None and request.method == b"POST":
                    self._remember_post(request, data)
        elif events:
            self._is_at_border = events[-1]
            is_whole = begins_at_border and events[-1]
            if is_whole and len(data) <= MAX_CHUNK_BYTES:
                found = _split(data, events.count(True))
        if found is None:
            self._is_lost = any(name.lower() in _PARTING for name in parser.headers)
            self._last, self._post = b"", None  # The parser's state may differ now.
        elif len(data) <= MAX_HEAD_BYTES:
            self._last, self._last_found = data, found
        parser.clear()
        return found

    def _remember_post(self, request: PlainRequest, data: bytes) -> None:
        line = _POST.match(data)
        if line is None or len(data) > _MAX_POST_BYTES:
            return
        body_at = data.find(_END_OF_HEAD) + len(_END_OF_HEAD)
        if body_at + len(request.body) == len(data):  # httptools skips a "\r" after it.
            self._post, self._post_head = request, data[line.end() : body_at]


def _split(data: bytes, count: int) -> list[PlainRequest] | None:
    """Return the ``count`` requests in ``data``; None if one of them is not plain.

    Each is parsed once more by itself, as they shared containers before.
    """
    found: list[PlainRequest] = []
    head_bytes = 0
    for _ in range(count):
        end = data.find(_END_OF_HEAD) + len(_END_OF_HEAD)
        parser = _Parser()
        parser.feed(data[:end])
        if parser.events == _BEGUN:
            length = next(
                (v for n, v in parser.headers.items() if n.lower() == _LENGTH), b"0"
            )
            end += int(length)
            parser.feed(data[end - int(length) : end])
        if parser.events != _ONE_WHOLE:
            return None
        body = b"".join(parser.pieces)
        head_bytes += end - len(body)
        request = _plain(
            data[:end], parser.method(), parser.targets[0], parser.headers, body
        )
        if request is None or head_bytes > MAX_HEAD_BYTES:
            return None
        found.append(request)
        data = data[end:]
    return found if not data else None


def rest_of(requests: list[PlainRequest], data: bytes, number: int) -> bytes:
    """Return the bytes from the request with this number on."""
    start = 0
    for request in requests[:number]:
        start = data.index(_END_OF_HEAD, start) + len(_END_OF_HEAD) + len(request.body)
    return data[start:]
