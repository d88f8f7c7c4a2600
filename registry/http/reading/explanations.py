"""Cleans the free text that explains why an instance ends, fails or is drained.

Such a text is often a program's raw output. Refusing the request because of it would
leave a dead instance listed. So any content is accepted, cleaned and truncated, with a
warning.
"""

import json
import re
import sys
from collections.abc import Callable, Collection, Iterable
from urllib.parse import parse_qsl

import orjson

from registry.errors import InvalidJson
from registry.http.reading.json_body import MAX_FORM_FIELDS, Fields
from registry.http.warnings import Warn
from registry.wire.fields import Kind, Reading, remark, text

_FORM = re.compile(r"\w+=")
_GAP = " ... "
_NOT_TEXT = re.compile("[\ud800-\udfff]")


class Explained(Reading, gc=False, kw_only=True):
    """The parsing context for an object that has an ``explanation`` field."""

    warn: Warn


def explanation(max_length: int) -> Kind[str]:
    """Return a field kind that accepts any value. It needs an ``Explained`` context."""

    def check(value: object, field: str, reading: Explained) -> str:
        return kept_text(_as_text(value), field, max_length, reading.warn)

    return Kind(check, text(max_length).schema)


def kept_text(sent: str, name: str, max_length: int, warn: Warn) -> str:
    """Return free text as it will be stored, and warn if it had to be changed."""
    kept = remark(sent[:max_length], max_length)
    if len(sent) > max_length:
        warn(f"{name} was cut to {max_length} characters")
    elif kept.strip() != sent.strip():
        warn(f"{name} was made one line of printable characters")
    return kept


def kept_ends(sent: str, name: str, max_length: int, warn: Warn) -> str:
    """Like ``kept_text``, but cut out the middle of a long text.

    The end is kept because a stack trace may end with its error.
    """
    if len(sent) <= max_length:
        return kept_text(sent, name, max_length, warn)
    half = (max_length - len(_GAP)) // 2
    end = remark(sent.rstrip()[-half:], sys.maxsize)[-half:]
    return kept_text(sent, name, max_length, warn)[:half] + _GAP + end


def _as_text(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, list):  # Lines of text, or a repeated form field.
        return "; ".join(filter(None, map(_as_text, value)))
    return orjson.dumps(value).decode() if value else ""


def parsed(
    body: bytes, parse: Callable[[bytes], Fields], names: Collection[str], warn: Warn
) -> Fields:
    """Parse a body, even if the text fields in ``names`` (lower case) are malformed.

    These fields can be malformed because a shell script inserts raw line breaks, or
    cuts a character in half. For any other mistake, this raises the InvalidJson from
    ``parse``.
    """
    try:
        return parse(body)
    except InvalidJson as error:
        try:
            found = parse(_repaired(body, names))
        except InvalidJson, ValueError, TypeError, RecursionError:
            raise error from None
    warn("a text in the body has raw control characters, or is not valid UTF-8")
    return found


def _repaired(body: bytes, names: Collection[str]) -> bytes:
    def cleaned(pairs: Iterable[tuple[str, object]]) -> Fields:
        found = dict(pairs)
        for name, value in found.items():
            if name.lower() in names:
                found[name] = (
                    [*map(_valid, value)] if isinstance(value, list) else _valid(value)
                )
        return found

    sent = body.decode("utf-8-sig", "surrogateescape")
    if _FORM.match(sent):
        pairs = parse_qsl(
            sent, errors="surrogateescape", max_num_fields=MAX_FORM_FIELDS
        )
        found = cleaned(pairs)
        # Only the text fields are repaired. Refuse the form if another field contains a
        # line break, or if any field is written as a list.
        if any("[" in n or (n.lower() not in names and "\n" in v) for n, v in pairs):
            raise ValueError("the form has another mistake")
    else:
        # ``int`` refuses NaN and Infinity, which are not JSON.
        found = json.loads(
            sent, strict=False, object_pairs_hook=cleaned, parse_constant=int
        )
    # This raises if any other field has invalid Unicode.
    return orjson.dumps(found)


def _valid(value: object) -> object:
    return _NOT_TEXT.sub("\ufffd", value) if isinstance(value, str) else value
