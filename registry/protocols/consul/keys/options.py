"""Reads the key, the options and the body of a request about keys.

If a path contains ``//``, ``.`` or ``..``, Consul redirects the client to the
normalized path. Clients follow that redirect when they read, so we normalize the key of
a read.

In Consul, the redirect breaks writes: Go's client turns the write into a GET, and
Python's client drops the body. We refuse writes to such paths, because a path that was
built from an empty variable must not change or delete other keys.
"""

import re
from itertools import islice
from urllib.parse import unquote_to_bytes

from registry.coordination.keys.names import cleaned, key_mistake
from registry.errors import InvalidField
from registry.http.access.pages import READS
from registry.http.reading import parse
from registry.http.request import Request
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.support.parsing.spelling import MAX_SEARCHED, Names

MAX_NUMBER = 2**64 - 1
# A session id in a request is truncated to this length. Every real id is shorter.
MAX_SESSION_ID_CHARS = 64

_NUMBER = re.compile(r"[0-9]{1,20}").fullmatch
_OF_WRITES = ("acquire", "cas", "flags", "recurse", "release")
_NAMES = Names(_OF_WRITES)


def key_of(request: Request) -> str:
    """Return the path's (possibly empty) key or prefix. Raises InvalidField."""
    key = request.match_info.get("key", "")
    if "%" in key:  # The router does not decode escapes that are invalid UTF-8.
        path = unquote_to_bytes(request.rel_url.raw_path)
        try:
            key = path.decode().partition("/v1/kv/")[2]
        except UnicodeDecodeError:
            raise InvalidField("Invalid key: it is not UTF-8", field="key") from None
    return checked(cleaned(key)) if request.method in READS else writable(key)


def named_key(request: Request) -> str:
    """Like ``key_of``, but raise InvalidField if the key is empty."""
    if key := key_of(request):
        return key
    raise InvalidField("Missing key name", field="key")


def checked(key: str, *, must_be_clean: bool = False) -> str:
    """Validate a key or prefix, and return it. Raises InvalidField."""
    if rule := key_mistake(key, must_be_clean=must_be_clean):
        raise InvalidField(f"Invalid key {shown(key)}: {rule}", field="key")
    return key


def writable(key: str) -> str:
    """Like ``checked``, but also refuse a key that a read would normalize."""
    return checked(key, must_be_clean=True)


def number(request: Request, option: str) -> int:
    """Parse an unsigned 64-bit option, or return 0 if absent. Raises InvalidField."""
    if (text := request.query.get(option)) is None:
        return 0
    if not _NUMBER(text) or int(text) > MAX_NUMBER:
        raise InvalidField(
            f"Invalid {option} {shown(text)}: use a number from 0 to {MAX_NUMBER}",
            field=option,
        )
    return int(text)


def one_of(request: Request, *options: str) -> str:
    """Return which of ``options`` is in the query, or "" if none is.

    Raises InvalidField if several are, or if an option looks like a mistyped
    ``acquire``, ``cas`` or other write option. If we ignored such a typo, the request
    would be a plain write, and the client would mistake the response ``true`` for an
    acquired lock.
    """
    for sent in islice(request.query, MAX_SEARCHED):
        if sent not in _OF_WRITES and (likely := _NAMES.nearest(sent)) is not None:
            text = f"Unknown option {shown(sent)}: did you mean {likely}?"
            raise InvalidField(text, field=likely)
    given = [option for option in options if option in request.query]
    if len(given) > 1:
        raise InvalidField(f"Conflicting flags: {' and '.join(given)}", field=given[1])
    return given[0] if given else ""


async def secret_body(
    context: Context, request: Request, max_bytes: int, too_large: str
) -> bytes:
    """Read a body that contains values of keys, and hide it from the request logs."""
    try:
        return await context.read_values(request, max_bytes, too_large)
    finally:
        request.pop(parse.BODY, None)
