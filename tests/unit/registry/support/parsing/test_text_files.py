"""Files as editors and shells save them: the same text, or the cause of the trouble."""

import json
import random
from contextlib import suppress

import pytest

from registry.support.parsing.text_files import decode, parse_json, parse_toml


@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"]
)
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_every_unicode_encoding_gives_the_same_text(
    encoding: str, line_end: str
) -> None:
    assert decode(f'{{"a":{line_end} "ü"}}'.encode(encoding)) == '{"a":\n "ü"}'


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ("# x\r\nfür".encode("cp1252"), "line 2, column 2: .* Windows-1252"),
        ("# ü x\r\n".encode("cp850"), "line 1, column 3: .* old Windows console"),
        ("é".encode()[:1], "line 1, column 1: ends within a character"),
        (b"a\n" + "b\n".encode("utf-16-le"), "line 2: a part .* is UTF-16"),
        ("ab".encode("utf-16")[:-1], "damaged UTF-16"),
    ],
)
def test_another_encoding_is_named_with_its_position(
    content: bytes, reason: str
) -> None:
    with pytest.raises(ValueError, match=reason) as caught:
        decode(content)

    assert type(caught.value) is ValueError  # UnicodeDecodeError has the whole content.


@pytest.mark.parametrize(
    "text",
    [
        '{"a": [1, "//,]"],}',
        '{"a": [1, "//,]",], /* one\n more */ }',
        '// ours\n{"a": [1, "//,]"] # both\n, // last\n}',
    ],
)
def test_json_may_have_comments_and_last_commas(text: str) -> None:
    assert parse_json(text) == {"a": [1, "//,]"]}


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (" \n", "is empty"),
        ("bind_address: x", "is YAML, and must be JSON"),
        ("# ours\n[cluster]\na = 1", "is TOML, and must be JSON"),
        ("```json\n{}\n```", "is text between lines with ```, and must be JSON"),
        ("SERVICE_TTL=5", "is a file of environment variables, and must be JSON"),
        ("{\n“a”: 1}", "line 2, column 1: a typographic quote"),
        ('{"a":\xa01}', "line 1, column 6: a no-break space"),
        ("{'a': 1}", "line 1, column 2: single quotes"),
        ('{"a": True}', "JSON has true, false and null"),
        ('{"a": 1 "b": 2}', "line 1, column 9: Expecting ','"),
        ('{"a": 1, "a": 2}', "the key 'a' appears twice"),
    ],
)
def test_wrong_json_has_its_cause(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse_json(text)


def test_wrong_toml_has_its_cause() -> None:
    assert parse_toml("a = 1") == {"a": 1}
    for text, reason in {
        'a = 1\nb\xa0= "x"': "line 2, column 2: a no-break space",
        "---\na: 1": "is YAML, and must be TOML",
        "a = 1\na = 2": "Cannot overwrite a value",
    }.items():
        with pytest.raises(ValueError, match=reason):
            parse_toml(text)


def test_damaged_json_gives_a_value_or_a_reason() -> None:
    chance = random.Random(1)
    good = json.dumps({"a": [1, "b//c", {"d": None}], "e": '\\"'}) + " // x\n/* y */"
    for _ in range(2_000):
        damaged = list(good)
        for _ in range(chance.randint(1, 4)):
            damaged[chance.randrange(len(damaged))] = chance.choice('{}[]",:/*#\\\n “1')
        with suppress(ValueError):
            parse_json("".join(damaged))
