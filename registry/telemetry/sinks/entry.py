"""A log line as a row of the log table.

Values that are too long for their column are cut, so that the table does not refuse the
row: lines with long tracebacks are the ones that matter most.
"""

from collections.abc import Mapping

import msgspec
import orjson

# The column widths, in UTF-16 code units, as HANA and JavaScript count them.
MAX_CHARS = {
    "event_id": 36,
    "level": 16,
    "service": 64,
    "message": 5000,
    "service_id": 256,
    "service_name": 256,
    "node": 128,
    "attributes": 5000,
}


class LogEntry(msgspec.Struct, frozen=True):
    """One row of the log table. ``event_id`` and ``timestamp`` never change."""

    event_id: str
    # RFC 3339, UTC, with milliseconds.
    timestamp: str
    level: str
    service: str
    message: str
    service_id: str | None = None
    service_name: str | None = None
    node: str | None = None
    # Increases by one with each line of a process.
    seq: int | None = None
    # All other fields, as a JSON object.
    attributes: str | None = None


FIELDS = LogEntry.__struct_fields__


def read(line: bytes) -> LogEntry:
    """Return the row of a log line. Raises ValueError if it is not a log line."""
    fields = orjson.loads(line)
    if not isinstance(fields, dict):
        raise ValueError("a log line is not a JSON object")
    timestamp, seq = str(fields.pop("timestamp", "")), fields.pop("seq", None)
    return LogEntry(
        event_id=_text(fields, "event_id") or "",
        timestamp=timestamp,
        level=_text(fields, "level") or "",
        service=_text(fields, "service") or "",
        message=_text(fields, "message") or "",
        service_id=_text(fields, "service_id"),
        service_name=_text(fields, "service_name"),
        node=_text(fields, "node_id", "node"),
        seq=seq if isinstance(seq, int) else None,
        attributes=_attributes(fields) if fields else None,
    )


def units(text: str) -> int:
    """Return the length as HANA counts it: characters beyond the BMP count twice."""
    return len(text) if text.isascii() else len(text.encode("utf-16-le")) // 2


def _text(fields: dict[str, object], name: str, column: str = "") -> str | None:
    """Remove a field, and return it cut to the width of its column."""
    value = fields.pop(name, None)
    if value is None:
        return None
    return cut(str(value), MAX_CHARS[column or name])


def cut(text: str, max_units: int) -> str:
    """Cut off the end of a text until the rest fits into ``max_units``."""
    while (length := units(text)) > max_units:
        text = text[: -max(1, (length - max_units) // 2)]
    return text


def _attributes(fields: Mapping[str, object]) -> str:
    whole = orjson.dumps(fields).decode()
    left = MAX_CHARS["attributes"]
    if units(whole) <= left:
        return whole
    # Short fields are kept whole. The long ones share the remaining space.
    kept = {}
    by_length = sorted(fields, key=lambda name: _json_units(name, fields[name]))
    for count, name in enumerate(by_length):
        share = left // (len(by_length) - count)
        kept[name] = _within(name, fields[name], share)
        left -= _json_units(name, kept[name])
    return orjson.dumps({name: kept[name] for name in fields}).decode()


def _json_units(name: str, value: object) -> int:
    return units(orjson.dumps({name: value}).decode())


def _within(name: str, value: object, share: int) -> object:
    """Shorten a value, so that it and its name take at most ``share`` units.

    The size is measured as JSON.
    """
    if _json_units(name, value) <= share:
        return value
    text = value if isinstance(value, str) else orjson.dumps(value).decode()
    while text and _json_units(name, text) > share:
        # Keep the end of a traceback, which is its important part. Keep the beginning
        # of any other text.
        half = len(text) * 3 // 4
        text = text[-half:] if name == "exception" and half else text[:half]
    return text
