"""Checks of single fields of a JSON body.

Null means absent. Numbers may be texts, as forms, templates and environment variables
give them.
"""

import re

from registry.catalog import limits
from registry.errors import InvalidField
from registry.http.reading.json_body import Fields, kind_of
from registry.texts import scalars
from registry.texts.placeholders import placeholder_in
from registry.texts.visible import visible

NAME = re.compile(limits.NAME_PATTERN)
_BREAKS = str.maketrans("\t\n\v\f\r", "     ")
SERVICE_ID = re.compile(limits.SERVICE_ID_PATTERN)


# What Eureka and Spring, Consul, gRPC and health+json call healthy.
HEALTHY_WORDS = ("up", "ok", "pass", "passing", "serving")


def invalid(field: str, rule: str) -> InvalidField:
    """Return the refusal of one field, by its rule."""
    return InvalidField(f"{field} {rule}", field=field)


def required_text(fields: Fields, field: str) -> str:
    """Return a text that must be there."""
    value = fields.get(field)
    if value is None:
        raise invalid(field, "is missing")
    return string(value, field)


def string(value: object, field: str) -> str:
    """Check that a value is a text."""
    if not isinstance(value, str):
        raise _no_string(value, field)
    return value


def _no_string(value: object, field: str) -> InvalidField:
    remedy = ": write it in quotes" if isinstance(value, int | float) else ""
    return invalid(field, f"must be a string, not {kind_of(value)}{remedy}")


def unfilled(value: object) -> str:
    """Return the cause of a wrong value if it is a template's placeholder; else ''."""
    is_one = isinstance(value, str) and placeholder_in(value)
    return ": it is a placeholder that was not replaced" if is_one else ""


def text(fields: Fields, field: str, max_length: int) -> str:
    """Return a printable text; empty if absent."""
    value = fields.get(field)
    if value is None:
        return ""
    return printable(value, field, max_length)


def remark(value: str, max_length: int) -> str:
    """Return what somebody wrote for people: in one line, with nothing hidden."""
    return visible(value.translate(_BREAKS))[:max_length]


def printable(value: object, field: str, max_length: int) -> str:
    """Check one printable text."""
    if not isinstance(value, str):
        raise _no_string(value, field)
    if len(value) > max_length:
        raise invalid(field, f"may have at most {max_length} characters")
    if not value.isprintable():
        raise invalid(field, "may hold printable characters only")
    return value


def integer(fields: Fields, field: str, low: int, high: int) -> int | None:
    """Return a whole number within its bounds; None if absent."""
    value = fields.get(field)
    return None if value is None else whole_number(value, field, low, high)


def whole_number(value: object, field: str, low: int, high: int) -> int:
    """Check that a value is a whole number within its bounds."""
    found = value if type(value) is int else scalars.whole_number(value)
    if found is None:
        rule = f"must be an integer from {low} to {high}, not {kind_of(value)}"
        raise invalid(field, rule + unfilled(value))
    if not low <= found <= high:
        raise invalid(field, f"must be from {low} to {high}")
    return found


def number(fields: Fields, field: str, low: float, high: float) -> float | None:
    """Return a number of any kind within its bounds; None if absent."""
    value = fields.get(field)
    if value is None:
        return None
    found = scalars.number(value)
    if found is None:
        raise invalid(field, f"must be a number, not {kind_of(value)}")
    if not low <= found <= high:
        raise invalid(field, f"must be from {low:g} to {high:.0f}")
    return found


def seconds(fields: Fields, field: str, low: float, high: float) -> float:
    """Return a duration within its bounds; 0 if absent.

    It is a number of seconds, or a text such as 10s, 1m30s or PT10S.
    """
    value = fields.get(field)
    if value is None:
        return 0.0
    found = duration(value, field)
    if not low <= found <= high:
        raise invalid(field, f"must be from {low:g} to {high:.0f}, or left out")
    return found


def duration(value: object, field: str) -> float:
    """Return a duration in seconds."""
    found = scalars.seconds(value)
    if found is None:
        rule = f'must be a duration such as 90 or "1m30s", not {kind_of(value)}'
        raise invalid(field, rule + unfilled(value))
    return found
