"""How a log event becomes a line: the common fields, then those of the event.

A value that cannot be rendered is replaced by its type. The number and the size of the
fields are limited, because some of them come from clients.
"""

import sys
import time
import traceback
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import lru_cache

import orjson
import structlog
from structlog.typing import EventDict

from registry.support.wording.redaction import redact
from registry.support.wording.visible import visible, visible_json

SERVICE = "service-registry"
MAX_TEXT_CHARS = 2048
MAX_TRACEBACK_CHARS = 8192
MAX_SECRET_CHARS = 512
MAX_ITEMS = 32
MAX_DEPTH = 4
_RESERVED = ("timestamp", "level", "service", "message", "node_id")


def loss(lines: int) -> EventDict:
    """Return the event that reports lost lines."""
    return {"event": "Log lines dropped", "level": "warning", "lines": lines}


class _Readable(str):
    """A text that ``visible`` has escaped; ``repr`` must not escape it again."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "'" + self.replace("'", "\\'") + "'"


class LineRenderer:
    """Renders events as lines."""

    def __init__(
        self, *, console: bool, colors: bool = False, node_id: str = ""
    ) -> None:
        self._node_id = node_id
        self._console = (
            structlog.dev.ConsoleRenderer(
                colors=colors,
                exception_formatter=structlog.dev.plain_traceback,
                pad_event_to=40,
            )
            if console
            else None
        )

    def loss(self, count: int) -> str:
        """Render the line that reports lost lines."""
        return self.render(loss(count))

    @property
    def is_json(self) -> bool:
        """True if the lines are JSON, False if they are for people."""
        return self._console is None

    def render(self, event: EventDict) -> str:
        """Render one event as a line, without the line break."""
        return self.text(self.line(event))

    def text(self, line: dict[str, object]) -> str:
        """Render a line's fields."""
        if self._console is not None:
            return self._for_people(line)
        return json_line(line)

    def line(self, event: EventDict) -> dict[str, object]:
        """Return the fields of an event's line, in order."""
        fields = dict(event)
        message = fields.pop("event", "")
        level = str(fields.pop("level", "info"))
        exception = _exception_text(fields.pop("exc_info", None))
        line = self.known(level, bounded(message), time.time_ns() // 1_000_000, {})
        for key, value in list(fields.items())[:MAX_ITEMS]:
            name = _name(key)
            # A field of the event must not replace a common one.
            line[f"{name}_" if name in _RESERVED else name] = bounded(value)
        if exception:
            line["exception"] = exception
        return line

    def known(
        self, level: str, message: object, at_ms: int, fields: dict[str, object]
    ) -> dict[str, object]:
        """Like ``line``, but for trusted fields, which are not checked.

        The fields must be small, have plain types, and have other names than the common
        fields.
        """
        head: dict[str, object] = {
            "timestamp": timestamp(at_ms),
            "level": level,
            "service": SERVICE,
            "message": message,
        }
        if self._node_id:
            head["node_id"] = self._node_id
        head.update(fields)
        return head

    def _for_people(self, line: dict[str, object]) -> str:
        assert self._console is not None
        shown = {k: v for k, v in line.items() if k not in ("service", "message")}
        shown["event"] = str(line["message"])
        exception = str(shown.pop("exception", ""))
        shown = {
            visible(k): _Readable(visible(v)) if isinstance(v, str) else v
            for k, v in shown.items()
        }
        if exception:
            shown["exception"] = "\n".join(map(visible, exception.split("\n")))
        return str(self._console(None, "", shown))


def json_line(line: Mapping[str, object]) -> str:
    """Return the fields as JSON that is safe to show in a terminal."""
    return visible_json(orjson.dumps(line).decode())


def bounded(value: object, depth: int = 0) -> object:
    """Convert a field's value to JSON types, and limit its size.

    A value that has no JSON type, or is nested too deeply, becomes a text.
    """
    try:
        if isinstance(value, str):
            return safe_text(value)
        if value is None or isinstance(value, bool | float):
            return value
        if isinstance(value, int):
            return value if -(2**63) <= value < 2**64 else str(value)[:MAX_TEXT_CHARS]
        if depth < MAX_DEPTH and isinstance(value, Mapping):
            items = list(value.items())[:MAX_ITEMS]
            return {_name(k): bounded(v, depth + 1) for k, v in items}
        if depth < MAX_DEPTH and isinstance(value, list | tuple | set | frozenset):
            return [bounded(item, depth + 1) for item in list(value)[:MAX_ITEMS]]
        if isinstance(value, bytes | bytearray | memoryview):
            return f"<{len(value)} bytes>"
        return safe_text(str(value))
    except Exception:
        return f"<{type(value).__name__}>"


def safe_text(text: str, limit: int = MAX_TEXT_CHARS) -> str:
    """Return a text without secrets, shortened, and fit for UTF-8."""
    length = len(text)
    # Redact a little beyond the limit, as a truncated secret would not be recognized.
    text = redact(text[: limit + MAX_SECRET_CHARS])
    if length > limit:
        text = f"{text[:limit]}… ({length} characters)"
    return _as_utf_8(text)


def _name(key: object) -> str:
    return _as_utf_8(str(key)[:128])


def _as_utf_8(text: str) -> str:
    """Escape lone surrogates, which come from undecodable names.

    With them the whole line could not be encoded, and would be lost.
    """
    return text if text.isascii() else text.encode("utf-8", "backslashreplace").decode()


def timestamp(at_ms: int) -> str:
    """Return a wall time in RFC 3339, with milliseconds."""
    return f"{_second(at_ms // 1000)}.{at_ms % 1000:03}Z"


# Cache more than the current second. Events carry times from the clocks of different
# replicas, so consecutive lines may jump between several seconds.
@lru_cache(16)
def _second(at_s: int) -> str:
    return datetime.fromtimestamp(at_s, UTC).isoformat().removesuffix("+00:00")


def _exception_text(exc_info: object) -> str:
    error: BaseException | None = None
    if isinstance(exc_info, BaseException):
        error = exc_info
    elif isinstance(exc_info, tuple) and len(exc_info) == 3:
        error = exc_info[1] if isinstance(exc_info[1], BaseException) else None
    elif exc_info:
        error = sys.exc_info()[1]
    if error is None:
        return ""
    try:
        text = "".join(traceback.format_exception(error))
    except Exception:
        return f"<{type(error).__name__}>"
    # Keep the end of the traceback. Its beginning is only the event loop's frames.
    return safe_text(text[-MAX_TRACEBACK_CHARS:], MAX_TRACEBACK_CHARS)
