"""Each line reaches the table once, even if the sink fails."""

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from random import Random

import orjson
import pytest

from bench.fakes.clock import FakeClock
from registry.telemetry.sinks.backlog import Backlog
from registry.telemetry.sinks.delivery import (
    DEAD_LETTERS_FILE,
    MAX_PAUSE_S,
    DeadLetters,
    Delivery,
)
from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.sink import Rejected, SinkError, Unavailable
from registry.telemetry.sinks.spool import Spool
from tests.support.sinks.fake import FakeSink, FullDisk, log_line

HOUR_S = 3600.0
DOWN = Unavailable("nothing listens there")


class Stage:
    """A backlog, a sink with faults, and a clock that advances by each pause."""

    def __init__(self, directory: Path, *, max_bytes: int = 64 << 20) -> None:
        self.clock = FakeClock()
        self.sink = FakeSink()
        self.disk = FullDisk()
        self.directory = directory
        self.max_bytes = max_bytes
        self.begin()

    def begin(self) -> None:
        """Start, or start again after a crash with the same disk."""
        self.backlog = Backlog(
            Spool(self.directory, max_bytes=self.max_bytes, write=self.disk.write),
            now_s=self.clock.now_s,
        )
        self.delivery = Delivery(
            self.backlog,
            self.sink,
            DeadLetters(self.directory),
            wall_s=lambda: self.clock.wall_ms() / 1000,
            random=Random(1).random,
        )

    def put(self, numbers: Iterable[int]) -> None:
        """Store lines, a few hundred at a time."""
        lines = [log_line(number) for number in numbers]
        for start in range(0, len(lines), 256):
            self.backlog.store(lines[start : start + 256])

    def run(self, seconds: float) -> bool:
        """Deliver for some seconds; return True as soon as the backlog is empty."""
        until_s = self.clock.now_s() + seconds
        while self.clock.now_s() < until_s:
            pause_s, is_idle = self.delivery.step()
            if is_idle:
                return True
            self.clock.advance(pause_s or 0.001)
        return False

    @property
    def dead(self) -> list[dict[str, object]]:
        """The dead letters."""
        file = self.directory / DEAD_LETTERS_FILE
        return [orjson.loads(x) for x in file.read_bytes().splitlines()]


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    """Return a stage with a spool of its own."""
    return Stage(tmp_path / "spool")


def test_batches_grow(stage: Stage) -> None:
    stage.put(range(10_000))

    assert stage.run(HOUR_S)
    assert stage.sink.numbers == list(range(10_000))
    assert stage.sink.batches[0] == 50
    assert max(stage.sink.batches) == 500


def test_no_line_is_lost_while_the_sink_is_down(stage: Stage) -> None:
    stage.sink.fault = lambda entries: DOWN
    stage.put(range(1_000))

    assert not stage.run(HOUR_S)
    assert len(stage.sink.batches) < 2 * HOUR_S / MAX_PAUSE_S
    assert stage.delivery.last_error == "nothing listens there"
    assert stage.delivery.oldest_s() >= HOUR_S
    stage.sink.fault = lambda entries: None
    assert stage.run(60)
    assert stage.sink.numbers == list(range(1_000))
    assert stage.delivery.last_error == ""


def test_a_wrong_password_is_not_repeated_often(stage: Stage) -> None:
    stage.sink.fault = lambda entries: Unavailable("login", needs_operator=True)
    stage.put(range(10))
    stage.run(HOUR_S)

    assert len(stage.sink.batches) <= HOUR_S / 15 + 1


def test_a_refused_line_goes_to_the_dead_letters(stage: Stage) -> None:
    stage.put(range(700))
    stage.backlog.store([log_line(700, "poison")])
    stage.put(range(701, 1_000))

    assert stage.run(60)
    assert stage.sink.numbers == [n for n in range(1_000) if n != 700]
    ((letter),) = stage.dead
    assert letter["reason"] == "a poisoned entry"
    assert letter["entry"]["seq"] == 700  # type: ignore[index]
    assert stage.delivery.dead == 1


@pytest.mark.parametrize("places", [[0], [0, 1, 2], [99], [98, 99], [0, 50, 99]])
def test_refused_lines_do_not_cost_other_lines(stage: Stage, places: list[int]) -> None:
    lines = [log_line(n, "poison" if n in places else "fine") for n in range(100)]
    stage.backlog.store(lines)
    stage.run(60)
    stage.put([100])  # In the product this is the shipper's own warning.

    assert stage.run(600)
    assert stage.sink.numbers == [n for n in range(101) if n not in places]
    assert len(stage.dead) == len(places)


@pytest.mark.parametrize("may_be_the_sink", [False, True])
def test_no_line_is_lost_if_the_sink_refuses_all(
    stage: Stage, may_be_the_sink: bool
) -> None:
    refusal = Rejected("no such column", may_be_the_sink=may_be_the_sink)
    stage.put(range(300))
    stage.run(0.01)
    stage.sink.fault = lambda entries: refusal
    stage.run(HOUR_S)
    stage.sink.fault = lambda entries: None

    assert stage.run(600)
    assert stage.sink.numbers == list(range(300))
    assert stage.delivery.dead == 0


def test_batches_shrink_to_the_limit_of_the_sink(stage: Stage) -> None:
    stage.sink.most = 30
    stage.put(range(1_000))

    assert stage.run(60)
    assert stage.sink.numbers == list(range(1_000))
    assert len([n for n in stage.sink.batches if n > 30]) < len(stage.sink.batches) / 3


def test_a_slow_sink_gets_smaller_batches(stage: Stage) -> None:
    stage.sink.fault = lambda entries: DOWN if len(entries) > 20 else None
    stage.put(range(500))

    assert stage.run(600)
    assert stage.sink.numbers == list(range(500))


def test_lines_are_kept_in_memory_while_the_disk_is_full(stage: Stage) -> None:
    stage.put(range(100))
    stage.disk.is_full = True
    stage.put(range(100, 200))
    assert stage.backlog.disk_error == "No space left on device"
    stage.disk.is_full = False
    stage.put(range(200, 300))

    assert stage.backlog.disk_error == ""
    assert not stage.backlog.sync(), "what is in memory is not safe"
    assert stage.run(60)
    assert stage.backlog.sync()
    assert stage.sink.numbers == list(range(300))


def test_lines_move_to_the_disk_when_it_has_room_again(stage: Stage) -> None:
    stage.sink.fault = lambda entries: DOWN
    stage.disk.is_full = True
    stage.put(range(100))
    stage.run(10)
    stage.disk.is_full = False
    stage.put(range(100, 200))
    stage.run(10)
    assert stage.backlog.sync()

    stage.begin()
    stage.sink.fault = lambda entries: None
    assert stage.run(60)
    assert stage.sink.numbers == list(range(200))


def test_no_line_is_lost_if_the_spool_folder_is_unusable(tmp_path: Path) -> None:
    (tmp_path / "spool").write_text("a file")
    stage = Stage(tmp_path / "spool")
    stage.put(range(100))

    assert stage.backlog.disk_error
    assert stage.run(60)
    assert stage.sink.numbers == list(range(100))


@pytest.mark.slow
def test_the_backlog_respects_its_limits(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "spool", max_bytes=1 << 20)
    stage.sink.fault = lambda entries: DOWN
    stage.put(range(20_000))
    stage.disk.is_full = True
    stage.put(range(20_000, 40_000))

    assert stage.backlog.size_bytes < 16 << 20
    stage.sink.fault = lambda entries: None
    assert stage.run(600)
    assert len(stage.sink.table) + stage.backlog.dropped == 40_000


def _mix(random: Random) -> Callable[[Sequence[LogEntry]], SinkError | None]:
    faults = [DOWN, DOWN, Rejected("500", may_be_the_sink=True)]

    def fault(entries: Sequence[LogEntry]) -> SinkError | None:
        return random.choice(faults) if random.random() < 0.3 else None

    return fault


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_every_line_arrives_once_after_any_mix_of_failures(
    tmp_path: Path, seed: int
) -> None:
    random = Random(seed)
    stage = Stage(tmp_path / "spool")
    fault = _mix(random)

    def written_without_answer(entries: Sequence[LogEntry]) -> SinkError | None:
        error = fault(entries)
        if isinstance(error, Unavailable) and random.random() < 0.5:
            stage.sink.table.update({entry.event_id: entry for entry in entries})
        return error

    stage.sink.fault = written_without_answer
    poison = {n for n in range(1_000) if random.random() < 0.002}
    for first in range(0, 1_000, 100):
        numbers = range(first, first + 100)
        lines = [log_line(n, "poison" if n in poison else "fine") for n in numbers]
        stage.backlog.store(lines)
        stage.run(random.random())
        if random.random() < 0.3:
            stage.begin()
    stage.sink.fault = lambda entries: None
    stage.run(600)
    stage.put([1_000])

    assert stage.run(600)
    assert stage.sink.numbers == [n for n in range(1_001) if n not in poison]
    assert {d["entry"]["seq"] for d in stage.dead} == poison if poison else True  # type: ignore[index]
