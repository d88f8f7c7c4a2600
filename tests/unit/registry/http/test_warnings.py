"""`registry/http/warnings.py`: where warnings stand in an answer."""

import orjson
import pytest
from aiohttp import web

from registry.http.warnings import (
    HEADER,
    MAX_HEADER_CHARS,
    MAX_WARNING_CHARS,
    MAX_WARNINGS,
    add_warnings,
    bounded,
)

TEXTS = ["statuss is unknown: did you mean status?"]


@pytest.mark.parametrize("kind", ["application/json", "application/problem+json"])
def test_a_json_object_gets_a_field_at_its_end(kind: str) -> None:
    response = web.Response(body=b'{"a":1}', content_type=kind)
    add_warnings(response, TEXTS)

    assert response.body == b'{"a":1,"warnings":' + orjson.dumps(TEXTS) + b"}"
    assert HEADER not in response.headers


def test_an_empty_object_stays_valid() -> None:
    response = web.Response(body=b"{}", content_type="application/json")
    add_warnings(response, TEXTS)

    assert isinstance(response.body, bytes)
    assert orjson.loads(response.body) == {"warnings": TEXTS}


@pytest.mark.parametrize(
    "response",
    [
        web.Response(body=b"[]", content_type="application/json"),
        web.Response(body=b"{}", content_type="text/plain"),
        web.Response(status=304),
        web.StreamResponse(),
    ],
)
def test_other_answers_get_a_header(response: web.StreamResponse) -> None:
    add_warnings(response, TEXTS)

    assert response.headers[HEADER] == TEXTS[0]


def test_a_header_is_short_and_ascii() -> None:
    response = web.Response(status=304)
    add_warnings(response, bounded(["größe\r\nSet-Cookie: a" + "ü" * 999] * 2 + ["x"]))
    value = response.headers[HEADER]

    assert value.isascii()
    assert value.isprintable()
    assert len(value) <= MAX_HEADER_CHARS


def test_warnings_are_bounded() -> None:
    texts = bounded([str(number) * 999 for number in range(99)])

    assert len(texts) == MAX_WARNINGS
    assert all(len(text) <= MAX_WARNING_CHARS for text in texts)
    assert bounded(["a\x1b[31m\ud800"]) == [r"a\x1b[31m\ud800"]
