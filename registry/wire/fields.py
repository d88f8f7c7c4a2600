"""Declares the fields of bodies and the options of queries. No I/O.

A request is a table of ``Field`` rows, and each row has a ``Kind``: a check together
with its JSON Schema. Everything else is derived from the table:

    Reading.values   checks what was sent, and returns the values by name
    described        the schema of the whole object, for the OpenAPI document
    KnownFields      other spellings and warnings (`http/reading/known_fields.py`)

Null means absent. Numbers may be in quotes, because forms, templates and environment
variables only have strings. Every check raises InvalidField.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any

from msgspec import Struct

from registry.errors import InvalidField
from registry.state.catalog import limits
from registry.support.names.remote_names import (
    SUFFIX_PATTERN,
    datacenter_of,
    only_its_link,
)
from registry.support.parsing import scalars
from registry.support.parsing.placeholders import placeholder_in
from registry.support.wording.visible import visible

Schema = Mapping[str, Any]

NAME = re.compile(limits.NAME_PATTERN)
SERVICE_ID = re.compile(limits.SERVICE_ID_PATTERN)
# These two also match the names and ids of remote instances, such as `shop@west`.
ANY_NAME = re.compile(limits.NAME_PATTERN + SUFFIX_PATTERN)
ANY_ID = re.compile(limits.SERVICE_ID_PATTERN + SUFFIX_PATTERN)
# The words that mean "healthy" in Eureka, Spring, Consul, gRPC and health+json.
HEALTHY_WORDS = ("up", "ok", "pass", "passing", "serving")

_BREAKS = str.maketrans("\t\n\v\f\r", "     ")
_JSON_TYPES: dict[type, str] = {
    dict: "an object",
    list: "a list",
    str: "a string",
    bool: "a boolean",
    int: "an integer",
    float: "a fraction or beyond 64 bits",
    type(None): "null",
}


@dataclass(frozen=True, slots=True)
class Kind[Value]:
    """The type of a field: a validating function and its JSON Schema."""

    # The function that validates a value. Its arguments are the value that was sent,
    # the field's name (for error messages), and a context. When a body is validated,
    # the context is that body's ``Reading`` object. The kinds in this file do not use
    # the context.
    check: Callable[[Any, str, Any], Value]
    schema: Schema

    def then[Other](self, convert: Callable[[Value], Other]) -> Kind[Other]:
        """Return a ``Kind`` that converts the checked value."""

        def check(value: object, field: str, context: object) -> Other:
            return convert(self.check(value, field, context))

        return Kind(check, self.schema)

    def saying(self, rule: str) -> Kind[Value]:
        """Return a ``Kind`` that refuses every wrong value with the same sentence."""

        def check(value: object, field: str, context: object) -> Value:
            try:
                return self.check(value, field, context)
            except InvalidField:
                raise invalid(field, rule) from None

        return Kind(check, self.schema)


@dataclass(frozen=True, slots=True)
class Field[Value]:
    """One field of a request, which is a row of a ``Table``."""

    name: str
    kind: Kind[Value]
    # The description in the OpenAPI document.
    about: str = ""
    _: KW_ONLY
    is_required: bool = False
    # Empty values that are treated like null, because some serializers write them for
    # "not set".
    unset: tuple[object, ...] = ()
    # Further documented names of this field.
    aliases: tuple[str, ...] = ()
    # Other software's names for this field. A client that sends one gets a suggestion.
    other_words: tuple[str, ...] = ()

    def check(self, value: object) -> Value:
        """Check one value, for a ``Kind`` that needs no context."""
        return self.kind.check(value, self.name, None)


Table = Sequence[Field[Any]]


class Reading(Struct, gc=False):
    """The state of one object's validation. Subclasses add what their checks need."""

    sent: Mapping[str, object]
    # The values of the rows that were checked so far.
    parsed: dict[str, Any] = {}

    def values(self, table: Table, path: str = "") -> dict[str, Any]:
        """Check these rows in their order, and return ``parsed``.

        Absent fields are left out. Errors put ``path`` before the name of a field.
        """
        sent, parsed = self.sent, self.parsed
        for field in table:
            name = field.name
            value = sent.get(name)
            # Compare with ``unset`` only if the value is empty: that comparison is
            # slow, and only empty values can match.
            if value or (value is not None and value not in field.unset):
                check = field.kind.check
                parsed[name] = check(value, path + name if path else name, self)
            elif field.is_required:
                rule = "is missing" if value is None else "is empty"
                raise invalid(path + name, rule)
        return parsed


def reordered[Row: Field[Any]](
    table: Sequence[Row], *first: str | Row
) -> tuple[Row, ...]:
    """Return the table with the rows in ``first`` moved to the front.

    Each item of ``first`` is a row, or the name of a row.

    A request's rows may be needed in two different orders, and clients can depend on
    both. One is the order in the OpenAPI document, which generated code follows. The
    other is the order of validation, which decides which wrong field an error names.
    """
    by_name = {field.name: field for field in table}
    rows = [by_name.pop(row) if isinstance(row, str) else row for row in first]
    return (*rows, *by_name.values())


def other_words(table: Table) -> dict[str, str]:
    """Map each of the table's ``other_words`` to the name of its field."""
    return {word: field.name for field in table for word in field.other_words}


# -- schemas


def described(title: str, about: str, table: Table) -> Schema:
    """Return the schema of a body. ``title`` is its name in the OpenAPI document."""
    return {"title": title, "description": about, **object_schema(table)}


def object_schema(table: Table) -> Schema:
    """Return the schema of an object with these fields."""
    properties = {}
    for field in table:
        about = {"description": field.about} if field.about else {}
        properties[field.name] = {**about, **field.kind.schema}
        for alias in field.aliases:
            same = f"The same as `{field.name}`"
            properties[alias] = {"description": same, **field.kind.schema}
    required = [field.name for field in table if field.is_required]
    return {"type": "object", "properties": properties, "required": required}


def list_schema(item: Schema, max_items: int) -> Schema:
    """Return the schema of a list."""
    return {"type": "array", "items": item, "maxItems": max_items}


def map_schema(item: Schema, max_keys: int, min_key_length: int = 0) -> Schema:
    """Return the schema of an object whose keys the client chooses."""
    return {
        "type": "object",
        "propertyNames": _lengths(min_key_length, limits.MAX_METADATA_KEY_LENGTH),
        "additionalProperties": item,
        "maxProperties": max_keys,
    }


def pattern_schema(pattern: str) -> Schema:
    """Return the schema of a string that matches a pattern as a whole."""
    return {"type": "string", "pattern": f"^{pattern}$"}


def _lengths(min_length: int, max_length: int) -> Schema:
    return ({"minLength": min_length} if min_length else {}) | {"maxLength": max_length}


# -- kinds


def tested(rule: str, schema: Schema, is_right: Callable[[Any], object]) -> Kind[Any]:
    """Return a ``Kind`` that accepts the values that pass ``is_right``.

    ``rule`` describes the test for the error message.
    """

    def check(value: object, field: str, _: object) -> object:
        if not is_right(value):
            raise invalid(field, rule)
        return value

    return Kind(check, schema)


def text(max_length: int, min_length: int = 0) -> Kind[str]:
    """Return the field type for printable texts. ``min_length`` is 0 or 1."""

    def check(value: object, field: str, _: object) -> str:
        if min_length and value == "":
            raise invalid(field, "must not be empty")
        return printable(value, field, max_length)

    return Kind(check, {"type": "string", **_lengths(min_length, max_length)})


def any_text(max_length: int) -> Kind[str]:
    """Return the field type (``Kind``) for texts with any characters."""

    def check(value: object, field: str, _: object) -> str:
        found = string(value, field)
        if len(found) > max_length:
            raise invalid(field, f"may have at most {max_length} characters")
        return found

    return Kind(check, text(max_length).schema)


def matching(pattern: re.Pattern[str], rule: str) -> Kind[str]:
    """Return the field type for texts that match ``pattern``, described by ``rule``."""

    def check(value: object, field: str, _: object) -> str:
        if not isinstance(value, str) or pattern.fullmatch(value) is None:
            raise invalid(field, rule + unfilled(value))
        return value

    return Kind(check, pattern_schema(pattern.pattern))


def one_of[Word: str](
    words: Iterable[Word], meant: Callable[[str], str | None] = str
) -> Kind[Word]:
    """Return a ``Kind`` that accepts these words. ``meant`` corrects spellings."""
    known: dict[str | None, Word] = {word: word for word in words}
    rule = f"must be one of {', '.join(word or '(empty)' for word in known)}"

    def check(value: object, field: str, _: object) -> Word:
        found = None
        if isinstance(value, str):
            found = known.get(value) or known.get(meant(value))
        if found is None:
            raise invalid(field, rule)
        return found

    return Kind(check, {"type": "string", "enum": list(known)})


def any_case(word: str) -> str:
    """Return a word in lower case, without blanks around it."""
    return word.strip().lower()


def integer(low: int, high: int) -> Kind[int]:
    """Return the field type (``Kind``) for whole numbers."""

    def check(value: object, field: str, _: object) -> int:
        if type(value) is int and low <= value <= high:
            return value  # Fast path.
        return whole_number(value, field, low, high)

    return Kind(check, {"type": "integer", "minimum": low, "maximum": high})


def whole(low: int, high: int) -> Kind[int]:
    """Like ``integer``, but with one error message for all mistakes.

    Queries and policies use this message.
    """
    return integer(low, high).saying(f"must be a whole number from {low} to {high}")


def number(low: float, high: float) -> Kind[float]:
    """Return the field type (``Kind``) for numbers, including fractions."""

    def check(value: object, field: str, _: object) -> float:
        found = scalars.number(value)
        if found is None:
            raise invalid(field, f"must be a number, not {kind_of(value)}")
        if not low <= found <= high:
            raise invalid(field, f"must be from {low:g} to {high:.0f}")
        return found

    return Kind(check, {"type": "number", "minimum": low, "maximum": high})


def seconds(low: float, high: float) -> Kind[float]:
    """Return the field type for durations: seconds, or texts like 1m30s or PT10S."""

    def check(value: object, field: str, _: object) -> float:
        found = duration(value, field)
        if not low <= found <= high:
            raise invalid(field, f"must be from {low:g} to {high:.0f}, or left out")
        return found

    return Kind(check, number(low, high).schema)


def _flag(value: object, field: str, _: object) -> bool:
    found = scalars.flag(value)
    if found is None:
        raise invalid(field, "must be true or false")
    return found


FLAG = Kind(_flag, {"type": "boolean"})
STRING = Kind(lambda value, field, _: string(value, field), {"type": "string"})
SERVICE = matching(NAME, limits.NAME_RULE)
# For reads, which also accept the name of another datacenter's service.
ANY_SERVICE = matching(ANY_NAME, f"{limits.NAME_RULE}; @DATACENTER may follow")


# -- checks of single values, also for the bodies of other protocols


def invalid(field: str, rule: str) -> InvalidField:
    """Return the error for a field that breaks this rule."""
    return InvalidField(f"{field} {rule}", field=field)


def refuse_remote(text: str, field: str, rule: str) -> None:
    """Raise InvalidField if a write names a service or id of another datacenter.

    The error message begins with ``rule``.
    """
    if (datacenter := datacenter_of(text)) and ANY_ID.fullmatch(text):
        raise invalid(field, f"{rule}. With @ it {only_its_link(datacenter)}")


def kind_of(value: object) -> str:
    """Say what kind of JSON value this is."""
    return _JSON_TYPES[type(value)]


def unfilled(value: object) -> str:
    """Return a suffix for an error message if the value is a placeholder."""
    is_placeholder = isinstance(value, str) and placeholder_in(value)
    return ": it is a placeholder that was not replaced" if is_placeholder else ""


def string(value: object, field: str) -> str:
    """Check that a value is a text."""
    if not isinstance(value, str):
        raise _no_string(value, field)
    return value


def _no_string(value: object, field: str) -> InvalidField:
    remedy = ": write it in quotes" if isinstance(value, int | float) else ""
    return invalid(field, f"must be a string, not {kind_of(value)}{remedy}")


def printable(value: object, field: str, max_length: int) -> str:
    """Check that a value is a printable text."""
    if not isinstance(value, str):
        raise _no_string(value, field)
    if len(value) > max_length:
        raise invalid(field, f"may have at most {max_length} characters")
    if not value.isprintable():
        raise invalid(field, "may hold printable characters only")
    return value


def remark(value: str, max_length: int) -> str:
    """Return a free text as one line, with invisible characters escaped."""
    return visible(value.translate(_BREAKS))[:max_length]


def whole_number(value: object, field: str, low: int, high: int) -> int:
    """Check that a value is a whole number within its bounds."""
    found = value if type(value) is int else scalars.whole_number(value)
    if found is None:
        rule = f"must be an integer from {low} to {high}, not {kind_of(value)}"
        raise invalid(field, rule + unfilled(value))
    if not low <= found <= high:
        raise invalid(field, f"must be from {low} to {high}")
    return found


def duration(value: object, field: str) -> float:
    """Return a duration in seconds."""
    found = scalars.seconds(value)
    if found is None:
        rule = f'must be a duration such as 90 or "1m30s", not {kind_of(value)}'
        raise invalid(field, rule + unfilled(value))
    return found
