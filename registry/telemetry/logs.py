"""Logs: one JSON line for each event, or a readable one on a terminal.

A line has ``timestamp`` (RFC 3339, UTC), ``level``, ``service``, ``message`` and
``node_id``, then the event's own fields. Structlog loggers of this project and the
standard loggers of libraries all write through this module.

Logging must never break or block a replica, so nothing here raises or waits: the size
of a line is limited (``log_format``), and a line that cannot be written is dropped
(``log_writer``).

Usage: ``log = structlog.get_logger()``; ``log.info("Constant message", key=value)``.

Log shipping also gets each line (see ``copy_to``), always as JSON, with a unique
``event_id`` and a ``seq`` that increases by one.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import TextIO
from uuid import uuid4

import structlog
from structlog.typing import EventDict

from registry.telemetry.log_format import LineRenderer, json_line, loss
from registry.telemetry.log_writer import LineWriter, writing_to

_LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}
_QUIET_LIBRARIES = ("aiohttp.access", "asyncio")
# The pause between two writes to stdout under load. A `kill -9` loses the lines that
# were logged during the pause.
GATHER_S = 0.01

_writers: list[LineWriter] = []
# The sink of this process, once logging is configured.
_sinks: list[LineSink] = []


def configure(
    *, level: str = "info", log_format: str = "auto", node_id: str = "", stream: TextIO
) -> None:
    """Send all logs of this process to ``stream``. Called once, at start.

    The ``log_format`` "auto" means "console" on a terminal, and "json" otherwise.
    """
    threshold = _LEVELS.get(level, logging.INFO)
    console = log_format == "console" or (log_format == "auto" and _is_terminal(stream))
    renderer = LineRenderer(
        console=console, colors=_is_terminal(stream), node_id=node_id
    )
    writer = LineWriter(writing_to(stream), dropped=renderer.loss, gather_s=GATHER_S)
    _writers[:] = [writer]
    sink = LineSink(renderer, writer.put, threshold=threshold)
    _sinks[:] = [sink]
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            sink,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(threshold),
        logger_factory=_no_logger,
        cache_logger_on_first_use=False,
    )
    root = logging.getLogger()
    for handler in list(root.handlers):
        if isinstance(handler, LibraryHandler):
            root.removeHandler(handler)
    library_handler = LibraryHandler(sink)
    # Set the level on the handler too: the root logger's level does not apply to a
    # library's logger that has its own level.
    library_handler.setLevel(threshold)
    root.addHandler(library_handler)
    root.setLevel(threshold)
    for name in _QUIET_LIBRARIES:
        logging.getLogger(name).setLevel(max(threshold, logging.WARNING))


def copy_to(writer: LineWriter) -> None:
    """Also pass every line from now on to ``writer``, as JSON."""
    _writers.append(writer)
    for sink in _sinks:
        sink.copy = writer.put


def write_known(
    level: str, message: str, *, at_ms: int, fields: dict[str, object]
) -> None:
    """Write a line about an event at ``at_ms``, much faster than a logger.

    The fields are not checked, so they must be small and have plain types.
    """
    for sink in _sinks:
        sink.write_known(level, message, at_ms, fields)


def is_written(level: str) -> bool:
    """True if lines of this level are written."""
    return any(_LEVELS[level] >= sink.threshold for sink in _sinks)


def dropped_line(lines: int) -> str:
    """Return the JSON line that reports lines lost on their way to log shipping."""
    return _sinks[0].numbered(loss(lines))


def lost_lines() -> int:
    """Return how many lines could not be written to stdout since startup."""
    return _writers[0].dropped if _writers else 0


def is_losing_lines() -> bool:
    """True while lines are being lost because stdout does not accept them."""
    return bool(_writers) and _writers[0].is_losing


def flush(timeout_s: float) -> bool:
    """Wait until all lines are written; return False if that takes too long.

    Called at the end of the process, because the writing thread ends with it.
    """
    return all(writer.flush(timeout_s) for writer in _writers)


class LineSink:
    """The last structlog processor: renders events and passes the lines on."""

    def __init__(
        self,
        renderer: LineRenderer,
        put: Callable[[str], None],
        *,
        threshold: int = logging.NOTSET,
    ) -> None:
        """``threshold`` is the minimum level for ``write_known``.

        Other events need no threshold here, as their loggers have filtered them.
        """
        self._renderer = renderer
        self._put = put
        self.threshold = threshold
        self.copy: Callable[[str], None] | None = None
        # The first part of each event id, chosen at random once per process. Generating
        # a random id for each line would be too slow.
        self._id_prefix = str(uuid4())[:24]
        self._numbers = count(1)

    def __call__(self, logger: object, method: str, event: EventDict) -> str:
        """Write one event, and end the chain of processors."""
        self.write(event)
        raise structlog.DropEvent

    def write(self, event: EventDict) -> None:
        """Write one event; never raises."""
        # There is no place to report a failure of the log.
        with suppress(Exception):
            self._emit(self._renderer.line(event))

    def write_known(
        self, level: str, message: str, at_ms: int, fields: dict[str, object]
    ) -> None:
        """Write a line with trusted fields, without checking them. Never raises."""
        if _LEVELS[level] >= self.threshold:
            with suppress(Exception):
                line = self._renderer.known(level, message, at_ms, fields)
                self._emit(line)

    def _emit(self, line: dict[str, object]) -> None:
        if self.copy is None:
            self._put(self._renderer.text(line))
            return
        text = json_line(self._number(line))
        self._put(text if self._renderer.is_json else self._renderer.text(line))
        self.copy(text)

    def numbered(self, event: EventDict) -> str:
        """Return an event as a numbered JSON line, as log shipping expects it."""
        return json_line(self._number(self._renderer.line(event)))

    def _number(self, line: dict[str, object]) -> dict[str, object]:
        number = next(self._numbers)
        line.setdefault("event_id", f"{self._id_prefix}{number:012x}")
        line["seq"] = number
        return line


class LibraryHandler(logging.Handler):
    """Writes the records of libraries' standard loggers in our log format."""

    def __init__(self, sink: LineSink) -> None:
        super().__init__()
        self._sink = sink

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record; never raises, even if its arguments are invalid."""
        try:
            message = record.getMessage()
        except Exception:
            message = str(record.msg)
        event: EventDict = {
            "event": message,
            "level": record.levelname.lower(),
            "logger": record.name,
        }
        if record.exc_info:
            event["exc_info"] = record.exc_info
        self._sink.write(event)


def _is_terminal(stream: TextIO) -> bool:
    try:
        return stream.isatty()
    except ValueError:
        return False


def _no_logger(*_args: object) -> None:
    """Return None. structlog needs no logger, as LineSink writes each line itself."""
