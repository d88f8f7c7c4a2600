"""Builds the answers of any protocol: JSON bodies, their age, and their ETags."""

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
# The route in the metrics of requests for unknown paths.
UNMATCHED = "unmatched"
# A larger body is sent in pieces, which are never copied into one.
JOINED_BYTES = 256 * 1024
# A stream holds on to old data, so a client that reads too slowly is cut off.
MAX_STREAM_S = 600.0
_ENCODING = re.compile(r'-(?:gzip|br)"$')

Headers = tuple[tuple[str, str], ...]
JSON_TYPE = ("Content-Type", "application/json")
Barrier = Callable[[], "asyncio.Future[None]"]
AWAITED: web.RequestKey[asyncio.Future[None]] = web.RequestKey("awaited")


class Source(msgspec.Struct, frozen=True, gc=False):
    """How the fast path can answer a read again, without its handler and the guard.

    The read must depend only on its target, its client's token and the headers in
    ``Mount.varying``. The fast path calls ``render`` once for each version, however
    long that lasts. What changes with the time alone needs one of the last two fields.
    """

    # Reads with equal keys have the same answer.
    key: Hashable
    # Returns a value that changes with the answer; None: each answer differs.
    version: Callable[[], Hashable]
    # Returns the present answer with status 200; None: only the handler can.
    render: Callable[[], Reply | None]
    # Returns the body of the same version in a second of the wall clock; None: only
    # the handler can.
    body_at: Callable[[int], bytes | None] | None = None
    # Returns those of the headers that tell of the contact with the leader. They stand
    # in a row, and are the same for all sources with this function.
    contact: Callable[[], Headers] | None = None
    # Returns the barrier that a repeated read must pass before its version is checked.
    # If the handler must answer after all, the request has the future as ``AWAITED``.
    barrier: Barrier | None = None


class Reply(msgspec.Struct, gc=False):
    """An answer that costs far less than aiohttp's response."""

    status: int = 200
    headers: Headers = ()
    # A large one is in pieces: see ``body_of``.
    body: bytes | Sequence[bytes] = b""
    source: Source | None = None

    @staticmethod
    def of(response: web.StreamResponse) -> Reply:
        """Convert a response that is no stream."""
        body = cast(web.Response, response).body or b""
        pieces = body.pieces if isinstance(body, PiecesPayload) else cast(bytes, body)
        return Reply(response.status, tuple(response.headers.items()), pieces)

    def response(self) -> web.Response:
        """Convert it for aiohttp."""
        body = self.body if isinstance(self.body, bytes) else PiecesPayload(self.body)
        return web.Response(status=self.status, headers=self.headers, body=body or None)


class Stream(msgspec.Struct, frozen=True):
    """A 200 whose body is too large for memory. Each piece is made when there is room.

    ``pieces`` may never be started, so it must take nothing before its first step.
    """

    headers: Headers
    pieces: AsyncGenerator[bytes]
    # Is entered while the stream is sent, and gets a function that cuts it off.
    holding: Callable[[Callable[[], None]], AbstractContextManager[object]] = (
        nullcontext
    )
    status: int = 200
    # Raises a RegistryError if the client may not have the next piece.
    check: Callable[[], None] = lambda: None

    async def send(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write all pieces. Raises ConnectionError; then abort the connection."""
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
        """Convert it for aiohttp."""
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
    """In place of an answer: call the handler again after a change, or after a time.

    When the time is over, the request has ``HAS_WAITED`` and must be answered.
    """

    # Requests with equal keys wait for the same change.
    key: Hashable
    # Returns a future that is done at the change. It is cancelled when none waits.
    change: Callable[[], asyncio.Future[None]]
    wait_s: float
    # True if the clients race each other after the change, and only one can win.
    is_race: bool = False


Answer = web.StreamResponse | Reply | Stream | Held


def body_of(pieces: Sequence[bytes]) -> bytes | Sequence[bytes]:
    """Join the pieces of a body, unless it is large."""
    return b"".join(pieces) if sum(map(len, pieces)) <= JOINED_BYTES else pieces


def without_type(headers: Headers) -> Headers:
    """Return the headers for a 304."""
    return tuple([header for header in headers if header != JSON_TYPE])


def age_headers(provenance: Provenance) -> dict[str, str]:
    """Return the headers that say how old an answer may be (I10); none if fresh."""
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
    """Return a 200 with a wire type as its body."""
    # msgspec's encoder would spell a large float in metadata unlike the lists do.
    return json_response(orjson.dumps(msgspec.to_builtins(answer)), headers)


def fast_struct_response(
    answer: msgspec.Struct, headers: dict[str, str] | None = None
) -> web.Response:
    """Like ``struct_response``, but only for an answer without users' metadata."""
    return json_response(msgspec.json.encode(answer), headers)


def pieces_response(pieces: Sequence[bytes], headers: dict[str, str]) -> web.Response:
    """Return a 200 with a JSON body in pieces. A large one is not joined."""
    return Reply(200, (*headers.items(), JSON_TYPE), body_of(pieces)).response()


class PiecesPayload(Payload):
    """A large JSON body that is sent from its pieces. Many answers share them."""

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
        """Hand over all pieces without a copy, and wait only at the end.

        With a wait after each piece the number of unsent bytes would rise and fall. By
        that number the connection judges whether its client still reads.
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
    """Return an ETag as we sent it. Apache adds how it has compressed the answer."""
    return _ENCODING.sub('"', etag)


def route_template(request: Request) -> str:
    """Return the template of a request's path, or ``UNMATCHED``."""
    if isinstance(request, PlainRequest):
        return request.template
    resource = request.match_info.route.resource
    return UNMATCHED if resource is None else resource.canonical
