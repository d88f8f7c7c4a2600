"""What a handler sees of a request: aiohttp's object, or the fast path's own."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Protocol

import msgspec
from aiohttp import web
from multidict import CIMultiDictProxy, MultiDictProxy
from yarl import URL

from registry.health.leases.batch_delay import Pace, Sender
from registry.routing.callers.lookups import Seen

NO_QUERY = URL().query

# A service, or a function that returns the services that a request stands for now. The
# function gets the caller's own name, its token's name and its address.
Services = str | Callable[[tuple[str, str, str]], Iterable[str]]
# Like a ``Lookup``.
Asked = tuple[Services, str, str, str]
# What the caller of a request asks for, and its address: see ``callers.note``.
ASKED: web.RequestKey[tuple[Asked, str]] = web.RequestKey("asked")
# The client of a proof of life: see ``callers.sender_of``.
SENDER: web.RequestKey[Sender] = web.RequestKey("sender")


def seen_in(asked: Asked, address: str) -> Iterator[Seen]:
    """Yield a look-up for each service that is asked for."""
    services, way, said, token = asked
    names = (
        [services] if isinstance(services, str) else services((said, token, address))
    )
    for name in names:
        yield (name, way, said, token), address


class Head(msgspec.Struct, frozen=True, gc=False):
    """The headers of a plain request. All requests with the same headers share it."""

    headers: CIMultiDictProxy[str]
    # What Content-Length, Connection and If-None-Match say.
    body_bytes: int
    has_body: bool
    closes: bool
    condition: str | None
    # True if it came through a proxy, or from a probe.
    is_forwarded: bool
    # The values of the headers that a cached answer may depend on.
    variant: str
    # See ``said_in`` and ``origin_in`` in `callers.py`.
    said: str | None
    origin: str | None
    # What tells its caller from others; None: the connection's address does.
    known_as: str | None
    # The tag of the members that the client knows; None if it wants no news of them.
    members_tag: str | None


class Sent(msgspec.Struct, gc=False):
    """A plain request as it was sent. ``body`` is all that follows its head."""

    method: str
    target: str
    head: Head
    body: bytes
    # The fast path sets these once it has found that it can answer the request.
    route: Any = None
    match_info: Mapping[str, str] = MappingProxyType({})
    query: MultiDictProxy[str] = NO_QUERY


@dataclass(frozen=True, slots=True)
class ConnectionPeer:
    """What is known of a client from its connection."""

    # The client's address; empty: unknown.
    address: str
    # The client uses the loopback interface of this machine, and is not a sidecar.
    is_local: bool = False
    # The client uses the socket in the data directory.
    is_by_socket: bool = False
    # The DNS names and URIs of its verified certificate.
    names: Collection[str] = ()


class Client(Protocol):
    """The connection of a request."""

    # How it has sent its proofs of life; None before the first one.
    pace: Pace | None

    @property
    def remote(self) -> str:
        """The client's address; empty for a Unix socket."""

    @property
    def caller(self) -> ConnectionPeer:
        """All that the connection tells of its peer."""

    def has_given_up(self, since_s: float) -> bool:
        """True if the client left after it had waited for a leader from ``since_s``."""

    def belong_to(self, user: str) -> None:
        """Count the connection for this user from now on."""

    def end_soon(self) -> None:
        """Close the connection after its next answer."""


def _of(names: str) -> Any:
    return property(attrgetter(names))  # It needs no call in Python.


class PlainRequest(dict[Any, Any]):
    """A whole request, with the names of aiohttp's. Like that, it stores notes."""

    __slots__ = ("protocol", "sent")

    sent: Sent
    protocol: Client
    method: str = _of("sent.method")
    raw_path: str = _of("sent.target")
    path: str = _of("rel_url.path")
    # The path of its route.
    template: str = _of("sent.route.template")
    match_info: Mapping[str, str] = _of("sent.match_info")
    query: MultiDictProxy[str] = _of("sent.query")
    headers: CIMultiDictProxy[str] = _of("sent.head.headers")
    body_exists: bool = _of("sent.head.has_body")
    remote: str = _of("protocol.remote")

    @property
    def rel_url(self) -> URL:
        return url_of(self.sent.target)


def url_of(target: str) -> URL:
    """Parse a target as aiohttp does."""
    path, _, query = target.partition("?")
    return URL.build(path=path, query_string=query, encoded=True)


Request = web.Request | PlainRequest
