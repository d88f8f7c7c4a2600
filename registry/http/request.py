"""What a handler sees of a request: aiohttp's object, or the fast path's own."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any, Protocol

import msgspec
from aiohttp import web
from multidict import CIMultiDictProxy, MultiDictProxy
from yarl import URL


class Head(msgspec.Struct, frozen=True, gc=False):
    """The headers of a plain request. All requests with the same headers share it."""

    headers: CIMultiDictProxy[str]
    # Content-Length, Connection and If-None-Match.
    body_bytes: int
    closes: bool
    condition: str | None
    # True if it came through a proxy, or from a probe.
    is_forwarded: bool
    # The values of the headers that a cached answer may depend on.
    variant: str


class Sent(msgspec.Struct, frozen=True, gc=False):
    """A plain request as it was sent. ``body`` is all that follows its head."""

    method: str
    target: str
    head: Head
    body: bytes


@dataclass(frozen=True, slots=True)
class Caller:
    """What is known of a client from its connection."""

    # The client's address; empty: unknown.
    address: str
    # The client uses the loopback interface of this machine.
    is_local: bool = False
    # The client uses the socket in the data directory.
    is_by_socket: bool = False
    # The DNS names and URIs of its verified certificate.
    names: Collection[str] = ()


class Client(Protocol):
    """The connection of a request."""

    @property
    def remote(self) -> str:
        """The client's address; empty for a Unix socket."""

    @property
    def caller(self) -> Caller:
        """All that the connection tells of its peer."""

    def has_given_up(self, since_s: float) -> bool:
        """True if the client left after it had waited for a leader from ``since_s``."""


class PlainRequest(dict[Any, Any]):
    """A whole request, with the names of aiohttp's. Like that, it stores notes."""

    __slots__ = ("match_info", "protocol", "sent", "template", "url")

    sent: Sent
    protocol: Client
    match_info: dict[str, str]
    # The path of its route.
    template: str
    # None until ``rel_url`` needs it.
    url: URL | None

    @property
    def method(self) -> str:
        return self.sent.method

    @property
    def raw_path(self) -> str:
        return self.sent.target

    @property
    def rel_url(self) -> URL:
        if self.url is None:
            self.url = url_of(self.sent.target)
        return self.url

    @property
    def path(self) -> str:
        return self.rel_url.path

    @property
    def query(self) -> MultiDictProxy[str]:
        return self.rel_url.query if "?" in self.sent.target else _NO_QUERY

    @property
    def headers(self) -> CIMultiDictProxy[str]:
        return self.sent.head.headers

    @property
    def body_exists(self) -> bool:
        return self.sent.head.body_bytes > 0

    @property
    def remote(self) -> str:
        return self.protocol.remote


def url_of(target: str) -> URL:
    """Parse a target as aiohttp does."""
    path, _, query = target.partition("?")
    return URL.build(path=path, query_string=query, encoded=True)


_NO_QUERY = URL().query

Request = web.Request | PlainRequest
