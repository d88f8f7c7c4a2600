"""Parses numbers, durations and booleans, including those given as strings.

Forms, queries, templates and environment variables only have strings, and people add
units. All of them are parsed here, so each string means the same everywhere. Every
function returns None for a value that it cannot parse.
"""

import math
import re

MAX_CHARS = 64

# From this value on, a float cannot represent every whole number.
_FIRST_ROUNDED = 2**53
_WHOLE = re.compile(r"[0-9]{1,19}(?:\.0)?|[0-9]{1,3}(?:_[0-9]{3}){1,5}")
_DECIMAL = re.compile(r"-?[0-9]{1,15}(?:\.[0-9]{1,15})?")
_UNITS_S = {
    0.001: ("ms", "msec", "millisecond", "milliseconds"),
    1.0: ("", "s", "sec", "secs", "second", "seconds"),
    60.0: ("m", "min", "mins", "minute", "minutes"),
    3600.0: ("h", "hr", "hrs", "hour", "hours"),
    86_400.0: ("d", "day", "days"),
}
_SECONDS_OF = {word: each for each, words in _UNITS_S.items() for word in words}
_NUMBER = r"[0-9]+(?:_[0-9]+)*(?:\.[0-9]+)?"
# A duration may have several parts in a row, as in Go's 1m30s and Java's PT1M30S.
_DURATION = re.compile(rf"(?:pt)?((?:{_NUMBER}\s*[a-z]+\s*)*{_NUMBER}\s*[a-z]*)")
# A duration as .NET's TimeSpan and Python's timedelta write it: 00:01:30. Days are
# accepted only in .NET's form, 1.00:01:30.
_CLOCK = re.compile(
    r"(?:([0-9]{1,4})\.)?([0-9]{1,4}):([0-5][0-9]):([0-5][0-9](?:\.[0-9]{1,9})?)"
)
_PART = re.compile(rf"({_NUMBER})\s*([a-z]*)")
_FLAGS = {
    **dict.fromkeys(("1", "true", "yes", "on", "y", "t", "enabled"), True),
    **dict.fromkeys(("0", "false", "no", "off", "n", "f", "disabled"), False),
}


def whole_number(value: object) -> int | None:
    """Return a whole number, such as 1000, 1000.0, "1000" and "1_000"."""
    if isinstance(value, str):
        text = value.strip()
        found = _WHOLE.fullmatch(text)
        return None if found is None else int(text.removesuffix(".0"))
    if isinstance(value, float):
        return (
            int(value) if value.is_integer() and abs(value) < _FIRST_ROUNDED else None
        )
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def number(value: object) -> float | None:
    """Parse a number, such as 1.5 or "1.5". An int beyond 64 bits gives infinity."""
    # Do not use isinstance, which would accept a boolean as an integer.
    if type(value) is int or type(value) is float:
        # Adding 0.0 turns -0.0 into 0.0, so that zero is always serialized the same
        # way.
        return value + 0.0 if abs(value) < 2**64 else math.inf
    if isinstance(value, str) and _DECIMAL.fullmatch(text := value.strip()):
        return float(text)
    return None


def seconds(value: object) -> float | None:
    """Return a duration in seconds: 90, "90", "1.5 min", "1m30s" or "00:01:30"."""
    if not isinstance(value, str):
        return number(value)
    text = value.strip().lower()
    if clock := _CLOCK.fullmatch(text):
        days, hours, minutes, rest = (float(part or 0) for part in clock.groups())
        return ((days * 24 + hours) * 60 + minutes) * 60 + rest
    if len(text) > MAX_CHARS or (found := _DURATION.fullmatch(text)) is None:
        return None
    parts = _PART.findall(found[1])
    if any(unit not in _SECONDS_OF for _, unit in parts):
        return None
    return math.fsum(float(number) * _SECONDS_OF[unit] for number, unit in parts)


def flag(value: object) -> bool | None:
    """Return a boolean, also written as 1/0, yes/no or on/off."""
    if isinstance(value, str):
        return _FLAGS.get(value.strip().lower())
    return bool(value) if isinstance(value, int) and value in (0, 1) else None
