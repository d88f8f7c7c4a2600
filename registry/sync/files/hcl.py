"""Parses HCL 1, the language of Consul's agent, into JSON values. Does no I/O.

Lark does the parsing. The libraries for HCL do not fit: pyhcl gets escapes wrong, and
python-hcl2 reads Terraform's HCL 2. That language allows no commas or quoted keys in
blocks, and it evaluates `${…}`. The rules here are those of github.com/hashicorp/hcl,
version 1.

As in Consul, a repeated key adds its blocks or items to the earlier ones, and replaces
an earlier text or number. To allow that, each block is returned as a list of one
object: see ``formats._shaped``.
"""

import re
from contextlib import suppress
from functools import cache
from typing import Any, cast

from lark import Lark, Token, Transformer, UnexpectedCharacters, UnexpectedToken

# The maximum number of lexer tokens in one file. Parsing that many takes a few seconds.
MAX_TOKENS = 200_000

# `${…}` stays text. It may hold quotes, and braces up to three deep.
_BRACES = r"\{(?:[^{}]++|\{(?:[^{}]++|\{[^{}]*+\})*+\})*+\}"
_GRAMMAR = rf"""
    body: (item ","?)*
    item: (NAME | STRING) "=" _value
        | (NAME | STRING)+ "{{" body "}}"
    _value: scalar | array | "{{" body "}}"
    array: "[" (_value ("," _value)* ","?)? "]"
    scalar: STRING | HEREDOC | NUMBER | BOOLEAN

    NAME: /[^\W\d][\w.-]*/
    BOOLEAN: /(true|false)(?![\w.-])/
    NUMBER: /-?(0[xX][0-9a-fA-F]+|[0-9]+(\.[0-9]*)?([eE][+-]?[0-9]+)?)(?![\w.-])/
    STRING: /"(?:[^"\\\n$]++|\\.|\${_BRACES}|\$(?!\{{))*+"/
    HEREDOC: /<<-?(?P<end>\w++)(?=\n)[\s\S]*?\n[ \t]*+(?P=end)(?![^\n])/
    %ignore /[ \t\n]+|(#|\/\/).*|\/\*[\s\S]*?\*\//
"""
_ESCAPE = re.compile(
    rf"\${_BRACES}|\\([abfnrtv\\\"]|[0-3][0-7]{{2}}|x\w\w|u\w{{4}}|U\w{{8}}|)".encode()
)
_DEEPER = {"LBRACE": 1, "LSQB": 1, "RBRACE": -1, "RSQB": -1}
_PLACEHOLDER = "a placeholder that was not replaced"
# Error messages, chosen by the text at which the parser stopped.
_MISTAKES = {
    re.compile(at): what
    for at, what in (
        (r'"(?:[^"\\\n$]|\\.)*\$\{', 'a `${` or a quote (") is not closed'),
        ('"', 'a quote (") is not closed'),
        ("<<", "this heredoc does not end"),
        (r"/\*", "this comment does not end"),
        ("'", 'single quotes instead of double ones (")'),
        (":", "HCL has = between a name and its value"),
        (r"\$|%|<", _PLACEHOLDER),
        (r"[^\x00-\x7f]", "an unusual character; type the line again"),
    )
}


class _Wrong(Exception):
    def __init__(self, cause: str, position: int | None) -> None:
        super().__init__(cause)
        self.position = position or 0


class _Values(Transformer[Token, Any]):
    """Builds values while Lark parses, so that no tree is kept."""

    def __init__(self, marks: bool, as_typed: bool) -> None:
        super().__init__()
        self._marks, self._as_typed = marks, as_typed

    def scalar(self, children: list[Token]) -> object:
        (token,) = children
        if self._as_typed:
            return _text(token)
        if token.type == "BOOLEAN":
            return token == "true"
        return _number(token) if token.type == "NUMBER" else _text(token)

    def array(self, children: list[object]) -> list[object]:
        return children

    def item(self, children: list[Any]) -> tuple[str, int, object]:
        """`a "b" { … }` is short for `a { b { … } }`."""
        key, *labels, value = children
        for label in reversed(labels):
            value = {self._key(_text(label), label.end_pos): value}
        return _text(key), key.end_pos, value

    def body(self, items: list[tuple[str, int, object]]) -> dict[str, object]:
        values: dict[str, object] = {}
        positions: dict[str, int] = {}
        for key, position, value in items:
            value = [value] if isinstance(value, dict) else value
            if isinstance(value, list) and isinstance(known := values.get(key), list):
                known += value
            elif self._as_typed and key in values:
                raise _Wrong(f"the key {key[:64]!r} appears twice", position)
            else:
                values[key], positions[key] = value, position
        return {self._key(k, positions[k]): v for k, v in values.items()}

    def _key(self, key: str, position: int) -> str:
        return f"{key}@{position}" if self._marks else key


def parse(
    text: str, *, max_depth: int, marks: bool = False, as_typed: bool = False
) -> object:
    """Parse HCL. Raises ValueError with the line and the cause.

    If ``marks`` is True, each key in the result ends with its offset in the text, as in
    "port@57". That lets the caller find the line of a field.
    """
    parser = _parser(marks, as_typed).parse_interactive(text)
    opened: list[Token] = []
    token, labels = None, 0
    try:
        for count, token in enumerate(parser.iter_parse()):
            if count >= MAX_TOKENS:
                cause = "the file is too long from here on: split it"
                raise _Wrong(cause, token.start_pos)
            if (step := _DEEPER.get(token.type, 0)) > 0:
                opened.append(token)
            elif step:
                del opened[-1:]
            labels = labels + 1 if token.type in ("NAME", "STRING") else 0
            if len(opened) + labels > max_depth:
                raise _Wrong("this is nested too deeply", token.start_pos)
        return parser.feed_eof(token)  # type: ignore[no-untyped-call]
    except _Wrong as wrong:
        cause, position = str(wrong), wrong.position
    except UnexpectedCharacters as error:
        position = cast(int, error.pos_in_stream)
        cause = _mistake_at(text, position, error.allowed)
    except UnexpectedToken as error:
        position = error.token.start_pos or 0
        if error.token.type != "$END":
            cause = _unexpected(error.expected)
            cause = _PLACEHOLDER if text.startswith("{{", position - 1) else cause
        elif opened:
            cause = f"this {opened[-1]} is not closed"
            position = opened[-1].start_pos or 0
        else:
            cause = "it ends too early"
    line = text.count("\n", 0, position) + 1
    raise ValueError(f"is not valid HCL: line {line}: {cause}")


@cache
def _parser(marks: bool, as_typed: bool) -> Lark:
    # Do not pass Lark's option `cache`, which would make it write a file.
    return Lark(
        _GRAMMAR, start="body", parser="lalr", transformer=_Values(marks, as_typed)
    )


def _number(token: Token) -> int | float:
    digits = token.lstrip("-")
    with suppress(ValueError):
        if digits.isdigit():
            return int(token, 8 if digits.startswith("0") else 10)
        return int(token, 16) if "x" in token.lower() else float(token)
    raise _Wrong("this is no usable number: write it in quotes", token.start_pos)


def _text(token: Token) -> str:
    if token.type in ("NAME", "NUMBER", "BOOLEAN"):
        return str(token)
    if token.type == "HEREDOC":
        return _heredoc(token)
    try:
        # Unescape as bytes, since \x and octal escapes stand for the bytes of UTF-8.
        return _ESCAPE.sub(_unescaped, token[1:-1].encode()).decode()
    except ValueError:
        cause = r"a backslash in a text must be doubled (\\)"
        raise _Wrong(cause, token.start_pos) from None


def _unescaped(found: re.Match[bytes]) -> bytes:
    if found[1] is None:
        return found[0]
    character = found[0].decode("unicode_escape")
    return character.encode("utf-8" if found[1][:1] in b"uU" else "latin-1")


def _heredoc(token: str) -> str:
    """Return a heredoc's text.

    With `<<-`, the last line's indentation is removed from all lines, provided that
    every line begins with that indentation.
    """
    first, _, rest = token.partition("\n")
    text = rest.removesuffix(first.lstrip("<-"))
    if not first.startswith("<<-"):
        return text
    indentation = text.rpartition("\n")[2]
    inner = f"\n{text}"
    if inner.count(f"\n{indentation}") < inner.count("\n"):
        return text.rstrip(" \t")
    return inner.replace(f"\n{indentation}", "\n")[1:]


def _mistake_at(text: str, position: int, expected: set[str]) -> str:
    found = (what for at, what in _MISTAKES.items() if at.match(text, position))
    return next(found, "") or _unexpected(expected)


def _unexpected(expected: set[str]) -> str:
    """Describe a syntax error without quoting the file, which may hold secrets."""
    if "NUMBER" in expected:
        return 'expected a value; a text needs quotes (")'
    if "EQUAL" in expected or "LBRACE" in expected:
        return "expected = or { after a name"
    return "a comma, a quote or a bracket is missing here, or is one too many"
