"""The shipper never blocks, and its lines survive the process."""

import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path

import pytest

from bench.launchers.replica import TOP
from bench.launchers.waiting import wait_until
from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.shipper import Shipper
from registry.telemetry.sinks.sink import Sink
from tests.support.sinks.fake import FakeSink, log_line

WITHIN_S = 20.0


class StuckSink(FakeSink):
    """Blocks in the first call until it is released."""

    def __init__(self) -> None:
        super().__init__()
        self.is_asked = threading.Event()
        self.may_go_on = threading.Event()
        self.has_returned = False

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Hang."""
        self.is_asked.set()
        self.may_go_on.wait(WITHIN_S)
        self.has_returned = True


class DefectiveSink(FakeSink):
    """Fails in a way that no sink should, until it is mended."""

    def __init__(self) -> None:
        super().__init__()
        self.is_mended = False

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Raise what is no SinkError."""
        if not self.is_mended:
            raise KeyError("value")
        super().send(entries)


def shipper_to(sink: Sink, folder: Path) -> Shipper:
    """Make a shipper."""
    return Shipper(sink, folder / "spool", dropped=str)


def put(shipper: Shipper, first: int, count: int) -> None:
    """Put numbered lines."""
    for number in range(first, first + count):
        shipper.writer.put(log_line(number).decode())


def test_lines_before_the_start_and_until_the_end_are_delivered(
    tmp_path: Path,
) -> None:
    sink = FakeSink()
    shipper = shipper_to(sink, tmp_path)
    put(shipper, 0, 10)
    shipper.start()
    put(shipper, 10, 500)
    shipper.stop(WITHIN_S)

    assert sink.numbers == list(range(510))


def test_a_hanging_sink_blocks_nothing_and_loses_no_line(tmp_path: Path) -> None:
    stuck = StuckSink()
    shipper = shipper_to(stuck, tmp_path)
    shipper.start()
    put(shipper, 0, 10)
    assert stuck.is_asked.wait(WITHIN_S)
    put(shipper, 10, 1_000)
    shipper.stop(0.2)

    assert not stuck.has_returned
    sink = FakeSink()
    successor = shipper_to(sink, tmp_path)
    successor.start()
    wait_until(lambda: len(sink.table) == 1_010, "the lines of the first")
    successor.stop(WITHIN_S)
    stuck.may_go_on.set()
    shipper.stop(WITHIN_S)  # Otherwise its thread would log during a later test.
    assert sink.numbers == list(range(1_010))


def test_a_defect_in_the_sink_does_not_look_like_success(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("registry.telemetry.sinks.shipper.DEGRADED_AFTER_S", 0.0)
    sink = DefectiveSink()
    sink.is_mended = True
    shipper = shipper_to(sink, tmp_path)
    shipper.start()
    put(shipper, 0, 1)
    wait_until(lambda: shipper.counters()["hana_up"] == 1.0, "a line in the table")

    sink.is_mended = False
    put(shipper, 1, 1)
    wait_until(lambda: shipper.counters()["hana_up"] == 0.0, "the failure")
    assert list(shipper.problems()) == ["logs_not_shipped"]
    shipper.stop(WITHIN_S)


def test_a_shipper_that_never_started_can_stop(tmp_path: Path) -> None:
    shipper = shipper_to(FakeSink(), tmp_path)
    put(shipper, 0, 10)
    shipper.stop(WITHIN_S)

    assert shipper.writer.flush(WITHIN_S)
    assert not (tmp_path / "spool").exists()


async def test_make_safe_writes_all_lines_to_the_disk(tmp_path: Path) -> None:
    stuck = StuckSink()
    shipper = shipper_to(stuck, tmp_path)
    shipper.start()
    put(shipper, 0, 100)

    assert await shipper.make_safe()
    size = sum(file.stat().st_size for file in (tmp_path / "spool").glob("*.log"))
    assert size > 100 * 100
    stuck.may_go_on.set()
    shipper.stop(WITHIN_S)


@pytest.mark.slow
def test_without_an_address_no_sink_is_imported() -> None:
    program = (
        "import sys; from registry.node import log_shipping, node\n"
        "from registry.config.settings import Config\n"
        "assert log_shipping.begin(Config()) is None\n"
        "loaded = {'hdbcli', 'registry.telemetry.sinks.odata',"
        " 'registry.telemetry.sinks.hana'}\n"
        "sys.exit(str(loaded & set(sys.modules) or ''))"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=TOP, capture_output=True, text=True
    )

    assert (done.returncode, done.stderr.strip()) in ((0, ""), (1, "")), done.stderr
