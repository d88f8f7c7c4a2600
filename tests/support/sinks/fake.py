"""A sink in memory that fails as it is told to, and lines to feed it."""

import errno
from collections.abc import Callable, Sequence

import orjson

from registry.telemetry.log_writer import write_all
from registry.telemetry.sinks.entry import MAX_CHARS, LogEntry, units
from registry.telemetry.sinks.sink import Rejected, SinkError, TooLarge

Fault = Callable[[Sequence[LogEntry]], SinkError | None]


def log_line(
    number: int, message: str = "Service registered", **fields: object
) -> bytes:
    """Return a line as the shipper gets it, with an id made of its number."""
    line = {
        "timestamp": "2026-01-22T23:54:00.000Z",
        "level": "info",
        "service": "service-registry",
        "message": message,
        "node_id": "a",
        "event_id": f"00000000-0000-4000-8000-{number:012x}",
        "seq": number,
    }
    return orjson.dumps({**line, **fields})


class FullDisk:
    """Writes, or fails in the middle of it as a full disk does."""

    def __init__(self) -> None:
        self.is_full = False

    def write(self, file: int, data: bytes) -> None:
        """Write all, or half and fail."""
        if self.is_full:
            write_all(file, data[: len(data) // 2])
            raise OSError(errno.ENOSPC, "No space left on device")
        write_all(file, data)


class FakeSink:
    """Keeps a table of entries by id; ``fault`` may say why a batch is not taken.

    As the real ones do, it takes a batch whole or not at all.
    """

    def __init__(self) -> None:
        self.table: dict[str, LogEntry] = {}
        # Lengths of all that was sent, refused ones included.
        self.batches: list[int] = []
        self.fault: Fault = lambda entries: None
        self.most = 10_000

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Take the entries, or raise as told."""
        self.batches.append(len(entries))
        if len(entries) > self.most:
            raise TooLarge(f"more than {self.most}")
        for entry in entries:
            if entry.message == "poison":
                raise Rejected("a poisoned entry")
            for name, most in MAX_CHARS.items():
                assert units(getattr(entry, name) or "") <= most
        fault = self.fault(entries)
        if fault is not None:
            raise fault
        self.table.update({entry.event_id: entry for entry in entries})

    @property
    def numbers(self) -> list[int]:
        """The numbers of the entries that are there, in order."""
        return sorted(entry.seq or 0 for entry in self.table.values())

    def check(self) -> str:
        """Find itself."""
        return "a table in memory"

    def close(self) -> None:
        """Nothing is open."""
