"""Writes log lines to a stream in a thread of its own, however slow the stream is.

The event loop only adds lines to a queue. If the program that reads stdout hangs (a log
shipper, a paused terminal), the replica goes on: lines that do not fit are dropped and
counted, and one line reports the loss when the stream works again. The same goes for
lines that the stream refuses, as a file on a full disk does. Lines keep their order.
"""

import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import TextIO

MAX_LINES = 10_000
MAX_BYTES = 8 * 1024 * 1024
_BATCH_LINES = 256
BURST_LINES = 8
# How soon to retry writing the line that reports lost lines. Without a timer, the retry
# would wait for the next log line, which may take hours.
_TRY_AGAIN_S = 10.0

Write = Callable[[bytes], None]
Dropped = Callable[[int], str]


class LineWriter:
    """A bounded queue of lines, and the thread that writes them.

    Invariant: it holds at most ``max_lines`` lines and ``max_bytes`` bytes, including
    the lines that are being written. Beyond that, it may hold one line that reports a
    loss.
    """

    def __init__(
        self,
        write: Write,
        *,
        dropped: Dropped,
        max_lines: int = MAX_LINES,
        max_bytes: int = MAX_BYTES,
        name: str = "log-lines",
        gather_s: float = 0.0,
    ) -> None:
        """``write`` may block and raise. ``dropped`` renders the line about a loss.

        After a burst of lines, the thread waits ``gather_s`` for more lines to collect,
        because waking the thread costs as much CPU as writing ten lines.
        """
        self._write = write
        self._dropped_line = dropped
        self._gather_s = gather_s
        self._max_lines = max_lines
        self._max_bytes = max_bytes
        # This lock must be reentrant, which the default lock of a Condition is. The
        # garbage collector can run a __del__ method at any point, even while this
        # thread holds the lock, and that method may log.
        self._changed = threading.Condition()
        self._queue: deque[bytes] = deque()
        self._writing = 0
        self._bytes = 0
        self._dropped = 0
        # The number of lines that the stream refused, and that are not reported yet.
        self._refused = 0
        # How many lines were ever lost: dropped or refused.
        self.dropped = 0
        # A daemon thread: a stream that blocks must not keep the process alive.
        threading.Thread(target=self._run, name=name, daemon=True).start()

    def put(self, line: str) -> None:
        """Add one line, without its line break, or drop it. Never waits for I/O."""
        data = line.encode("utf-8", "backslashreplace") + b"\n"
        with self._changed:
            held = len(self._queue) + self._writing
            full = held >= self._max_lines or self._bytes + len(data) > self._max_bytes
            # After dropping a line, drop all further lines until the loss is reported.
            # That way, the report marks the exact place of the gap.
            if self._dropped or (held and full):
                self._dropped += 1
                self.dropped += 1
            else:
                self._add(data)

    @property
    def held(self) -> int:
        """How many lines are not written yet."""
        return len(self._queue) + self._writing

    @property
    def is_losing(self) -> bool:
        """True if lines were lost, and the loss has not been reported yet."""
        return bool(self._dropped or self._refused)

    def flush(self, timeout_s: float) -> bool:
        """Wait until all lines are written; return False if that takes too long."""
        with self._changed:
            return self._changed.wait_for(self._is_idle, timeout_s)

    def _is_idle(self) -> bool:
        return not (self._queue or self._writing or self._dropped)

    def _is_half_empty(self) -> bool:
        """True if at least half of the queue is free.

        Dropped lines are reported only when this is true, so that one log line can
        cover them all.
        """
        return (
            len(self._queue) <= self._max_lines // 2
            and self._bytes <= self._max_bytes // 2
        )

    def _add(self, data: bytes) -> None:
        self._queue.append(data)
        self._bytes += len(data)
        # With more lines in the queue, the thread is already awake.
        if len(self._queue) == 1:
            self._changed.notify_all()

    def _run(self) -> None:
        while True:
            with self._changed:
                within_s = _TRY_AGAIN_S if self._refused else None
                self._changed.wait_for(lambda: self._queue, within_s)
                count = min(len(self._queue), _BATCH_LINES)
                batch = b"".join(self._queue.popleft() for _ in range(count))
                self._writing = count
            is_written = self._try_to_write(batch)
            with self._changed:
                self._writing = 0
                self._bytes -= len(batch)
                if is_written:
                    self._refused = 0
                else:
                    self._refused += count
                    self.dropped += count
                if self._dropped and self._is_half_empty():
                    line, self._dropped = self._loss(self._dropped), 0
                    self._add(line)
                self._changed.notify_all()
            # Do not wait after a full batch, which means that more lines are already
            # queued.
            if self._gather_s and BURST_LINES <= count < _BATCH_LINES:
                time.sleep(self._gather_s)

    def _try_to_write(self, batch: bytes) -> bool:
        """Write a batch. If the stream refused earlier lines, report that first."""
        if self._refused:
            # Begin with a line break, as the stream may have accepted half a line.
            batch = b"\n" + self._loss(self._refused) + batch
        try:
            self._write(batch)
        except Exception:  # A closed pipe, or a full disk.
            return False
        return True

    def _loss(self, lines: int) -> bytes:
        return self._dropped_line(lines).encode("utf-8", "backslashreplace") + b"\n"


def writing_to(stream: TextIO) -> Write:
    """Return a function that writes to the stream's descriptor, if it has one.

    This bypasses the stream's buffer. A blocked thread would hold the buffer's lock,
    and Python aborts if it cannot take that lock at exit.
    """
    try:
        descriptor = stream.fileno()
    except OSError, ValueError:
        return lambda data: _write_text(stream, data)
    return lambda data: write_all(descriptor, data)


def _write_text(stream: TextIO, data: bytes) -> None:
    stream.write(data.decode())
    stream.flush()


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of ``data``. After an OSError, a part may have been written."""
    left = memoryview(data)
    while left:
        try:
            left = left[os.write(descriptor, left) :]
        except BlockingIOError:
            # Another process that shares our stdout has made it non-blocking.
            poll = select.poll()
            poll.register(descriptor, select.POLLOUT)
            poll.poll()
