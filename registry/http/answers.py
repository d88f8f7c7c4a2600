"""Builds HTTP responses for all protocols: JSON bodies, age headers and ETags."""

import asyncio
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Hashable, Sequence
from contextlib import AbstractContextManager, aclosing, nullcontext
from typing import cast

import msgspec
import orjson
from aiohttp import web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import StreamWriter
from aiohttp.payload import Payload

from registry.discovery.reads import Provenance
from registry.errors import RegistryError
from registry.http.request import PlainRequest, Request

NODE_HEADER = "X-Registry-Node"
INDEX_HEADER = "X-Registry-Index"
AGE_HEADER = "X-Registry-Age-Ms"
STALE_HEADER = "X-Registry-Stale"
# The route label in the metrics for requests to unknown paths.
UNMATCHED = "unmatched"
# A body above this size is sent in pieces, to avoid copying the pieces into one buffer.
JOINED_BYTES = 256 * 1024
# A streamed response keeps old data in memory. So a client is disconnected if it takes
# longer than this to read the response.
MAX_STREAM_S = 600.0
_ENCODING = re.compile(r'-(?:gzip|br)"$')

Headers = tuple[tuple[str, str], ...]
JSON_TYPE = ("Content-Type", "application/json")
Barrier = Callable[[], "asyncio.Future[None]"]
AWAITED: web.RequestKey[asyncio.Future[None]] = web.RequestKey("awaited")


class Source(msgspec.Struct, frozen=True, gc=False):
    """Tells the fast path how to cache a response, and how to keep it current.

    The *fast path* (``registry.http.fast``) answers frequent requests without aiohttp.
    With a ``Source``, it can answer a repeated read without running the handler, or the
    ``Guard`` that authorizes requests.

    The response must depend only on the request target, the client's token and the
    headers in ``Mount.varying``. The fast path calls ``render`` again only when
    ``version`` changes, however long that takes. So parts of the response that change
    with the time alone must come from ``body_at`` or ``contact``.
    """

    # Reads for which this value is equal have the same response.
    key: Hashable
    # Returns a value that changes whenever the response does. It returns None if the
    # response cannot be reused at all.
    version: Callable[[], Hashable]
    # Returns the current 200 response, or None if the handler must run.
    render: Callable[[], Reply | None]
    # For a body that changes with the time even while ``version`` stays the same. Takes
    # a second of the wall clock, and returns the body for that second, or None if the
    # handler must run.
    body_at: Callable[[int], bytes | None] | None = None
    # Returns the headers that say when this replica last heard from the leader. The
    # fast path replaces these headers as one block, so they must be adjacent in the
    # response. It also caches the result per function, so all ``Source`` objects that
    # share this function must need the same headers.
    contact: Callable[[], Headers] | None = None
    # For a read that must first wait until this replica has caught up (a read barrier).
    # Returns a future, which the fast path awaits before it checks ``version``. If the
    # handler then has to run anyway, the handler finds that future in
    # ``request[AWAITED]``.
    barrier: Barrier | None = None


class Reply(msgspec.Struct, gc=False):
    """A lightweight response, which is much cheaper to build than aiohttp's."""

    status: int = 200
    headers: Headers = ()
    # A large body is a sequence of pieces: see ``body_of``.
    body: bytes | Sequence[bytes] = b""
    source: Source | None = None

    @staticmethod
    def of(response: web.StreamResponse) -> Reply:
        """Convert an aiohttp response that is not a stream."""
        body = cast(web.Response, response).body or b""
        pieces = body.pieces if isinstance(body, PiecesPayload) else cast(bytes, body)
        return Reply(response.status, tuple(response.headers.items()), pieces)

    def response(self) -> web.Response:
        """Convert this reply to an aiohttp response."""
        body = self.body if isinstance(self.body, bytes) else PiecesPayload(self.body)
        return web.Response(status=self.status, headers=self.headers, body=body or None)


class Stream(msgspec.Struct, frozen=True):
    """A 200 response whose large body is generated while the client reads it.

    The generator ``pieces`` may never be started, so it must acquire no resources
    before its first step.
    """

    headers: Headers
    pieces: AsyncGenerator[bytes]
    # Called with a function that aborts the stream. It returns a context manager, which
    # stays entered while the stream is sent.
    holding: Callable[[Callable[[], None]], AbstractContextManager[object]] = (
        nullcontext
    )
    status: int = 200
    # Called before each piece is sent. Raises a RegistryError if the client may no
    # longer read the response.
    check: Callable[[], None] = lambda: None

    async def send(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write all pieces.

        On ConnectionError, the calling code must abort the connection.
        """
        limit = asyncio.timeout(MAX_STREAM_S)

        def cut_off() -> None:
            if not limit.expired():
                limit.reschedule(0)

        try:
            async with limit, aclosing(self.pieces):
                with self.holding(cut_off):
                    async for piece in self.pieces:
                        self.check()
                        if piece:  # An empty chunk would end the body.
                            await write(piece)
        except TimeoutError as error:
            raise ConnectionError("the client reads too slowly") from error
        except RegistryError as error:
            raise ConnectionError(error.detail) from error

    def response(self) -> web.Response:
        """Convert this stream to an aiohttp response."""
        body = _StreamPayload(self)
        return web.Response(status=self.status, headers=self.headers, body=body)


class _StreamPayload(Payload):
    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, content_type="application/json")
        self._stream = stream

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        raise TypeError("a stream has no whole text")

    async def write(self, writer: AbstractStreamWriter) -> None:
        await self._stream.send(writer.write)


class Held(msgspec.Struct, frozen=True):
    """A handler's way to make a request wait, as in a blocking query.

    The handler returns this instead of a response, and is called again after a change
    or a timeout. After the timeout, the request has ``HAS_WAITED`` and the handler must
    respond.
    """

    # Requests for which this value is equal wait for the same change.
    key: Hashable
    # Returns a future that completes when the awaited change happens. The future is
    # cancelled when no request waits for it any more.
    change: Callable[[], asyncio.Future[None]]
    wait_s: float
    # True if the waiting clients compete for something that only one of them can get,
    # such as a lock. If many are waiting, one is then woken before the others.
    is_race: bool = False


Answer = web.StreamResponse | Reply | Stream | Held


def body_of(pieces: Sequence[bytes]) -> bytes | Sequence[bytes]:
    """Join the pieces of a body, unless it is large."""
    return b"".join(pieces) if sum(map(len, pieces)) <= JOINED_BYTES else pieces


def without_type(headers: Headers) -> Headers:
    """Return the headers for a 304."""
    return tuple([header for header in headers if header != JSON_TYPE])


def age_headers(provenance: Provenance) -> dict[str, str]:
    """Return the headers that say how stale a response may be (invariant I10).

    A fresh response gets none.
    """
    headers = {} if provenance.age_ms is None else {AGE_HEADER: str(provenance.age_ms)}
    if provenance.stale:
        headers[STALE_HEADER] = "true"
    return headers


def read_headers(index: int, provenance: Provenance) -> dict[str, str]:
    """Return the headers of a read that shows the catalog at ``index``."""
    return {INDEX_HEADER: str(index), **age_headers(provenance)}


def json_response(body: bytes, headers: dict[str, str] | None = None) -> web.Response:
    """Return a 200 with a rendered JSON body."""
    return web.Response(body=body, headers=headers, content_type="application/json")


def struct_response(
    answer: msgspec.Struct, headers: dict[str, str] | None = None
) -> web.Response:
    """Return a 200 whose JSON body is a struct from ``registry.wire``."""
    # Use orjson, as the instance lists do. msgspec formats large floats in metadata
    # differently.
    return json_response(orjson.dumps(msgspec.to_builtins(answer)), headers)


def fast_struct_response(
    answer: msgspec.Struct, headers: dict[str, str] | None = None
) -> web.Response:
    """Like ``struct_response``, but faster. The body must have no user metadata."""
    return json_response(msgspec.json.encode(answer), headers)


def pieces_response(pieces: Sequence[bytes], headers: dict[str, str]) -> web.Response:
    """Return a 200 with a JSON body given in pieces. A large body is not joined."""
    return Reply(200, (*headers.items(), JSON_TYPE), body_of(pieces)).response()


class PiecesPayload(Payload):
    """A large JSON body that is sent in pieces. Responses can share the pieces."""

    def __init__(self, pieces: Sequence[bytes]) -> None:
        super().__init__(pieces, content_type="application/json")
        self.pieces = pieces

    @property
    def size(self) -> int:
        return sum(map(len, self.pieces))

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        """Return the whole text. aiohttp requires this method."""
        return b"".join(self.pieces).decode(encoding, errors)

    async def write(self, writer: AbstractStreamWriter) -> None:
        """Write all pieces without copying them, and then wait for the buffer.

        The connection detects a stuck client by checking whether the number of unsent
        bytes falls. Waiting for the write buffer to empty after each piece would make
        that number rise and fall, and mislead the check.
        """
        stream = cast(StreamWriter, writer)
        *pieces, last = self.pieces
        for piece in pieces:
            await stream.write(piece, drain=False)
        await stream.write(last)


def is_unchanged(if_none_match: str | None, etag: str | None) -> bool:
    """Return True if the client's condition contains this ETag (weak comparison)."""
    if if_none_match is None or etag is None:
        return False
    opaque = etag.removeprefix("W/")
    return any(
        candidate == "*"
        or candidate.removeprefix("W/") == opaque
        or without_encoding(candidate.removeprefix("W/")) == opaque
        for candidate in map(str.strip, if_none_match.split(","))
    )


def without_encoding(etag: str) -> str:
    """Return an ETag without the compression suffix that Apache adds."""
    return _ENCODING.sub('"', etag)


def route_template(request: Request) -> str:
    """Return the template of a request's path, or ``UNMATCHED``."""
    if isinstance(request, PlainRequest):
        return request.template
    resource = request.match_info.route.resource
    return UNMATCHED if resource is None else resource.canonical
