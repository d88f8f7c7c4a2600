"""Reads a JSON object as Consul does. Pure.

Keys may have any letter case, with or without underscores. Null and other empty values
mean absent, since Go's clients send all fields. Errors name a field as it was sent.

A document notes which fields were read, so that none is dropped without a warning.
"""

import math
import re
from collections.abc import Iterable, Iterator
from typing import Self

from registry import fields
from registry.errors import InvalidField
from registry.fields import kind_of
from registry.http.reading.json_body import Fields, json_object
from registry.http.warnings import Warn, ignore
from registry.texts import scalars
from registry.texts.visible import visible

MAX_SHOWN_KEY_CHARS = 64
# How many fields one warning names.
NAMED_AT_ONCE = 8

_UNITS_S = {
    "ns": 1e-9,
    "us": 1e-6,
    "\u00b5s": 1e-6,
    "\u03bcs": 1e-6,
    "ms": 1e-3,
    "s": 1.0,
    "m": 60.0,
    "h": 3600.0,
}
_PART = re.compile(rf"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(_UNITS_S)})")
_DURATION = re.compile(rf"[+-]?(?:0|(?:{_PART.pattern})+)")


def go_seconds(value: object) -> float | None:
    """Return one of Go's durations in seconds; None if it is something else.

    >>> go_seconds("1m30s"), go_seconds("500ms"), go_seconds(2_000_000_000)
    (90.0, 0.5, 2.0)
    """
    if not isinstance(value, str):
        nanoseconds = scalars.number(value)
        return None if nanoseconds is None else nanoseconds / 1e9
    text = value.strip()
    if len(text) > scalars.MAX_CHARS or _DURATION.fullmatch(text) is None:
        return None
    total_s = math.fsum(float(n) * _UNITS_S[unit] for n, unit in _PART.findall(text))
    return -total_s if text.startswith("-") else total_s


def kept_text(text: str, name: str, max_length: int, warn: Warn) -> str:
    """Return a text for people as it is stored, with a warning if that differs."""
    kept = fields.remark(text, max_length)
    if len(text) > max_length:
        warn(f"{name} was cut to {max_length} characters")
    elif kept.strip() != text.strip():
        warn(f"{name} was made one line of printable characters")
    return kept


class Document:
    """One object of a body. Its methods take keys as Consul's documentation has them,
    and raise InvalidField.
    """

    def __init__(self, sent: Fields, prefix: str = "", warn: Warn = ignore) -> None:
        self.warn = warn
        self._prefix = prefix
        self._read: set[str] = set()
        self._children: dict[str, list[Document]] = {}
        self._sent: dict[str, tuple[str, object]] = {}
        for key, value in sent.items():
            if value is not None:
                self._sent[_folded(key)] = (key, value)

    @classmethod
    def of_body(cls, body: bytes, warn: Warn = ignore) -> Self:
        """Parse a whole body. Raises InvalidJson."""
        return cls(json_object(body), warn=warn)

    def name(self, key: str) -> str:
        """Return the full name of a field, as the client wrote it."""
        written, _ = self._sent.get(_folded(key), (key, None))
        return self._prefix + visible(written[:MAX_SHOWN_KEY_CHARS])

    def invalid(self, key: str, rule: str) -> InvalidField:
        """Return the refusal of a field."""
        return fields.invalid(self.name(key), rule)

    def has(self, key: str) -> bool:
        """True if a field is there and not null, even if it is empty."""
        return _folded(key) in self._sent

    def get(self, key: str) -> object:
        """Return a value as it was sent; None if it is absent or empty."""
        self.skip(key)
        return self.peek(key)

    def skip(self, *keys: str) -> None:
        """Let fields count as read, so that they get no warning."""
        self._read.update(map(_folded, keys))

    def skip_if(self, key: str, value: object) -> None:
        """Let a field count as read if it has the value that holds anyway."""
        if self.peek(key) == value:
            self.skip(key)

    def changed(self, key: str, how: str) -> None:
        """Warn that a field is not stored as it was sent."""
        self.warn(f"{self.name(key)} {how}")

    def warn_of_unread(self) -> None:
        """Name the fields that have a value but were never read, at any depth."""
        names = list(self._unread())
        for first in range(0, len(names), NAMED_AT_ONCE):
            some = ", ".join(names[first : first + NAMED_AT_ONCE])
            self.warn(f"not stored, and without effect here: {some}")

    def _unread(self) -> Iterator[str]:
        for key, (_, value) in self._sent.items():
            if key not in self._read and _has_value(value):
                yield self.name(key)
        for children in self._children.values():
            for child in children:
                yield from child._unread()

    def peek(self, key: str) -> object:
        """Like ``get``, but the field does not count as read."""
        _, value = self._sent.get(_folded(key), (key, None))
        return value or None

    def keys_beside(self, known: Iterable[str]) -> list[str]:
        """Return the other keys that have a value, as they were sent."""
        others = self._sent.keys() - set(map(_folded, known))
        return [
            key for at, (key, value) in self._sent.items() if value and at in others
        ]

    def is_empty(self) -> bool:
        """True if no field has a value."""
        return not any(value for _, value in self._sent.values())

    def text(self, key: str, max_length: int, *, is_required: bool = False) -> str:
        """Return a printable text."""
        value = self.get(key)
        if value is None and is_required:
            raise self.invalid(key, "is missing")
        return fields.printable(value or "", self.name(key), max_length)

    def strict_text(self, key: str, max_length: int) -> str:
        """Return a printable text. Other empty values, such as 0, are refused."""
        self.skip(key)
        _, value = self._sent.get(_folded(key), (key, ""))
        return fields.printable(value, self.name(key), max_length)

    def free_text(self, key: str) -> str:
        """Return a text that may have several lines."""
        return fields.string(self.get(key) or "", self.name(key))

    def remark(self, key: str, max_length: int) -> str:
        """Return a text for people, in one line and cut to a length."""
        return kept_text(self.free_text(key), self.name(key), max_length, self.warn)

    def integer(self, key: str, high: int) -> int:
        """Return a whole number from 0 on; 0 if it is absent."""
        return fields.whole_number(self.get(key) or 0, self.name(key), 0, high)

    def flag(self, key: str) -> bool:
        """Return a boolean."""
        return fields.FLAG.check(self.get(key) or False, self.name(key), None)

    def seconds(self, key: str, low_s: float, high_s: float) -> float:
        """Return a duration; 0 if it is absent or negative.

        As in Consul, a shorter duration is raised to ``low_s``.
        """
        value = self.get(key)
        found_s = go_seconds(value or 0)
        if found_s is None:
            rule = 'must be a duration with a unit, such as "10s" or "1m30s"'
            raise self.invalid(key, rule + fields.unfilled(value))
        if found_s > high_s:
            raise self.invalid(key, f"may be at most {high_s:.0f}s")
        if found_s < 0:
            self.changed(key, "is negative, so it has no effect")
        elif 0 < found_s < low_s:
            self.changed(key, f"was raised to the minimum of {low_s:g}s")
        return max(low_s, found_s) if found_s > 0 else 0.0

    def mapping(self, key: str) -> Fields:
        """Return an object whose keys the client chooses."""
        return _object(self.get(key) or {}, self.name(key))

    def child(self, key: str) -> "Document":
        """Return an object; an empty one if it is absent."""
        if key not in self._children:
            child = Document(self.mapping(key), f"{self.name(key)}.", self.warn)
            self._children[key] = [child]
        return self._children[key][0]

    def children(self, key: str, max_items: int) -> list["Document"]:
        """Return a list of objects."""
        name, values = self.name(key), self.get(key) or []
        if not isinstance(values, list):
            raise self.invalid(key, f"must be a list, not {kind_of(values)}")
        if len(values) > max_items:
            raise self.invalid(key, f"may hold at most {max_items}")
        if key not in self._children:
            named = ((f"{name}[{place}]", value) for place, value in enumerate(values))
            self._children[key] = [
                Document(_object(value or {}, each), f"{each}.", self.warn)
                for each, value in named
            ]
        return self._children[key]


def _has_value(value: object) -> bool:
    """Go's clients send objects of empty fields, such as ``{"Expose": {}}``."""
    return any(value.values()) if isinstance(value, dict) else bool(value)


def _folded(key: str) -> str:
    return key.lower().replace("_", "")


def _object(value: object, name: str) -> Fields:
    if not isinstance(value, dict):
        raise fields.invalid(name, f"must be an object, not {kind_of(value)}")
    return value
