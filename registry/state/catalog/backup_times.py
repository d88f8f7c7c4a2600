"""Stores the times at which the latest backups were saved (since schema 15)."""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, ClassVar

from registry.state.catalog.commands import NoteBackup
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store

KEPT = 16


class BackupTimes(Store):
    """The times of the latest backups, in the order of the log."""

    def __init__(self) -> None:
        self.saved_ms: deque[int] = deque(maxlen=KEPT)

    def note(self, _position: int, command: NoteBackup) -> Outcome:
        """Record one backup."""
        self.saved_ms.append(command.at_ms)
        return Outcome(Code.OK)

    def sections(self) -> Iterator[Section]:
        times = self.saved_ms
        yield Section("backups", int, SchemaOf.backup_times, times.copy, times.append)

    def discard(self, count: int) -> bool:
        self.saved_ms.clear()
        return True

    HANDLERS: ClassVar[dict[type, Callable[..., Any]]] = {NoteBackup: note}
