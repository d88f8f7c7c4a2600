"""Bodies as programs, shells and Windows send them: what is meant, or the cause."""

import json
import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.errors import InvalidJson
from registry.http.reading.json_body import json_object, parse_json

WEB = {"name": "grün", "port": 80}
TEXT = json.dumps(WEB, ensure_ascii=False)


@pytest.mark.parametrize(
    "encoding",
    [
        "utf-8",
        "utf-8-sig",
        "utf-16",
        "utf-16-le",
        "utf-16-be",
        "utf-32",
        "utf-32-le",
        "utf-32-be",
    ],
)
def test_every_unicode_encoding_is_accepted(encoding: str) -> None:
    assert parse_json(TEXT.encode(encoding)) == WEB


@pytest.mark.parametrize(
    ("form", "fields"),
    [
        (b"name=shop", {"name": "shop"}),
        (b"name=my+shop&port=80\r\n", {"name": "my shop", "port": "80"}),
        (b"tags=a&tags=b&tags=c&zone=", {"tags": ["a", "b", "c"], "zone": ""}),
        (b"name=gr%C3%BCn", {"name": "grün"}),
    ],
)
def test_a_flat_form_is_an_object(form: bytes, fields: dict[str, object]) -> None:
    assert parse_json(form) == fields


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        (b"", "the body is empty"),
        (TEXT.encode("cp1252"), "column 13: this is not UTF-8, but probably Windows"),
        (b"{'name': 'web'}", "line 1, column 2: single quotes"),
        ("{“name”: 1}".encode(), "line 1, column 2: a typographic quote"),
        (b"{name: web}", "line 1, column 2: a name without quotes"),
        (b'{"name": "web",\n}', "line 1, column 15: a comma too many"),
        (b'{"port": 1}}', "column 12: a bracket too many"),
        (b'{"port": 1},', "column 12: a comma too many"),
        (b'\n{"port": }', "line 2, column 10: a name or a value is missing"),
        (b'{"port": NaN}', "line 1, column 10: JSON has no NaN"),
        (b'{"port": $PORT}', "line 1, column 10: a placeholder"),
        (b'{"port": {{ port }}}', "line 1, column 11: a placeholder"),
        (b'{"lease": True}', "line 1, column 11: JSON has true"),
        (b'{"port": 1} // web', "line 1, column 13: JSON has no comments"),
        (b'{"path": "C:\\users"}', "line 1, column 13: a backslash"),
        (b'{"note": "a\nb"}', "line 1, column 12: a line break"),
        (b'{"name": "web"', "line 1, column 15: it ends too early"),
        (b"name: web\nport: 80", "is not JSON, which begins with {"),
        (b"name=web\nport=80", "is not JSON, which begins with {"),
        (b"```json\n{}\n```", "is not JSON, which begins with {"),
        (b"<name>web</name>", "XML or HTML"),
        (b"[object Object]", "JSON.stringify"),
        (b"%7B%22name%22%3A1%7D", "--data-urlencode"),
        (b"'{name:", "a single quote, which Windows' command line leaves"),
        (b"metadata[a]=1", "a form with lists or objects"),
        (b"a=1" + b"&a=1" * 100, "a form that has over 100 fields"),
        (b'--x\r\nContent-Disposition: form-data; name="a"\r\n\r\n1', "multipart form"),
        (json.dumps(TEXT).encode(), "encoded twice"),
        (f"[{TEXT}]".encode(), "leave out the [ ] around it"),
        (b'{"a":' * 65 + b"1" + b"}" * 65, "nested more than 64 levels deep"),
        (b'{"a":' + b"[" * 1000 + b"]" * 1000 + b"}", "nested more than 64 levels"),
    ],
)
def test_a_refusal_names_the_cause_and_the_place(body: bytes, cause: str) -> None:
    with pytest.raises(InvalidJson, match=re.escape(cause)):
        json_object(body)


def test_a_wide_body_is_not_deep() -> None:
    assert parse_json(b'{"a":' * 64 + b"1" + b"}" * 64)
    assert parse_json(b'"' + b"[" * 99 + b'"') == "[" * 99
    assert parse_json(b"[" + b"{}," * 99 + b"[[]]]")


def test_a_refusal_does_not_repeat_the_body() -> None:
    with pytest.raises(InvalidJson) as caught:
        json_object(b'{"metadata": {"password": "hunter2"}, "name": hunter3}')

    assert "hunter" not in str(caught.value.detail)


SIGNS = "{}[]\"'=&%:,\\ \n1ae$<"


@given(st.binary(max_size=99) | st.text(SIGNS, max_size=99).map(str.encode))
def test_any_bytes_are_parsed_or_refused(body: bytes) -> None:
    with suppress(InvalidJson):
        parse_json(body)
