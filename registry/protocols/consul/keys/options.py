"""Reads the key, the options and the body of a request about keys."""

import re
from urllib.parse import unquote_to_bytes

from registry.errors import InvalidField
from registry.http.reading import parse
from registry.http.request import Request
from registry.keys.limits import MAX_KEY_BYTES
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown

MAX_NUMBER = 2**64 - 1
# Longer than every id that the registry makes.
MAX_SESSION_ID_CHARS = 64

_NUMBER = re.compile(r"[0-9]{1,20}").fullmatch


def key_of(request: Request) -> str:
    """Return the key or prefix in the path, which may be empty. Raises InvalidField."""
    key = request.match_info["key"]
    if "%" in key:  # The router leaves escapes that are not UTF-8 as they are.
        path = unquote_to_bytes(request.raw_path.partition("?")[0])
        try:
            key = path.decode().partition("/v1/kv/")[2]
        except UnicodeDecodeError:
            raise InvalidField("Invalid key: it is not UTF-8", field="key") from None
    return checked(key)


def checked(key: str) -> str:
    """Return a key or prefix, if it may be stored. Raises InvalidField."""
    if key.startswith("/"):
        raise InvalidField(
            f"Invalid key {shown(key)}: it must not begin with a slash", field="key"
        )
    if len(key.encode()) > MAX_KEY_BYTES:
        raise InvalidField(
            f"Invalid key {shown(key)}: it may have {MAX_KEY_BYTES} bytes", field="key"
        )
    return key


def named_key(request: Request) -> str:
    """Like ``key_of``, for a request that needs a key."""
    if key := key_of(request):
        return key
    raise InvalidField("Missing key name", field="key")


def number(request: Request, option: str) -> int:
    """Read a number of 64 bits; 0 if the option is missing. Raises InvalidField."""
    if (text := request.query.get(option)) is None:
        return 0
    if not _NUMBER(text) or int(text) > MAX_NUMBER:
        raise InvalidField(
            f"Invalid {option} {shown(text)}: use a number from 0 to {MAX_NUMBER}",
            field=option,
        )
    return int(text)


def one_of(request: Request, *options: str) -> str:
    """Return the option that the request has; empty: none. Raises InvalidField."""
    given = [option for option in options if option in request.query]
    if len(given) > 1:
        raise InvalidField(f"Conflicting flags: {' and '.join(given)}", field=given[1])
    return given[0] if given else ""


async def secret_body(
    context: Context, request: Request, max_bytes: int, too_large: str
) -> bytes:
    """Read a body that holds values. The logs of requests must not look into it."""
    try:
        return await context.read_large_body(request, max_bytes, too_large)
    finally:
        request.pop(parse.BODY, None)
