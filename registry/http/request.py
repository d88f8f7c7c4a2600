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

# The services that a request looks up. This is either one service name, or a function
# that returns the current list of names. The function's argument describes the caller:
# (the name that the caller gives itself, the name of its token, its address).
Services = str | Callable[[tuple[str, str, str]], Iterable[str]]
# What a request looks up, and who asks. The items are: the services, the way of lookup
# (such as "read" or "watch"), the name that the caller gives itself, and the name of
# its token. Unlike a ``Lookup``, this can cover several services.
Asked = tuple[Services, str, str, str]
# The lookup that a request makes, and the caller's address; see ``callers.note``.
ASKED: web.RequestKey[tuple[Asked, str]] = web.RequestKey("asked")
# The sender of a request that renews a lease; see ``callers.sender_of``.
SENDER: web.RequestKey[Sender] = web.RequestKey("sender")


def seen_in(asked: Asked, address: str) -> Iterator[Seen]:
    """Yield a lookup for each service that is asked for."""
    services, way, said, token = asked
    names = (
        [services] if isinstance(services, str) else services((said, token, address))
    )
    for name in names:
        yield (name, way, said, token), address


class Head(msgspec.Struct, frozen=True, gc=False):
    """The parsed headers of a fast-path request.

    Requests with equal headers share one object.
    """

    headers: CIMultiDictProxy[str]
    # The parsed values of Content-Length, Connection and If-None-Match.
    body_bytes: int
    has_body: bool
    closes: bool
    condition: str | None
    # True if the request came through a proxy, or from a health check.
    is_forwarded: bool
    # The values of the headers that a cached response may depend on.
    variant: str
    # The caller's declared name, and its address behind a proxy. See ``said_in`` and
    # ``origin_in`` in `callers.py`.
    said: str | None
    origin: str | None
    # The name or address that identifies the caller. If None, the connection's address
    # identifies the caller.
    known_as: str | None
    # The tag that identifies which version of the cluster's member list the client has.
    # None if the client wants no updates of that list.
    members_tag: str | None


class Sent(msgspec.Struct, gc=False):
    """A fast-path request as it was sent. ``body`` is all that follows the headers."""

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

    # The client's address, or "" if it is unknown.
    address: str
    # The client uses the loopback interface of this machine, and is not a sidecar.
    is_local: bool = False
    # The client uses the socket in the data directory.
    is_by_socket: bool = False
    # The DNS names and URIs in the client's verified certificate.
    names: Collection[str] = ()


class Client(Protocol):
    """The connection of a request."""

    # Tracks the rhythm of this connection's heartbeats. None before the first one.
    pace: Pace | None

    @property
    def remote(self) -> str:
        """The client's address; empty for a Unix socket."""

    @property
    def caller(self) -> ConnectionPeer:
        """What the connection reveals about its peer."""

    def has_given_up(self, since_s: float) -> bool:
        """True if the client left after waiting too long for a leader.

        ``since_s`` is the time at which its request began to wait.
        """

    def belong_to(self, user: str) -> None:
        """Count this connection towards ``user``'s share of the connection limit."""

    def end_soon(self) -> None:
        """Close the connection after its next response."""


def _of(names: str) -> Any:
    return property(attrgetter(names))  # attrgetter avoids a Python call.


class PlainRequest(dict[Any, Any]):
    """The fast path's request, with the same attribute names as aiohttp's.

    Like aiohttp's request, it is also a dict for per-request data.
    """

    __slots__ = ("protocol", "sent")

    sent: Sent
    protocol: Client
    method: str = _of("sent.method")
    raw_path: str = _of("sent.target")
    path: str = _of("rel_url.path")
    # The path template of the request's route.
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
    """Parse a request target (path and query) as aiohttp does."""
    path, _, query = target.partition("?")
    return URL.build(path=path, query_string=query, encoded=True)


Request = web.Request | PlainRequest
