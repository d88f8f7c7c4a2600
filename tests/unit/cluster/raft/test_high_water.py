"""What replicas remember of each other's logs, and its file."""

import pytest

from cluster.raft import high_water
from cluster.raft.high_water import FILE, FORMAT, HighWater, HighWaterMarks, Remembered
from cluster.storage.small_file import Damaged
from tests.scenarios.support_hands import HandWorker
from tests.support.simulation.files import SimFiles

MARK = HighWater(5, 4, 100)
KEPT = Remembered(FORMAT, "c1", {"b": MARK})


@pytest.mark.parametrize(
    ("once", "is_beyond"),
    [
        (HighWater(5, 4, 100), False),
        (HighWater(5, 4, 101), True),
        (HighWater(6, 4, 100), True),
        # A newer leader has replaced the end of the log by a shorter one.
        (HighWater(5, 3, 200), False),
    ],
)
def test_a_log_that_once_reached_further(once: HighWater, is_beyond: bool) -> None:
    assert once.is_beyond(MARK) is is_beyond


def test_the_file_is_read_as_it_was_written() -> None:
    files = SimFiles()
    assert high_water.read(files, "c1") is None
    files.open_append(f"{FILE}.tmp").write(b"left by a crash")
    high_water.write(files, KEPT)

    assert high_water.read(files, "c1") == KEPT
    assert high_water.read(files, "another cluster") is None
    assert files.names() == [FILE]


def test_a_damaged_file_is_an_error_and_a_newer_one_says_nothing() -> None:
    files = SimFiles()
    high_water.write(files, KEPT)
    files.flip_bit(FILE, 9)
    with pytest.raises(Damaged):
        high_water.read(files, "c1")
    files.put(FILE, b"")
    with pytest.raises(Damaged):
        high_water.read(files, "c1")
    newer = Remembered(FORMAT + 1, "c1", {})
    high_water.write(files, newer)

    assert high_water.read(files, "c1") is None


class World:
    """The marks of one replica, and what it reports."""

    def __init__(self) -> None:
        self.files = SimFiles()
        self.reports: list[str] = []
        self.marks = HighWaterMarks(
            None,
            self.files,
            HandWorker(),
            save_every_s=10.0,
            content=lambda marks: Remembered(FORMAT, "c1", dict(marks)),
            report=lambda event, _: self.reports.append(event),
        )

    @property
    def saved(self) -> Remembered:
        """What the file says."""
        found = high_water.read(self.files, "c1")
        assert found is not None
        return found


def test_a_mark_never_goes_back() -> None:
    marks = World().marks
    marks.reached("b", MARK)
    marks.reached("b", HighWater(6, 4, 20))

    assert marks.of(("a", "b")) == {"b": HighWater(6, 4, 100)}


def test_marks_are_written_now_and_then() -> None:
    world = World()
    world.marks.reached("b", MARK)
    world.marks.save_if_due(1.0)
    world.marks.reached("b", HighWater(5, 4, 101))
    world.marks.save_if_due(2.0)
    assert world.saved.marks == {"b": MARK}
    world.marks.save_if_due(11.0)

    assert world.saved.marks == {"b": HighWater(5, 4, 101)}


def test_a_full_disk_is_reported_once() -> None:
    world = World()
    world.files.free = 0
    for second in (1, 11, 21):
        world.marks.reached("b", HighWater(5, 4, second))
        world.marks.save_if_due(float(second))
    assert len(world.reports) == 1
    world.files.free = 2**30
    world.marks.save_if_due(31.0)

    assert world.saved.marks == {"b": HighWater(5, 4, 21)}
