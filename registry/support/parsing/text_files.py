"""Reads text that people wrote, however their editor or shell has saved it.

UTF-8 and UTF-16, with or without a byte-order mark, and all kinds of line ends give the
same text. A mistake is described with its line, column and cause, and never with the
content of the file, which may be secret.
"""

import json
import re
from collections import Counter
from collections.abc import Iterable

# Legacy encodings. The error message suggests the first of these that decodes all of
# the file's non-ASCII bytes as letters.
_OLD_ENCODINGS = {
    "cp1252": "Windows-1252, also called ANSI",
    "cp850": "the encoding of an old Windows console",
}
# Characters that look like valid syntax but are not, each with its error message.
_LOOKALIKES = {
    "\u201c\u201d\u201e\u00ab\u00bb\u2018\u2019\uff02": (
        'a typographic quote; type a plain "'
    ),
    "\u00a0\u2007\u202f\u3000": "a no-break space; type a plain one",
    "\u200b\u200e\u200f\u2060\ufeff": (
        "an invisible character; delete it, or type the line again"
    ),
}
_POSITION = re.compile(r" \(at line (\d+), column (\d+)\)$")
# A file's format is recognized by its first line that is not a comment.
_FORMATS = {
    "a file of environment variables": re.compile(r"(export )?[A-Z][A-Z0-9_]*="),
    "HTML or XML": re.compile(r"<"),
    "text between lines with ```": re.compile(r"```"),
    "a key or certificate": re.compile(r"-----BEGIN"),
    "JSON": re.compile(r"\{|\[\s*([\"{]|$)"),
    "TOML": re.compile(r"\[\[?\s*[A-Za-z_\"][\w.\" -]*\]|[\w.\"-]+\s*="),
    "YAML": re.compile(r"(---|- .*|[\w.-]+:( .*)?)$"),
}
_MISSING = "a name or a value is missing"
# Mistakes are recognized by the text at which the JSON parser stops.
_JSON_MISTAKES = {
    re.compile(at): what
    for at, what in (
        (r"\Z", "it ends too early"),
        ("'", 'single quotes instead of double ones (")'),
        (r",\s*[}\]]", "a comma too many"),
        (r"[,}\]]", _MISSING),
        (r"[+-]?(?i:nan|inf)", "JSON has no NaN and no Infinity: leave the field out"),
        (r"True|False|None", "JSON has true, false and null, in lower case"),
        (r"//|/\*|#", "JSON has no comments"),
        (r"\$|\{\s*\w|%\w|<", "a placeholder that was not replaced"),
        (r"\\(?!u[0-9A-Fa-f]{4})", r"a backslash in a text must be doubled (\\)"),
        (r"[\0-\x1f]", r"a line break or tab in a text must be written as \n or \t"),
        (r"[A-Za-z_][\w-]*\s*:", 'a name without quotes ("), which a shell may remove'),
    )
}
# The next three patterns match a string, a comment, and a comma in front of a closing
# bracket.
_STRING = r'"(?:[^"\\\n]|\\.)*"'
_COMMENT = re.compile(rf"({_STRING})|//[^\n]*|#[^\n]*|/\*(?:.*?\*/|.*)", re.DOTALL)
_LAST_COMMA = re.compile(rf"({_STRING})|,(?=\s*[\]}}])")
_NOT_BREAK = re.compile(r"[^\n]")


def decode(content: bytes) -> str:
    """Return the text of a file, with ``\\n`` as line ends. Raises ValueError."""
    # This detects a byte-order mark. It also recognizes UTF-16 without such a mark, by
    # its zero bytes.
    encoding = json.detect_encoding(content)
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        # Do not chain the error: it holds the file's whole content, which may be
        # secret.
        raise ValueError(_not_utf_8(content, error, encoding)) from None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise ValueError(
            f"line {line}: a part of the file is UTF-16, as PowerShell's >> adds it:"
            " save the whole file as UTF-8"
        )
    return text


def parse_json(text: str) -> object:
    """Parse JSON; comments and commas after a last item are allowed. Raises ValueError.

    >>> parse_json('{"a": [1, 2,], // both\\n}')
    {'a': [1, 2]}
    """
    if not text.strip():
        raise ValueError("is empty")
    try:
        try:
            return _load(text)
        except json.JSONDecodeError:
            return _load(_LAST_COMMA.sub(_blank, _COMMENT.sub(_blank, text)))
    except json.JSONDecodeError as error:
        cause = json_mistake(text, error.pos) or error.msg
        raise ValueError(
            _other_format(text, "JSON")
            or f"is not valid JSON: line {error.lineno}, column {error.colno}: {cause}"
        ) from None
    except RecursionError:
        raise ValueError("is not usable JSON: it is nested too deeply") from None
    except ValueError as error:
        raise ValueError(f"is not usable JSON: {error}") from None


def json_mistake(text: str, position: int) -> str:
    """Describe the mistake at which a JSON parser stopped, or '' if it is unknown."""
    found = (what for at, what in _JSON_MISTAKES.items() if at.match(text, position))
    mistake = _lookalike(text, position) or next(found, "")
    if mistake == _MISSING and is_json(text[:position]):
        return f"a {'comma' if text[position] == ',' else 'bracket'} too many"
    return mistake


def is_json(text: str) -> bool:
    """True if the text is JSON, without comments or extra commas."""
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return False
    return True


def parse_toml(text: str) -> dict[str, object]:
    """Parse TOML. Raises ValueError with the line and the cause."""
    # Imported lazily, so that commands start faster. Every command starts a client, but
    # clients read no TOML.
    import tomllib

    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        message = str(error)
    except RecursionError:
        raise ValueError("is not usable TOML: it is nested too deeply") from None
    found = _POSITION.search(message)
    if other := _other_format(text, "TOML"):
        raise ValueError(other)
    if found is None:
        raise ValueError(f"is not valid TOML: {message}")
    line, column = int(found[1]), int(found[2])
    position = sum(len(each) + 1 for each in text.split("\n")[: line - 1]) + column - 1
    cause = _lookalike(text, position) or message[: found.start()]
    raise ValueError(f"is not valid TOML: line {line}, column {column}: {cause}")


def _not_utf_8(content: bytes, error: UnicodeDecodeError, encoding: str) -> str:
    """Describe the first byte that cannot be decoded, without showing it."""
    if not encoding.startswith("utf-8"):
        return f"is damaged {encoding.upper()}: save it as UTF-8"
    at = error.start
    start = content.rfind(b"\n", 0, at) + 1
    column = len(content[start:at].decode("utf-8-sig", "replace")) + 1
    line = content.count(b"\n", 0, at) + 1
    if error.reason == "unexpected end of data":
        return f"line {line}, column {column}: ends within a character: copy it again"
    odd = bytes(byte for byte in content if byte > 0x7F)
    likely = next(
        (name for code, name in _OLD_ENCODINGS.items() if _is_letters(odd, code)),
        "an encoding of older software",
    )
    return (
        f"line {line}, column {column}: this is not UTF-8, but probably {likely}:"
        " save the file as UTF-8"
    )


def _is_letters(content: bytes, encoding: str) -> bool:
    return content.decode(encoding, "replace").isalpha()


def _load(text: str) -> object:
    return json.loads(text, object_pairs_hook=_unique_keys, parse_constant=_no_constant)


def _unique_keys(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found = dict(pairs)
    if len(found) != len(pairs):
        counts = Counter(key for key, _ in pairs)
        twice = next(key for key in counts if counts[key] > 1)
        raise ValueError(f"the key {twice!r} appears twice")
    return found


def _no_constant(name: str) -> object:
    raise ValueError(f"{name} is not a JSON number")


def _blank(match: re.Match[str]) -> str:
    """Replace a comment or a trailing comma in JSON with spaces.

    Using spaces keeps the line and column numbers of errors correct. The patterns also
    match string literals, so that their content is not taken for a comment or a comma.
    A string literal is returned unchanged.
    """
    return match[1] or _NOT_BREAK.sub(" ", match[0])


def _lookalike(text: str, position: int) -> str:
    """Describe the character at ``position`` if it is in _LOOKALIKES; else ''."""
    there = text[position : position + 1]
    return next((why for odd, why in _LOOKALIKES.items() if there and there in odd), "")


def _other_format(text: str, wanted: str) -> str:
    """Return an error message if the text seems to have another format, or ''."""
    lines = (line.strip() for line in text.split("\n"))
    first = next((line for line in lines if line and not line.startswith("#")), "")
    found = next((n for n, look in _FORMATS.items() if look.match(first)), wanted)
    return "" if found == wanted else f"is {found}, and must be {wanted}"


def toml_texts(texts: Iterable[str]) -> str:
    """Return the items of a list in TOML, as one printable line.

    >>> print(toml_texts(["a", 'b"']))
    "a", "b\\""
    """
    return ", ".join(f'"{"".join(map(_in_toml, text))}"' for text in texts)


def _in_toml(character: str) -> str:
    if character in '"\\':
        return f"\\{character}"
    return character if character.isprintable() else f"\\U{ord(character):08X}"
