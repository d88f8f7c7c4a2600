"""Finds whole, plain requests in chunks of bytes.

A request is plain if all servers understand it in the same way: HTTP/1.1 in printable
ASCII, no header twice except a few harmless ones, a body of known length or none, and
no header that needs special handling, such as Expect. Everything else is for aiohttp.
"""

import re
from collections.abc import Iterable
from typing import Any

import httptools
from multidict import CIMultiDict, CIMultiDictProxy

from registry.http.access.forwarded import FORWARDED
from registry.http.access.pages import may_be_browser
from registry.http.callers import origin_in, said_in
from registry.http.problems import MAX_BODY_BYTES
from registry.http.request import Head, Sent
from registry.limits.budgets.memory_budget import CACHES, Evictable
from registry.support.names.member_list import MEMBERS_HEADER

# MAX_HEAD_BYTES stays below aiohttp's limit for one line. MAX_HEADERS and MAX_TRACING
# together stay below aiohttp's limit on the number of headers.
MAX_HEAD_BYTES = 8 * 1024 - 2
MAX_HEADERS, MAX_TRACING = 46, 16
# When the caches of parsed headers and requests exceed this size, they are cleared.
MAX_KNOWN_BYTES = 32 * 1024 * 1024
# The approximate memory overhead of a cached header or query parameter, and of a cached
# request.
PAIR_BYTES, REQUEST_BYTES = 200, 500
# A request with a longer body is not cached. The cache key includes the Content-Length
# header, and two long bodies seldom have the same length, so hits would be rare.
MAX_KEPT_BODY_BYTES = 1_024

_NEED_AIOHTTP = frozenset(
    (
        "content-encoding",
        "expect",
        "proxy-connection",
        "sec-websocket-key1",
        "te",
        "trailer",
        "transfer-encoding",
    )
)
# Java's clients repeat the headers in _LISTS. In each request, they also offer an
# upgrade to a protocol in _IGNORED_UPGRADES. A server may ignore such an offer (RFC
# 9110, 7.8), and aiohttp ignores it.
_LISTS = ("accept-encoding", "connection")
_IGNORED_UPGRADES = ("h2c", "TLS/1.2")
# Wrappers of Go's client, such as Terraform's provider for Consul, send these headers
# twice. The first value wins. They affect neither the framing nor a permission.
_FIRST_WINS = ("content-type", "user-agent")
_REPEATABLE = _LISTS + _FIRST_WINS
_KEEP_ALIVE_VALUES = frozenset(("keep-alive", "upgrade", "upgrade, http2-settings"))
_FORWARDED = frozenset(name.lower() for name in FORWARDED)
_LINE = re.compile(
    r"(GET|PUT|POST|DELETE) (/[A-Za-z0-9_.~!$&'()*+,;=:@/?%\[\]-]*+) HTTP/1\.1(?=\r\n)"
).match
_HEADER = re.compile(r"\r\n([A-Za-z0-9_.-]++): *+([ -~]*[!-~]|)(?=\r\n|\Z)").findall
_LENGTH = re.compile(r"[0-9]{1,5}").fullmatch
# Tracing headers differ in each request, and no handler reads them, so they are
# dropped.
_TRACING = re.compile(
    r"\r\n(?ai:traceparent|tracestate|baggage|b3|sentry-trace|uber-trace-id"
    r"|x-(?:request-id|correlation-id|amzn-trace-id|b3-\w+|datadog-[\w-]+))"
    r":[ -~]*+(?=\r\n|\Z)"
).sub
_END_OF_HEAD = b"\r\n\r\n"
# The headers that ``Borders`` may have to hide from a parser. aiohttp must not see a
# second copy of a header in _FIRST_WINS, which it would refuse. httptools must not see
# Upgrade, at which it would stop parsing. To hide a header, ``Borders`` replaces the
# last letter of its name with "_".
_HIDDEN = (*_FIRST_WINS, "upgrade")
_NAMES_TO_HIDE = re.compile(rb"\n((?i:%b))" % "|".join(_HIDDEN).encode()).finditer
_LONGEST_NAME = max(map(len, _HIDDEN))


class Parser(Evictable):
    """The parser that all connections share.

    It caches what clients repeat: header blocks, and whole requests without a body,
    such as heartbeats and reads. For a request with a short body, it reuses the parsed
    request line, headers and route.
    """

    def __init__(self, varying: Iterable[str]) -> None:
        """``varying``: the headers that cached responses may depend on."""
        self._varying = sorted(set(varying))
        self._known: dict[str, Head] = {}
        self._requests: dict[bytes, Sent] = {}
        # Requests with a body, by their request line and headers.
        self._with_body: dict[bytes, Sent] = {}
        self._known_bytes = 0
        # Returns the cached result of ``parse`` for a chunk seen before, or None.
        self.repeated = self._requests.get
        CACHES.add(self)

    def parse(self, data: bytes) -> Sent | None:
        """Return a chunk's first request, if that has complete, plain headers."""
        top, end, body = data.partition(_END_OF_HEAD)
        if not end or len(top) > MAX_HEAD_BYTES:
            return None
        if body and (like := self._with_body.get(top)) is not None:
            return Sent(
                like.method, like.target, like.head, body, like.route, like.match_info
            )
        text = top.decode("latin-1")
        line = _LINE(text)
        if line is None:
            return None
        text = text[line.end() :]
        head = self._known.get(text)
        if head is None:
            text = _TRACING("", text, MAX_TRACING)
            if (head := self._known.get(text) or self._head(text)) is None:
                return None
        elif not body and not head.has_body:
            self._count(2 * len(data) + PAIR_BYTES * data.count(b"&") + REQUEST_BYTES)
            return self._requests.setdefault(data, Sent(line[1], line[2], head, body))
        elif (
            0 < len(body) == head.body_bytes <= MAX_KEPT_BODY_BYTES
            and "?" not in line[2]
        ):
            self._count(2 * len(data) + REQUEST_BYTES)
            return self._with_body.setdefault(top, Sent(line[1], line[2], head, body))
        return Sent(line[1], line[2], head, body)

    def split(self, data: bytes) -> list[bytes]:
        """Split pipelined requests into chunks.

        Return [] unless all the requests are complete and plain.
        """
        chunks, at = [], 0
        while at < len(data):
            end = data.find(_END_OF_HEAD, at) + len(_END_OF_HEAD)
            sent = self.repeated(data[at:end]) or self.parse(data[at:end])
            if sent is None or sent.head.closes or "Upgrade" in sent.head.headers:
                return []
            chunks.append(data[at : end + sent.head.body_bytes])
            at = end + sent.head.body_bytes
        return chunks if at == len(data) else []

    def _head(self, text: str) -> Head | None:
        pairs = _HEADER(text)
        names = {name.lower() for name, _ in pairs}
        headers = CIMultiDictProxy(CIMultiDict(pairs))
        length = headers.get("Content-Length", "0")
        connection = {value.lower() for value in headers.getall("Connection", ())}
        repeated = sum(len(headers.getall(name, ())[1:]) for name in _REPEATABLE)
        if not (
            len(names) + repeated == text.count("\r\n") <= MAX_HEADERS
            and "host" in names
            and names.isdisjoint(_NEED_AIOHTTP)
            and not may_be_browser(headers)
            and _LENGTH(length)
            and int(length) < MAX_BODY_BYTES
            and (connection <= _KEEP_ALIVE_VALUES or connection == {"close"})
            and ("upgrade" not in names or headers["Upgrade"] in _IGNORED_UPGRADES)
        ):
            return None
        is_forwarded = not names.isdisjoint(_FORWARDED)
        said = said_in(headers)
        origin = origin_in(headers) if is_forwarded else None
        # The cache key records whether a caller gives a name, but not the name itself.
        # So all callers with a name share their cached reads.
        variant = ["observer" if said is None else "named" if said else ""]
        variant += [",".join(headers.getall(name, "\r")) for name in self._varying]
        head = Head(
            headers,
            body_bytes=int(length),
            has_body=int(length) > 0,
            closes="close" in connection,
            condition=headers.get("If-None-Match"),
            is_forwarded=is_forwarded,
            variant="\n".join(variant),
            said=said,
            origin=origin,
            known_as=said or origin,
            members_tag=headers.get(MEMBERS_HEADER),
        )
        # ``parse`` has removed up to MAX_TRACING tracing headers from ``text``. If some
        # are still left, do not cache the result. Otherwise a later request could have
        # MAX_TRACING tracing headers removed, match this cache entry, and so be
        # accepted with more than MAX_TRACING of them.
        if _TRACING("", text) == text:
            self._count(3 * len(text) + PAIR_BYTES * len(pairs))
            self._known[text] = head
        return head

    def _count(self, size_bytes: int) -> None:
        if self._known_bytes + size_bytes > MAX_KNOWN_BYTES:
            self.evict()
        self._known_bytes += size_bytes

    @property
    def memory_bytes(self) -> int:
        return self._known_bytes

    def evict(self) -> bool:
        """Clear all caches, because tracking an LRU order would slow every request."""
        self._known.clear()
        self._requests.clear()
        self._with_body.clear()
        had_any, self._known_bytes = self._known_bytes > 0, 0
        return had_any


class Borders:
    """Parses the bytes that aiohttp gets, to find where headers and requests end.

    aiohttp refuses a repeated header from ``_FIRST_WINS``, and its C parser has no
    option to allow that. So the repeated header is renamed here. No byte is added,
    removed or held back, so the framing cannot change.
    """

    def __init__(self) -> None:
        # None once httptools has met bytes that it cannot parse.
        self._parser: Any = httptools.HttpRequestParser(self)
        self._is_between = True
        self._is_in_head = False
        # True once the input has contained something that two parsers could understand
        # differently. The request boundaries are uncertain from then on.
        self._is_lost = False
        # The headers from ``_FIRST_WINS`` that the current request has had so far.
        self._seen: set[str] = set()
        # The end of the previous chunk, in which a header name may have begun.
        self._tail = b""

    @property
    def is_at_border(self) -> bool:
        """True if the next byte certainly begins a request."""
        return self._is_between and not self._is_lost

    def feed(self, data: bytes) -> bytes:
        """Parse the next chunk, and return the bytes to pass to aiohttp."""
        joined, followed = self._tail + data, 0
        renamed: bytearray | None = None
        for found in _NAMES_TO_HIDE(joined):
            last = found.end() - len(self._tail) - 1
            if last < 0:
                continue
            self._follow(data[followed:last])
            name, followed = found[1].decode().lower(), last
            # Hide the Upgrade header from httptools, which would stop parsing there.
            # aiohttp does not stop at that header.
            if name == "upgrade":
                self._follow(b"_")
                followed += 1
            elif self._is_in_head and name in self._seen:
                renamed = renamed or bytearray(data)
                renamed[last] = ord("_")
        self._follow(data[followed:])
        self._tail = joined[-_LONGEST_NAME:]
        return data if renamed is None else bytes(renamed)

    def _follow(self, data: bytes) -> None:
        try:
            if self._parser is not None:
                self._parser.feed_data(data)
        except httptools.HttpParserError, httptools.HttpParserUpgrade:
            self.stop()

    def stop(self) -> None:
        """Stop parsing. This frees the parser, which refers to this object."""
        self._parser, self._is_lost, self._is_in_head = None, True, False

    def on_message_begin(self) -> None:
        self._is_between, self._is_in_head = False, True
        self._seen.clear()

    def on_header(self, raw_name: bytes, value: bytes) -> None:
        name = raw_name.decode("latin-1").lower()
        if not self._is_in_head:  # This header is a trailer: it follows the body.
            self._is_lost = True
        elif name in _FIRST_WINS:
            self._seen.add(name)
        elif name == "transfer-encoding":
            self._is_lost |= value != b"chunked"
        elif name == "upgrad_":
            self._is_lost |= value.decode("latin-1") not in _IGNORED_UPGRADES

    def on_headers_complete(self) -> None:
        self._is_in_head = False

    def on_message_complete(self) -> None:
        self._is_between = True
