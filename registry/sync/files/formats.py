"""Parses JSON, YAML, TOML and HCL into JSON values, and finds a field's line.

The parsers of JSON and TOML keep no positions. So to find a line, the text is parsed
once more with the position of each key appended to that key. Does no I/O.
"""

import datetime
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from typing import Any

import yaml

from registry.support.parsing.text_files import decode, is_json, parse_json, parse_toml

MAX_DEPTH = 32
# The maximum size of a YAML file after its aliases are expanded.
MAX_EXPANDED_CHARS = 8 << 20

# Keys and indexes that lead to a value. The first is the index of the document.
Place = tuple[str | int, ...]

_STRING = r'"(?:[^"\\\n]|\\.)*+"?'
# The patterns for keys also match comments and other strings, so that no text inside a
# comment or string is taken for a key.
_JSON_OTHER = rf"{_STRING}|(?://|#).*|/\*(?s:.*?)(?:\*/|\Z)"
_JSON_KEY = re.compile(rf"(?P<key>{_STRING})(?=\s*:)|{_JSON_OTHER}")
_JSON_TOKEN = re.compile(rf"{_STRING}|[\w.+-]+|[][{{}}\n]")
_WITH_EXPONENT = re.compile(r"-?[0-9.]+[eE][+-]?[0-9]+")
_TOML_WORD = rf"{_STRING}|'[^'\n]*'|[\w-]++"
_TOML_OTHER = r'(?s:"""(?:\\.|.)*?"{3,5}|' + r"'''.*?'{3,5})|#.*"
_TOML_KEY = re.compile(rf"{_TOML_OTHER}|(?P<key>{_TOML_WORD})(?=[ \t]*=)|{_TOML_WORD}")
# Matches values without quotes. A date with a time in TOML may contain a space.
_BARE = {
    "json": re.compile(rf"{_JSON_OTHER}|null|(?P<bare>[\w.+-]+)"),
    "toml": re.compile(
        rf"{_TOML_OTHER}|=[ \t]*(?P<bare>(?:[\w.:+-]| (?=\d))+)|{_TOML_WORD}"
    ),
}
# Consul reads JSON in a .hcl file, too.
_JSON_IN_HCL = re.compile(r'(?:\s|#[^\n]*+|//[^\n]*+)*+(\{\s*+["}#/]|\[\s*+[{\]])')
# The fields of a definition that hold several objects.
_LISTS_OF_OBJECTS = ("checks", "ports")
_MARKED = re.compile(r"(.*)@([0-9]{1,9})", re.DOTALL)
_STEP = re.compile(r"\[([0-9]{1,9})\]|([^.\[]+)")
_SURROGATE = re.compile("[\ud800-\udfff]")
_NO_BREAK_SPACE = re.compile(r"(^ *-?|:)\xa0", re.MULTILINE)
_YAML_WORDS = {"": None, "~": None, "null": None, "true": True, "false": False}
_NUMBER = re.compile(r"-?[0-9]{1,18}(\.[0-9]{1,18})?")
# The approximate overhead of one value in JSON, besides its own characters.
_VALUE_CHARS = 8


class Mistake(Exception):
    """What is wrong with one value."""

    def __init__(self, cause: str, *place: str | int) -> None:
        super().__init__(cause)
        self.place = place


class Text:
    """A parsed JSON, YAML, TOML or HCL file.

    ``documents`` holds the file's content as a list, because a YAML file can have
    several documents. ``lists`` names the fields whose value is a list of objects, even
    if a JSON or HCL file gives just one object. If the file is invalid, the constructor
    raises ValueError with the line and the cause.
    """

    def __init__(
        self, name: str, content: bytes, lists: tuple[str, ...] = _LISTS_OF_OBJECTS
    ) -> None:
        self._text = text = decode(content)
        self._lists = lists
        self._format = format_of(name, text)
        try:
            parsed = self._parse(text) if text.strip() else []
            self.documents: list[object] = _plain(parsed, ())
        except Mistake as mistake:
            raise ValueError(f"line {self.line(mistake.place)}: {mistake}") from None
        except ValueError as error:
            raise ValueError(self._with_line(str(error))) from None

    def as_typed(self) -> list[Any]:
        """Return the documents with each value as it was typed: 1.10 stays "1.10".

        Raises ValueError if an HCL file repeats a key, and the repeat would replace an
        earlier value.
        """
        if not self.documents:
            return []
        if bare := _BARE.get(self._format):
            return self._parse(bare.sub(_quote, self._text))
        # Always end the text with a newline, so that a final block scalar has the same
        # value whether or not the editor added a newline.
        return self._parse(self._text.removesuffix("\n") + "\n", as_typed=True)

    def line(self, place: Place) -> int:
        """Return the line of a value or, if it is missing, of the enclosing object."""
        value: object = self._marked
        position = 0
        for step in place:
            if isinstance(value, list) and isinstance(step, int) and step < len(value):
                value, at = value[step], 0
            elif found := [f for f in _fields(value) if letters(f[0]) == letters(step)]:
                _, at, value = found[0]
            else:
                break
            position = at or next((f[1] for f in _fields(value) if f[1]), position)
        return self._line_at(position)

    def _line_at(self, position: int) -> int:
        return self._text.count("\n", 0, position) + 1

    def _parse(self, text: str, **options: bool) -> list[object]:
        if self._format == "json":
            return [_shaped(parse_json(text), self._lists)]
        if self._format == "toml":
            return [parse_toml(text) or None]
        if self._format == "hcl":
            # Imported here, as most folders have no HCL.
            from registry.sync.files import hcl

            parsed = hcl.parse(text, max_depth=MAX_DEPTH, **options)
            return [_shaped(parsed, self._lists)]
        return _Yaml(text, **options).documents()

    @cached_property
    def _marked(self) -> list[object]:
        with suppress(ValueError):
            if keys := {"json": _JSON_KEY, "toml": _TOML_KEY}.get(self._format):
                return self._parse(keys.sub(_mark, self._text))
            return self._parse(self._text, marks=True)
        return []

    def _with_line(self, message: str) -> str:
        """Add the line number to the JSON and TOML errors that lack one."""
        position = None
        if message.endswith("(at end of document)"):
            position = len(self._text.rstrip())
        elif self._format == "json" and message.endswith("appears twice"):
            position = _repeated_key(self._marked)
        elif message.endswith("is not a JSON number"):
            words = re.finditer(rf"{_STRING}|(NaN|Infinity)", self._text)
            position = next((word.start() for word in words if word[1]), None)
        if position is None:
            return message
        return f"line {self._line_at(position)}: {message}"


def format_of(name: str, text: str) -> str:
    """Return a file's extension, or "json" for JSON in a .hcl file."""
    ending = name.rpartition(".")[2].lower()
    return "json" if ending == "hcl" and _JSON_IN_HCL.match(text) else ending


def _shaped(
    value: object, lists: tuple[str, ...], key: str = "", depth: int = 0
) -> object:
    """Give each field that holds a single object its expected shape.

    A file can write a single object as ``{…}`` or as ``[{…}]``: an HCL block can mean
    either, and Consul also accepts both in JSON. Fields that are named in ``lists`` get
    the shape ``[{…}]``, and all other fields get ``{…}``. Nested fields are converted,
    too.
    """
    if depth > MAX_DEPTH:  # Stop here: ``_plain`` refuses values this deep.
        return value
    if isinstance(value, list):
        if not (key and len(value) == 1 and isinstance(value[0], dict)):
            return [_shaped(item, lists, "", depth + 1) for item in value]
        value = value[0]
    if not isinstance(value, dict):
        return value
    fields = {
        name: _shaped(item, lists, name, depth + 1) for name, item in value.items()
    }
    is_list = letters(key.partition("@")[0]) in lists
    return [fields] if is_list and fields else fields


def place_of(path: str) -> Place:
    """Split a field's path from an error, such as `checks[0].port`, into its steps."""
    return tuple(key or int(index) for index, key in _STEP.findall(path))


def letters(key: str | int) -> str:
    """Normalize a field's name, so that all its spellings compare equal."""
    return str(key).strip().lower().replace("_", "").replace("-", "")


def _mark(found: re.Match[str]) -> str:
    if not (key := found["key"]):
        return found[0]
    quoted = key if key[0] in "\"'" else f'"{key}"'
    return f"{quoted[:-1]}@{found.end()}{quoted[-1]}"


def _quote(found: re.Match[str]) -> str:
    bare = found["bare"]
    return f'{found[0].removesuffix(bare)}"{bare}"' if bare else found[0]


def _fields(marked: object) -> Iterator[tuple[str, int, object]]:
    """Yield each field's name, position and value. A TOML table has position 0."""
    if isinstance(marked, dict):
        for key, value in marked.items():
            found = _MARKED.fullmatch(key)
            yield (found[1], int(found[2]), value) if found else (key, 0, value)


def _repeated_key(marked: object) -> int | None:
    values = [marked]
    for value in values:
        values += value if isinstance(value, list) else ()
        first: dict[str, int] = {}
        for key, position, inner in _fields(value):
            if first.setdefault(key, position) != position:
                return position
            values.append(inner)
    return None


def _plain(value: object, place: Place) -> Any:
    """Return the value, rebuilt from types that JSON can hold without loss."""
    if len(place) > MAX_DEPTH:
        raise Mistake("this is nested too deeply", *place)
    if isinstance(value, str):
        if not value.isascii() and _SURROGATE.search(value):
            raise Mistake(r"a text has half a character (\ud800 to \udfff)", *place)
        return str(value)
    if isinstance(value, dict):
        return {_plain(k, place): _plain(v, (*place, k)) for k, v in value.items()}
    if isinstance(value, list):
        return [_plain(item, (*place, index)) for index, item in enumerate(value)]
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, int | float) and not -(2**63) <= value < 2**64:
        raise Mistake("this number is out of range: write it in quotes", *place)
    return value


class _Yaml:
    """Builds values from the parser's events.

    PyYAML's own loader reads `1.10` as 1.1, `no` as false and `22:22` as 1342, drops a
    repeated key, and has no bound for aliases or depth. Here a scalar stays the text
    that was written, as all fields also accept numbers as text. Only metadata values
    are converted to numbers.
    """

    def __init__(
        self, text: str, *, marks: bool = False, as_typed: bool = False
    ) -> None:
        self._text, self._marks, self._as_typed = text, marks, as_typed
        loader = yaml.CSafeLoader if yaml.__with_libyaml__ else yaml.SafeLoader
        self._is_json = is_json(text)
        self._events: Iterator[Any] = (
            _json_events(text) if self._is_json else yaml.parse(text, loader)
        )
        # Maps each anchor to its value and its expanded size.
        self._anchors: dict[str, tuple[object, int]] = {}
        self._size_chars = 0

    def documents(self) -> list[object]:
        starts = (e for e in self._events if isinstance(e, yaml.DocumentStartEvent))
        try:
            return [self._value(next(self._events), 0) for _ in starts]
        except yaml.MarkedYAMLError as error:
            line = error.problem_mark.line if error.problem_mark else 0
            cause = str(error.problem)
            if re.match(r" *\t", "".join(self._text.split("\n")[line : line + 1])):
                cause = "a tab; indent with spaces"
            elif odd := _NO_BREAK_SPACE.search(self._text):
                odd_line = self._text.count("\n", 0, odd.start()) + 1
                cause += f"; line {odd_line} has a no-break space: type a plain one"
            elif (mark := error.context_mark) and mark.line != line:
                cause += f", {error.context} from line {mark.line + 1}"
        except yaml.YAMLError:
            found = yaml.reader.Reader.NON_PRINTABLE.search(self._text)
            line = self._text.count("\n", 0, found.start() if found else 0)
            cause = "a control character; delete it"
        raise ValueError(f"is not valid YAML: line {line + 1}: {cause}")

    def _value(self, event: Any, depth: int) -> object:
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                cause = "this alias (*) has no complete anchor (&) above it"
                raise _wrong(event, cause)
            value, size_chars = self._anchors[event.anchor]
            self._size_chars += size_chars
            if self._size_chars > MAX_EXPANDED_CHARS:
                raise _wrong(event, "the aliases (*) make this file too large")
            return value
        if depth > MAX_DEPTH:
            raise _wrong(event, "this is nested too deeply")
        if event.tag not in (None, "!", "tag:yaml.org,2002:str"):
            cause = "YAML's tags (!) are not supported: write a plain value"
            raise _wrong(event, cause)
        before_chars = self._size_chars
        self._size_chars += _VALUE_CHARS
        if isinstance(event, yaml.ScalarEvent):
            self._size_chars += len(value := event.value)
            if not (event.style or event.tag or (self._as_typed and value)):
                value = self._unquoted(event.value)
        elif isinstance(event, yaml.SequenceStartEvent):
            value = [self._value(item, depth + 1) for item in self._items()]
        else:
            value = self._mapping(depth + 1)
        if event.anchor:
            self._anchors[event.anchor] = (value, self._size_chars - before_chars)
        return value

    def _unquoted(self, text: str) -> object:
        # Accept exponents only in JSON: in YAML, 12e3 may be a commit hash.
        is_number = self._is_json and _WITH_EXPONENT.fullmatch(text)
        if is_number and abs(float(text)) < 2**63:
            return float(text)
        return _YAML_WORDS.get(text.lower(), _Unquoted(text))

    def _items(self) -> Iterator[Any]:
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            yield event

    def _mapping(self, depth: int) -> dict[str, object]:
        found: dict[str, object] = {}
        merged: list[Any] = []
        for event in self._items():
            if not isinstance(key := getattr(event, "value", None), str):
                cause = "a key must be a text; is this a {{ placeholder }}?"
                raise _wrong(event, cause)
            if key in found:
                raise _wrong(event, f"the key {key[:64]!r} appears twice")
            self._size_chars += len(key)
            value = self._value(next(self._events), depth)
            if key == "<<" and not event.style:
                others = value if isinstance(value, list) else [value]
                if not all(isinstance(other, dict) for other in others):
                    raise _wrong(event, "<< must be followed by mappings")
                merged += others
                continue
            if isinstance(value, dict) and letters(key) == "metadata":
                value = {name: _as_number(item) for name, item in value.items()}
            found[f"{key}@{event.end_mark.index}" if self._marks else key] = value
        for other in merged:
            found |= {key: value for key, value in other.items() if key not in found}
        return found


def _json_events(text: str) -> Iterator[yaml.Event]:
    """Parse JSON into YAML events, as PyYAML refuses or misreads some valid JSON."""
    yield yaml.DocumentStartEvent()
    line = 0
    for found in _JSON_TOKEN.finditer(text):
        token, at = found[0], yaml.Mark("", found.end(), line, 0, None, 0)
        if token == "\n":
            line += 1
        elif token in "]}":
            yield yaml.CollectionEndEvent()
        elif token in "[{":
            start = yaml.SequenceStartEvent if token == "[" else yaml.MappingStartEvent
            yield start(None, None, implicit=True, start_mark=at)
        else:
            value, style = (json.loads(token), '"') if token[0] == '"' else (token, "")
            yield yaml.ScalarEvent(None, None, (True, True), value, at, at, style)


class _Unquoted(str):
    """A YAML scalar that may be a number."""

    __slots__ = ()


def _as_number(value: object) -> object:
    """Convert a scalar to a number, unless that changes its text (1.10, 007)."""
    if isinstance(value, _Unquoted) and (found := _NUMBER.fullmatch(value)):
        number = float(value) if found[1] else int(value)
        return number if str(number) == value else value
    return value


def _wrong(event: Any, cause: str) -> ValueError:
    return ValueError(f"line {event.start_mark.line + 1}: {cause}")
