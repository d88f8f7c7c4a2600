"""Writes one JSON line for each call, in a thread, so that no call waits for a disk."""

import os
import sys
import time
from contextlib import suppress

from registry.proxy.heads import trace_id_in
from registry.proxy.records import CallRecord
from registry.telemetry.log_format import json_line, safe_text, timestamp
from registry.telemetry.log_writer import LineWriter, write_all, writing_to

MAX_WORD_CHARS = 320
# How long the proxy waits at shutdown for its last log lines to be written.
FLUSH_S = 1.0
_GATHER_S = 0.01


class AccessLog:
    """Writes the log of `--access-log`."""

    def __init__(self, path: str, caller: str) -> None:
        """The path ``-`` means stdout. Raises OSError if the file cannot be opened."""
        self._caller = caller or None
        write = writing_to(sys.stdout) if path == "-" else _RotatedFile(path).write
        self.lines = LineWriter(
            write, dropped=_loss, name="access-log", gather_s=_GATHER_S
        )

    def close(self) -> None:
        """Wait briefly for the last lines to be written."""
        self.lines.flush(FLUSH_S)

    def write(self, record: CallRecord) -> None:
        """Queue the line for a call that has ended. It may be dropped under load."""
        request, took_s = record.request, time.monotonic() - record.began_s
        method = request_id = trace_id = ""
        if request is not None:
            method, request_id = request.method, request.headers.get("X-Request-Id", "")
            trace_id = trace_id_in(request.headers)
        if record.span is not None:
            trace_id = record.span.trace_id or trace_id
        line = {
            "timestamp": timestamp(int((time.time() - took_s) * 1_000)),
            "caller": self._caller,
            "service": _word(record.service),
            "protocol": record.protocol,
            "method": _word(method),
            "path": record.path or None,
            "status": record.status or None,
            "error": record.error or None,
            "response_ms": _ms(record.response_s or 0.0),
            "duration_ms": _ms(took_s),
            "instance": record.tries[-1].instance.address if record.tries else None,
            "try_count": len(record.tries),
            "tries": [
                {
                    "instance": call.instance.address,
                    "result": call.result,
                    "response_ms": _ms(call.response_s),
                }
                for call in record.tries
            ],
            "request_id": _word(request_id),
            "trace_id": trace_id or None,
        }
        self.lines.put(json_line(line))


class _RotatedFile:
    """A log file that can be rotated without sending a signal to the proxy.

    Before each write, it checks whether the file was moved or replaced, and reopens the
    path if so.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._descriptor = self._open()

    def write(self, data: bytes) -> None:
        if not self._is_in_place():
            # If the path cannot be reopened, keep writing to the former file.
            with suppress(OSError):
                former, self._descriptor = self._descriptor, self._open()
                os.close(former)
        write_all(self._descriptor, data)

    def _is_in_place(self) -> bool:
        try:
            return os.path.samestat(os.stat(self._path), os.fstat(self._descriptor))
        except OSError:
            return False

    def _open(self) -> int:
        # Without O_NONBLOCK, opening a named pipe that has no reader would block.
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK
        return os.open(self._path, flags, 0o640)


def _word(text: str) -> str | None:
    return safe_text(text, MAX_WORD_CHARS) if text else None


def _ms(seconds: float) -> float:
    return round(seconds * 1_000, 1)


def _loss(lines: int) -> str:
    now = timestamp(int(time.time() * 1_000))
    return json_line({"timestamp": now, "dropped_lines": lines})
