"""Builds the answers of any protocol: JSON bodies, their age, and their ETags."""

import re
from collections.abc import Sequence
from typing import cast

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http_writer import StreamWriter
from aiohttp.payload import Payload

from registry.services.discovery import Provenance

NODE_HEADER = "X-Registry-Node"
INDEX_HEADER = "X-Registry-Index"
AGE_HEADER = "X-Registry-Age-Ms"
STALE_HEADER = "X-Registry-Stale"
# The route in the metrics of requests for unknown paths.
UNMATCHED = "unmatched"
# A larger body is sent in pieces, which are never copied into one.
JOINED_BYTES = 256 * 1024
_ENCODING = re.compile(r'-(?:gzip|br)"$')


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


def pieces_response(pieces: Sequence[bytes], headers: dict[str, str]) -> web.Response:
    """Return a 200 with a JSON body in pieces. A large one is not joined."""
    size = sum(map(len, pieces))
    if size <= JOINED_BYTES:
        return json_response(b"".join(pieces), headers)
    return web.Response(body=PiecesPayload(pieces, size), headers=headers)


class PiecesPayload(Payload):
    """A large JSON body that is sent from its pieces. Many answers share them."""

    def __init__(self, pieces: Sequence[bytes], size: int) -> None:
        super().__init__(pieces, content_type="application/json")
        self._size = size

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        """Return the whole text. aiohttp requires this method."""
        return b"".join(self._value).decode(encoding, errors)

    async def write(self, writer: AbstractStreamWriter) -> None:
        """Hand over all pieces without a copy, and wait only at the end.

        With a wait after each piece the number of unsent bytes would rise and fall. By
        that number the connection judges whether its client still reads.
        """
        stream = cast(StreamWriter, writer)
        *pieces, last = self._value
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


def route_template(request: web.Request) -> str:
    """Return the template of a request's path, or ``UNMATCHED``."""
    resource = request.match_info.route.resource
    return UNMATCHED if resource is None else resource.canonical
