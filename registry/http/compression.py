"""Compresses large responses with gzip, only once for all their clients.

The compressed body is stored with the plain body, and has the same owner, readers and
lifetime. So there is no separate cache that could grow, or mix up permissions.
"""

import asyncio
import re
import zlib
from collections.abc import Sequence
from functools import lru_cache

from registry.http.answers import Headers, Reply, body_of
from registry.http.request import Request

# Bodies below this size are not compressed. They fit into one TLS record, so
# compressing them would only cost time.
LARGE_BYTES = 16 * 1024
# Smaller bodies are compressed on the loop, which is quicker than waking a thread.
THREAD_FROM_BYTES = 32 * 1024
LEVEL = 3
ACCEPT_ENCODING = "Accept-Encoding"
GZIP = ("Content-Encoding", "gzip")
_VARY = ("Vary", ACCEPT_ENCODING)
_CODING = re.compile(r"\s*(?:x-)?([\w*]+)\s*(?:;\s*q=([01](?:\.\d*)?)\s*)?").fullmatch


def accepts_gzip(request: Request) -> bool:
    """True if the client accepts gzip, and does not prefer a plain body (RFC 9110)."""
    return _allows_gzip(",".join(request.headers.getall(ACCEPT_ENCODING, ())))


@lru_cache(32)
def _allows_gzip(text: str) -> bool:
    codings = filter(None, map(_CODING, text.lower().split(",")))
    weights = {coding[1]: float(coding[2] or 1) for coding in codings}
    others = weights.get("*", 0.0)
    weight = weights.get("gzip", others)
    return weight > 0 and weight >= weights.get("identity", others)


async def gzip(pieces: Sequence[bytes]) -> list[bytes]:
    """Compress a body without blocking the event loop for long."""
    if sum(map(len, pieces)) < THREAD_FROM_BYTES:
        return _gzip(pieces)
    return await asyncio.to_thread(_gzip, pieces)


def _gzip(pieces: Sequence[bytes]) -> list[bytes]:
    packer = zlib.compressobj(LEVEL, wbits=16 + zlib.MAX_WBITS)
    return [*filter(None, map(packer.compress, pieces)), packer.flush()]


class SharedBody:
    """One version of a body, compressed once the first client asks for gzip."""

    __slots__ = ("_packed", "_packing", "is_large", "pieces")

    def __init__(self, pieces: Sequence[bytes]) -> None:
        self.pieces = pieces
        self.is_large = sum(map(len, pieces)) > LARGE_BYTES
        self._packed: bytes | Sequence[bytes] = b""
        self._packing: asyncio.Task[None] | None = None

    async def reply(self, headers: Headers, *, is_gzip: bool) -> Reply:
        """Return a 200 with this body. ``is_gzip``: the client accepts gzip."""
        while (reply := self.reply_now(headers, is_gzip=is_gzip)) is None:
            self._packing = self._packing or asyncio.create_task(self._pack())
            await asyncio.shield(self._packing)
        return reply

    def reply_now(self, headers: Headers, *, is_gzip: bool) -> Reply | None:
        """Like ``reply``; None if the body is not compressed yet."""
        if not self.is_large:
            return Reply(200, headers, body_of(self.pieces))
        if not is_gzip:
            return Reply(200, (*headers, _VARY), body_of(self.pieces))
        packed = self._packed
        return Reply(200, (*headers, _VARY, GZIP), packed) if packed else None

    async def _pack(self) -> None:
        try:
            self._packed = body_of(await gzip(self.pieces))
        finally:
            self._packing = None  # After a failure, the next client tries again.
