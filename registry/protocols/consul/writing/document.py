"""Reads a JSON object as Consul does. No I/O.

Field names may have any letter case, with or without underscores. Null and other empty
values count as absent, since Go's clients send all fields. Errors name a field as it
was sent.

A document tracks which fields were read, so that no field is dropped without a warning.
"""

import math
import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Self

from registry.errors import InvalidField
from registry.http.reading.explanations import kept_text, parsed
from registry.http.reading.json_body import Fields, json_object
from registry.http.warnings import Warn, ignore
from registry.support.parsing import scalars
from registry.support.wording.visible import visible
from registry.wire import fields
from registry.wire.fields import kind_of

MAX_SHOWN_KEY_CHARS = 64
# The most field names that one warning lists.
NAMED_AT_ONCE = 8
# The size of two caches: one for the spellings of field names, and one for durations.
MAX_CACHED = 1_024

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
    """Parse a Go duration into seconds, or return None if it is invalid.

    >>> go_seconds("1m30s"), go_seconds("500ms"), go_seconds(2_000_000_000)
    (90.0, 0.5, 2.0)
    """
    if not isinstance(value, str):
        nanoseconds = scalars.number(value)
        return None if nanoseconds is None else nanoseconds / 1e9
    text = value.strip()
    return None if len(text) > scalars.MAX_CHARS else _seconds_in(text)


@lru_cache(MAX_CACHED)
def _seconds_in(text: str) -> float | None:
    if _DURATION.fullmatch(text) is None:
        return None
    total_s = math.fsum(float(n) * _UNITS_S[unit] for n, unit in _PART.findall(text))
    return -total_s if text.startswith("-") else total_s


class _Folded(dict[str, str]):
    """Normalizes a field name to lower case without underscores. Caches short names."""

    def __missing__(self, key: str) -> str:
        found = key.lower().replace("_", "")
        if len(self) >= MAX_CACHED:
            self.clear()
        if len(key) <= MAX_SHOWN_KEY_CHARS:
            self[key] = found
        return found


_FOLDED = _Folded()


def key_set(keys: Iterable[str]) -> frozenset[str]:
    """Prepare field names for ``has_any`` and ``keys_beside``."""
    return frozenset(_FOLDED[key] for key in keys)


class Document:
    """One JSON object of a request body.

    Its methods take field names as Consul's documentation spells them, and raise
    InvalidField.
    """

    def __init__(self, sent: Fields, prefix: str = "", warn: Warn = ignore) -> None:
        self.warn = warn
        self._prefix = prefix
        self._sent = sent
        self._children: dict[str, list[Document]] = {}
        # Both dicts use normalized keys (see ``_Folded``). `written` has each key as
        # the client spelled it, and `values` has the values that are not empty.
        written: dict[str, str] = {}
        values: Fields = {}
        for key, value in sent.items():
            if value is not None:
                written[folded := _FOLDED[key]] = key
                values[folded] = value
        if not all(values.values()):
            values = {key: value for key, value in values.items() if value}
        self._written, self._values, self._unread = written, values, values.copy()

    @classmethod
    def of_body(cls, body: bytes, warn: Warn = ignore) -> Self:
        """Parse a whole body. Raises InvalidJson."""
        return cls(parsed(body, json_object, ("output", "notes"), warn), warn=warn)

    def name(self, key: str) -> str:
        """Return the full name of a field, as the client wrote it."""
        written = self._written.get(_FOLDED[key], key)
        return self._prefix + visible(written[:MAX_SHOWN_KEY_CHARS])

    def invalid(self, key: str, rule: str) -> InvalidField:
        """Return the error for an invalid field."""
        return fields.invalid(self.name(key), rule)

    def has(self, key: str) -> bool:
        """True if a field is present and not null, even if it is empty."""
        return _FOLDED[key] in self._written

    def has_any(self, keys: frozenset[str]) -> bool:
        """True if any field in ``keys`` has a value. Build ``keys`` with ``key_set``.

        This is faster than calling ``get`` for each key.
        """
        return not keys.isdisjoint(self._values)

    def get(self, key: str) -> object:
        """Return a value as it was sent; None if it is absent or empty."""
        folded = _FOLDED[key]
        return self._unread.pop(folded, None) or self._values.get(folded)

    def skip(self, *keys: str) -> None:
        """Mark fields as read, so that they cause no warning."""
        for key in keys:
            self._unread.pop(_FOLDED[key], None)

    def skip_if(self, key: str, value: object) -> None:
        """Suppress the warning about an unused field if the client has sent ``value``.

        This is for fields that we ignore, because we always use ``value`` in their
        place. If the client has sent that same value, it gets what it asked for.
        """
        if self._values.get(_FOLDED[key]) == value:
            self.skip(key)

    def changed(self, key: str, how: str) -> None:
        """Warn that a field is not stored as it was sent."""
        self.warn(f"{self.name(key)} {how}")

    def warn_of_unread(self) -> None:
        """Warn about the fields that have a value but were never read, at any depth."""
        names = self._unread_names()
        for first in range(0, len(names), NAMED_AT_ONCE):
            some = ", ".join(names[first : first + NAMED_AT_ONCE])
            self.warn(f"not stored, and without effect here: {some}")

    def _unread_names(self) -> list[str]:
        names = [self.name(k) for k, value in self._unread.items() if _has_value(value)]
        for children in self._children.values():
            for child in children:
                names += child._unread_names()
        return names

    def peek(self, key: str) -> object:
        """Like ``get``, but the field does not count as read."""
        return self._values.get(_FOLDED[key])

    def keys_beside(self, known: frozenset[str]) -> list[str]:
        """Return the fields that have a value but are not in ``known``.

        Their names are spelled as the client sent them.
        """
        if known.issuperset(self._values):
            return []
        return [self._written[key] for key in self._values if key not in known]

    def is_empty(self) -> bool:
        """True if no field has a value."""
        return not self._values

    def text(self, key: str, max_length: int, *, is_required: bool = False) -> str:
        """Return a printable text."""
        if _FOLDED[key] in self._values:
            return fields.printable(self.get(key), self.name(key), max_length)
        if is_required:
            raise self.invalid(key, "is missing")
        return ""

    def strict_text(self, key: str, max_length: int) -> str:
        """Like ``text``, but refuse values such as 0, false or [].

        ``text`` treats these values as absent, because they are empty.
        """
        return fields.printable(self.as_sent(key, ""), self.name(key), max_length)

    def as_sent(self, key: str, default: object) -> object:
        """Return a field's value even if it is empty, such as 0 or "".

        ``get`` would return None for such a value. If the field is absent or null,
        return ``default``.
        """
        self.skip(key)
        return self._sent[self._written[_FOLDED[key]]] if self.has(key) else default

    def free_text(self, key: str) -> str:
        """Return a text that may have several lines."""
        value = self.get(key)
        return fields.string(value, self.name(key)) if value else ""

    def remark(self, key: str, max_length: int) -> str:
        """Return a human-readable text as one line, truncated to ``max_length``."""
        text = self.free_text(key)
        return text and kept_text(text, self.name(key), max_length, self.warn)

    def integer(self, key: str, high: int) -> int:
        """Return an integer from 0 to ``high``, or 0 if it is absent."""
        value = self.get(key)
        return fields.whole_number(value, self.name(key), 0, high) if value else 0

    def flag(self, key: str) -> bool:
        """Return a boolean."""
        value = self.get(key)
        return value is not None and fields.FLAG.check(value, self.name(key), None)

    def seconds(self, key: str, low_s: float, high_s: float) -> float:
        """Return a duration; 0 if it is absent or negative.

        As in Consul, a positive duration below ``low_s`` is raised to ``low_s``.
        """
        if (value := self.get(key)) is None:
            return 0.0
        found_s = go_seconds(value)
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
        """Return a JSON object whose field names are chosen by the client."""
        value = self.get(key)
        return _object(value, self.name(key)) if value else {}

    def child(self, key: str) -> Document:
        """Return a nested object, or an empty document if it is absent."""
        if _FOLDED[key] not in self._values:
            return _EMPTY
        if key not in self._children:
            name = self.name(key)
            child = Document(_object(self.get(key), name), f"{name}.", self.warn)
            self._children[key] = [child]
        return self._children[key][0]

    def children(self, key: str, max_items: int) -> list[Document]:
        """Return a list of objects."""
        if _FOLDED[key] not in self._values:
            return []
        name, values = self.name(key), self.get(key)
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


# Reading an empty document does not modify it, so all requests can share this one.
_EMPTY = Document({})


def _has_value(value: object) -> bool:
    """True unless a value is empty, or is an object that holds only empty values.

    Go's clients send such objects, for example ``{"Expose": {}}``.
    """
    return any(value.values()) if isinstance(value, dict) else bool(value)


def _object(value: object, name: str) -> Fields:
    if not isinstance(value, dict):
        raise fields.invalid(name, f"must be an object, not {kind_of(value)}")
    return value
