"""Reads the beginning of a failed answer's body, as text for people.

A check can be aimed at any private page, and whoever may read the catalog sees the
text. So it is read only from the address that registered the check, or from networks
that the operator lists.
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

# The status is the result, so it waits only so long for a slow body.
MAX_WAIT_S = 0.25
# No waiting so shortly before the time-out, which would replace the result.
MARGIN_S = 0.05
# A body with a larger share of bytes that are no text is taken for binary.
MAX_UNREADABLE_SHARE = 0.1

_CHARSET = re.compile(r';\s*charset\s*=\s*"?([\w-]+)', re.IGNORECASE)
# Any other is read as UTF-8. Python has codecs that a peer should not choose.
_CHARSETS = {
    "iso-8859-1": "cp1252",
    "latin1": "cp1252",
    "windows-1252": "cp1252",
    "utf-16": "utf-16",
    "utf-16le": "utf-16-le",
    "utf-16be": "utf-16-be",
}
# Lets zlib take both its own header and that of gzip.
_ANY_HEADER = zlib.MAX_WBITS | 32


def may_keep(peer: str, origin: str, networks: tuple[Network, ...]) -> bool:
    """Tell if a body may be kept that came from the address ``peer``."""
    return canonical_host(peer) == canonical_host(origin) or is_in(peer, networks)


async def beginning(answer: Answer, connection: Connection, *, left_s: float) -> str:
    """Return what arrives of the body soon; ``left_s`` is the rest of the time-out."""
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
    """Read as much of a body as the time and the limits of an answer allow."""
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
    """Return one printable line; '' for what is no text."""
    decoder = codecs.getincrementaldecoder(_CHARSETS.get(charset.lower(), "utf-8-sig"))
    try:
        # It holds back a character that was cut in two.
        text = " ".join(decoder("replace").decode(data).split())
    except UnicodeError:  # UTF-16 without a byte order mark.
        return ""
    unreadable = sum(sign == "\ufffd" or not sign.isprintable() for sign in text)
    if "\0" in text or unreadable > len(text) * MAX_UNREADABLE_SHARE:
        return ""
    return remark(text, MAX_BODY_LENGTH)
