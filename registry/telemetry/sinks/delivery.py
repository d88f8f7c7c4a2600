"""Sends the backlog to the sink in batches, and decides what to send next, and when.

This module starts no thread and never sleeps: the caller waits for as long as ``step``
says. The response to a batch decides what follows:

    accepted      forget the batch; the next one may be larger
    Unavailable   wait, longer each time; then send half of it, as the sink may be slow
    TooLarge      send half of it, at once
    Rejected      one entry is at fault: send halves until it is alone

If a single entry is refused, the sink itself may be at fault. So the entries after it
are tried first. (They are sent again later, which does no harm.) The refused entry goes
to the dead letters only if the sink accepts another entry, and then rejects the refused
entry again. If the refusal is a server error (HTTP 500), that must happen several
times. So no entry is lost just because the table lacks a column, or the database behind
the server is down.
"""

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

import orjson
import structlog
from msgspec.structs import asdict

from registry.support.backoff import Backoff
from registry.telemetry.sinks.backlog import Backlog
from registry.telemetry.sinks.entry import LogEntry, read
from registry.telemetry.sinks.sink import (
    LoginRefused,
    Rejected,
    Sink,
    SinkError,
    TooLarge,
    Unavailable,
)

DEAD_LETTERS_BYTES = 8 * 1024 * 1024
DEAD_LETTERS_FILE = "dead.jsonl"


class DeadLetters:
    """Entries that the sink refused permanently, as JSON lines with the reason.

    A full file is rotated, and only one older file is kept, so the size is bounded.
    """

    def __init__(self, directory: Path) -> None:
        self._path = directory / DEAD_LETTERS_FILE

    def bury(self, entry: LogEntry, reason: str) -> None:
        """Write one entry. If the disk fails, the entry remains only in stdout."""
        line = orjson.dumps({"reason": reason, "entry": asdict(entry)})
        with suppress(OSError):
            self._path.parent.mkdir(mode=0o700, exist_ok=True)
            with self._path.open("ab") as file:
                file.write(line + b"\n")
                is_full = file.tell() >= DEAD_LETTERS_BYTES
            if is_full:
                self._path.replace(self._path.with_name(f"{DEAD_LETTERS_FILE}.old"))


FIRST_ENTRIES = 50
MAX_ENTRIES = 500
MAX_BYTES = 256 * 1024
# The pause after a batch that is not full, so that more lines can accumulate. The fixed
# cost of one request equals the cost of many lines.
GATHER_S = 0.2
FIRST_PAUSE_S = 0.1
MAX_PAUSE_S = 5.0
# The pause before a retry, after an error that only an operator can fix.
PAUSE_FOR_OPERATOR_S = 30.0

# A failure is logged only once it has lasted this long. Shorter ones are only counted.
LOGGED_AFTER_S = 3.0
# An entry that causes a server error is given up after this many refusals in a row,
# provided that other entries were accepted in between.
REFUSALS_BY_FAULT = 5

log = structlog.get_logger()


class Next(NamedTuple):
    """What the caller of ``step`` does next."""

    pause_s: float
    # The backlog is empty: call ``step`` again when there are lines.
    is_idle: bool = False


class Delivery:
    """Sends the lines of a backlog to a sink."""

    def __init__(
        self,
        backlog: Backlog,
        sink: Sink,
        dead_letters: DeadLetters,
        *,
        wall_s: Callable[[], float],
        random: Callable[[], float],
    ) -> None:
        """``random`` is uniform in [0, 1). It keeps replicas from retrying together."""
        self._backlog = backlog
        self._sink = sink
        self._dead_letters = dead_letters
        self._wall_s = wall_s
        self._random = random
        self._max_entries = FIRST_ENTRIES
        self._backoff = Backoff(FIRST_PAUSE_S, MAX_PAUSE_S, self._random)
        # While a refused batch is being bisected, the faulty entry is among the first
        # ``_suspects`` entries of the backlog. At other times this is 0.
        self._suspects = 0
        # True if the sink has accepted an entry since the last refusal.
        self._accepts_others = False
        # How often sending a single entry has failed since the last success. If the one
        # suspect entry has failed on its own, this is above 0. ``step`` then sends one
        # of the later entries instead, to test whether the sink works at all.
        self._tried = 0
        # How often the sink has refused the backlog's first entry, although it accepted
        # other entries.
        self._blamed = 0
        self.sent = self.retries = self.bisections = self.dead = 0
        self.last_success_s = 0.0
        # Timestamp of the oldest undelivered entry; empty if there is none.
        self.oldest = ""
        # Why the sink accepts nothing; empty if the last attempt succeeded.
        self.last_error = ""
        self.is_login_refused = False
        self.failing_since_s = 0.0
        self._is_logged = False

    def oldest_s(self) -> float:
        """Return the age of the oldest undelivered entry; 0.0 if there is none."""
        try:
            at_s = datetime.fromisoformat(self.oldest).timestamp()
        except ValueError:
            return 0.0
        return max(0.0, self._wall_s() - at_s)

    def step(self) -> Next:
        """Send one batch, if there are lines. Errors of the sink are handled here."""
        # Read at least two lines, so that another entry can be tried if the first is
        # refused.
        lines = self._backlog.read(max(2, self._max_entries), MAX_BYTES)
        entries = [read(line) for line in lines]
        self.oldest = entries[0].timestamp if entries else ""
        if not entries:
            return Next(0.0, is_idle=True)
        if self._suspects == 1 and self._tried and len(entries) > 1:
            return self._try_another(entries)
        count = max(1, self._suspects // 2) if self._suspects else len(entries)
        batch = entries[: min(count, self._max_entries)]
        try:
            self._sink.send(batch)
        except Rejected as error:
            return self._refused(batch, error)
        except TooLarge as error:
            return self._too_large(batch, error)
        except SinkError as error:
            self._max_entries = max(1, len(batch) // 2)
            return self._failed(error)
        is_full = (
            len(lines) >= self._max_entries or sum(map(len, lines)) > MAX_BYTES // 2
        )
        self._accepted(len(batch))
        return Next(0.0 if is_full or len(batch) < len(lines) else GATHER_S)

    def note_defect(self, error: Exception) -> None:
        """Record that ``step`` raised an unexpected error, and delivered nothing."""
        if not self.last_error:
            self.failing_since_s = self._wall_s()
        self.last_error = f"internal error: {type(error).__name__}: {error}"

    def _accepted(self, count: int) -> None:
        self._backlog.forget(count)
        self.sent += count
        self._blamed = 0
        self._suspects = max(0, self._suspects - count)
        # Increase the batch size slowly, so that few batches are larger than the sink
        # accepts.
        self._max_entries = min(
            MAX_ENTRIES, self._max_entries + self._max_entries // 8 + 1
        )
        self._works()

    def _works(self) -> None:
        if self._is_logged:
            silent_s = round(self._wall_s() - self.failing_since_s, 1)
            log.info("Log sink takes lines again", after_s=silent_s)
        self.last_error, self._is_logged = "", False
        self.is_login_refused = False
        self.last_success_s = self._wall_s()
        self._accepts_others = True
        self._tried = 0
        self._backoff.reset()

    def _refused(self, batch: list[LogEntry], error: Rejected) -> Next:
        others_are_accepted, self._accepts_others = self._accepts_others, False
        self._suspects = len(batch)
        if len(batch) > 1:
            self.bisections += 1
            return self._failed(error) if error.may_be_the_sink else Next(0.0)
        self._blamed += others_are_accepted
        if self._blamed < (REFUSALS_BY_FAULT if error.may_be_the_sink else 1):
            self._tried += 1
            return self._failed(error)
        self._dead_letters.bury(batch[0], str(error))
        self._backlog.forget(1)
        self.dead += 1
        self._suspects = self._blamed = 0
        log.warning("Log sink refuses a line", reason=str(error))
        return Next(0.0)

    def _try_another(self, entries: list[LogEntry]) -> Next:
        """Test if the sink accepts an entry other than the refused one."""
        another = entries[1 + self._tried % (len(entries) - 1)]
        try:
            self._sink.send([another])
        except SinkError as error:
            self._tried += 1
            return self._failed(error)
        self._works()
        return Next(0.0)

    def _too_large(self, batch: list[LogEntry], error: TooLarge) -> Next:
        if len(batch) == 1:
            return self._refused(batch, Rejected(str(error)))
        self._max_entries = len(batch) // 2
        return Next(0.0)

    def _failed(self, error: SinkError) -> Next:
        self.retries += 1
        if not self.last_error:
            self.failing_since_s = self._wall_s()
        self.last_error = str(error)
        was_refused = self.is_login_refused
        self.is_login_refused = isinstance(error, LoginRefused)
        needs_operator = isinstance(error, Unavailable) and error.needs_operator
        is_long = self._wall_s() - self.failing_since_s >= LOGGED_AFTER_S
        is_new = not self._is_logged or (self.is_login_refused and not was_refused)
        if is_new and (is_long or needs_operator):
            # This log line is also shipped. So if the refused entry is the only one in
            # the backlog, this line gives us a second entry to test the sink with.
            log.warning("Log sink takes nothing", reason=self.last_error)
            self._is_logged = True
        pause_s = self._backoff.next_s()
        if needs_operator:
            pause_s = PAUSE_FOR_OPERATOR_S * (1 + self._random()) / 2
        return Next(pause_s)
