"""Parses a body as JSON, whatever program, shell or platform has written it.

It accepts any Unicode encoding, and also a flat form (``name=shop&port=9000``), which
is what ``curl -d`` and HTTP libraries send by default. For everything else the error
names the mistake in plain words. The error never quotes the body, since other clients
can read it in `GET /refusals`.
"""

import json
import re
from codecs import BOM_UTF8
from urllib.parse import parse_qsl

import orjson

from registry.errors import InvalidJson
from registry.support.parsing import text_files
from registry.wire.fields import kind_of

Fields = dict[str, object]

MAX_FORM_FIELDS = 100
# Python cannot compare or print very deep values, and none of our bodies is deep.
MAX_DEPTH = 64

_FORM = re.compile(r"[A-Za-z_][\w.%+\[\]-]*=[^\r\n]*")
# Patterns for the beginning of bodies in other formats, each with the advice for the
# error message.
_OTHER_KINDS = (
    (r"\Z", "is empty: send a JSON object"),
    ("<", "is XML or HTML: send JSON"),
    (r"--[^\r\n]+\r?\n(?i:content-)", "is a multipart form, as of curl -F: send JSON"),
    (r"%(?i:7B|5B|22)", "is percent-encoded, as by curl --data-urlencode: use curl -d"),
    (r"\[object ", "is only the name of an object: use JSON.stringify(...)"),
    (
        "'",
        "begins with a single quote, which Windows' command line leaves there: put the"
        ' JSON into a file and send it with curl -d "@FILE"',
    ),
    (r"(?!NaN|Infinity)[^{\[\"\d/#-]", "is not JSON, which begins with {"),
)


def json_object(body: bytes) -> Fields:
    """Parse a JSON object. Raises InvalidJson."""
    document = parse_json(body)
    if isinstance(document, dict):
        return document
    raise _not_an_object(document)


def optional_object(body: bytes) -> Fields:
    """Parse a JSON object that may be left out. Raises InvalidJson."""
    is_absent = body.removeprefix(BOM_UTF8).strip() in (b"", b"null")
    return {} if is_absent else json_object(body)


def _not_an_object(document: object) -> InvalidJson:
    """Return the error for a body that is valid JSON, but not an object."""
    rule = f"the body must be a JSON object, not {kind_of(document)}"
    if isinstance(document, list) and len(document) == 1:
        rule += ": leave out the [ ] around it"
    elif isinstance(document, str) and document.lstrip().startswith("{"):
        rule += ": it was encoded twice, as by json=json.dumps(...) in Python"
    return InvalidJson(rule)


def parse_json(body: bytes, first_line: int = 1) -> object:
    """Parse a body. Raises InvalidJson.

    If these bytes are only a part of a body, ``first_line`` is the line number at which
    they begin.
    """
    try:
        document = orjson.loads(body)
    except orjson.JSONDecodeError:
        document = _parse_unusual(body, first_line)
    if body.count(b"{") + body.count(b"[") > MAX_DEPTH:
        _check_depth(document)
    return document


def _check_depth(document: object) -> None:
    level = [document]
    for _ in range(MAX_DEPTH + 1):
        nested = [each for each in level if isinstance(each, dict | list)]
        if not nested:
            return
        level = [
            inner
            for each in nested
            for inner in (each.values() if isinstance(each, dict) else each)
        ]
    raise InvalidJson(f"the body is nested more than {MAX_DEPTH} levels deep")


def _parse_unusual(body: bytes, first_line: int) -> object:
    text = decoded(body)
    if _FORM.fullmatch(form := text.strip()):
        return _form(form)
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError as error:
        raise InvalidJson(_cause(text, error, first_line)) from error


def decoded(body: bytes) -> str:
    """Return the text of a body in any Unicode encoding. Raises InvalidJson."""
    try:
        return text_files.decode(body)
    except ValueError as error:
        cause = str(error).rpartition(": ")[0]  # Drop the advice, which is for files.
        raise InvalidJson(f"send the body as UTF-8: {cause}") from error


def _form(text: str) -> dict[str, object]:
    """Return the fields of a form. A repeated name gets a list of values."""
    try:
        pairs = parse_qsl(
            text,
            keep_blank_values=True,
            errors="strict",
            max_num_fields=MAX_FORM_FIELDS,
        )
    except ValueError as error:
        rule = f"has over {MAX_FORM_FIELDS} fields, or is not in UTF-8"
        raise InvalidJson(f"the body is a form that {rule}: send JSON") from error
    fields: dict[str, object] = {}
    for name, value in pairs:
        if "[" in name:
            cause = "the body is a form with lists or objects in it"
            raise InvalidJson(f"{cause}: send JSON")
        former = fields.get(name)
        if former is None:
            fields[name] = value
        elif isinstance(former, list):
            former.append(value)
        else:
            fields[name] = [former, value]
    return fields


def _cause(text: str, error: json.JSONDecodeError, first_line: int) -> str:
    beginning = text.lstrip()
    for pattern, kind in _OTHER_KINDS:
        if re.match(pattern, beginning):
            return f"the body {kind}"
    mistake = text_files.json_mistake(text, error.pos) or error.msg
    place = f"line {error.lineno + first_line - 1}, column {error.colno}"
    return f"the body is not valid JSON in {place}: {mistake}"
