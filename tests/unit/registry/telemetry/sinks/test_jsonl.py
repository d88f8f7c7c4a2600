"""The sink that writes a file."""

from pathlib import Path

import msgspec
import pytest

from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.jsonl import JsonLinesSink
from registry.telemetry.sinks.sink import Destination
from tests.support.sinks.contract import SinkContract


class TestJsonLinesSink(SinkContract):
    """An entry may be in the file twice; readers use its id."""

    @pytest.fixture(autouse=True)
    def _folder(self, tmp_path: Path) -> None:
        self.file = tmp_path / "a log.jsonl"

    def make(self) -> JsonLinesSink:
        """Write into a file."""
        return JsonLinesSink(Destination(self.file.as_uri()))

    def make_lost(self) -> JsonLinesSink:
        """Write into a folder that is not there."""
        return JsonLinesSink(Destination((self.file / "x").as_uri()))

    def written(self) -> list[LogEntry]:
        """Read the file."""
        lines = self.file.read_bytes().splitlines()
        entries = [msgspec.json.decode(line, type=LogEntry) for line in lines]
        return list({entry.event_id: entry for entry in entries}.values())
