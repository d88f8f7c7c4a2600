"""Reads the beginning of a failed check's response body, as text for display.

A check can be aimed at any private page, and every client that may read the catalog
sees the text. So a body is read only from the address that registered the check, or
from networks that the operator lists.
"""

import asyncio
import codecs
import math
import re
import zlib
from contextlib import suppress

from registry.health.networks import Network, is_in
from registry.health.probes.connection import Connection
from registry.health.probes.http_answer import MAX_READ_BYTES, Answer
from registry.state.catalog.limits import MAX_BODY_LENGTH
from registry.support.names.addresses import canonical_host
from registry.wire.fields import remark

# The longest wait for a slow response body. The body is only for display: the response
# status alone decides the result.
MAX_WAIT_S = 0.25
# Stop reading the body at least this long before the probe's timeout. A timeout would
# replace the real result with "timed out".
MARGIN_S = 0.05
# A body with a larger share of unprintable characters is treated as binary.
MAX_UNREADABLE_SHARE = 0.1

_CHARSET = re.compile(r';\s*charset\s*=\s*"?([\w-]+)', re.IGNORECASE)
# The charsets that we decode; any other charset is read as UTF-8. The list is fixed
# because a checked server should not be able to choose among all of Python's codecs.
_CHARSETS = {
    "iso-8859-1": "cp1252",
    "latin1": "cp1252",
    "windows-1252": "cp1252",
    "utf-16": "utf-16",
    "utf-16le": "utf-16-le",
    "utf-16be": "utf-16-be",
}
# Makes zlib accept both zlib and gzip headers.
_ANY_HEADER = zlib.MAX_WBITS | 32


def may_keep(peer: str, origin: str, networks: tuple[Network, ...]) -> bool:
    """True if a body that came from the address ``peer`` may be stored."""
    return canonical_host(peer) == canonical_host(origin) or is_in(peer, networks)


async def beginning(answer: Answer, connection: Connection, *, left_s: float) -> str:
    """Return the start of the body. ``left_s`` is the time until the timeout."""
    wait_s = min(MAX_WAIT_S, (left_s - MARGIN_S) / 4)
    await read(answer, connection, within_s=wait_s, enough_bytes=MAX_READ_BYTES)
    data = _unpacked(answer.beginning, answer.header(b"content-encoding").lower())
    charset = _CHARSET.search(answer.header(b"content-type"))
    return _as_text(data, charset[1] if charset else "")


async def read(
    answer: Answer,
    connection: Connection,
    *,
    within_s: float,
    enough_bytes: float = math.inf,
) -> None:
    """Read as much of a body as the time limit and the size limits allow."""
    with suppress(TimeoutError):
        async with asyncio.timeout(within_s):
            while not answer.is_over and answer.body_bytes < enough_bytes:
                answer.feed(await connection.read())


def _unpacked(data: bytes, encoding: str) -> bytes:
    if encoding in ("", "identity"):
        return data
    if encoding in ("gzip", "x-gzip", "deflate"):
        with suppress(zlib.error):
            return zlib.decompressobj(_ANY_HEADER).decompress(data, MAX_READ_BYTES)
    return b""


def _as_text(data: bytes, charset: str) -> str:
    """Return the data as one printable line, or '' if it is not text."""
    decoder = codecs.getincrementaldecoder(_CHARSETS.get(charset.lower(), "utf-8-sig"))
    try:
        # The incremental decoder drops a character that was cut in two.
        text = " ".join(decoder("replace").decode(data).split())
    except UnicodeError:  # UTF-16 without a byte order mark.
        return ""
    unreadable = sum(sign == "\ufffd" or not sign.isprintable() for sign in text)
    if "\0" in text or unreadable > len(text) * MAX_UNREADABLE_SHARE:
        return ""
    return remark(text, MAX_BODY_LENGTH)
