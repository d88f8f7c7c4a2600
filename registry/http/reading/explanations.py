"""Texts that only explain why an instance ends, fails or is drained.

Such a text is often a program's raw output, and a refusal would leave a dead instance
on the list. So whatever it holds is cleaned and cut, with a warning.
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
    """The reading of an object that has an ``explanation``."""

    warn: Warn


def explanation(max_length: int) -> Kind[str]:
    """Return the kind that takes any value. Its context is an ``Explained``."""

    def check(value: object, field: str, reading: Explained) -> str:
        return kept_text(_as_text(value), field, max_length, reading.warn)

    return Kind(check, text(max_length).schema)


def kept_text(sent: str, name: str, max_length: int, warn: Warn) -> str:
    """Return a text for people as it is stored, with a warning if that differs."""
    kept = remark(sent[:max_length], max_length)
    if len(sent) > max_length:
        warn(f"{name} was cut to {max_length} characters")
    elif kept.strip() != sent.strip():
        warn(f"{name} was made one line of printable characters")
    return kept


def kept_ends(sent: str, name: str, max_length: int, warn: Warn) -> str:
    """Like ``kept_text``, but cut the middle: a stack trace may end with its error."""
    if len(sent) <= max_length:
        return kept_text(sent, name, max_length, warn)
    half = (max_length - len(_GAP)) // 2
    end = remark(sent.rstrip()[-half:], sys.maxsize)[-half:]
    return kept_text(sent, name, max_length, warn)[:half] + _GAP + end


def _as_text(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, list):  # Lines, or a field that a form has several times.
        return "; ".join(filter(None, map(_as_text, value)))
    return orjson.dumps(value).decode() if value else ""


def parsed(
    body: bytes, parse: Callable[[bytes], Fields], names: Collection[str], warn: Warn
) -> Fields:
    """Parse a body, even if the texts with these lower-case names are broken.

    A shell pastes in raw line breaks, and a cut leaves half a character. For any other
    mistake it raises the InvalidJson of ``parse``.
    """
    try:
        return parse(body)
    except InvalidJson as error:
        try:
            found = parse(_mended(body, names))
        except InvalidJson, ValueError, TypeError, RecursionError:
            raise error from None
    warn("a text in the body has raw control characters, or is not valid UTF-8")
    return found


def _mended(body: bytes, names: Collection[str]) -> bytes:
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
        # Another field would be changed by a line break, or is a list.
        if any("[" in n or (n.lower() not in names and "\n" in v) for n, v in pairs):
            raise ValueError("the form has another mistake")
    else:
        # ``int`` refuses NaN and Infinity, which are not JSON.
        found = json.loads(
            sent, strict=False, object_pairs_hook=cleaned, parse_constant=int
        )
    # This fails for what is not text in any other field.
    return orjson.dumps(found)


def _valid(value: object) -> object:
    return _NOT_TEXT.sub("\ufffd", value) if isinstance(value, str) else value
