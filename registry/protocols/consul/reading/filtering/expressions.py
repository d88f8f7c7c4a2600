"""Parses a filter into a predicate on documents. No I/O.

    filter       all { "or" all }
    all          term { "and" term }
    term         "not" term | "(" filter ")" | comparison
    comparison   selector ("==" | "!=" | ["not"] "contains" | ["not"] "matches") value
                 | selector "is" ["not"] "empty" | value ["not"] "in" selector

As in Consul, a comparison with a field of ``Checks`` is true if it is true for any
check. If a map lacks the selected key, only negative comparisons are true.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import orjson

from registry.errors import InvalidField
from registry.protocols.consul.reading.filtering.patterns import Patterns
from registry.protocols.consul.reading.filtering.selectors import ANY_KEY, Fields, Shape
from registry.protocols.plain_errors import shown

MAX_CHARS = 4_096
MAX_COMPARISONS = 64
MAX_DEPTH = 16
# The total length of all patterns in a filter.
MAX_PATTERN_CHARS = 128

Test = Callable[[Any], bool]

_TOKEN = re.compile(
    r"""(?P<text>"(?:[^"\\]|\\.)*"|`[^`]*`)
    |(?P<number>-?[0-9]+(?:\.[0-9]+)?)(?![\w.])
    |(?P<word>[A-Za-z][\w/-]*(?:\.[\w/-]+)*)
    |(?P<sign>==|!=|[()\[\].])""",
    re.VERBOSE | re.ASCII | re.DOTALL,
)
_WHOLE_NUMBER = re.compile(r"-?[0-9]{1,19}")
_FLAGS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


@dataclass(frozen=True, slots=True)
class Filter:
    """A parsed filter. Two filters with the same text are equal."""

    text: str
    # The document's top-level fields that are used by the filter's selectors.
    fields: frozenset[str] = field(compare=False)
    matches: Test = field(compare=False)


class _Token(NamedTuple):
    # The name of a group in ``_TOKEN``, or "end".
    kind: str
    text: str


_END = _Token("end", "")


def parse_filter(text: str, fields: Fields) -> Filter:
    """Parse a filter for documents with these fields. Raises InvalidField."""
    if len(text) > MAX_CHARS:
        raise _invalid(f"it has more than {MAX_CHARS} characters")
    parser = _Parser(_tokens(text), fields)
    test = parser.whole()
    return Filter(text, frozenset(parser.used), test)


def _invalid(cause: str) -> InvalidField:
    return InvalidField(f"Invalid filter: {cause}", field="filter")


def _tokens(text: str) -> list[_Token]:
    tokens, rest = [], text.strip()
    while rest:
        found = _TOKEN.match(rest)
        if found is None or found.lastgroup is None:
            raise _invalid(f"cannot read {shown(rest)}; put values in double quotes")
        is_text = found.lastgroup == "text"
        value = _unquoted(found[0]) if is_text else found[0]
        tokens.append(_Token(found.lastgroup, value))
        rest = rest[found.end() :].lstrip()
    return tokens


def _unquoted(literal: str) -> str:
    if literal.startswith("`"):
        return literal[1:-1]
    try:
        return str(orjson.loads(literal))
    except orjson.JSONDecodeError:
        cause = f"{shown(literal[1:-1])} has a wrong escape; put it in backticks"
        raise _invalid(cause) from None


class _Parser:
    def __init__(self, tokens: list[_Token], fields: Fields) -> None:
        # A stack: the next token is at the end.
        self._tokens = [_END, _END, _END, *reversed(tokens)]
        self._fields = fields
        self._comparisons = 0
        self._pattern_chars = 0
        self._patterns = Patterns()
        self.used: set[str] = set()

    def whole(self) -> Test:
        test = self._any(0)
        if self._tokens[-1] is not _END:
            raise self._expected("and, or, or the end")
        return test

    def _take(self, *words: str) -> bool:
        """Consume the next tokens if they are these keywords or symbols."""
        ahead = self._tokens[: -len(words) - 1 : -1]
        if [token.text for token in ahead if token.kind != "text"] != list(words):
            return False
        del self._tokens[-len(words) :]
        return True

    def _expected(self, what: str) -> InvalidField:
        token = self._tokens[-1]
        found = "the end" if token is _END else shown(token.text)
        return _invalid(f"expected {what}, but found {found}")

    def _any(self, depth: int) -> Test:
        tests = [self._all(depth)]
        while self._take("or"):
            tests.append(self._all(depth))
        return tests[0] if len(tests) == 1 else lambda d: any(t(d) for t in tests)

    def _all(self, depth: int) -> Test:
        tests = [self._term(depth)]
        while self._take("and"):
            tests.append(self._term(depth))
        return tests[0] if len(tests) == 1 else lambda d: all(t(d) for t in tests)

    def _term(self, depth: int) -> Test:
        if depth > MAX_DEPTH:
            raise _invalid(f"it is nested more than {MAX_DEPTH} times")
        if self._take("not"):
            negated = self._term(depth + 1)
            return lambda document: not negated(document)
        if not self._take("("):
            return self._comparison()
        test = self._any(depth + 1)
        if not self._take(")"):
            raise self._expected(")")
        return test

    def _comparison(self) -> Test:
        self._comparisons += 1
        if self._comparisons > MAX_COMPARISONS:
            raise _invalid(f"it has more than {MAX_COMPARISONS} comparisons")
        is_selector = self._tokens[-1].kind == "word"
        left = self._path() if is_selector else [self._value()]
        if (is_negative := self._take("not", "in")) or self._take("in"):
            return self._test(self._path(), "contains", ".".join(left), is_negative)
        if not is_selector:
            raise self._expected("in or not in after a value")
        for words, (operator, is_negative) in _OPERATORS.items():
            if self._take(*words):
                value = "" if operator == "is empty" else self._value()
                return self._test(left, operator, value, is_negative)
        raise self._expected("==, !=, in, contains, matches or is empty")

    def _value(self) -> str:
        if self._tokens[-1].kind not in ("text", "number", "word"):
            raise self._expected("a value")
        return self._tokens.pop().text

    def _path(self) -> list[str]:
        path: list[str] = []
        while not path or self._take("."):
            if self._tokens[-1].kind != "word":
                raise self._expected("a selector")
            path += self._tokens.pop().text.split(".")
            while self._take("["):
                path.append(self._value())
                if not self._take("]"):
                    raise self._expected("]")
        return path

    def _test(
        self, path: list[str], operator: str, value: str, is_negative: bool
    ) -> Test:
        self.used.add(path[0])
        if operator == "matches":
            self._pattern_chars += len(value)
            if self._pattern_chars > MAX_PATTERN_CHARS:
                raise _invalid(
                    f"its patterns have more than {MAX_PATTERN_CHARS} characters"
                )
        selector = shown(".".join(path))

        def compare(shape: Shape) -> Test:
            test = _compared(shape, operator, value, selector, self._patterns)
            return (lambda found: not test(found)) if is_negative else test

        return _at(path, self._fields, compare, selector, if_missing=is_negative)


_OPERATORS: dict[tuple[str, ...], tuple[str, bool]] = {
    ("==",): ("==", False),
    ("!=",): ("==", True),
    ("contains",): ("contains", False),
    ("not", "contains"): ("contains", True),
    ("matches",): ("matches", False),
    ("not", "matches"): ("matches", True),
    ("is", "empty"): ("is empty", False),
    ("is", "not", "empty"): ("is empty", True),
}


def _at(
    path: Sequence[str],
    shape: Shape,
    compare: Callable[[Shape], Test],
    selector: str,
    *,
    if_missing: bool,
) -> Test:
    """Return a predicate that tests one nested field of a document.

    ``path`` has the names that lead to the field, such as ``["Service", "Port"]``.
    ``shape`` describes the document's fields and their types. ``compare`` takes the
    field's type, and returns the test for its value. If a map on the way lacks the
    selected key, the predicate returns ``if_missing``.
    """
    if not path:
        return compare(shape)
    if isinstance(shape, list):
        each = _at(path, shape[0], compare, selector, if_missing=if_missing)
        return lambda found: any(map(each, found))
    key = path[0]
    if not isinstance(shape, Mapping):
        raise _invalid(f"the selector {selector} is not valid: it ends before {key!r}")
    inner = shape.get(ANY_KEY) or shape.get(key)
    if inner is None:
        known = ", ".join(shape)
        raise _invalid(f"the selector {selector} is not valid: the fields are {known}")
    test = _at(path[1:], inner, compare, selector, if_missing=if_missing)
    if ANY_KEY in shape:
        return lambda found: test(found[key]) if key in found else if_missing
    empty = inner() if isinstance(inner, type) else {}
    return lambda found: test(found.get(key, empty))


def _compared(
    shape: Shape, operator: str, value: str, selector: str, patterns: Patterns
) -> Test:
    """Return a predicate that applies ``operator`` to a field of type ``shape``."""
    is_map = isinstance(shape, Mapping) and ANY_KEY in shape
    if operator == "==" and isinstance(shape, type):
        wanted = _typed(shape, value, selector)
        return lambda found: bool(found == wanted)
    if operator == "contains" and (is_map or shape in (str, [str])):
        return lambda found: value in found
    if operator == "is empty" and (is_map or shape is str or isinstance(shape, list)):
        return lambda found: not found
    if operator == "matches" and shape is str:
        try:
            return patterns.compile(value)
        except ValueError as error:
            raise _invalid(f"in the pattern {shown(value)}, {error}") from None
    raise _invalid(f"{selector} cannot be compared by {operator}")


def _typed(kind: type, value: str, selector: str) -> object:
    if kind is str:
        return value
    if kind is bool and value.lower() in _FLAGS:
        return _FLAGS[value.lower()]
    if kind is int and _WHOLE_NUMBER.fullmatch(value):
        return int(value)
    what = "true or false" if kind is bool else "a whole number"
    raise _invalid(f"{selector} is {what}, and {shown(value)} is not")
