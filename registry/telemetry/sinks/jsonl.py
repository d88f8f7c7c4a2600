"""The sink that writes JSON lines into a file, for people and for trials.

It cannot replace entries. So after a failure or a restart, some entries may be in the
file twice, with the same ``event_id``.
"""

import os
from collections.abc import Sequence
from urllib.parse import unquote, urlsplit

import orjson
from msgspec.structs import asdict

from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.sink import Destination, Unavailable


class JsonLinesSink:
    """Appends to the file that a ``file://`` address names."""

    def __init__(self, target: Destination) -> None:
        self._path = unquote(urlsplit(target.url).path)

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Append the entries in one write; see ``Sink``."""
        self._append(b"".join(orjson.dumps(asdict(one)) + b"\n" for one in entries))

    def check(self) -> str:
        """Open the file; see ``Sink``."""
        self._append(b"")
        return f"{self._path} can be written"

    def close(self) -> None:
        """Do nothing, as the file is closed after each write."""

    def _append(self, data: bytes) -> None:
        try:
            with open(self._path, "ab", buffering=0) as file:
                begin = file.tell()
                if data and file.write(data) != len(data):
                    os.ftruncate(file.fileno(), begin)
                    raise Unavailable(f"{self._path}: the disk is full")
        except OSError as error:
            raise Unavailable(f"{self._path}: {error.strerror}") from error
